//! While its waiters give up and replies are late, a locker keeps most requests for busy locks.

use std::time::Duration;

use quorlock::{
    AcquireError,
    internal::{
        engine::Event,
        kind::{LockKind, Sharing},
        names,
        queue::{Call, Entry, Operation},
        request::Spec,
    },
};
use test_support::world::{Rival, TTL, World, is_join, ms, queue_call, secs, spec, watched};

use super::{multi_resource::take, take_joins};

const LOCKS: usize = 20;
/// A round trip far above the nodes' distance, at which attempts still succeed.
const LATE: Duration = Duration::from_millis(8);

fn name(index: usize) -> String {
    format!("r{index}")
}

fn call_as_rival(world: &mut World, index: usize, operation: Operation<'_>) {
    let key = format!("lock:{}", name(index)).into_bytes();
    let ticket = Rival::older().ticket;
    for node in &mut world.nodes {
        node.subscribe_other(ticket.locker);
        node.call_as_other(world.now, Call { key: &key, ticket, operation });
    }
}

fn request(world: &mut World, index: usize, timeout: Duration) {
    world.acquire(Spec { deadline: Some(world.now.after(timeout)), ..watched(&name(index)) });
}

/// Lets `count` round trips of `length` pass.
fn round_trips(world: &mut World, count: usize, length: Duration) {
    for _ in 0..count {
        (0..3).for_each(|node| world.serve(node));
        world.pass(length);
        (0..3).for_each(|node| world.deliver(node));
    }
}

/// Makes the latest two round trips take `length`, with tries on a free lock.
fn measure(world: &mut World, length: Duration) {
    world.acquire(spec("other"));
    round_trips(world, 1, length);
    let lease = world.granted().lease;
    world.release(lease);
    round_trips(world, 1, length);
    world.events.clear();
}

/// Returns a world whose nodes are 0.1 ms away. Each of [`LOCKS`] locks has a holder and a waiter.
fn busy() -> World {
    let mut world = World::unconnected(3);
    world.pass(Duration::ZERO);
    round_trips(&mut world, 3, Duration::from_micros(100));
    let entry = Entry { sharing: Sharing::None, max_holders: 1, queue_ttl: 6 * TTL, label: "" };
    for index in 0..LOCKS {
        take(&mut world, &name(index));
        call_as_rival(&mut world, index, Operation::Join(entry, None));
    }
    world
}

/// Lets a request for each lock time out, while round trips take `length`.
fn give_up(world: &mut World, length: Duration) {
    (0..LOCKS).for_each(|index| request(world, index, length * 10));
    round_trips(world, 12, length);
    world.events.clear();
}

fn overloaded() -> World {
    let mut world = busy();
    (0..LOCKS).for_each(|index| request(&mut world, index, ms(100)));
    round_trips(&mut world, 1001, Duration::from_micros(100));
    world.events.clear();
    measure(&mut world, LATE);
    world.take_logs();
    world
}

/// Starts a request for each lock, and returns the number that join within five late round trips.
/// The budget always has room for the first.
fn joins_of_a_surge(world: &mut World, timeout: Duration) -> usize {
    world.take_logs();
    (0..LOCKS).for_each(|index| request(world, index, timeout));
    round_trips(world, 5, LATE);
    take_joins(world)
}

#[test]
fn throttled_requests_run_no_script_and_time_out_as_contended() {
    let mut world = overloaded();
    assert_eq!(joins_of_a_surge(&mut world, ms(200)), 1);
    round_trips(&mut world, 21, LATE);
    let scripts = world.nodes[0].take_log().into_iter().filter(|it| it[0].starts_with(b"EVAL"));
    assert_eq!(scripts.count(), 2, "the leave and the release of the first request");
    assert_eq!(world.events.len(), LOCKS);
    for event in world.events {
        let Event::NotAcquired { error, .. } = event else { panic!("{event:?}") };
        assert!(error.is_contended(), "{error}");
        assert!(error.attempt().is_some_and(|it| it.refused() >= it.quorum()), "{error:?}");
    }
}

