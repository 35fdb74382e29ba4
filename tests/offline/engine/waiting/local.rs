//! Several requests for one key on one locker: who goes to the nodes, and in which order.

use std::time::Duration;

use quorlock::{
    Drift,
    internal::{
        engine::{Event, Reporting},
        ids::RequestId,
        keep_alive::Supervision,
        kind::{LockKind, Sharing},
        queue::Ticket,
        request::Spec,
    },
};
use test_support::world::{Rival, TTL, World, ms, secs, ttl, watched};

use super::patient;

fn within(world: &World, timeout: Duration) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(timeout)), ..watched("r") }
}

/// Lets one round trip of a millisecond pass, and returns the requests that were granted in it.
fn round_trip(world: &mut World) -> Vec<RequestId> {
    (0..3).for_each(|node| world.serve(node));
    world.pass(ms(1));
    (0..3).for_each(|node| world.deliver(node));
    world.pass(Duration::ZERO);
    let granted = |event| match event {
        Event::Acquired { request, .. } => Some(request),
        _ => None,
    };
    world.events.drain(..).filter_map(granted).collect()
}

#[test]
fn sharers_wait_as_one_and_are_then_granted_together() {
    // Only readers that the engine supervises can share an entry.
    let (engine, doubling) = (Supervision::Engine { keep_alive: None }, &[1, 2, 4, 8, 16, 9][..]);
    for (kind, supervision, expected) in [
        (LockKind::Shared, engine, &[40][..]),
        (LockKind::Shared, Supervision::Holder, doubling),
        (LockKind::Permit, engine, doubling),
    ] {
        for wait_queue in [true, false] {
            let mut world = World::with_settings(World::greetings(3), |settings| {
                (settings.wait_queue, settings.max_handoffs) = (wait_queue, 7);
            })
            .connected();
            world.taken_until(world.now.after(secs(600)));
            for _ in 0..40 {
                world.acquire(Spec { kind, supervision, max_holders: 100, ..patient(&world) });
                world.live(ms(1));
            }
            assert!(world.entries(0).len() <= 1);
            (0..3).for_each(|node| world.release_as_other(node));
            let grants = [(); 14].map(|()| round_trip(&mut world).len());
            let batches: Vec<_> = grants.into_iter().filter(|count| *count > 0).collect();
            assert_eq!(batches, expected, "{kind:?}");
        }
    }
}

/// The first grant does not show that the other holders have left too.
#[test]
fn permits_that_become_free_together_are_taken_in_doubling_batches() {
    let mut world = World::new(3);
    for number in 1..=30 {
        let token = format!("{number:040}").parse().unwrap();
        let rival = Rival { ticket: Ticket::new(number, 1, 0), token };
        (0..3).for_each(|node| world.join_for(rival, node, (Sharing::Permits, 30)));
    }
    let spec = Spec { kind: LockKind::Permit, max_holders: 30, ..patient(&world) };
    world.acquire(spec);
    world.live(ms(1));
    (0..29).for_each(|_| _ = world.acquire(spec));
    world.live(ms(1));
    (0..3).for_each(|node| world.release_as_other(node));
    let grants = [(); 14].map(|()| round_trip(&mut world).len());
    let batches: Vec<_> = grants.into_iter().filter(|count| *count > 0).collect();
    assert_eq!(batches, [1, 1, 2, 4, 8, 14]);
}

#[test]
fn request_right_after_a_timeout_or_cancellation_keeps_the_ticket_time() {
    for (is_cancelled, rest, is_kept) in [(false, 50, true), (true, 50, true), (false, 1100, false)]
    {
        let mut world = World::new(3);
        world.taken_until(world.now.after(secs(600)));
        let id = world.acquire(within(&world, secs(1)));
        world.live(ms(500));
        let first = world.entries(0)[0].0;
        match is_cancelled {
            true => world.engine.cancel(world.now, id),
            false => world.live(ms(500)),
        }
        world.carry();
        world.live(ms(rest));
        assert_eq!(world.entries(0), []);
        world.acquire(within(&world, secs(1)));
        world.live(ms(1));
        assert_eq!(world.entries(0)[0].0.micros == first.micros, is_kept, "after {rest} ms");
    }
}

#[test]
fn loops_that_time_out_together_all_keep_their_places() {
    const LOOPS: usize = 50;
    for kind in [LockKind::Exclusive, LockKind::Shared, LockKind::Permit] {
        let mut world = World::new(3);
        world.taken_until(world.now.after(secs(600)));
        let ask = |world: &mut World| {
            [(); LOOPS]
                .map(|()| world.acquire(Spec { kind, max_holders: 2, ..within(world, secs(1)) }))
        };
        let mut loops = ask(&mut world);
        world.live(ms(10));
        let later = world.acquire(patient(&world));
        for _ in 0..3 {
            world.live(secs(1));
            assert_eq!(world.events.drain(..).count(), LOOPS);
            loops = ask(&mut world);
            world.settle();
            assert_eq!(world.entries(0).len(), 2, "one loop joins ahead of the later request");
        }
        (0..3).for_each(|node| world.release_as_other(node));
        let mut order = Vec::new();
        while !order.contains(&later) {
            world.live(ms(1));
            for event in std::mem::take(&mut world.events) {
                let Event::Acquired { request, grant } = event else { panic!("{event:?}") };
                order.push(request);
                world.engine.release(world.now, grant.lease, Reporting::Unawaited);
                world.carry();
            }
        }
        assert_eq!(order, [&loops[..], &[later]].concat(), "{kind:?}");
    }
}

