//! A single waiter: the delays between its attempts, and the events that end a delay early.

use std::time::Duration;

use quorlock::{
    AcquireError, RetryPolicy,
    internal::{
        engine::{Event, Settings},
        keep_alive::Supervision,
        request::Spec,
    },
};
use test_support::world::{Command, World, ms, queue_call, secs, spec, ttl};

use super::{in_both_modes, patient, world_with};

/// A duration longer than any other delay in these tests.
const LONG: Duration = Duration::from_secs(200);

/// Returns the delays between a waiter's polls during two seconds, for a held lock on nodes without
/// notifications. A poll is a call of the queue script if `wait_queue` is set, or else an attempt.
fn pauses(retry: RetryPolicy, wait_queue: bool) -> Vec<Duration> {
    let mut greetings = World::greetings(3);
    greetings.iter_mut().for_each(|greeting| greeting.tracking = false);
    let mut world = World::with_settings(greetings, |it| it.wait_queue = wait_queue).connected();
    let holder = world.acquired("r");
    world.take_logs();
    let deadline = world.now.after(Duration::from_secs(2));
    world.acquire(Spec { deadline: Some(deadline), retry, ..spec("r") });
    let mut pauses = Vec::new();
    let mut last = world.now;
    while world.events.is_empty() {
        world.settle();
        if !world.events.is_empty() {
            break;
        }
        assert_eq!(world.holders("r"), vec![Some(holder.token.to_string()); 3]);
        let due = world.engine.poll_timeout().unwrap();
        world.pass(due.since(world.now));
        pauses.extend(Some(world.now.since(last)).filter(|pause| !pause.is_zero()));
        last = world.now;
    }
    let AcquireError::DeadlineExceeded(Some(attempt)) = world.not_acquired() else { panic!() };
    // A queued waiter makes only the first attempt and the last two.
    let attempts = if wait_queue { 3 } else { pauses.len() + 1 };
    assert_eq!(usize::try_from(attempt.number()).unwrap(), attempts);
    assert_eq!(world.now, deadline.before(ms(10)));
    pauses
}

#[test]
fn retries_pause_and_stop_at_the_deadline() {
    for wait_queue in [true, false] {
        let pauses = pauses(RetryPolicy::default(), wait_queue);
        // The last two attempts start one node timeout before the deadline and as late as possible.
        let [full @ .., _, last] = &pauses[..] else { panic!("{pauses:?}") };
        assert_eq!(*last, ms(40));
        assert!(full.iter().all(|pause| (ms(50)..=ms(250)).contains(pause)), "{pauses:?}");
    }
}

#[test]
fn exponential_retry_delays_grow() {
    for wait_queue in [true, false] {
        let pauses = pauses(RetryPolicy::growing(ms(5), ms(320)), wait_queue);
        let longest = [10, 20, 40, 80, 160, 320, 320].map(ms);
        let is_within = |(pause, longest)| (ms(5)..=longest).contains(pause);
        assert!(pauses.iter().zip(longest).all(is_within), "{pauses:?}");
        assert!(pauses.iter().any(|pause| *pause > ms(80)), "{pauses:?}");
    }
}

#[test]
fn last_attempt_cut_short_by_the_deadline_still_reports_contention() {
    in_both_modes(3, |mut world| {
        let _holder = world.acquired("r");
        let deadline = world.now.after(Duration::from_secs(2));
        world.acquire(Spec { deadline: Some(deadline), ..spec("r") });
        // The last attempt starts 10 ms before the deadline and gets no reply.
        world.live(Duration::from_secs(2) - ms(11));
        world.pass(ms(11));
        let error = world.not_acquired();
        assert!(error.is_contended(), "{error}");
    });
}

#[test]
fn a_waiter_gets_the_lock_once_it_is_free() {
    in_both_modes(3, |mut world| {
        let holder = world.acquired("r");
        let deadline = world.now.after(Duration::from_secs(2));
        world.acquire(Spec { deadline: Some(deadline), ..spec("r") });
        world.settle();
        world.release(holder.lease);
        world.settle();
        assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
        world.live(ms(250));
        let grant = world.granted();
        assert_eq!(grant.attempt.number(), 2);
    });
}

/// Gives the lock to another client, and makes a request with a very long retry delay wait for it.
fn refuse_for_long(world: &mut World) {
    world.taken_until(world.now.after(LONG));
    let (deadline, supervision) =
        (Some(world.now.after(2 * LONG)), Supervision::Engine { keep_alive: None });
    let retry = RetryPolicy::jittered(LONG, LONG);
    world.acquire(Spec { deadline, retry, supervision, ..spec("r") });
    world.live(ms(100));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.take_logs();
}

/// Returns `true` if `command` is a `SET` or joins the wait queue.
fn asks_for_the_lock(command: &Command) -> bool {
    command[0] == b"SET" || queue_call(command).is_some_and(|call| call.waiter().is_some())
}

