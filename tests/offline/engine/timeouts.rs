//! The cause that a timeout reports: a busy lock or unavailable nodes, never both or neither.

use std::time::Duration;

use quorlock::{
    AcquireError,
    internal::{
        engine::{Event, Reporting},
        kind::LockKind,
        request::Spec,
    },
    testing::random::Random,
};
use test_support::world::{World, ms, secs, spec, votes, watched};

/// Returns a world for each way of waiting, in which another client holds "r".
fn busy_worlds() -> [World; 2] {
    [true, false].map(|wait_queue| {
        let world = World::with_settings(World::greetings(3), |it| it.wait_queue = wait_queue);
        let mut world = world.connected();
        world.taken_until(world.now.after(secs(600)));
        world
    })
}

fn waiter(world: &World, timeout: Duration) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(timeout)), ..watched("r") }
}

/// Advances time while the nodes reply once per `round_trip`.
fn live_slowly(world: &mut World, round_trip: Duration, time: Duration) {
    let end = world.now.after(time);
    while world.now < end {
        world.pass(round_trip);
        (0..3).for_each(|node| world.answer(node));
    }
}

/// Asserts that `count` requests have timed out on a busy lock, and that no node is blamed.
#[track_caller]
fn assert_contended(world: &mut World, count: usize) {
    assert_eq!(world.events.len(), count, "{:?}", world.events);
    for event in world.events.drain(..) {
        let Event::NotAcquired { error, .. } = event else { panic!("{event:?}") };
        assert!(matches!(error, AcquireError::DeadlineExceeded(_)), "{error}");
        assert!(error.is_contended() && !error.is_unavailable(), "{error}");
        assert_eq!(error.attempt().map_or(0, |attempt| attempt.failed()), 0, "{error}");
    }
    let stats = world.engine.stats();
    assert_eq!(stats.no_quorum, 0);
    assert!(stats.nodes.iter().all(|node| node.unanswered == 0), "{:?}", stats.nodes);
}

/// Asserts that one request has timed out without a quorum, and that its message has `cause`.
#[track_caller]
fn assert_unavailable(world: &mut World, cause: &str) -> AcquireError {
    let error = world.not_acquired();
    assert!(matches!(error, AcquireError::DeadlineExceeded(Some(_))), "{error}");
    assert!(error.is_unavailable() && !error.is_contended(), "{error}");
    assert!(error.to_string().contains(cause), "{error}");
    error
}

#[test]
fn request_behind_a_local_waiter_is_contended() {
    for kind in [LockKind::Exclusive, LockKind::Shared, LockKind::Permit] {
        for mut world in busy_worlds() {
            world.acquire(waiter(&world, secs(60)));
            world.live(ms(300));
            world.acquire(Spec { kind, max_holders: 2, ..waiter(&world, ms(500)) });
            world.live(ms(500));
            assert_contended(&mut world, 1);
        }
    }
}

/// Each request reaches the front of the local queue too late for a whole round trip.
#[test]
fn burst_with_equal_timeouts_is_contended() {
    for mut world in busy_worlds() {
        for _ in 0..8 {
            world.acquire(waiter(&world, ms(500)));
            world.pass(ms(1));
        }
        live_slowly(&mut world, ms(7), ms(600));
        assert_contended(&mut world, 8);
    }
}

#[test]
fn request_without_patience_awaits_the_first_attempt_of_the_one_ahead() {
    for mut world in busy_worlds() {
        world.acquire(waiter(&world, secs(60)));
        world.acquire(waiter(&world, Duration::ZERO));
        live_slowly(&mut world, ms(5), ms(60));
        assert_contended(&mut world, 1);
    }
}

#[test]
fn lock_that_this_locker_holds_is_contended_before_any_node_replies() {
    let mut world = World::new(3);
    world.acquired_by(watched("r"));
    world.acquire(Spec { node_timeout: secs(1), ..waiter(&world, ms(60)) });
    world.pass(ms(60));
    assert_contended(&mut world, 1);
}

#[test]
fn refusal_by_the_nearest_node_is_contention() {
    for mut world in busy_worlds() {
        world.acquire(Spec { node_timeout: secs(1), ..waiter(&world, ms(60)) });
        world.live_on(&[0], ms(60));
        assert_contended(&mut world, 1);
    }
}

