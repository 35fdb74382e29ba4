//! Waiters that rely on invalidation notifications: their traffic, and recovery from missed
//! notifications.

use std::{sync::mpsc, time::Duration};

use quorlock::internal::{
    engine::{Event, Reporting},
    kind::LockKind,
    queue::{Call, Operation, Ticket},
    request::Spec,
};
use test_support::world::{
    KEY, RECHECK, Rival, WATCH_DELAY, World, is_join, kept, ms, secs, watched,
};

use super::{in_both_modes, pass_grace, patient, take_joins, world_with};

/// Gives the lock to another client for `ttl`, and makes one request wait for it.
fn wait_for(world: &mut World, ttl: Duration) {
    world.taken_until(world.now.after(ttl));
    world.acquire(patient(world));
    until_tracked(world);
}

/// Lets the waiter check and then track the key. Each step needs its own instant.
fn until_tracked(world: &mut World) {
    world.live(Duration::from_micros(1));
}

fn attempts(world: &World) -> u64 {
    world.engine.counts().attempts
}

/// Extends the other client's lock `times` times, at intervals of a third of `ttl`. Returns the
/// number of commands that node 0 ran meanwhile.
fn keep(world: &mut World, ttl: Duration, times: u32) -> usize {
    let before = world.nodes[0].commands;
    for _ in 0..times {
        world.live(ttl / 3);
        world.extended_until(world.now.after(ttl));
    }
    until_tracked(world);
    world.nodes[0].commands - before
}

#[test]
fn waiter_rarely_checks_a_long_held_lock() {
    in_both_modes(3, |mut world| {
        wait_for(&mut world, secs(600));
        let before = world.nodes[0].commands;
        world.live(secs(599));
        let commands = world.nodes[0].commands - before;
        assert!(commands <= 25, "{commands} in ten minutes");
        assert_eq!(attempts(&world), 1);
    });
}

#[test]
fn most_extensions_cost_a_queued_waiter_no_script() {
    for kind in [LockKind::Exclusive, LockKind::Shared] {
        let mut world = World::new(3);
        world.taken_until(world.now.after(secs(3)));
        world.acquire(Spec { kind, max_holders: 2, ..patient(&world) });
        until_tracked(&mut world);
        world.take_logs();
        keep(&mut world, secs(3), 2);
        assert_eq!(take_joins(&mut world), 2, "two reads must find the same holder");
        let commands = keep(&mut world, secs(3), 98);
        let joins = take_joins(&mut world);
        assert_eq!(joins, 2, "only those that keep the entry alive");
        assert_eq!(commands, 3 * 98 + joins, "the holder, and two to track the key");
        assert_eq!((attempts(&world), world.engine.counts().looks), (1, 101 + 2));
    }
}

/// Each denial would go to the server's `ACL LOG`.
#[test]
fn denied_read_of_the_holder_is_not_repeated() {
    let mut world = World::new(1);
    wait_for(&mut world, secs(3));
    let denial = b"-NOPERM this user has no permissions to run the 'getrange' command\r\n";
    let (denied, denials) = mpsc::channel();
    world.nodes[0].instead = Some(Box::new(move |command| {
        (command[0] == b"GETRANGE").then(|| {
            denied.send(()).unwrap();
            denial.to_vec()
        })
    }));
    world.take_logs();
    keep(&mut world, secs(3), 10);
    assert_eq!(denials.try_iter().count(), 1);
    assert_eq!(take_joins(&mut world), 10);
}

#[test]
fn holder_is_read_again_after_a_passing_error() {
    let mut world = World::new(1);
    wait_for(&mut world, secs(3));
    let busy = b"-BUSY Redis is busy running a script\r\n";
    world.nodes[0].instead =
        Some(Box::new(|command| (command[0] == b"GETRANGE").then(|| busy.to_vec())));
    keep(&mut world, secs(3), 1);
    world.nodes[0].instead = None;
    keep(&mut world, secs(3), 2);
    world.take_logs();
    keep(&mut world, secs(3), 5);
    assert_eq!(take_joins(&mut world), 0);
}