/// Returns the error of a request for `spec`, whose lock the locker knows to be busy, and the
/// number of its scripts on a node.
fn time_out_throttled(spec: Spec<'_>) -> (AcquireError, usize) {
    let mut world = busy();
    world.acquire(Spec { deadline: Some(world.now.after(ms(100))), ..spec });
    round_trips(&mut world, 1001, Duration::from_micros(100));
    world.not_acquired();
    measure(&mut world, LATE);
    request(&mut world, 2, secs(10));
    round_trips(&mut world, 5, LATE);
    world.take_logs();
    world.acquire(Spec { deadline: Some(world.now.after(ms(200))), ..spec });
    round_trips(&mut world, 26, LATE);
    let log = world.nodes[0].take_log();
    (world.not_acquired(), log.iter().filter(|it| it[0].starts_with(b"EVAL")).count())
}

/// Returns the resource of a request for the first two locks.
fn pair() -> Vec<u8> {
    let mut both = Vec::new();
    ["r0", "r1"].iter().for_each(|name| names::push(&mut both, &[name.as_bytes()]));
    both
}

/// Only an attempt shows which resource is the first to be locked.
#[test]
fn throttled_request_for_several_resources_makes_one_attempt() {
    let both = pair();
    let (error, scripts) =
        time_out_throttled(Spec { kind: LockKind::MultiResource, resource: &both, ..watched("") });
    let taken = error.attempt().unwrap().taken().map(|(_, resource)| resource);
    assert_eq!(Vec::from_iter(taken), [b"r0"; 2]);
    assert_eq!(scripts, 2, "the acquire and its release");
}

#[test]
fn timeout_of_a_throttled_request_has_the_votes_and_the_limit() {
    let both = pair();
    let cases: [(LockKind, u32, &[u8], &str); 4] = [
        (LockKind::Exclusive, 1, b"r1", "is already locked"),
        (LockKind::Shared, 100, b"r1", "is already locked"),
        (LockKind::Permit, 3, b"r1", "requested by others (the limit is 3)"),
        (LockKind::AnySlot, 1, &both, "all slots are taken (the limit is 2)"),
    ];
    for (kind, max_holders, resource, text) in cases {
        let (error, scripts) =
            time_out_throttled(Spec { kind, max_holders, resource, ..watched("") });
        assert_eq!(scripts, 0, "{kind:?}");
        assert!(error.is_contended(), "{kind:?}: {error}");
        assert!(error.to_string().contains(text), "{kind:?}: {error}");
        let attempt = error.attempt().unwrap();
        assert!(attempt.refused() >= attempt.quorum(), "{kind:?}: {error}");
        assert_eq!((attempt.granted(), attempt.number()), (0, 1), "{kind:?}");
        // The last read is sent in the middle of a round trip, and served with the next one.
        assert!((LATE..LATE * 2).contains(&attempt.elapsed()), "{kind:?}: {error}");
    }
}

/// The budget can resume a request at any time, also too late for the reply to a join or an attempt.
#[test]
fn request_that_is_resumed_just_before_its_deadline_keeps_the_votes_of_its_reads() {
    for left in 1..=24 {
        let mut world = overloaded();
        request(&mut world, 0, secs(10));
        request(&mut world, 1, ms(96 + left));
        round_trips(&mut world, 12, LATE);
        world.acquire(spec("other"));
        while !world.nodes[0].inbox.windows(7).any(|bytes| bytes == b"lock:r1") {
            // Timely replies resume the request.
            round_trips(&mut world, 1, Duration::from_micros(100));
            world.acquire(spec("other"));
        }
        world.events.clear();
        world.pass(ms(left));
        let error = world.not_acquired();
        assert!(error.is_contended(), "{left} ms: {error}");
        assert!(error.attempt().is_some_and(|it| it.refused() >= it.quorum()), "{left} ms");
    }
}

#[test]
fn late_replies_alone_throttle_nothing() {
    let mut world = busy();
    measure(&mut world, LATE);
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), LOCKS);
}

#[test]
fn timeouts_alone_throttle_nothing() {
    let mut world = overloaded();
    measure(&mut world, Duration::from_micros(100));
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), LOCKS);
}