/// The notifications that the lock is free were lost with the connections.
#[test]
fn waiter_retries_when_a_quorum_reconnects() {
    in_both_modes(3, |mut world| {
        refuse_for_long(&mut world);
        for node in 0..3 {
            world.nodes[node].up = false;
            world.cut(node);
            world.nodes[node].delete_locks();
        }
        world.live(secs(3));
        world.take_logs();
        world.nodes[0].up = true;
        world.live(secs(3));
        assert_eq!(world.ready(), 1);
        assert!(!world.take_logs().concat().iter().any(asks_for_the_lock), "one node is no quorum");
        world.nodes[1].up = true;
        world.live(secs(3));
        let grant = world.granted();
        assert_eq!(grant.attempt.number(), 2);
    });
}

#[test]
fn waiter_that_found_all_nodes_down_retries_when_they_return() {
    in_both_modes(3, |mut world| {
        for node in 0..3 {
            world.nodes[node].up = false;
            world.cut(node);
        }
        world.live(secs(1));
        world.acquire(Spec { deadline: Some(world.now.after(LONG)), ..spec("r") });
        world.live(secs(60));
        assert_eq!(world.engine.counts().attempts, 1, "there is nobody to ask");
        world.nodes.iter_mut().for_each(|node| node.up = true);
        world.live(secs(30));
        let grant = world.granted();
        assert_eq!(grant.attempt.number(), 2);
    });
}

/// A reconnect does not wake a waiter that has last had errors from the node, so it must keep
/// polling. A cluster's router answers with errors while a master stalls, and then reconnects.
#[test]
fn waiter_keeps_polling_nodes_that_fail_and_then_disconnect() {
    for nodes in [1, 3] {
        in_both_modes(nodes, |mut world| {
            for node in &mut world.nodes {
                node.instead = Some(Box::new(|_| Some(b"-BUSY Redis is busy\r\n".into())));
            }
            world.acquire(patient(&world));
            world.live(ms(500));
            for node in 0..nodes {
                world.nodes[node].instead = None;
                world.cut(node);
            }
            world.live(ms(300));
            world.granted();
        });
    }
}

/// The nodes reconnect at once, but cannot vote until any locks that they lost have expired.
#[test]
fn waiter_retries_when_the_restart_quarantine_ends() {
    for wait_queue in [true, false] {
        let change =
            |it: &mut Settings| (it.longest_ttl, it.wait_queue) = (Some(ttl(secs(30))), wait_queue);
        let mut world = World::with_settings(World::greetings(3), change).connected();
        refuse_for_long(&mut world);
        // The waiter would also wait for the expiry that it has seen.
        world.extended_until(world.now.after(secs(10)));
        world.live(ms(100));
        for node in 0..3 {
            world.cut(node);
            world.nodes[node].delete_locks();
            world.nodes[node].set_run_id(format!("another {node}"));
        }
        world.live(secs(20));
        assert!(world.events.is_empty(), "{:?}", world.events);
        world.live(secs(11));
        assert!(matches!(world.events[..], [Event::Acquired { .. }]), "{:?}", world.events);
    }
}

/// These nodes accept connections but reject writes. Retrying on each reconnection would be a busy
/// loop.
#[test]
fn waiter_does_not_retry_on_each_reconnection_to_replicas() {
    // A queued waiter replaces its token once, when the first node disconnects.
    for (wait_queue, expected) in [(true, 2), (false, 1)] {
        let mut world = world_with(3, wait_queue);
        refuse_for_long(&mut world);
        for node in 0..3 {
            world.nodes[node].instead = Some(Box::new(|command| {
                asks_for_the_lock(command).then(|| b"-READONLY You can't write\r\n".into())
            }));
            world.nodes[node].delete_locks();
            world.cut(node);
        }
        world.nodes.iter_mut().for_each(|node| node.inbox.clear());
        world.live(secs(60));
        let is_try = |command: &&Command| asks_for_the_lock(command);
        let tries = world.take_logs().iter().map(|log| log.iter().filter(is_try).count()).max();
        assert_eq!(tries, Some(expected));
    }
}

#[test]
fn permanent_errors_on_a_majority_fail_the_request_at_once() {
    in_both_modes(3, |mut world| {
        for node in &mut world.nodes[..2] {
            node.instead = Some(Box::new(|command| {
                (command[0] == b"SET").then(|| b"-NOPERM this user has no permissions\r\n".into())
            }));
        }
        let deadline = world.now.after(Duration::from_secs(2));
        world.acquire(Spec { deadline: Some(deadline), ..spec("r") });
        world.settle();
        assert!(
            matches!(
                world.events[..],
                [Event::NotAcquired { error: AcquireError::NoQuorum(_), .. }]
            ),
            "{:?}",
            world.events
        );
    });
}

#[test]
fn late_timeout_handling_leaves_no_timer_in_the_past() {
    in_both_modes(1, |mut world| {
        world.acquired("r");
        let deadline = Some(world.now.after(ms(300)));
        world.acquire(Spec { deadline, ..spec("r") });
        world.settle();
        assert!(world.events.is_empty(), "it waits for its next attempt: {:?}", world.events);
        world.now = world.now.after(ms(400));
        world.engine.handle_timeout(world.now);
        world.carry();
        let AcquireError::DeadlineExceeded(Some(attempt)) = world.not_acquired() else { panic!() };
        assert_eq!(attempt.number(), 1, "there was no time for another");
        assert!(world.engine.poll_timeout().is_none_or(|due| due > world.now));
    });
}