/// Only a join can hold a newcomer back, however long the previous holder has stayed.
#[test]
fn each_new_holder_costs_a_join() {
    let mut world = World::new(1);
    wait_for(&mut world, secs(3));
    keep(&mut world, secs(3), 3);
    world.take_logs();
    for holder in 0..3 {
        world.live(ms(400));
        world.nodes[0].keys.insert(KEY.to_vec(), (vec![b'a' + holder], world.now.after(secs(3))));
        world.tell(0, "r");
        until_tracked(&mut world);
        assert_eq!(take_joins(&mut world), 1);
    }
}

/// The call may not have been published.
#[test]
fn reservation_is_not_taken_for_an_extension() {
    let mut world = World::new(1);
    wait_for(&mut world, secs(3));
    keep(&mut world, secs(3), 3);
    world.nodes[0].pubsub.is_denied = true;
    world.release_as_other(0);
    world.nodes[0].pubsub.is_denied = false;
    world.live(ms(1));
    world.granted();
}

/// Each join notifies the first waiter, because the holder has not come through the queue.
#[test]
fn later_waiters_cost_the_first_no_join() {
    let mut world = World::new(1);
    wait_for(&mut world, secs(600));
    world.take_logs();
    for locker in 1..=10 {
        world.live(ms(300));
        world.join_as(Rival { ticket: Ticket::new(u64::MAX, locker, 0), ..Rival::younger() }, 0);
    }
    world.live(ms(1));
    assert_eq!(take_joins(&mut world), 0);
}

/// A notification does not distinguish an extension from a release, so a racing waiter tries.
#[test]
fn extension_costs_a_racing_waiter_one_attempt() {
    let mut world = world_with(3, false);
    wait_for(&mut world, secs(3));
    assert_eq!(keep(&mut world, secs(3), 100), 4 * 100, "`SET`, its release, and two to track");
    assert_eq!(attempts(&world), 101);
}

/// Counts the `SET`s and scripts of a ten-minute wait for a lock with a 60 s TTL.
#[test]
fn queued_process_costs_a_node_four_calls_a_minute() {
    let mut world = World::new(3);
    world.taken_until(world.now.after(secs(60)));
    world.acquire(patient(&world));
    world.settle();
    keep(&mut world, secs(60), 30);
    world.live(secs(5));
    let calls = world.nodes[0].log.len();
    assert!(calls <= 40, "{calls}");
}

/// Releases also read keys, but the nodes must track only those that the client waits for.
#[test]
fn waiter_is_notified_while_its_client_uses_other_locks() {
    in_both_modes(3, |mut world| {
        wait_for(&mut world, secs(600));
        let (before, scripts) = (world.nodes[0].commands, world.nodes[0].scripts.len());
        for _ in 0..10 {
            let lease = world.acquired("other").lease;
            world.release(lease);
            world.settle();
            world.events.clear();
        }
        let loads = world.nodes[0].scripts.len() - scripts;
        assert_eq!(world.nodes[0].commands - before, 2 * 10 + loads);
        assert_eq!(world.nodes[0].watched, [KEY.to_vec()].into());
        world.extended_until(world.now.after(secs(600)));
        world.live(ms(20));
        assert!(world.events.is_empty(), "{:?}", world.events);
        (0..3).for_each(|node| world.delete(node, "r"));
        pass_grace(&mut world);
        world.live(ms(20));
        world.granted();
    });
}

/// The key has expired between the join and the `PTTL` that tracks it, so no notification follows.
#[test]
fn waiter_notices_a_reservation_that_ends_before_tracking_begins() {
    for nodes in [1, 3] {
        let mut world = World::new(nodes);
        // The waiter is far back, behind a called waiter, and the nodes cannot publish to it.
        (0..nodes).for_each(|node| world.answer_joins(node, "reserved 3000 1 1"));
        wait_for(&mut world, ms(1));
        world.live(secs(1));
        assert!(world.nodes.iter().all(|node| node.watched.contains(KEY)));
        world.nodes.iter_mut().for_each(|node| node.instead = None);
        world.live(ms(300));
        world.granted();
    }
}