#[test]
fn cancelled_waiter_counts_as_a_timeout() {
    let mut world = busy();
    let id = world.acquire(Spec { deadline: Some(world.now.after(secs(10))), ..watched("r0") });
    round_trips(&mut world, 5, LATE);
    world.engine.cancel(world.now, id);
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), 1);
}

#[test]
fn each_timely_reply_resumes_the_oldest_request() {
    let mut world = overloaded();
    joins_of_a_surge(&mut world, secs(10));
    (0..3).for_each(|index| _ = world.acquire(spec(&name(LOCKS + index))));
    (0..3).for_each(|node| world.serve(node));
    // The first node's replies leave a quorum late. Those of the second arrive together.
    for (node, expected) in [(0, 0), (1, 3), (2, 6)] {
        world.deliver(node);
        let joins = world.nodes[0].inbox.windows(6).filter(|bytes| bytes == b"\njoin\r");
        assert_eq!(joins.count(), expected);
    }
    world.live(Duration::ZERO);
    let joins = world.nodes[0].take_log().into_iter().filter(is_join);
    let keys: Vec<_> = joins.map(|join| queue_call(&join).unwrap().key).collect();
    let expected: Vec<_> = (1..LOCKS).map(|it| format!("lock:r{it}").into_bytes()).collect();
    assert_eq!(keys, expected);
}

/// The interval is a hundred times the delay, and at most a second.
#[test]
fn requests_join_at_intervals_while_every_reply_is_late() {
    let mut world = overloaded();
    joins_of_a_surge(&mut world, secs(60));
    let before = world.engine.counts().queued;
    for _ in 0..20 {
        // A request that is cancelled during its attempt is a sign of the overload.
        let key = format!("new{}", world.now.as_nanos());
        take(&mut world, &key);
        let id = world.acquire(Spec { deadline: Some(world.now.after(secs(1))), ..watched(&key) });
        world.engine.cancel(world.now, id);
        round_trips(&mut world, 25, LATE);
    }
    let joined = world.engine.counts().queued - before;
    assert!((4..=5).contains(&joined), "{joined} in four seconds");
}

#[test]
fn lock_that_has_become_free_is_acquired_after_one_more_round_trip() {
    let mut world = overloaded();
    request(&mut world, 1, secs(10));
    call_as_rival(&mut world, 0, Operation::Leave);
    (0..3).for_each(|node| world.delete(node, "r0"));
    request(&mut world, 0, secs(10));
    round_trips(&mut world, 1, LATE);
    assert!(world.events.is_empty(), "the request has only read the lock");
    round_trips(&mut world, 1, LATE);
    world.granted();
}

#[test]
fn throttled_request_notices_that_its_lock_has_become_free() {
    // The last of these is after the first last moment.
    for busy_for in [5, 40, 120] {
        let mut world = overloaded();
        joins_of_a_surge(&mut world, secs(10));
        take(&mut world, "new");
        let deadline = world.now.after(secs(1));
        world.acquire(Spec { deadline: Some(deadline), ..watched("new") });
        for _ in 0..busy_for / 5 {
            request(&mut world, 0, ms(20));
            round_trips(&mut world, 5, LATE);
        }
        (0..3).for_each(|node| world.delete(node, "new"));
        let rest = deadline.since(world.now).div_duration_f32(LATE) as usize;
        round_trips(&mut world, rest.min(2 * busy_for + 9), LATE);
        let grants = world.events.iter().filter(|it| matches!(it, Event::Acquired { .. }));
        assert_eq!(grants.count(), 1, "busy for {busy_for} round trips");
    }
}

/// The last read must leave time for an attempt, however long a round trip takes.
#[test]
fn throttled_request_gets_a_lock_that_is_free_for_its_last_four_round_trips() {
    let mut world = overloaded();
    joins_of_a_surge(&mut world, secs(10));
    take(&mut world, "new");
    world.acquire(Spec { deadline: Some(world.now.after(LATE * 25)), ..watched("new") });
    round_trips(&mut world, 21, LATE);
    (0..3).for_each(|node| world.delete(node, "new"));
    round_trips(&mut world, 4, LATE);
    world.granted();
}

