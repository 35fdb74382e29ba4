//! A waiter keeps away from a lock whose key has vanished while its holder may still work.

use std::time::Duration;

use quorlock::{
    RestartGuard,
    internal::{
        engine::{Reporting, Settings},
        kind::LockKind,
        names,
        queue::{Call, Operation, Ticket},
        request::Spec,
    },
};
use test_support::world::{KEY, Rival, TTL, World, ms, secs, watched};

use super::{GRACE, patient, take_joins, world_with};

/// How long the other client's lock lasts. It outlasts the quarantine of a restarted node.
const LONG: Duration = Duration::from_secs(60);

/// How long a node reserves the lock for a waiter that it has called.
const CALL: Duration = Duration::from_millis(300);

const KINDS: [LockKind; 5] = [
    LockKind::Exclusive,
    LockKind::Shared,
    LockKind::Permit,
    LockKind::MultiResource,
    LockKind::AnySlot,
];

/// Makes a request of this `kind` wait for a second for "r", which is taken for [`LONG`].
fn wait(mut world: World, kind: LockKind) -> World {
    println!("{kind:?} on {}", world.nodes.len());
    world.taken_until(world.now.after(LONG));
    let mut two = Vec::new();
    [b"r", b"s"].iter().for_each(|name| names::push(&mut two, &[*name]));
    let spec = match kind {
        LockKind::MultiResource | LockKind::AnySlot => Spec { resource: &two, ..patient(&world) },
        LockKind::Shared | LockKind::Permit => Spec { max_holders: 3, ..patient(&world) },
        _ => patient(&world),
    };
    if kind == LockKind::AnySlot {
        for node in &mut world.nodes {
            node.keys.insert(b"lock:s".into(), (b"theirs".into(), world.now.after(10 * LONG)));
        }
    }
    world.acquire(Spec { kind, ..spec });
    world.live(secs(1));
    world
}

/// Runs `test` with a queued waiter of every kind, on one node and on three.
fn for_each_kind(test: impl Fn(World, LockKind)) {
    for nodes in [1, 3] {
        KINDS.iter().for_each(|kind| test(wait(World::new(nodes), *kind), *kind));
    }
}

/// Returns one unconnected node for a locker with a label, whose tokens have a date.
fn labelled() -> World {
    World::with_settings(World::greetings(1), |it| it.label = "host:1".into())
}

pub(super) fn on_all(world: &mut World, act: impl Fn(&mut World, usize)) {
    (0..world.nodes.len()).for_each(|node| act(world, node));
}

/// Restarts the nodes. The holder of the other slot writes its key back.
fn restart(world: &mut World) {
    on_all(world, |world, node| {
        let slot = world.nodes[node].keys.remove_entry(&b"lock:s"[..]);
        world.restart(node);
        world.nodes[node].keys.extend(slot);
    });
}

/// Checks that the waiter gets the lock after `time`, and within `slack` of that.
#[track_caller]
pub(super) fn assert_granted_after(world: &mut World, time: Duration, slack: Duration) {
    world.live(time - ms(1));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(ms(1) + slack);
    world.granted();
}

#[test]
fn deleted_lock_is_taken_after_the_grace() {
    for_each_kind(|mut world, _| {
        on_all(&mut world, |world, node| world.delete(node, "r"));
        assert_granted_after(&mut world, GRACE, ms(1));
    });
}

#[test]
fn flushed_lock_is_taken_after_the_grace() {
    for_each_kind(|mut world, _| {
        on_all(&mut world, World::flush);
        assert_granted_after(&mut world, GRACE, ms(21));
    });
}