/// Returns how often a waiter joins within `period`, if the key is absent and the node answers each
/// join with `notice`.
fn joins_within(period: Duration, notice: &str) -> usize {
    let mut world = World::new(1);
    world.answer_joins(0, notice);
    world.taken_until(world.now.after(ms(1)));
    world.acquire(patient(&world));
    world.answer(0);
    world.nodes[0].delete_locks();
    world.live(period);
    take_joins(&mut world)
}

/// The waiter starts to track the key after 150 ms for the holder and for each waiter ahead.
#[test]
fn subscribed_waiter_checks_as_soon_as_it_finds_a_reservation_gone() {
    assert_eq!(joins_within(ms(1640), "reserved 10 300 3"), 1);
    assert_eq!(joins_within(ms(1660), "reserved 10 300 3"), 2);
}

/// Each handoff would cost a tracking waiter a join.
#[test]
fn waiters_far_behind_a_holder_from_the_queue_track_its_key_late() {
    for (position, tracks_at) in [(0, 150), (1, 300), (2, 750), (5, 3900)] {
        let notice = format!("held {position} 10000 3");
        assert_eq!(joins_within(ms(tracks_at - 10), &notice), 1, "{position}");
        assert!(joins_within(ms(tracks_at + 10), &notice) > 1, "{position}");
    }
}

/// These nodes pass the handshake's test for tracking, but reject a command that a waiter needs.
#[test]
fn waiter_polls_nodes_that_reject_opt_in_tracking() {
    for word in [&b"OPTIN"[..], b"CACHING"] {
        in_both_modes(3, |mut world| {
            for node in &mut world.nodes {
                node.instead = Some(Box::new(move |command| {
                    command.contains(&word.to_vec()).then(|| b"-ERR syntax error\r\n".into())
                }));
            }
            (0..3).for_each(|node| world.cut(node));
            world.live(ms(1));
            wait_for(&mut world, secs(600));
            world.nodes.iter_mut().for_each(|node| node.delete_locks());
            world.live(RECHECK / 10);
            world.granted();
        });
    }
}

#[test]
fn waiter_notices_a_release_after_many_extensions() {
    for since in [ms(1), ms(300), ms(990), ms(1000), ms(1010), ms(1900)] {
        in_both_modes(3, |mut world| {
            wait_for(&mut world, secs(3));
            keep(&mut world, secs(3), 10);
            world.live(since);
            (0..3).for_each(|node| world.delete(node, "r"));
            pass_grace(&mut world);
            // A queued waiter may read the TTL before it joins. Each step needs its own instant.
            world.live(Duration::from_micros(1));
            assert!(
                matches!(world.events[..], [Event::Acquired { .. }]),
                "released after {since:?}"
            );
        });
    }
}

#[test]
fn missed_notification_costs_at_most_one_recheck_interval() {
    in_both_modes(3, |mut world| {
        wait_for(&mut world, secs(600));
        world.nodes.iter_mut().for_each(|node| node.delete_locks());
        world.live(RECHECK / 2);
        assert!(world.events.is_empty(), "{:?}", world.events);
        world.live(RECHECK / 2);
        world.granted();
    });
}

/// The recheck interval must not depend on how long the previous local holder kept the lock.
#[test]
fn missed_notification_after_a_long_local_hold_costs_at_most_one_recheck() {
    in_both_modes(3, |mut world| {
        let lease = world.acquired_by(kept("r", None)).lease;
        world.acquire(patient(&world));
        world.live(secs(61));
        world.release(lease);
        // Another client takes the lock before the waiter's command arrives.
        world.taken_until(world.now.after(secs(600)));
        world.live(ms(6));
        assert_eq!(attempts(&world), 3);
        world.events.clear();
        world.nodes.iter_mut().for_each(|node| node.delete_locks());
        world.live(RECHECK);
        world.granted();
    });
}

