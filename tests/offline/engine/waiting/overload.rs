//! While replies are late, a locker keeps back the requests that would probably give up.

use std::time::Duration;

use quorlock::{
    AcquireError,
    internal::{
        engine::Event,
        ids::RequestId,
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
/// A round trip at which the overload is severe.
const VERY_LATE: Duration = Duration::from_millis(30);
/// The round trip of the idle nodes.
pub(super) const PROMPT: Duration = Duration::from_micros(100);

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

fn request(world: &mut World, index: usize, timeout: Duration) -> RequestId {
    world.acquire(Spec { deadline: Some(world.now.after(timeout)), ..watched(&name(index)) })
}

/// Lets `count` round trips of `length` pass.
pub(super) fn round_trips(world: &mut World, count: usize, length: Duration) {
    for _ in 0..count {
        (0..3).for_each(|node| world.serve(node));
        world.pass(length);
        (0..3).for_each(|node| world.deliver(node));
    }
}

/// Lets `length` pass while the nodes reply promptly.
fn idle(world: &mut World, length: Duration) {
    let end = world.now.after(length);
    while world.now < end {
        match world.nodes.iter().all(|node| node.inbox.is_empty()) {
            true => world.pass(ms(1)),
            false => round_trips(world, 1, PROMPT),
        }
    }
}

/// Frees the lock `index`, whose waiter leaves.
fn free(world: &mut World, index: usize) {
    call_as_rival(world, index, Operation::Leave);
    (0..3).for_each(|node| world.delete(node, &name(index)));
}

/// Returns the keys whose queues the engine has joined since the logs were last taken.
fn joined_keys(world: &mut World) -> Vec<String> {
    let joins = world.nodes[0].take_log().into_iter().filter(is_join);
    joins.map(|join| String::from_utf8(queue_call(&join).unwrap().key).unwrap()).collect()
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
    round_trips(&mut world, 3, PROMPT);
    (0..LOCKS).for_each(|index| occupy(&mut world, index));
    world
}

/// Gives the lock `index` a holder and a waiter.
fn occupy(world: &mut World, index: usize) {
    let entry = Entry { sharing: Sharing::None, max_holders: 1, queue_ttl: 6 * TTL, label: "" };
    take(world, &name(index));
    call_as_rival(world, index, Operation::Join(entry, None));
}

/// Lets a request for each lock time out, while round trips take `length`.
fn give_up(world: &mut World, length: Duration) {
    (0..LOCKS).for_each(|index| _ = request(world, index, length * 10));
    round_trips(world, 12, length);
    world.events.clear();
}

/// Returns a world whose replies take `round_trip`, and in which a request for each of the first
/// `locks` has just timed out after `timeout`.
fn after_timeouts(locks: usize, timeout: Duration, round_trip: Duration) -> World {
    let mut world = busy();
    (0..locks).for_each(|index| _ = request(&mut world, index, timeout));
    idle(&mut world, timeout);
    assert_eq!(world.events.drain(..).count(), locks);
    measure(&mut world, round_trip);
    world.take_logs();
    world
}

/// Returns a world in which the budget applies to every lock for the next second.
fn overloaded() -> World {
    after_timeouts(LOCKS, secs(1), LATE)
}

/// Returns an overloaded world in which a request for "r1" with `timeout` has just been throttled.
/// Older requests use up the budget.
fn throttled(timeout: Duration) -> World {
    let mut world = busy();
    for indices in [2..LOCKS, 0..2] {
        indices.for_each(|index| _ = request(&mut world, index, secs(1)));
        idle(&mut world, ms(1));
    }
    idle(&mut world, secs(1));
    assert_eq!(world.events.drain(..).count(), LOCKS);
    measure(&mut world, LATE);
    (2..LOCKS).for_each(|index| _ = request(&mut world, index, secs(10)));
    world.take_logs();
    request(&mut world, 1, timeout);
    world
}

/// Asserts that the request of [`throttled`] has got its lock without joining a queue.
#[track_caller]
fn assert_acquired_while_throttled(world: &mut World) {
    world.granted();
    assert!(!joined_keys(world).contains(&"lock:r1".into()));
}

/// Starts a request for each lock, and returns the number that join within five late round trips.
/// The budget always has room for the first.
fn joins_of_a_surge(world: &mut World, timeout: Duration) -> usize {
    world.take_logs();
    (0..LOCKS).for_each(|index| _ = request(world, index, timeout));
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
    }
}

/// Returns the error of a request for `spec`, whose lock the locker knows to be busy, and the
/// number of its scripts on a node.
fn time_out_throttled(spec: Spec<'_>) -> (AcquireError, usize) {
    let mut world = busy();
    world.acquire(Spec { deadline: Some(world.now.after(ms(200))), ..spec });
    request(&mut world, 2, ms(200));
    idle(&mut world, ms(200));
    assert_eq!(world.events.drain(..).count(), 2);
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
fn timeout_of_a_throttled_request_names_the_limit_without_votes() {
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
        assert!(error.to_string().ends_with(text), "{kind:?}: {error}");
        assert_eq!(error.attempt().map_or(0, |attempt| attempt.refused()), 0, "{kind:?}: {error}");
    }
}

/// The budget can resume a request at any time, also too late for the reply to a join or an attempt.
#[test]
fn request_that_is_resumed_just_before_its_deadline_times_out_as_contended() {
    for left in 1..=24 {
        let mut world = overloaded();
        request(&mut world, 0, secs(10));
        request(&mut world, 1, ms(96 + left));
        round_trips(&mut world, 12, LATE);
        world.acquire(spec("other"));
        while !world.nodes[0].inbox.windows(7).any(|bytes| bytes == b"lock:r1") {
            // Timely replies resume the request.
            round_trips(&mut world, 1, PROMPT);
            world.acquire(spec("other"));
        }
        world.events.clear();
        world.pass(ms(left));
        let error = world.not_acquired();
        assert!(error.is_contended(), "{left} ms: {error}");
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
    measure(&mut world, PROMPT);
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), LOCKS);
}