/// In strict order, each request would reach the front with less than a round trip left.
#[test]
fn lock_is_still_granted_if_requests_arrive_faster_than_they_are_served() {
    let mut world = World::new(3);
    let mut granted = Vec::new();
    for _ in 0..600 {
        (0..4).for_each(|_| _ = world.acquire(within(&world, ms(100))));
        (0..3).for_each(|node| world.serve(node));
        world.pass(ms(1));
        (0..3).for_each(|node| world.deliver(node));
        for event in std::mem::take(&mut world.events) {
            if let Event::Acquired { grant, .. } = event {
                granted.push(world.now);
                world.engine.release(world.now, grant.lease, Reporting::Unawaited);
                world.carry();
            }
        }
    }
    let late = granted.iter().filter(|at| world.now.since(**at) < ms(200)).count();
    assert!(late >= 180, "{late} grants in the last 200 round trips");
}

#[test]
fn waiter_that_cannot_meet_its_minimum_validity_lets_others_pass() {
    let mut world = World::new(3);
    let min_validity = ttl(TTL).validity(Drift::default()) - ms(1) / 2;
    world.acquire(Spec { min_validity, ..patient(&world) });
    for _ in 0..300 {
        assert_eq!(round_trip(&mut world), []);
    }
    (0..3).for_each(|node| world.join_as(Rival::younger(), node));
    assert_eq!(world.held_by(Rival::younger().token), [0, 1, 2]);
    (0..3).for_each(|node| world.release_as_other(node));
    let fit = world.acquire(patient(&world));
    // An attempt of the other request may be under way.
    assert!((0..4).any(|_| round_trip(&mut world) == [fit]));
}

/// Delayed requests take no rank, so the ranks that they left would pile up.
#[test]
fn delayed_request_leaves_no_rank() {
    let mut world = World::new(3);
    world.taken_until(world.now.after(secs(600)));
    world.acquire(Spec { initial_delay: ms(50), ..within(&world, secs(1)) });
    world.live(ms(500));
    let first = world.entries(0)[0].0;
    world.live(ms(500));
    world.acquire(patient(&world));
    world.live(ms(1));
    assert_eq!(world.entries(0)[0].0.micros, first.micros + 950_000);
}

#[test]
fn delayed_request_blocks_no_later_one() {
    let mut world = World::new(3);
    let delayed = world.acquire(Spec { initial_delay: ms(50), ..patient(&world) });
    let grant = world.acquired_by(patient(&world));
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.carry();
    let rounds = (1..100).find(|_| round_trip(&mut world) == [delayed]);
    assert_eq!(rounds, Some(51));
}

/// One pause of the process is no reason to back off.
#[test]
fn waiter_retries_at_once_after_its_first_grant_with_too_little_validity() {
    let mut world = World::new(3);
    let min_validity = ttl(TTL).validity(Drift::default()) - ms(10);
    world.acquire(Spec { min_validity, ..patient(&world) });
    world.now = world.now.after(ms(20));
    world.live(Duration::from_micros(1));
    world.granted();
    assert_eq!(world.engine.counts().attempts, 2);
}

/// A loop is out of the queues for a round trip at each timeout, and releases can fall in step with
/// that. Each of its requests inherits a rank ahead of the patient one.
#[test]
fn patient_request_stays_queued_beside_loops_of_timeouts() {
    let plain = watched("r");
    let reader = Spec { kind: LockKind::Shared, max_holders: 100, ..plain };
    let permit = Spec { kind: LockKind::Permit, max_holders: 2, ..plain };
    for (spec, loops) in [reader, permit, plain].into_iter().flat_map(|it| [(it, 1), (it, 3)]) {
        let mut world = World::new(3);
        world.taken_until(world.now.after(secs(600)));
        let ask = |world: &mut World, timeout| {
            world.acquire(Spec { deadline: Some(world.now.after(timeout)), ..spec })
        };
        (0..loops).for_each(|_| _ = ask(&mut world, ms(100)));
        round_trip(&mut world);
        ask(&mut world, secs(60));
        let mut timeouts = 0;
        while timeouts < 5 * loops {
            (0..3).for_each(|node| world.serve(node));
            let is_queued = !world.entries(0).is_empty();
            assert!(is_queued || timeouts < 3 * loops, "{:?} beside {loops}", spec.kind);
            world.pass(ms(1));
            (0..3).for_each(|node| world.deliver(node));
            world.pass(Duration::ZERO);
            for _ in std::mem::take(&mut world.events) {
                timeouts += 1;
                ask(&mut world, ms(100));
            }
        }
        assert!(world.entries(0).len() <= loops + 1);
    }
}

#[test]
fn only_one_of_many_patient_requests_is_queued_beside_a_loop() {
    let mut world = World::new(3);
    world.taken_until(world.now.after(secs(600)));
    let permit = Spec { kind: LockKind::Permit, max_holders: 50, ..watched("r") };
    for turn in 0..5 {
        world.acquire(Spec { deadline: Some(world.now.after(ms(100))), ..permit });
        world.live(ms(1));
        for _ in 0..20 {
            world.acquire(Spec { deadline: Some(world.now.after(secs(60))), ..permit });
        }
        world.live(ms(50));
        assert_eq!(world.entries(0).len(), if turn == 0 { 1 } else { 2 }, "turn {turn}");
        world.live(ms(49));
    }
}