#[test]
fn waiter_outside_the_queue_gives_a_grace_after_a_flush_but_not_a_release() {
    for (nodes, kind) in [1, 3].into_iter().flat_map(|nodes| KINDS.map(|kind| (nodes, kind))) {
        let mut world = wait(world_with(nodes, false), kind);
        on_all(&mut world, World::flush);
        // Racing waiters add a random delay.
        assert_granted_after(&mut world, GRACE, GRACE);

        let mut world = wait(world_with(nodes, false), kind);
        on_all(&mut world, |world, node| world.delete(node, "r"));
        world.live(GRACE / 2);
        world.granted();
    }
}

#[test]
fn waiter_leaves_the_absent_key_to_its_holder() {
    for_each_kind(|mut world, _| {
        for _ in 0..3 {
            on_all(&mut world, |world, node| world.delete(node, "r"));
            world.live(GRACE - ms(1));
            assert!(world.holders("r").iter().all(Option::is_none));
            on_all(&mut world, |world, node| {
                let written = ("a".repeat(40) + " was lost").into();
                world.nodes[node].keys.insert(KEY.into(), (written, world.now.after(LONG)));
                world.tell(node, "r");
            });
            world.live(secs(1));
            assert!(world.events.is_empty(), "{:?}", world.events);
        }
        on_all(&mut world, World::release_as_other);
        world.live(Duration::ZERO);
        world.granted();
    });
}

/// An observer or the holder itself has found the key absent, and ends its tracking.
#[test]
fn observer_does_not_end_the_grace() {
    let mut world = wait(World::new(1), LockKind::Exclusive);
    world.delete(0, "r");
    let call = Call { key: KEY, ticket: Ticket::OBSERVER, operation: Operation::Leave };
    world.nodes[0].call_as_other(world.now, call);
    assert_granted_after(&mut world, GRACE, ms(1));
}

/// A labelled waiter replaces a token that is ten seconds old at its next check.
#[test]
fn new_token_does_not_end_the_grace() {
    for (waited, is_proxied) in (5..40).flat_map(|waited| [(waited, false), (waited, true)]) {
        let mut world = labelled();
        world.nodes[0].instead = Some(Box::new(move |command| {
            (is_proxied && command.last()? == b"GETREDIR").then(|| b"-ERR unknown\r\n".into())
        }));
        let mut world = wait(world.connected(), LockKind::Exclusive);
        world.live(secs(waited));
        world.delete(0, "r");
        world.live(GRACE - ms(1));
        assert_eq!(world.holders("r"), [None], "after {waited} s, proxied: {is_proxied}");
        world.live(secs(1));
        world.granted();
    }
}

/// A waiter replaces its token when a node disconnects.
#[test]
fn disconnection_does_not_end_the_grace() {
    let mut world = wait(World::new(3), LockKind::Exclusive);
    on_all(&mut world, |world, node| world.delete(node, "r"));
    world.live(GRACE / 2);
    world.cut(2);
    assert_granted_after(&mut world, GRACE / 2, ms(1));
}

/// The waiter replaces its token while the grant is on its way, and so deletes the key itself.
#[test]
fn withdrawn_grant_has_no_grace() {
    let check = |world: &mut World| {
        world.feed(0, b">2\r\n$10\r\ninvalidate\r\n_\r\n");
        world.pass(ms(1));
    };
    let mut world = wait(labelled().connected(), LockKind::Exclusive);
    world.live(ms(8800));
    check(&mut world);
    world.live(ms(300));
    let token = world.entries(0)[0].1.unwrap();
    world.release_as_other(0);
    assert_eq!(world.held_by(token), [0]);
    check(&mut world);
    world.live(ms(1));
    assert_ne!(world.granted().token, token);
}

#[test]
fn grace_costs_four_more_joins() {
    let mut world = wait(World::new(1), LockKind::Exclusive);
    world.take_logs();
    world.delete(0, "r");
    world.live(GRACE);
    world.granted();
    assert_eq!(take_joins(&mut world), 5);
}