#[test]
fn cancelled_waiter_counts_as_a_timeout() {
    let mut world = busy();
    let ids: Vec<_> = (0..LOCKS).map(|index| request(&mut world, index, secs(10))).collect();
    round_trips(&mut world, 5, LATE);
    ids.into_iter().for_each(|id| world.engine.cancel(world.now, id));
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
    let expected: Vec<_> = (1..LOCKS).map(|it| format!("lock:r{it}")).collect();
    assert_eq!(joined_keys(&mut world), expected);
}

/// The interval is a hundred times the delay, which is 2.8 ms here.
#[test]
fn requests_join_at_intervals_while_every_reply_is_late() {
    let mut world = after_timeouts(LOCKS, secs(1), ms(3));
    let before = world.engine.counts().queued;
    (0..LOCKS).for_each(|index| _ = request(&mut world, index, secs(60)));
    for joins in 1..=4 {
        (0..10).for_each(|_| measure(&mut world, ms(3)));
        assert_eq!(world.engine.counts().queued - before, joins);
        (0..37).for_each(|_| measure(&mut world, ms(3)));
    }
}

#[test]
fn timeouts_on_other_locks_throttle_nothing() {
    let mut world = after_timeouts(2, secs(1), LATE);
    (2..LOCKS).for_each(|index| _ = request(&mut world, index, secs(10)));
    round_trips(&mut world, 5, LATE);
    assert_eq!(take_joins(&mut world), LOCKS - 2);
    // Those joins have not used up the budget.
    (0..2).for_each(|index| _ = request(&mut world, index, secs(10)));
    round_trips(&mut world, 5, LATE);
    assert_eq!(joined_keys(&mut world), ["lock:r0"]);
}

