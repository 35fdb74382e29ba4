//! A delay that has ended does not shorten a wait.

use std::time::Duration;

use quorlock::internal::{
    kind::{LockKind, Sharing},
    names,
    queue::Ticket,
    request::Spec,
    time::Time,
};
use test_support::world::{RECHECK, Rival, World, ms, queue_call, secs, ttl, watched};

use super::tickets::serve_handshake;

/// The most by which a timeout may precede its deadline.
const EARLY_MAX: Duration = Duration::from_millis(100);

/// Returns a world that has begun to connect, and in which another client holds "r". Its node
/// timeout follows the distance, as it does by default.
fn connecting() -> World {
    let mut greetings = World::greetings(3);
    greetings.iter_mut().for_each(|it| it.probe_key = Some(b"nobody".as_slice().into()));
    let mut world = World::with_settings(greetings, |it| it.connect_timeout = secs(10));
    for node in world.engine.node_ids() {
        world.engine.nodes_mut().adapt_timeout_to(node);
    }
    world.pass(Duration::ZERO);
    world.taken_until(world.now.after(secs(60)));
    world
}

fn connected_in(handshake: Duration) -> World {
    let mut world = connecting();
    world.pass(handshake);
    world.settle();
    world
}

/// Calls `check` with a request of each kind that needs "r".
fn for_each_kind(check: impl Fn(Spec<'_>)) {
    let list = |resources: &[&str]| {
        let mut list = Vec::new();
        resources.iter().for_each(|name| names::push(&mut list, &[name.as_bytes()]));
        list
    };
    let plain = Spec { ttl: ttl(secs(120)), ..watched("r") };
    check(plain);
    check(Spec { kind: LockKind::Shared, max_holders: 100, ..plain });
    check(Spec { kind: LockKind::Permit, max_holders: 2, ..plain });
    check(Spec { kind: LockKind::MultiResource, resource: &list(&["r", "s"]), ..plain });
    check(Spec { kind: LockKind::AnySlot, resource: &list(&["r"]), ..plain });
}

/// Lets time pass until `end` or an event, while each round trip takes `round_trip`.
fn live_slowly(world: &mut World, round_trip: Duration, end: Time) {
    while world.events.is_empty() && world.now < end {
        if world.nodes.iter().all(|node| node.inbox.is_empty()) {
            world.pass(ms(1));
        } else {
            (0..3).for_each(|node| world.serve(node));
            world.pass(round_trip.min(end.since(world.now)));
            (0..3).for_each(|node| world.deliver(node));
            world.pass(Duration::ZERO);
        }
    }
}

/// Starts a wait of three seconds whose round trips take `round_trip` until `delay_ends`. Returns
/// the deadline.
fn wait_through(world: &mut World, spec: Spec<'_>, round_trip: Duration, delay_ends: u64) -> Time {
    let start = world.now;
    let deadline = start.after(secs(3));
    world.acquire(Spec { deadline: Some(deadline), ..spec });
    live_slowly(world, round_trip, start.after(ms(delay_ends)));
    deadline
}

/// The length of a slow round trip, and the time into the wait at which the delay ends.
const DELAYS: [(u64, u64); 6] =
    [(1500, 1500), (2500, 2500), (900, 1800), (400, 2000), (400, 2700), (150, 2800)];

#[test]
fn timeout_comes_at_the_deadline_after_a_delay() {
    for_each_kind(|spec| {
        for (round_trip, delay_ends) in DELAYS {
            let mut world = connected_in(ms(round_trip));
            let deadline = wait_through(&mut world, spec, ms(round_trip), delay_ends);
            live_slowly(&mut world, ms(1), deadline);
            let early = deadline.since(world.now);
            assert!(early <= EARLY_MAX, "{:?}, {round_trip} ms: {early:?} early", spec.kind);
            assert!(world.not_acquired().is_contended());
        }
    });
}

#[test]
fn lock_that_is_released_after_a_delay_is_acquired() {
    for_each_kind(|spec| {
        for (round_trip, delay_ends) in DELAYS {
            let mut world = connected_in(ms(round_trip));
            let deadline = wait_through(&mut world, spec, ms(round_trip), delay_ends);
            live_slowly(&mut world, ms(1), deadline.before(ms(150)));
            (0..3).for_each(|node| world.release_as_other(node));
            world.live(ms(10));
            assert_eq!(world.engine.counts().acquired, 1, "{:?}, {round_trip} ms", spec.kind);
        }
    });
}

/// The handshakes are the only measure of a round trip, so the waiter leaves the queues at once.
#[test]
fn stall_of_the_first_handshakes_does_not_end_a_wait() {
    for_each_kind(|spec| {
        let mut world = connecting();
        world.acquire(Spec { deadline: Some(world.now.after(secs(5))), ..spec });
        world.pass(ms(2500));
        (0..3).for_each(|node| serve_handshake(&mut world, node));
        (0..3).for_each(|node| world.deliver(node));
        world.pass(ms(1));
        world.live(secs(1));
        assert!(world.events.is_empty(), "{:?}", world.events);
        assert_eq!(world.entries(0).len(), 1, "{:?}", spec.kind);
        (0..3).for_each(|node| world.release_as_other(node));
        world.live(ms(10));
        world.granted();
    });
}

/// Such a waiter pauses while replies are late, and no notice tells it that they no longer are.
#[test]
fn polling_waiter_notices_the_end_of_a_delay_within_a_second() {
    for seconds in 2..10 {
        let mut world = polling();
        poll_slowly(&mut world, ms(400), seconds);
        (0..3).for_each(|node| world.delete(node, "r"));
        world.live(ms(1010));
        assert_eq!(world.engine.counts().acquired, 1, "after {seconds} s");
    }
}

/// A crowd that asked every second would keep the nodes swamped. Replies become quicker only because
/// it pauses, so a later delay must bring the long pauses back.
#[test]
fn polling_waiter_pauses_for_a_recheck_after_replies_took_most_of_a_second() {
    let mut world = polling();
    poll_slowly(&mut world, ms(800), 10);
    poll_slowly(&mut world, ms(1), 30);
    poll_slowly(&mut world, ms(100), 10);
    let before = world.engine.counts().attempts;
    poll_slowly(&mut world, ms(100), 20);
    let attempts = world.engine.counts().attempts - before;
    assert!((3..=4).contains(&attempts), "{attempts} attempts in four intervals");
    (0..3).for_each(|node| world.delete(node, "r"));
    world.live(RECHECK);
    assert_eq!(world.engine.counts().acquired, 1);
}

/// Returns a world with a polling waiter on nearby nodes.
fn polling() -> World {
    let mut world = World::with_settings(World::greetings(3), |it| it.wait_queue = false);
    world.pass(Duration::ZERO);
    world.pass(ms(1));
    world.settle();
    world.taken_until(world.now.after(secs(60)));
    let deadline = Some(world.now.after(secs(120)));
    world.acquire(Spec { deadline, node_timeout: secs(1), ..watched("r") });
    world
}

/// Lets `seconds` pass with round trips of `round_trip`, while the holder extends its lock.
fn poll_slowly(world: &mut World, round_trip: Duration, seconds: u32) {
    for _ in 0..seconds {
        world.extended_until(world.now.after(secs(60)));
        (0..3).for_each(|node| world.deliver(node));
        let end = world.now.after(secs(1));
        live_slowly(world, round_trip, end);
    }
}

/// A request that went on after its last step would keep a loop out of the queues for longer.
#[test]
fn distant_waiter_takes_one_last_step() {
    for round_trip in [40, 60, 90, 120, 250].map(ms) {
        for_each_kind(|spec| {
            let mut world = connected_in(round_trip);
            let deadline = wait_through(&mut world, spec, round_trip, 3000);
            assert!(deadline.since(world.now) <= EARLY_MAX);
            assert!(world.not_acquired().is_contended());
            let calls = world.nodes[0].take_log().iter().filter_map(queue_call).collect::<Vec<_>>();
            let joins = calls.iter().rposition(|call| call.waiter().is_some()).unwrap();
            let leaves = calls[..joins].iter().filter(|call| call.ticket != Ticket::NONE);
            let leaves = leaves.filter(|call| call.waiter().is_none()).count();
            assert_eq!(leaves, 0, "{:?}, {round_trip:?}", spec.kind);
            assert_eq!(world.engine.counts().attempts, 2, "{:?}, {round_trip:?}", spec.kind);
        });
    }
}

/// One refusal of three would not explain the timeout.
#[test]
fn further_attempt_that_is_cut_short_keeps_the_earlier_votes() {
    let mut world = connected_in(ms(250));
    world.acquire(Spec { deadline: Some(world.now.after(ms(400))), ..watched("r") });
    (0..3).for_each(|node| world.serve(node));
    world.pass(ms(250));
    (0..3).for_each(|node| world.deliver(node));
    world.answer(0);
    world.pass(ms(150));
    assert_eq!(world.not_acquired().attempt().unwrap().refused(), 2);
}

/// The further attempt is cut short by the deadline, so only the joins have been refused.
#[test]
fn timeout_on_a_lasting_slow_link_names_its_limit() {
    let mut world = connected_in(ms(300));
    (0..3).for_each(|node| world.delete(node, "r"));
    (0..3).for_each(|node| world.join_for(Rival::older(), node, (Sharing::Permits, 1)));
    let permit = Spec { kind: LockKind::Permit, max_holders: 1, ..watched("r") };
    for _ in 0..2 {
        let deadline = wait_through(&mut world, permit, ms(300), 2700);
        live_slowly(&mut world, ms(400), deadline.after(ms(1)));
        assert!(deadline.since(world.now) <= EARLY_MAX);
        let error = world.not_acquired();
        assert!(error.to_string().contains("(the limit is 1)"), "{error}");
        assert!(error.is_contended(), "{error:?}");
        world.settle();
    }
}