/// The second request starts with an offer, so only the queues report the holder to it.
#[test]
fn place_in_the_queues_is_contention() {
    let [mut world, _] = busy_worlds();
    world.acquire(waiter(&world, ms(200)));
    world.live(ms(200));
    assert_contended(&mut world, 1);
    world.acquire(Spec { node_timeout: secs(1), ..waiter(&world, ms(200)) });
    live_slowly(&mut world, ms(30), ms(210));
    assert_contended(&mut world, 1);
}

/// The nodes were idle, not silent, until the waiter checked the key.
#[test]
fn check_in_flight_at_the_deadline_does_not_make_the_nodes_overdue() {
    let [_, mut world] = busy_worlds();
    world.acquire(Spec { node_timeout: secs(1), ..waiter(&world, ms(900)) });
    world.live(ms(885));
    world.extended_until(world.now.after(secs(900)));
    (0..3).for_each(|node| world.deliver(node));
    world.pass(ms(15));
    assert_contended(&mut world, 1);
}

#[test]
fn lock_that_is_granted_just_after_the_deadline_was_contended() {
    let [_, mut world] = busy_worlds();
    world.acquire(waiter(&world, ms(500)));
    world.live(ms(489));
    world.nodes.iter_mut().for_each(|node| node.delete_locks());
    world.pass(ms(1));
    world.now = world.now.after(ms(11));
    world.settle();
    assert_contended(&mut world, 1);
}

/// Every node lists the candidate, but also a client that has waited longer for the only permit.
#[test]
fn permit_that_no_node_refuses_is_contended() {
    let [_, mut world] = busy_worlds();
    for node in &mut world.nodes {
        node.instead = Some(Box::new(|command| {
            let is_listing = command[0] == b"EVALSHA" && command.len() > 6;
            let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
            let (round, id) = (text(command.last()?), text(command.get(4)?.get(..8)?));
            let reply = format!("in {round} {id} 99999:{}", "a".repeat(40));
            is_listing.then(|| format!("${}\r\n{reply}\r\n", reply.len()).into())
        }));
    }
    let deadline = Some(world.now.after(ms(5)));
    world.acquire(Spec { kind: LockKind::Permit, max_holders: 1, deadline, ..spec("r") });
    world.live(ms(50));
    assert_contended(&mut world, 1);
}

#[test]
fn request_behind_a_local_waiter_names_the_nodes_that_are_down() {
    for mut world in busy_worlds() {
        world.acquire(waiter(&world, secs(60)));
        world.live(ms(300));
        for node in 0..2 {
            world.nodes[node].up = false;
            world.cut(node);
        }
        world.acquire(waiter(&world, ms(500)));
        world.live(ms(500));
        let error = assert_unavailable(&mut world, "node-1: not sent: connection refused");
        assert_eq!(votes(error.attempt().unwrap())[2], "not waited for");
    }
}

#[test]
fn request_behind_a_local_waiter_reports_its_errors_until_the_nodes_recover() {
    for mut world in busy_worlds() {
        for node in &mut world.nodes {
            node.instead = Some(Box::new(|it| (it[0] == b"SET").then(|| b"-OOM full\r\n".into())));
        }
        world.acquire(waiter(&world, secs(60)));
        world.acquire(waiter(&world, ms(500)));
        world.live(ms(500));
        assert_unavailable(&mut world, "OOM full");
        world.nodes.iter_mut().for_each(|node| node.instead = None);
        world.acquire(waiter(&world, ms(500)));
        world.live(ms(500));
        assert!(world.not_acquired().is_contended());
    }
}

/// The timer of the last attempt fires late, so the nodes have a little less than their timeout.
#[test]
fn nodes_that_hang_during_the_wait_are_unavailable() {
    for mut world in busy_worlds() {
        world.acquire(waiter(&world, ms(500)));
        world.live(ms(449));
        world.now = world.now.after(ms(2));
        world.pass(ms(49));
        assert_unavailable(&mut world, "timed out after sending");
    }
}

#[test]
fn timeout_before_any_reply_is_not_blamed_on_the_node_timeout() {
    let mut world = World::new(3);
    world.acquire(Spec { node_timeout: secs(1), ..waiter(&world, ms(60)) });
    world.pass(ms(60));
    let error = assert_unavailable(&mut world, "raise the timeout");
    assert!(error.attempt().unwrap().is_cut_short());
    assert!(!error.to_string().contains("node_timeout"), "{error}");
}

