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

use crate::world::{World, ms, secs, spec, ttl};

/// A duration longer than any other delay in these tests.
const LONG: Duration = Duration::from_secs(200);

/// Returns the delays between a waiter's attempts during two seconds, for a held lock on nodes
/// without notifications.
fn pauses(retry: RetryPolicy) -> Vec<Duration> {
    let mut greetings = World::greetings(3);
    greetings.iter_mut().for_each(|greeting| greeting.tracking = false);
    let mut world = World::with_greetings(greetings).connected();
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
        pauses.push(world.now.since(last));
        last = world.now;
    }
    let AcquireError::DeadlineExceeded(Some(attempt)) = world.not_acquired() else { panic!() };
    assert_eq!(usize::try_from(attempt.number()).unwrap(), pauses.len() + 1);
    assert_eq!(world.now, deadline.before(ms(10)));
    pauses
}

#[test]
fn retries_leave_no_keys_and_stop_at_the_deadline() {
    let pauses = pauses(RetryPolicy::default());
    // The last two attempts start one node timeout before the deadline and as late as possible.
    let [full @ .., _, last] = &pauses[..] else { panic!("{pauses:?}") };
    assert_eq!(*last, ms(40));
    assert!(full.iter().all(|pause| (ms(50)..=ms(250)).contains(pause)), "{pauses:?}");
}

#[test]
fn exponential_retry_delays_grow() {
    let pauses = pauses(RetryPolicy::growing(ms(5), ms(320)));
    let longest = [10, 20, 40, 80, 160, 320, 320].map(ms);
    let is_within = |(pause, longest)| (ms(5)..=longest).contains(pause);
    assert!(pauses.iter().zip(longest).all(is_within), "{pauses:?}");
    assert!(pauses.iter().any(|pause| *pause > ms(80)), "{pauses:?}");
}

#[test]
fn last_attempt_cut_short_by_the_deadline_still_reports_contention() {
    let mut world = World::new(3);
    let _holder = world.acquired("r");
    let deadline = world.now.after(Duration::from_secs(2));
    world.acquire(Spec { deadline: Some(deadline), ..spec("r") });
    // The last attempt starts 10 ms before the deadline and gets no reply.
    world.live(Duration::from_secs(2) - ms(11));
    world.pass(ms(11));
    let error = world.not_acquired();
    assert!(error.is_contended(), "{error}");
}

#[test]
fn a_waiter_gets_the_lock_once_it_is_free() {
    let mut world = World::new(3);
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
}

/// Returns a world in which another client holds the lock on three nodes, and a waiter with a very
/// long retry delay has been refused.
fn refused_for_long(change: impl FnOnce(&mut Settings)) -> World {
    let mut world = World::with_settings(World::greetings(3), change).connected();
    world.taken_until(world.now.after(LONG));
    let (deadline, supervision) =
        (Some(world.now.after(2 * LONG)), Supervision::Engine { keep_alive: None });
    let retry = RetryPolicy::jittered(LONG, LONG);
    world.acquire(Spec { deadline, retry, supervision, ..spec("r") });
    world.live(ms(100));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.take_logs();
    world
}

/// The notifications that the lock is free were lost with the connections.
#[test]
fn waiter_retries_when_a_quorum_reconnects() {
    let mut world = refused_for_long(|_| {});
    for node in 0..3 {
        world.nodes[node].up = false;
        world.cut(node);
        world.nodes[node].keys.clear();
    }
    world.live(secs(3));
    world.nodes[0].up = true;
    world.live(secs(3));
    assert_eq!(world.ready(), 1);
    assert!(world.take_logs().iter().all(Vec::is_empty), "one node is no quorum");
    world.nodes[1].up = true;
    world.live(secs(3));
    let grant = world.granted();
    assert_eq!(grant.attempt.number(), 2);
}

#[test]
fn waiter_that_found_all_nodes_down_retries_when_they_return() {
    let mut world = World::new(3);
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
}

/// The nodes reconnect at once, but cannot vote until any locks that they lost have expired.
#[test]
fn waiter_retries_when_the_restart_quarantine_ends() {
    let mut world = refused_for_long(|settings| settings.longest_ttl = ttl(secs(30)));
    for node in 0..3 {
        world.cut(node);
        world.nodes[node].keys.clear();
        world.nodes[node].run_id = format!("another {node}");
    }
    world.live(secs(20));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(secs(11));
    assert!(matches!(world.events[..], [Event::Acquired { .. }]), "{:?}", world.events);
}

/// These nodes accept connections but reject writes. Retrying on each reconnection would be a busy
/// loop.
#[test]
fn waiter_does_not_retry_on_each_reconnection_to_replicas() {
    let mut world = refused_for_long(|_| {});
    for node in 0..3 {
        world.nodes[node].instead = Some(Box::new(|command| {
            command[0].starts_with(b"SET").then(|| b"-READONLY You can't write\r\n".into())
        }));
        world.cut(node);
    }
    world.live(secs(60));
    let is_try = |command: &&Vec<Vec<u8>>| command[..2] == [&b"SET"[..], b"lock:r"];
    let tries = world.take_logs().iter().map(|log| log.iter().filter(is_try).count()).max();
    assert_eq!(tries, Some(1));
}

#[test]
fn permanent_errors_on_a_majority_fail_the_request_at_once() {
    let mut world = World::new(3);
    for node in 0..2 {
        world.nodes[node].instead = Some(Box::new(|command| {
            (command[0] == b"SET").then(|| b"-NOPERM this user has no permissions\r\n".into())
        }));
    }
    let deadline = world.now.after(Duration::from_secs(2));
    world.acquire(Spec { deadline: Some(deadline), ..spec("r") });
    world.settle();
    assert!(
        matches!(world.events[..], [Event::NotAcquired { error: AcquireError::NoQuorum(_), .. }]),
        "{:?}",
        world.events
    );
}

#[test]
fn late_timeout_handling_leaves_no_timer_in_the_past() {
    let mut world = World::new(1);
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
}