#[test]
fn waiter_behind_a_local_holder_sends_nothing() {
    in_both_modes(3, |mut world| {
        let lease = world.acquired_by(watched("r")).lease;
        world.acquire(patient(&world));
        // The holder starts its watch.
        world.live(WATCH_DELAY);
        let before = world.nodes[0].commands;
        world.live(secs(9));
        assert_eq!(world.nodes[0].commands, before);
        world.engine.release(world.now, lease, Reporting::Unawaited);
        world.carry();
        world.settle();
        world.granted();
    });
}

/// These nodes accept `CLIENT TRACKING` but never send a notification.
#[test]
fn waiter_polls_nodes_that_miss_two_notifications() {
    in_both_modes(3, |mut world| {
        wait_for(&mut world, secs(600));
        let tells = |world: &World| world.engine.stats().nodes.iter().all(|node| node.tells);
        for waited in [RECHECK, RECHECK, ms(250)] {
            assert_eq!(tells(&world), waited == RECHECK);
            for node in &mut world.nodes {
                node.delete_locks();
                node.watched.clear();
            }
            world.live(waited);
            let grant = world.granted();
            // The holder's watch is not notified either.
            world.nodes.iter_mut().for_each(|node| node.watched.clear());
            world.engine.release(world.now, grant.lease, Reporting::Unawaited);
            world.carry();
            world.settle();
            wait_for(&mut world, secs(600));
        }
        // A new connection may reach a different server, so it is trusted again.
        (0..3).for_each(|node| world.cut(node));
        world.live(secs(3));
        assert!(tells(&world));
    });
}

/// Tracking state is lost with the connection, so no notification would report that the lock is
/// free.
#[test]
fn waiter_retries_after_nodes_disconnect_with_an_error() {
    in_both_modes(3, |mut world| {
        wait_for(&mut world, secs(600));
        for node in 0..2 {
            world.nodes[node].delete_locks();
            world.feed(node, b"-ERR going away\r\n");
        }
        world.live(secs(2));
        world.granted();
    });
}

/// A server whose tracking table is full evicts entries and sends an invalidation for each.
#[test]
fn spurious_notifications_do_not_cause_a_busy_loop() {
    in_both_modes(3, |mut world| {
        wait_for(&mut world, secs(600));
        for _ in 0..10_000 {
            (0..3).for_each(|node| world.tell(node, "r"));
            world.live(ms(1));
        }
        let checks = attempts(&world) + world.engine.counts().looks;
        assert!(checks <= 200, "{checks} in ten seconds");
    });
}

/// A deferred release deletes the key after the next waiter has checked it.
#[test]
fn waiter_notices_a_deferred_local_release() {
    for recovers_after in (0..300).step_by(10) {
        in_both_modes(3, |mut world| {
            let held = world.acquired("r");
            world.acquire(patient(&world));
            world.settle();
            for node in &mut world.nodes {
                node.instead = Some(Box::new(|_| Some(b"-BUSY Redis is busy\r\n".into())));
            }
            world.engine.release(world.now, held.lease, Reporting::Unawaited);
            world.carry();
            world.live(ms(recovers_after));
            world.nodes.iter_mut().for_each(|node| node.instead = None);
            world.live(ms(600));
            assert!(!world.events.is_empty(), "still waiting, after {recovers_after} ms");
            world.granted();
        });
    }
}

/// Too few usable nodes remain to send a notification.
#[test]
fn wait_fails_when_a_majority_has_permanent_errors() {
    in_both_modes(3, |mut world| {
        wait_for(&mut world, secs(600));
        for node in 0..2 {
            world.nodes[node].instead = Some(Box::new(|command| {
                (command[0] == b"HELLO").then(|| b"-WRONGPASS no\r\n".into())
            }));
            world.cut(node);
        }
        world.live(secs(3));
        let attempt = world.no_quorum();
        assert_eq!(attempt.failed(), 2, "{attempt}");
    });
}