/// The lock is free, so a caller must not conclude that another client does the work.
#[test]
fn request_in_the_backlog_is_unavailable() {
    let mut world = World::new(3);
    for resource in (0..5_000).map(|number| number.to_string()) {
        world.engine.acquire(world.now, Spec { node_timeout: ms(200), ..spec(&resource) });
    }
    world.acquire(Spec { node_timeout: ms(200), ..waiter(&world, ms(60)) });
    world.pass(ms(60));
    assert_unavailable(&mut world, "the send buffer for this node is full");
}

/// Node 0 is overdue, but the request would not have been sent to it any sooner otherwise.
#[test]
fn request_in_the_backlog_blames_no_single_node() {
    let mut world = World::new(3);
    world.acquire(Spec { node_timeout: secs(1), ..spec("first") });
    world.live_on(&[1, 2], ms(100));
    world.events.clear();
    for resource in (0..5_000).map(|number| number.to_string()) {
        world.engine.acquire(world.now, Spec { node_timeout: ms(200), ..spec(&resource) });
    }
    world.acquire(Spec { node_timeout: ms(200), ..waiter(&world, ms(60)) });
    world.pass(ms(60));
    let error = assert_unavailable(&mut world, "the send buffer");
    let backlog = "not sent: the send buffer for this node is full";
    assert_eq!(votes(error.attempt().unwrap()), [backlog; 3]);
}

/// The nodes are too slow for each request's time at the front, but not yet overdue.
#[test]
fn holder_that_left_before_a_request_began_does_not_explain_its_timeout() {
    let [_, mut world] = busy_worlds();
    let mut last = None;
    for step in 0..100 {
        if step == 20 {
            world.nodes.iter_mut().for_each(|node| node.delete_locks());
        }
        world.acquire(Spec { node_timeout: secs(1), ..waiter(&world, ms(100)) });
        world.pass(ms(5));
        if step < 20 {
            world.settle();
        }
        last = world.events.drain(..).next_back().or(last);
    }
    let Some(Event::NotAcquired { error, .. }) = last else { panic!("{last:?}") };
    assert!(error.is_unavailable(), "{error}");
}

/// The request that knew of the holder has just ended, and the next has had no reply yet.
#[test]
fn holder_is_remembered_while_the_front_of_the_local_queue_changes() {
    for kind in [LockKind::Exclusive, LockKind::Shared, LockKind::Permit] {
        for mut world in busy_worlds() {
            let request =
                |world: &World, timeout| Spec { kind, max_holders: 2, ..waiter(world, timeout) };
            let first = world.acquire(request(&world, secs(60)));
            world.live(ms(10));
            world.acquire(request(&world, secs(60)));
            world.acquire(request(&world, ms(500)));
            world.live(ms(499));
            world.engine.cancel(world.now, first);
            world.acquire(request(&world, secs(60)));
            world.pass(ms(1));
            assert_contended(&mut world, 1);
        }
    }
}

/// The first waiter has not heard from the nodes since this locker released the lock.
#[test]
fn local_hold_that_has_just_ended_is_contention() {
    let mut world = World::with_settings(World::greetings(3), |it| it.max_handoffs = 0).connected();
    world.acquire(waiter(&world, secs(60)));
    let next = world.acquire(waiter(&world, secs(60)));
    world.settle();
    let grant = world.granted();
    world.live(ms(10));
    world.acquire(waiter(&world, secs(60)));
    world.acquire(waiter(&world, ms(500)));
    world.live(ms(499));
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.engine.cancel(world.now, next);
    world.pass(ms(1));
    assert_contended(&mut world, 1);
}

#[test]
fn every_timeout_of_many_loops_on_a_busy_lock_is_contended() {
    for seed in 0..6 {
        println!("seed {seed}");
        let mut random = Random(seed);
        for mut world in busy_worlds() {
            let (mut resting, mut timeouts) = (12, 0);
            while timeouts < 150 {
                for _ in 0..random.between(0, resting) {
                    let kind =
                        random.pick(&[LockKind::Exclusive, LockKind::Shared, LockKind::Permit]);
                    let timeout = ms(random.pick(&[60, 63, 100, 250]));
                    world.acquire(Spec { kind, max_holders: 2, ..waiter(&world, timeout) });
                    resting -= 1;
                }
                live_slowly(&mut world, ms(4), ms(4));
                let count = world.events.len();
                assert_contended(&mut world, count);
                (resting, timeouts) = (resting + count as u64, timeouts + count);
            }
        }
    }
}