/// Replaces the value of "r" on the only node, and reports that change.
fn set_holder(world: &mut World, value: Option<&str>) {
    match value {
        Some(value) => {
            world.nodes[0].keys.insert(KEY.into(), (value.into(), world.now.after(LONG)))
        }
        None => world.nodes[0].keys.remove(KEY),
    };
    world.tell(0, "r");
}

#[test]
fn second_deletion_gets_its_own_grace() {
    for suffix in [" host:1", " was lost"] {
        let mut world = wait(World::new(1), LockKind::Exclusive);
        for _ in 0..5 {
            set_holder(&mut world, None);
            world.live(ms(5));
            set_holder(&mut world, Some(&("a".repeat(40) + suffix)));
            world.live(GRACE - ms(10));
            assert!(world.events.is_empty(), "{:?}", world.events);
        }
        set_holder(&mut world, None);
        assert_granted_after(&mut world, GRACE, ms(10));
    }
}

#[test]
fn clients_outside_the_queue_do_not_starve_a_waiter() {
    let values: [fn(u32) -> String; 5] = [
        |turn| format!("{turn:0<40}"),
        |turn| format!("{turn:0<40} host:1"),
        |turn| format!("worker.example.com:{turn}"),
        |_| "web-1".into(),
        |_| "a".repeat(40),
    ];
    for value in values {
        for has_pubsub in [true, false] {
            let mut world = World::new(1);
            world.nodes[0].pubsub.is_denied = !has_pubsub;
            assert_wins_a_gap(wait(world, LockKind::Exclusive), value);
        }
    }
}

fn assert_wins_a_gap(mut world: World, value: fn(u32) -> String) {
    let turns = (0..100).take_while(|turn| {
        set_holder(&mut world, Some(&value(turn % 10)));
        world.live(ms(5));
        set_holder(&mut world, None);
        world.live(ms(1));
        world.events.is_empty()
    });
    assert!(ms(6) * u32::try_from(turns.count()).unwrap() <= GRACE, "{}", value(0));
}

#[test]
fn key_that_vanishes_from_one_node_does_not_end_the_polling() {
    let mut greetings = World::greetings(2);
    greetings.iter_mut().for_each(|greeting| greeting.tracking = false);
    let mut world = wait(World::with_settings(greetings, |_| ()).connected(), LockKind::Exclusive);
    world.delete(0, "r");
    world.live(ms(300));
    world.delete(1, "r");
    world.live(secs(1));
    world.granted();
}

/// In a cluster, a release and the call that serves its queue are two commands.
#[test]
fn queue_that_is_served_late_ends_the_grace() {
    let mut world = World::new(1);
    world.nodes[0].pubsub.is_denied = true;
    let mut world = wait(world, LockKind::Exclusive);
    world.delete(0, "r");
    world.live(ms(1));
    world.release_as_other(0);
    world.live(ms(2));
    assert!(world.granted().is_queue_grant, "the waiter had to claim its turn");
}

/// The release calls a rival that does not respond. The waiter checks only after that call has lapsed.
#[test]
fn call_that_has_lapsed_has_no_grace() {
    for nodes in [1, 3] {
        let mut world = World::new(nodes);
        world.nodes.iter_mut().for_each(|node| node.pubsub.is_denied = true);
        world.taken_until(world.now.after(LONG));
        on_all(&mut world, |world, node| world.join_as(Rival::older(), node));
        let mut world = wait(world, LockKind::Exclusive);
        on_all(&mut world, World::release_as_other);
        world.pass(CALL + ms(10));
        world.live(ms(5));
        world.granted();
    }
}