#[test]
fn request_is_throttled_until_it_has_outlived_the_waiter_that_gave_up() {
    for (round_trip, locks) in [(LATE, LOCKS), (VERY_LATE, 1)] {
        let mut world = after_timeouts(locks, ms(400), round_trip);
        let before = world.engine.counts().queued;
        (0..LOCKS).for_each(|index| _ = request(&mut world, index, secs(10)));
        let trips = ms(500).div_duration_f32(round_trip) as usize;
        round_trips(&mut world, trips, round_trip);
        assert_eq!(world.engine.counts().queued - before, 1, "{round_trip:?}");
        round_trips(&mut world, 2, round_trip);
        assert_eq!(world.engine.counts().queued - before, LOCKS as u64, "{round_trip:?}");
    }
}

/// Every request would soon outlive the shorter wait, and then join.
#[test]
fn longest_recent_timeout_counts_in_a_severe_overload() {
    let mut world = busy();
    request(&mut world, 0, ms(800));
    idle(&mut world, ms(760));
    request(&mut world, 1, ms(50));
    idle(&mut world, ms(50));
    assert_eq!(world.events.drain(..).count(), 2);
    measure(&mut world, VERY_LATE);
    let before = world.engine.counts().queued;
    (2..LOCKS).for_each(|index| _ = request(&mut world, index, ms(800)));
    round_trips(&mut world, 15, VERY_LATE);
    assert_eq!(world.engine.counts().queued - before, 1);
}

/// The standbys' ranks are older than that of any new request, and they never run out.
#[test]
fn requests_that_ask_again_resume_after_a_new_one() {
    let mut world = after_timeouts(LOCKS - 1, secs(1), VERY_LATE);
    (0..LOCKS).for_each(|index| _ = request(&mut world, index, secs(10)));
    round_trips(&mut world, 3, VERY_LATE);
    assert_eq!(joined_keys(&mut world), ["lock:r0"]);
    world.acquire(spec("other"));
    world.live(Duration::ZERO);
    assert_eq!(joined_keys(&mut world)[..2], [format!("lock:r{}", LOCKS - 1), "lock:r1".into()]);
}

#[test]
fn one_very_late_reply_is_no_severe_overload() {
    let mut world = after_timeouts(1, secs(1), LATE);
    world.acquire(spec("other"));
    world.pass(VERY_LATE);
    request(&mut world, 0, secs(10));
    round_trips(&mut world, 3, LATE);
    world.take_logs();
    (1..LOCKS).for_each(|index| _ = request(&mut world, index, secs(10)));
    round_trips(&mut world, 3, LATE);
    assert_eq!(take_joins(&mut world), LOCKS - 1);
}

/// The backlog of a surge keeps growing while that reply is on its way.
#[test]
fn second_very_late_reply_counts_before_it_arrives() {
    let mut world = after_timeouts(1, secs(1), LATE);
    world.acquire(spec("other"));
    (0..3).for_each(|node| world.serve(node));
    world.pass(VERY_LATE);
    (1..LOCKS).for_each(|index| _ = request(&mut world, index, secs(10)));
    (0..3).for_each(|node| world.deliver(node));
    let lease = world.granted().lease;

    // The refusals arrive ahead of the reply to the release, whose round trip is being timed.
    let before = world.engine.counts().queued;
    (0..3).for_each(|node| world.serve(node));
    world.release(lease);
    world.pass(VERY_LATE);
    (0..3).for_each(|node| world.deliver(node));
    round_trips(&mut world, 2, LATE);
    assert_eq!(world.engine.counts().queued - before, 1);
}

/// Returns a world in which a severe overload has just throttled requests for other locks.
fn severely_overloaded() -> World {
    let mut world = after_timeouts(1, secs(2), VERY_LATE);
    (1..LOCKS).for_each(|index| _ = request(&mut world, index, secs(10)));
    round_trips(&mut world, 2, VERY_LATE);
    world
}

