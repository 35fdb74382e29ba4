//! Unusual replies of the wait queue, after which a waiter must neither spin nor oversleep.

use std::time::Duration;

use quorlock::{
    Fencing, RetryPolicy,
    internal::{
        kind::LockKind,
        names,
        queue::{CALL, Call, Operation, Ticket},
        request::Spec,
        script::Script,
    },
};
use test_support::world::{
    Command, KEY, NODE_TIMEOUT, Rival, World, ms, queue_call, secs, spec, ttl,
};

use super::{in_both_modes, pass_grace, patient, world_with};
use crate::engine::model::{NO_SCRIPT, command::RawCommand};

/// Runs `world` for `time`, and returns the number of commands that node 0 has run meanwhile.
fn commands_in(world: &mut World, time: Duration) -> usize {
    let for_locks = |world: &World| world.nodes[0].commands - world.nodes[0].marker_commands;
    let before = for_locks(world);
    world.live(time);
    for_locks(world) - before
}

/// The holder came through the queue on two nodes, and was repaired onto the third.
#[test]
fn waiter_keeps_tracking_a_holder_that_only_some_queues_know() {
    let mut world = World::new(3);
    for node in 1..3 {
        world.join_as(Rival::older(), node);
        // A queue without waiters forgets the holder.
        world.join_as(Rival::younger(), node);
    }
    let lock = world.nodes[1].keys[KEY].clone();
    world.nodes[0].keys.insert(KEY.into(), lock);
    world.acquire(patient(&world));
    world.live(ms(10));
    // The extension reaches only a quorum.
    for node in 0..2 {
        world.nodes[node].keys.get_mut(KEY).unwrap().1 = world.now.after(secs(60));
        world.tell(node, "r");
    }
    assert_eq!(commands_in(&mut world, secs(1)), 4, "a join, the holder, and two to track the key");
    (0..3).for_each(|node| world.delete(node, "r"));
    pass_grace(&mut world);
    world.granted();
}

#[test]
fn waiter_does_not_spin_on_nodes_that_never_find_the_script() {
    let unknown = b"-ERR unknown command 'EVALSHA'\r\n";
    for (error, rejects_source) in [(&unknown[..], false), (NO_SCRIPT, false), (NO_SCRIPT, true)] {
        let mut world = World::new(3);
        for node in &mut world.nodes {
            node.instead = Some(Box::new(move |command| {
                queue_call(command).filter(|it| rejects_source || !it.by_source)?;
                Some(error.into())
            }));
        }
        world.taken_until(world.now.after(secs(600)));
        world.acquire(patient(&world));
        let commands = commands_in(&mut world, secs(10));
        assert!(commands <= 30, "{commands} in ten seconds");
        (0..3).for_each(|node| world.delete(node, "r"));
        // A node that runs the script's source has queued the waiter.
        pass_grace(&mut world);
        world.live(ms(20));
        world.granted();
    }
}

/// Node 0 grants each offer, node 1 calls the waiter instead, and node 2 is down.
#[test]
fn offer_that_a_node_cannot_use_falls_back_to_paced_attempts() {
    let mut world = World::new(3);
    world.taken_until(world.now.after(secs(600)));
    let now = world.now;
    world.nodes[1].hold(now, b"lock:r:fencing-counter", b"no hash", 600_000);
    world.nodes[2].up = false;
    world.cut(2);
    world.acquire(Spec { fencing: Fencing::Confirmed, ..patient(&world) });
    world.live(ms(100));
    (0..2).for_each(|node| world.release_as_other(node));
    let commands = commands_in(&mut world, secs(2));
    // An attempt, its release and a check after each retry delay of at least 50 ms.
    assert!(commands <= 3 * 40, "{commands} in two seconds");
    assert!(world.engine.counts().attempts > 1, "no attempt has found the cause");
}