/// Both waiters join at the first release. The reader steps back once enough nodes have refused it, and
/// then reads the replies of the others.
#[test]
fn waiter_that_has_left_the_queue_gives_a_local_release_no_grace() {
    for nodes in 1..=3 {
        let mut world = World::new(nodes);
        let mut holder = world.acquired_by(watched("r"));
        let writer =
            |world: &World| Spec { deadline: Some(world.now.after(ms(250))), ..watched("r") };
        world.acquire(writer(&world));
        world.live(ms(4));
        world.acquire(Spec { kind: LockKind::Shared, max_holders: 3, ..patient(&world) });
        world.live(ms(246));
        world.not_acquired();
        world.live(ms(1));
        world.acquire(writer(&world));
        world.live(ms(60));
        for _ in 0..2 {
            world.engine.release(world.now, holder.lease, Reporting::Unawaited);
            world.carry();
            world.pass(Duration::ZERO);
            world.live(ms(20));
            holder = world.granted();
        }
    }
}

#[test]
fn expired_lock_has_no_grace() {
    for_each_kind(|mut world, _| assert_granted_after(&mut world, LONG - secs(1), ms(3)));
}

/// Returns the number of round trips from a release that serves the queue to the waiter's grant.
fn round_trips_of_a_handoff(mut world: World) -> usize {
    on_all(&mut world, World::release_as_other);
    for round_trips in 0..5 {
        on_all(&mut world, World::deliver);
        world.pass(Duration::from_micros(1));
        if !world.events.is_empty() {
            world.granted();
            return round_trips;
        }
        on_all(&mut world, World::serve);
    }
    panic!("the handoff waits for a timer");
}

/// The waiters' offers are stale. One without a subscription cannot tell a release from a deletion,
/// so it must join before it claims keys that it cannot offer a token for.
#[test]
fn served_release_has_no_grace() {
    for nodes in [1, 3] {
        for (has_pubsub, expected) in [(true, [1, 1, 1, 1, 1]), (false, [1, 1, 1, 2, 2])] {
            let round_trips = KINDS.map(|kind| {
                let mut world = World::new(nodes);
                world.nodes.iter_mut().for_each(|node| node.pubsub.is_denied = !has_pubsub);
                round_trips_of_a_handoff(wait(world, kind))
            });
            assert_eq!(round_trips, expected, "pub/sub: {has_pubsub}");
        }
    }
}

#[test]
fn local_release_has_no_grace() {
    for nodes in [1, 3] {
        for kind in [LockKind::Exclusive, LockKind::Shared, LockKind::Permit] {
            let mut world = World::new(nodes);
            let holder = world.acquired_by(Spec { kind, max_holders: 1, ..watched("r") });
            world.acquire(patient(&world));
            world.live(secs(1));
            world.release(holder.lease);
            world.live(Duration::ZERO);
            assert_eq!(world.events.len(), 2, "{kind:?} on {nodes}: {:?}", world.events);
        }
    }
}

#[test]
fn lock_that_a_restart_has_lost_is_taken_at_its_expiry() {
    for (nodes, wait_queue) in [(1, true), (3, true), (1, false), (3, false)] {
        for kind in KINDS {
            let mut world = wait(world_with(nodes, wait_queue), kind);
            restart(&mut world);
            world.live(2 * TTL);
            world.take_logs();
            world.live(2 * TTL);
            let calls = world.nodes[0].take_log().len();
            // A waiter for slots polls both queues, at most every 150 ms. Others ask once a second.
            let limit = if kind == LockKind::AnySlot { 2 * 134 } else { 21 };
            assert!(calls <= limit, "{calls} in 20 s");
            assert_granted_after(&mut world, LONG - 4 * TTL - secs(1), ms(50));
        }
    }
}

#[test]
fn old_snapshot_does_not_shorten_the_wait_after_a_restart() {
    for (nodes, wait_queue) in [(1, true), (3, true), (1, false), (3, false)] {
        for kind in KINDS {
            let mut world = wait(world_with(nodes, wait_queue), kind);
            restart(&mut world);
            world.taken_until(world.now.after(2 * TTL));
            assert_granted_after(&mut world, LONG - secs(1), ms(50));
        }
    }
}