#[test]
fn growing_delay_renews_a_severe_overload() {
    let mut world = severely_overloaded();
    (0..50).for_each(|_| measure(&mut world, ms(4)));
    assert!(take_joins(&mut world) < LOCKS / 2);

    (0..2).for_each(|_| measure(&mut world, ms(20)));
    world.take_logs();
    (0..15).for_each(|_| measure(&mut world, LATE));
    assert_eq!(take_joins(&mut world), 0);
}

#[test]
fn lasting_delay_does_not_renew_a_severe_overload() {
    let mut world = severely_overloaded();
    (0..20).for_each(|_| measure(&mut world, ms(20)));
    assert!(take_joins(&mut world) > LOCKS * 2 / 3);
}

/// Most commands wait for one or two writes of a slow log, but some find the server idle.
#[test]
fn fluctuating_delay_does_not_renew_a_severe_overload() {
    let mut world = severely_overloaded();
    for length in [ms(14), LATE, ms(14), ms(2), ms(16)].into_iter().cycle().take(45) {
        measure(&mut world, length);
    }
    assert!(take_joins(&mut world) > LOCKS * 2 / 3);
}

/// If the surge goes on, their joins must not stall the nodes before the replies can show that.
#[test]
fn requests_join_gradually_when_a_severe_overload_ends() {
    let mut world = severely_overloaded();
    let mut joins = take_joins(&mut world);
    for _ in 0..10 {
        (0..7).for_each(|_| measure(&mut world, LATE));
        let more = take_joins(&mut world);
        assert!(more <= 5, "{more} in a tenth of a second");
        joins += more;
    }
    assert_eq!(joins, LOCKS - 1);
}

/// Such a waiter leaves the queues after half of its timeout.
#[test]
fn request_does_not_outlive_a_waiter_with_the_same_short_timeout() {
    let mut world = after_timeouts(LOCKS, ms(20), ms(3));
    let before = world.engine.counts().attempts;
    (0..LOCKS).for_each(|index| _ = request(&mut world, index, ms(20)));
    round_trips(&mut world, 7, ms(3));
    assert_eq!(world.events.len(), LOCKS);
    assert_eq!(world.engine.counts().attempts - before, 1);
}

#[test]
fn grant_ends_the_throttling_of_its_lock() {
    let mut world = throttled(secs(10));
    free(&mut world, 1);
    round_trips(&mut world, 2, LATE);
    let lease = world.granted().lease;
    world.release(lease);
    round_trips(&mut world, 1, LATE);
    occupy(&mut world, 1);
    world.take_logs();
    request(&mut world, 1, secs(10));
    round_trips(&mut world, 3, LATE);
    assert_eq!(joined_keys(&mut world), ["lock:r1"]);
}

#[test]
fn timeout_of_a_request_for_several_resources_counts_for_the_one_that_it_awaited() {
    let mut world = busy();
    free(&mut world, 0);
    let both = pair();
    let deadline = Some(world.now.after(ms(200)));
    world.acquire(Spec { kind: LockKind::MultiResource, resource: &both, deadline, ..watched("") });
    request(&mut world, 2, ms(200));
    idle(&mut world, ms(200));
    assert_eq!(world.events.drain(..).count(), 2);
    occupy(&mut world, 0);
    measure(&mut world, LATE);
    world.take_logs();
    [2, 1, 0].into_iter().for_each(|index| _ = request(&mut world, index, secs(10)));
    round_trips(&mut world, 5, LATE);
    assert_eq!(joined_keys(&mut world), ["lock:r2", "lock:r0"]);
}

#[test]
fn lock_that_has_become_free_is_acquired_after_one_more_round_trip() {
    let mut world = overloaded();
    request(&mut world, 1, secs(10));
    free(&mut world, 0);
    request(&mut world, 0, secs(10));
    round_trips(&mut world, 1, LATE);
    assert!(world.events.is_empty(), "the request has only read the lock");
    round_trips(&mut world, 1, LATE);
    world.granted();
}