/// The first key is released after a node has answered the query for it, but before the node has
/// answered the query for the second key.
#[test]
fn notification_between_the_replies_for_two_keys_is_not_lost() {
    in_both_modes(3, |mut world| {
        let mut resource = Vec::new();
        [b"r", b"s"].iter().for_each(|name| names::push(&mut resource, &[*name]));
        world.taken_until(world.now.after(secs(600)));
        let kind = LockKind::MultiResource;
        world.acquire(Spec { kind, resource: &resource, ..patient(&world) });
        world.live(ms(1));
        // Run until the next check, whose last command is the query for the second key.
        while world.nodes[0].inbox.is_empty() {
            world.pass(ms(1));
        }
        for node in 0..3 {
            let inbox = &mut world.nodes[node].inbox;
            let (mut rest, mut last) = (inbox.as_slice(), 0);
            while !rest.is_empty() {
                last = inbox.len() - rest.len();
                RawCommand::next(&mut rest).unwrap();
            }
            let second = inbox.split_off(last);
            world.serve(node);
            world.delete(node, "r");
            world.nodes[node].inbox = second;
        }
        pass_grace(&mut world);
        world.live(ms(1));
        world.granted();
    });
}

#[test]
fn waiter_retries_a_failing_queue_at_doubling_intervals() {
    let mut world = World::new(3);
    let fail = |world: &mut World, fails: bool| {
        for node in &mut world.nodes {
            node.instead = Some(Box::new(move |command| {
                queue_call(command).filter(|_| fails)?.waiter()?;
                Some(b"-QUEUE the key of the wait queue holds another value\r\n".into())
            }));
        }
    };
    fail(&mut world, true);
    world.taken_until(world.now.after(secs(600)));
    world.acquire(patient(&world));
    world.live(ms(1100));
    let calls: Vec<_> = world.take_logs()[0].iter().filter_map(queue_call).collect();
    assert_eq!(calls.iter().filter_map(|call| call.waiter()).count(), 2);
    fail(&mut world, false);
    world.live(ms(1800));
    assert_eq!(world.entries(0), []);
    world.live(ms(200));
    assert_eq!(world.entries(0).len(), 1);
}

/// Waiters that began to poll would keep overloaded nodes overloaded.
#[test]
fn waiter_sends_nothing_more_while_slow_nodes_owe_replies() {
    let mut world = World::unconnected(3);
    world.nodes[0].scripts.insert(Script::Queue.digest().to_vec());
    let mut world = world.connected();
    world.taken_until(world.now.after(secs(600)));
    world.acquire(patient(&world));
    world.pass(ms(900));
    let before = world.nodes[0].commands;
    world.serve(0);
    assert_eq!(world.nodes[0].commands - before, 3, "SET, the release, the clock query");
    world.live(ms(1));
    assert_eq!(world.engine.counts().queued, 1);
}

/// The refusal may arrive during its attempt or after that has timed out.
#[test]
fn late_refusal_keeps_the_connection_while_a_crowd_joins() {
    for (delay, is_kept) in [(0, false), (80, true), (400, true)] {
        let mut world = World::new(1);
        world.taken_until(world.now.after(secs(60)));
        world.acquire(patient(&world));
        world.pass(ms(delay));
        world.answer(0);
        world.pass(ms(2000));
        assert_eq!(world.ready() == 1, is_kept, "after {delay} ms");
    }
}

/// Each extension looks like a lost race, which lengthens the waiter's random delay.
#[test]
fn racing_waiter_delays_its_attempt_by_at_most_an_eighth_of_the_ttl() {
    let (lock_ttl, round_trip) = (ms(400), ms(10));
    let run = |world: &mut World, round_trips: u32| {
        for _ in 0..round_trips {
            world.pass(round_trip);
            (0..3).for_each(|node| world.answer(node));
        }
    };
    for extensions in 1..8 {
        let mut world = world_with(3, false);
        world.taken_until(world.now.after(secs(600)));
        world.acquire(Spec { ttl: ttl(lock_ttl), ..patient(&world) });
        for _ in 0..extensions {
            run(&mut world, 20);
            world.extended_until(world.now.after(secs(600)));
        }
        run(&mut world, 20);
        (0..3).for_each(|node| world.delete(node, "r"));
        // The notification and the attempt each take a round trip.
        run(&mut world, 5 + 2);
        assert!(!world.events.is_empty(), "still waiting, after {extensions} extensions");
        world.granted();
    }
}