#[test]
fn later_request_does_not_take_a_lock_that_a_restart_has_lost() {
    for wait_queue in [true, false] {
        let mut world = world_with(1, wait_queue);
        world.taken_until(world.now.after(LONG));
        world.acquire(Spec { deadline: Some(world.now.after(LONG / 2)), ..watched("r") });
        world.live(secs(1));
        restart(&mut world);
        world.live(LONG / 2);
        world.not_acquired();
        world.acquire(patient(&world));
        assert_granted_after(&mut world, LONG / 2 - secs(1), ms(50));
    }
}

#[test]
fn timeout_names_a_lock_that_a_restart_has_lost() {
    let mut world = World::new(1);
    world.taken_until(world.now.after(LONG));
    world.acquire(Spec { deadline: Some(world.now.after(LONG / 2)), ..watched("r") });
    world.live(secs(1));
    restart(&mut world);
    world.live(LONG / 2);
    let error = world.not_acquired().to_string();
    assert!(error.contains("the lock that was seen before"), "{error}");
}

#[test]
fn release_record_ends_the_wait_after_a_restart() {
    for_each_kind(|mut world, _| {
        restart(&mut world);
        world.live(2 * TTL);
        assert!(world.events.is_empty(), "{:?}", world.events);
        for node in &mut world.nodes {
            let record = [KEY, b":wait-queue:released"].concat();
            node.keys.insert(record, (b"1".into(), world.now.after(secs(120))));
        }
        world.live(ms(1050));
        world.granted();
    });
}

#[test]
fn lock_that_is_written_back_after_a_restart_is_taken_at_its_release() {
    for (nodes, wait_queue) in [(1, true), (3, true), (1, false), (3, false)] {
        for kind in KINDS {
            let mut world = wait(world_with(nodes, wait_queue), kind);
            restart(&mut world);
            world.taken_until(world.now.after(LONG));
            world.live(2 * TTL);
            assert!(world.events.is_empty(), "{:?}", world.events);
            on_all(&mut world, World::release_as_other);
            world.live(ms(20));
            world.granted();
        }
    }
}

#[test]
fn restart_of_a_minority_does_not_delay_a_handoff() {
    for kind in KINDS {
        let mut world = wait(World::new(3), kind);
        world.restart(0);
        world.live(2 * TTL);
        (1..3).for_each(|node| world.release_as_other(node));
        world.live(Duration::ZERO);
        world.granted();
    }
}

#[test]
fn restart_is_ignored_without_a_restart_guard() {
    let change = |it: &mut Settings| it.restart_guard = RestartGuard::Off;
    let world = World::with_settings(World::greetings(1), change).connected();
    let mut world = wait(world, LockKind::Exclusive);
    restart(&mut world);
    world.live(secs(1));
    world.granted();
}

/// Returns one node on which another client holds "r" for a minute, and a labelled waiter that
/// checks only when it is notified.
fn quiet_waiter() -> World {
    let world = World::with_settings(World::greetings(1), |settings| {
        settings.label = "host:1".into();
        settings.recheck = secs(3600);
    })
    .connected();
    wait(world, LockKind::Exclusive)
}

/// A waiter replaces its token when its connection closes.
#[test]
fn withdrawn_offer_does_not_erase_the_expiry_seen_before_a_restart() {
    let mut world = quiet_waiter();
    world.nodes[0].delete_locks();
    world.nodes[0].delete_queues();
    world.nodes[0].set_run_id("restarted");
    world.cut(0);
    world.live(secs(58));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(secs(2));
    world.granted();
}

/// A waiter replaces a token whose date is ten seconds old at its next check.
#[test]
fn outdated_offer_does_not_take_a_vanished_lock() {
    let mut world = quiet_waiter();
    let offered = world.entries(0);
    world.live(secs(11));
    assert_eq!(world.entries(0), offered);
    world.delete(0, "r");
    world.live(ms(90));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(ms(100));
    assert_ne!(Some(world.granted().token), offered[0].1);
}