/// An attempt of each throttled request would add to the backlog of a cluster's slow master.
#[test]
fn postponed_read_does_not_show_a_free_lock() {
    let mut world = overloaded();
    world.set_clusters();
    request(&mut world, 1, secs(10));
    round_trips(&mut world, 3, LATE);
    let attempts = world.engine.counts().attempts;
    request(&mut world, 0, secs(10));
    free(&mut world, 0);
    let late: Vec<_> = (0..3).map(|node| world.postpone(node)).collect();
    assert_eq!(world.engine.counts().attempts, attempts);
    (0..3).for_each(|node| world.feed(node, &late[node]));
    round_trips(&mut world, 1, LATE);
    world.granted();
}

/// Most resumed requests of a surge would add to the backlog of the slow master.
#[test]
fn timely_replies_resume_nothing_while_a_master_is_late() {
    let mut world = overloaded();
    world.set_clusters();
    joins_of_a_surge(&mut world, secs(10));
    world.acquire(spec("slow"));
    let late: Vec<_> = (0..3).map(|node| world.postpone(node)).collect();
    world.pass(ms(2));
    (0..3).for_each(|_| measure(&mut world, PROMPT));
    assert_eq!(take_joins(&mut world), 0);
    (0..3).for_each(|node| world.feed(node, &late[node]));
    round_trips(&mut world, LOCKS, PROMPT);
    assert_eq!(take_joins(&mut world), LOCKS - 1);
}

/// The reads are at most 250 ms apart, which is 32 round trips. A read and an attempt follow.
#[test]
fn throttled_request_notices_that_its_lock_has_become_free() {
    for (busy_for, noticed_within) in [(5, 5), (20, 34), (60, 34)] {
        let mut world = throttled(secs(10));
        round_trips(&mut world, busy_for, LATE);
        free(&mut world, 1);
        round_trips(&mut world, noticed_within, LATE);
        assert_acquired_while_throttled(&mut world);
    }
}

/// The last read must leave time for an attempt, however long a round trip takes.
#[test]
fn throttled_request_gets_a_lock_that_is_free_for_its_last_four_round_trips() {
    for trips in [25, 100] {
        let mut world = throttled(LATE * trips);
        round_trips(&mut world, trips as usize - 4, LATE);
        free(&mut world, 1);
        round_trips(&mut world, 4, LATE);
        assert_acquired_while_throttled(&mut world);
    }
}

#[test]
fn throttled_request_gets_a_free_lock_although_its_last_replies_are_later() {
    let mut world = throttled(ms(200));
    round_trips(&mut world, 85, ms(2));
    free(&mut world, 1);
    round_trips(&mut world, 3, ms(2));
    round_trips(&mut world, 3, LATE);
    assert_acquired_while_throttled(&mut world);
}

#[test]
fn rare_timeouts_among_grants_throttle_nothing() {
    for (grants, joins) in [(15, LOCKS - 1), (16, LOCKS)] {
        let mut world = busy();
        for index in 0..grants {
            request(&mut world, LOCKS + index, secs(10));
            round_trips(&mut world, 1, LATE);
        }
        (0..2).for_each(|index| _ = request(&mut world, index, LATE * 10));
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
    request(&mut world, 0, secs(60));
    let ids: Vec<_> = (1..LOCKS).map(|index| request(&mut world, index, secs(10))).collect();
    round_trips(&mut world, 50, LATE);
    (1..LOCKS).for_each(|index| free(&mut world, index));
    let attempts = world.engine.counts().attempts + ids.len() as u64;
    while world.engine.counts().attempts < attempts {
        round_trips(&mut world, 1, LATE);
    }
    ids.into_iter().for_each(|id| world.engine.cancel(world.now, id));
    round_trips(&mut world, 2, LATE);
    (1..LOCKS).for_each(|index| occupy(&mut world, index));
    round_trips(&mut world, 75, LATE);
    assert_eq!(joins_of_a_surge(&mut world, secs(10)), LOCKS - 1);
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
    assert_eq!(world.engine.nodes()[world.id(0)].distance(), LATE);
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
