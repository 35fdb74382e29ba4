//! Fairness between processes whose callers release a lock and immediately acquire it again.

use std::time::Duration;

use quorlock::internal::{engine::Reporting, request::Spec};
use test_support::world::{Rival, World, ms, spec, watched};

use super::{herd::Herd, patient, world_with};

/// Returns how many of 600 acquisitions go to each of two processes with `callers` callers each.
fn shares(callers: usize, wanted: Spec<'_>, hold: Duration) -> [usize; 2] {
    let mut herd = Herd::new(2, 5, |settings| settings.max_handoffs = 7);
    (0..2 * callers).for_each(|caller| herd.ask(caller % 2, wanted));
    let mut shares = [0; 2];
    for _ in 0..600 {
        herd.run_until(|herd| !herd.held.is_empty());
        let (holder, grant) = herd.held.pop().unwrap();
        shares[holder] += 1;
        herd.settle(hold);
        // The release and the next acquire are sent in one write.
        herd.clients[holder].release(herd.now, grant.lease, Reporting::Unawaited);
        herd.ask(holder, wanted);
    }
    shares
}

/// Covers fault L15.
#[test]
#[ignore = "long: `make test-all`"]
fn long_no_process_gets_more_than_twice_the_share_of_another() {
    for micros in [10, 200, 1_000, 20_000] {
        let hold = Duration::from_micros(micros);
        for (callers, wanted) in
            [(1, watched("r")), (2, watched("r")), (4, watched("r")), (1, spec("r"))]
        {
            let [one, other] = shares(callers, wanted, hold);
            let is_fair = one.max(other) <= 2 * one.min(other);
            assert!(is_fair, "{callers} callers each, {hold:?}, {wanted:?}: {one} to {other}");
        }
    }
}

/// Holds the lock for `hold`, and then releases and requests it in one write. Returns `false` if
/// the request has to wait.
fn retake(world: &mut World, hold: Duration) -> bool {
    let lease = world.granted().lease;
    world.live(hold);
    world.engine.release(world.now, lease, Reporting::Unawaited);
    world.acquire(Spec { deadline: patient(world).deadline, ..spec("r") });
    world.settle();
    !world.events.is_empty()
}

#[test]
fn uncontended_holder_never_pauses_and_sends_two_commands_per_lock() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    world.settle();
    world.take_logs();
    assert!((0..120).all(|_| retake(&mut world, ms(1))));
    assert!(world.take_logs().iter().all(|log| log.len() == 2 * 120));
}

#[test]
fn holder_that_keeps_retaking_lets_a_waiter_in_at_once() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    world.settle();
    (0..3).for_each(|node| world.join_as(Rival::older(), node));
    assert!(!retake(&mut world, ms(10)));
    assert_eq!(world.held_by(Rival::older().token), [0, 1, 2]);
}

/// A waiter that polls would rarely hit such a break.
#[test]
fn short_breaks_do_not_hide_a_retaking_holder_if_waiters_poll() {
    let mut handshakes = World::greetings(3);
    handshakes.iter_mut().for_each(|handshake| handshake.tracking = false);
    let mut world = World::with_greetings(handshakes).connected();
    let mut lease = world.acquired("r").lease;
    (0..3).for_each(|node| world.join_as(Rival::older(), node));
    let is_refused = |_: &u32| {
        world.live(ms(10));
        world.engine.release(world.now, lease, Reporting::Unawaited);
        world.carry();
        world.live(ms(2));
        world.acquire(Spec { deadline: patient(&world).deadline, ..spec("r") });
        world.settle();
        world.events.is_empty() || {
            lease = world.granted().lease;
            false
        }
    };
    assert_eq!((1..100).find(is_refused), Some(1));
}

/// The request must make an attempt even if its deadline falls within the pause.
#[test]
fn fairness_pause_does_not_fail_a_request_with_a_short_deadline() {
    let mut world = world_with(3, false);
    world.acquire(spec("r"));
    world.settle();
    assert!(retake(&mut world, ms(1)));
    let lease = world.granted().lease;
    let deadline = Some(world.now.after(ms(60) + Duration::from_micros(10)));
    world.acquire(Spec { deadline, ..watched("r") });
    world.settle();
    // The engine is not polled in time for the waiter's last attempts.
    world.now = world.now.after(ms(60));
    world.engine.release(world.now, lease, Reporting::Unawaited);
    world.carry();
    world.live(ms(6));
    world.granted();
}