/// A majority rejects the `SET` permanently, and one of those errors arrives after the attempt has
/// ended. A notification from that node would be useless.
#[test]
fn wait_fails_when_a_late_permanent_error_completes_a_majority() {
    in_both_modes(3, |mut world| {
        world.taken_until(world.now.after(secs(600)));
        for node in &mut world.nodes[..2] {
            node.instead =
                Some(Box::new(|command| (command[0] == b"SET").then(|| b"-NOPERM no\r\n".into())));
        }
        world.acquire(patient(&world));
        world.carry();
        [2, 0, 1].into_iter().for_each(|node| world.answer(node));
        world.live(secs(20));
        assert_eq!(world.no_quorum().failed(), 2);
    });
}

/// Without pub/sub, only a write of the key announces a turn. Here the reservation passes on within
/// a millisecond, so its expiry stays the same, either before or after the waiter tracks the key.
#[test]
fn turn_that_passes_on_at_once_is_noticed() {
    for is_tracked in [false, true] {
        let (mut world, rival) = (World::new(1), Rival::older());
        world.nodes[0].pubsub.is_denied = true;
        world.taken_until(world.now.after(secs(600)));
        world.join_as(rival, 0);
        world.release_as_other(0);
        world.acquire(patient(&world));
        while world.entries(0).len() < 2 {
            world.pass(Duration::from_micros(1));
            world.answer(0);
        }
        if is_tracked {
            world.live(Duration::from_micros(100));
        }
        assert_eq!(world.nodes[0].watched.contains(KEY), is_tracked);
        let leave = Call { key: KEY, ticket: rival.ticket, operation: Operation::Leave };
        world.nodes[0].call_as_other(world.now, leave);
        world.live(ms(10));
        assert!(matches!(world.events[..], [Event::Acquired { .. }]), "tracked: {is_tracked}");
    }
}

/// The waiter takes itself to be second, so it would check only after 150 ms.
#[test]
fn call_that_could_not_be_published_is_delivered_by_the_next_client() {
    let (mut world, rival) = (World::new(1), Rival::older());
    world.taken_until(world.now.after(secs(600)));
    world.join_as(rival, 0);
    world.acquire(patient(&world));
    world.live(secs(1));
    world.nodes[0].pubsub.is_denied = true;
    let leave = Call { key: KEY, ticket: rival.ticket, operation: Operation::Leave };
    world.nodes[0].call_as_other(world.now, leave);
    world.release_as_other(0);
    world.nodes[0].pubsub.is_denied = false;
    world.live(ms(10));
    assert!(world.events.is_empty());
    world.join_as(Rival::younger(), 0);
    world.live(ms(10));
    assert!(matches!(world.events[..], [Event::Acquired { .. }]));
}

/// After a call has lapsed, the waiter cannot rely on those ahead to serve the queue. The reply to
/// a further join must not make it rely on them again.
#[test]
fn extra_join_does_not_delay_a_waiter_behind_paused_ones() {
    let [undisturbed, disturbed] = [false, true].map(|joins_again| {
        let mut world = World::new(1);
        wait_for(&mut world, secs(600));
        for locker in 1..=10 {
            world.join_as(Rival { ticket: Ticket::new(1, locker, 0), ..Rival::older() }, 0);
        }
        // The rivals' offers expire, so the node has to call them.
        world.live(secs(1));
        world.release_as_other(0);
        let start = world.now;
        let step = |world: &mut World| {
            world.live(ms(10));
            assert!(world.now.since(start) < secs(30), "the queue has stalled");
        };
        while world.entries(0).len() == 11 {
            step(&mut world);
        }
        if joins_again {
            world.take_logs();
            world.feed(0, b">2\r\n$10\r\ninvalidate\r\n_\r\n");
            step(&mut world);
            assert!(world.nodes[0].log.iter().any(is_join));
        }
        while world.events.is_empty() {
            step(&mut world);
        }
        world.granted();
        world.now.since(start)
    });
    assert_eq!(disturbed, undisturbed);
}