/// A ticket is the median of the nodes' clocks, which the handshakes in this test do not read.
#[test]
fn silent_nodes_delay_only_the_first_ticket_of_a_locker() {
    let (mut world, healthy) = (World::new(5), [0, 1, 2]);
    world.taken_until(world.now.after(secs(600)));
    for (queued, delay) in [(1, ms(10)), (2, Duration::ZERO), (3, Duration::ZERO)] {
        let id = world.acquire(patient(&world));
        world.live_on(&healthy, delay);
        assert_eq!(world.engine.counts().queued, queued);
        world.engine.cancel(world.now, id);
        world.carry();
        world.live_on(&healthy, NODE_TIMEOUT);
    }
}

/// A random delay would let the other client retake the lock first, every time.
#[test]
fn queued_waiter_that_keeps_losing_to_an_outsider_offers_without_delay() {
    let mut world = World::new(3);
    world.taken_until(world.now.after(secs(600)));
    for node in &mut world.nodes {
        let deny =
            |command: &Command| (command[0] == b"SUBSCRIBE").then(|| b"-NOPERM no\r\n".into());
        node.instead = Some(Box::new(deny));
    }
    world.acquire(Spec { kind: LockKind::Shared, max_holders: 100, ..patient(&world) });
    for _ in 0..10 {
        world.live(ms(5));
        world.take_logs();
        world.extended_until(world.now.after(secs(600)));
        world.live(Duration::ZERO);
        let calls = world.nodes[0].take_log().into_iter().filter_map(|it| queue_call(&it));
        assert_eq!(calls.filter(|it| it.waiter().is_some_and(|it| it.offer.is_some())).count(), 1);
    }
}

/// Returns a world whose only waiter has to poll, and is queued behind `ahead` others.
fn polling_behind(ahead: u64, retry: RetryPolicy) -> World {
    let mut greetings = World::greetings(3);
    greetings.iter_mut().for_each(|greeting| greeting.tracking = false);
    let mut world = World::with_greetings(greetings).connected();
    world.taken_until(world.now.after(secs(600)));
    for serial in 0..ahead {
        let rival = Rival { ticket: Ticket { serial, ..Rival::older().ticket }, ..Rival::older() };
        (0..3).for_each(|node| world.join_as(rival, node));
    }
    world.acquire(Spec { retry, ..patient(&world) });
    world.live(ms(300));
    world
}

/// A call can come at any time, also far back if the waiters ahead are readers or have gone.
#[test]
fn polling_waiter_checks_twice_per_call_whatever_its_retry_policy() {
    for retry in [RetryPolicy::default(), RetryPolicy::jittered(secs(1), secs(5))] {
        for ahead in [0, 30] {
            let mut world = polling_behind(ahead, retry);
            for _ in 0..40 {
                assert!(commands_in(&mut world, CALL / 2 + ms(5)) > 0, "{retry:?}, {ahead} ahead");
            }
        }
    }
}

/// The retry policy allows one poll per 50 ms.
#[test]
fn polling_waiter_far_back_in_a_moving_queue_keeps_to_its_retry_policy() {
    let (mut world, mut commands) = (polling_behind(30, RetryPolicy::default()), 0);
    for _ in 0..20 {
        for node in &mut world.nodes {
            let mut queues = node.queues();
            queues.values_mut().for_each(|(queue, _)| _ = queue.entries.remove(0));
            node.set_queues(queues);
        }
        commands += commands_in(&mut world, ms(50));
    }
    assert!(commands <= 20, "{commands} in a second");
}

/// Each reader's release sends a notice, but only the waiter's own join renews its entry.
#[test]
fn notices_do_not_let_a_waiter_behind_readers_lapse() {
    let mut world = World::new(3);
    world.acquired_by(Spec { kind: LockKind::Shared, max_holders: 100, ..spec("r") });
    world.acquire(Spec { kind: LockKind::Permit, max_holders: 1, ..patient(&world) });
    for _ in 0..20 {
        world.live(ms(100));
        for node in 0..3 {
            let call = Call { key: KEY, ticket: Ticket::NONE, operation: Operation::Leave };
            world.nodes[node].watched.clear();
            world.nodes[node].call_as_other(world.now, call);
            assert_eq!(world.entries(node).len(), 1);
        }
    }
}