#[test]
fn throttled_request_gets_a_free_lock_although_its_last_replies_are_later() {
    let mut world = overloaded();
    joins_of_a_surge(&mut world, secs(10));
    take(&mut world, "new");
    world.acquire(Spec { deadline: Some(world.now.after(ms(200))), ..watched("new") });
    round_trips(&mut world, 85, ms(2));
    (0..3).for_each(|node| world.delete(node, "new"));
    round_trips(&mut world, 3, ms(2));
    round_trips(&mut world, 3, LATE);
    world.granted();
}

#[test]
fn rare_timeouts_among_grants_throttle_nothing() {
    for (grants, joins) in [(7, 1), (8, LOCKS)] {
        let mut world = busy();
        for index in 0..grants {
            request(&mut world, LOCKS + index, secs(10));
            round_trips(&mut world, 1, LATE);
        }
        request(&mut world, 0, LATE * 10);
        round_trips(&mut world, 12, LATE);
        assert_eq!(joins_of_a_surge(&mut world, secs(10)), joins, "after {grants} grants");
    }
}

#[test]
fn timeouts_of_throttled_requests_do_not_prolong_the_overload() {
    let mut world = overloaded();
    request(&mut world, 0, secs(60));
    for index in 1..LOCKS {
        request(&mut world, index, ms(100) * index as u32 / 3);
    }
    round_trips(&mut world, 150, LATE);
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), LOCKS - 1);
}

/// A throttled request finds its lock free only at times, and can end during the attempt that
/// follows. On a longer route, such requests would keep each other throttled.
#[test]
fn attempts_of_throttled_requests_do_not_prolong_the_overload() {
    let mut world = overloaded();
    let before = world.engine.counts().queued;
    joins_of_a_surge(&mut world, secs(60));
    let has_ended = |world: &World| world.engine.counts().queued - before >= LOCKS as u64;
    let limit = world.now.after(secs(3));
    while !has_ended(&world) {
        assert!(world.now < limit, "the overload lasts");
        let key = format!("new{}", world.now.as_nanos());
        take(&mut world, &key);
        let id = world.acquire(Spec { deadline: Some(world.now.after(secs(1))), ..watched(&key) });
        round_trips(&mut world, 2, LATE);
        (0..3).for_each(|node| world.delete(node, &key));
        let attempts = world.engine.counts().attempts;
        while world.engine.counts().attempts == attempts && !has_ended(&world) {
            round_trips(&mut world, 1, LATE);
        }
        world.engine.cancel(world.now, id);
    }
}

#[test]
fn free_locks_tries_extensions_and_releases_take_one_round_trip() {
    let mut world = overloaded();
    joins_of_a_surge(&mut world, secs(10));
    request(&mut world, LOCKS, secs(10));
    round_trips(&mut world, 1, LATE);
    let lease = world.granted().lease;
    world.extend(lease, TTL).unwrap();
    round_trips(&mut world, 1, LATE);
    world.extended().unwrap();
    world.release(lease);
    round_trips(&mut world, 1, LATE);
    assert!(matches!(world.events.pop(), Some(Event::Released { result: Ok(()), .. })));
    world.acquire(spec("r0"));
    round_trips(&mut world, 1, LATE);
    assert!(world.not_acquired().is_contended());
}

/// A connection's estimate of the distance is its shortest round trip of the last two seconds.
#[test]
fn lasting_overload_is_not_mistaken_for_a_distance() {
    let mut world = overloaded();
    (0..400).for_each(|_| measure(&mut world, LATE));
    assert_eq!(world.engine.sessions()[world.id(0)].distance(), LATE);
    give_up(&mut world, LATE);
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), 1);
}

#[test]
fn longer_route_stops_counting_as_an_overload() {
    let mut world = overloaded();
    for _ in 0..130 {
        give_up(&mut world, LATE);
        round_trips(&mut world, 50, LATE);
    }
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), LOCKS);
}

#[test]
fn throttled_request_reports_nodes_that_hang() {
    let mut world = overloaded();
    request(&mut world, 1, secs(10));
    request(&mut world, 0, ms(200));
    world.pass(ms(200));
    let error = world.not_acquired();
    assert!(error.is_unavailable(), "{error}");
}
