//! Local handoff: passing a lock to the next waiter in this process without contacting the nodes.

use std::time::Duration;

use quorlock::{
    ExtendError, Fencing, LostReason,
    internal::{
        engine::{Event, Reporting, Settings},
        ids::LeaseId,
        keep_alive::Supervision,
        kind::LockKind,
        lease::Ownership,
        request::Spec,
    },
};
use test_support::world::{NODE_TIMEOUT, Rival, TTL, World, kept, ms, secs, ttl, watched};

/// A round trip at which a streak of handoffs can last for more than a TTL.
const FAR: Duration = Duration::from_millis(300);

fn world() -> World {
    let change = |settings: &mut Settings| settings.max_handoffs = 7;
    World::with_settings(World::greetings(3), change).connected()
}

fn patient<'a>(world: &World, spec: Spec<'a>) -> Spec<'a> {
    Spec { deadline: Some(world.now.after(secs(3600))), ..spec }
}

/// Queues a waiter for the lock, and checks that it is still waiting.
fn wait(world: &mut World, spec: Spec<'_>) {
    world.acquire(patient(world, spec));
    world.settle();
    assert!(world.events.is_empty(), "{:?}", world.events);
}

/// Releases a lock. Returns `true` if that sent no command to any node.
#[track_caller]
fn is_silent(world: &mut World, lease: LeaseId) -> bool {
    world.take_logs();
    world.release(lease);
    world.settle();
    // A node can publish its grant to a queued local waiter before it replies to the release.
    let index = world.events.iter().position(|it| matches!(it, Event::Released { .. }));
    let released = world.events.remove(index.unwrap());
    assert!(matches!(released, Event::Released { lease: of, result: Ok(()) } if of == lease));
    world.take_logs().iter().all(Vec::is_empty)
}

#[test]
fn handoff_keeps_the_token_and_validity() {
    let mut world = world();
    let mut grant = world.acquired_after(ms(25), watched("r"));
    (0..2).for_each(|_| wait(&mut world, watched("r")));
    for _ in 0..2 {
        world.live(ms(500));
        assert!(is_silent(&mut world, grant.lease));
        let next = world.granted();
        assert_eq!((next.token, next.valid_until), (grant.token, grant.valid_until));
        assert_eq!(next.attempt.number(), 0);
        grant = next;
    }
    world.live(TTL);
    assert_eq!(world.lost(grant.lease), Some(LostReason::Expired));
}

/// Late operations by the previous holder must have no effect.
#[test]
fn previous_holder_cannot_affect_the_lock_after_handoff() {
    let mut world = world();
    let first = world.acquired_by(watched("r"));
    wait(&mut world, watched("r"));
    assert!(is_silent(&mut world, first.lease));
    let next = world.granted();
    assert_eq!(world.engine.valid_until(first.lease).as_nanos(), 0);
    assert!(matches!(world.extend(first.lease, TTL), Err(ExtendError::Expired)));
    let own = Ownership {
        kind: LockKind::Exclusive,
        resource: b"r",
        token: first.token,
        node_timeout: NODE_TIMEOUT,
        min_hold: None,
    };
    world.engine.release_owned(world.now, first.lease, own, Reporting::Unawaited);
    world.release(first.lease);
    world.settle();
    assert!(world.take_logs().iter().all(Vec::is_empty));
    world.extended_by_all(next.lease).unwrap();
    assert!(!is_silent(&mut world, next.lease));
    assert_eq!(world.holders("r"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
}

/// A waiter never gets more validity than it requested. It gets much less only if keep-alive will
/// extend the lock soon.
#[test]
fn lock_that_does_not_fit_the_waiter_is_acquired_again() {
    let with = |seconds| Spec { ttl: ttl(secs(seconds)), ..watched("r") };
    let fenced = Spec { fencing: Fencing::OneRoundTrip, ..watched("r") };
    let long = Spec { min_validity: secs(7), ..kept("r", None) };
    for (held, spec, fits) in [
        (ms(1200), watched("r"), true),
        (ms(1300), watched("r"), false),
        (secs(4), kept("r", None), true),
        (secs(6), kept("r", None), false),
        (secs(4), long, false),
        (secs(4), with(4), false),
        (secs(4), with(6), true),
        (secs(1), with(20), false),
        (secs(1), fenced, false),
    ] {
        let mut world = world();
        let first = world.acquired_after(FAR, watched("r"));
        wait(&mut world, spec);
        world.live(held - FAR);
        assert_eq!(is_silent(&mut world, first.lease), fits, "{held:?}, {spec:?}");
        let next = world.granted();
        assert_eq!(next.token == first.token, fits);
        let validity = next.valid_until.since(world.now);
        let ttl = spec.ttl.duration();
        let least = match spec.supervision {
            Supervision::Engine { keep_alive: Some(_) } => ttl / 2,
            _ => ttl * 7 / 8,
        };
        assert!((least - ms(100)..ttl).contains(&validity));
    }
}

#[test]
fn lock_is_released_after_seven_handoffs() {
    let mut world = world();
    let mut grant = world.acquired_by(watched("r"));
    (0..9).for_each(|_| wait(&mut world, watched("r")));
    // A streak that is shorter than 50 ms may continue.
    world.live(ms(50));
    for _ in 0..7 {
        assert!(is_silent(&mut world, grant.lease));
        grant = world.granted();
    }
    assert!(!is_silent(&mut world, grant.lease));
    assert_ne!(world.granted().token, grant.token);
}

#[test]
fn streak_ends_after_one_ttl() {
    let mut world = world();
    let grant = world.acquired_after(FAR, watched("r"));
    wait(&mut world, watched("r"));
    for _ in 0..2 {
        world.live(secs(6));
        world.extended_by_all(grant.lease).unwrap();
    }
    assert!(!is_silent(&mut world, grant.lease));
    assert_ne!(world.granted().token, grant.token);
}

#[test]
fn streak_ends_after_50_round_trips_but_no_sooner_than_100_ms() {
    for (kind, max_holders) in [(LockKind::Exclusive, 0), (LockKind::Permit, 1)] {
        for (round_trip, hold, handoffs) in [(0, 30, 3), (0, 101, 0), (10, 110, 4)] {
            let (mut world, spec) = (world(), Spec { kind, max_holders, ..kept("r", None) });
            let mut grant = world.acquired_after(ms(round_trip), spec);
            (0..9).for_each(|_| wait(&mut world, spec));
            for turn in 0..=handoffs {
                world.live(ms(hold));
                is_silent(&mut world, grant.lease);
                let previous = std::mem::replace(&mut grant, world.granted());
                assert_eq!(grant.token == previous.token, turn < handoffs, "{kind:?}, {hold} ms");
            }
        }
    }
}

#[test]
fn older_waiter_in_another_process_gets_the_lock_after_each_streak() {
    let mut world = world();
    let mut grant = world.acquired_by(watched("r"));
    (0..30).for_each(|_| wait(&mut world, watched("r")));
    for _ in 0..2 {
        (0..3).for_each(|node| world.join_as(Rival::older(), node));
        for _ in 0..7 {
            assert!(is_silent(&mut world, grant.lease));
            grant = world.granted();
        }
        assert!(!is_silent(&mut world, grant.lease));
        world.live(Duration::ZERO);
        assert_eq!(world.held_by(Rival::older().token), [0, 1, 2]);
        (0..3).for_each(|node| world.release_as_other(node));
        world.settle();
        grant = world.granted();
    }
}

#[test]
fn unwanted_lock_stays_local_for_50_ms() {
    let mut world = world();
    let mut grant = world.acquired_by(watched("r"));
    (0..60).for_each(|_| wait(&mut world, watched("r")));
    let token = grant.token;
    for handoff in 1..=50 {
        world.live(ms(1));
        // The eighth handoff waits for the nodes to report that nobody else wants the lock.
        assert_eq!(is_silent(&mut world, grant.lease), ![8, 50].contains(&handoff));
        grant = world.granted();
        assert_eq!(grant.token == token, handoff < 50);
    }
}

/// The event loop's thread would have to be woken for an earlier deadline.
#[test]
fn cache_hits_do_not_advance_the_next_timeout() {
    for spec in [watched("r"), kept("r", None)] {
        let (mut world, spec) = (world(), Spec { lease_cache: Some(ttl(TTL)), ..spec });
        let lease = world.acquired_by(spec).lease;
        assert!(!is_silent(&mut world, lease));
        let due = world.engine.poll_timeout();
        for _ in 0..20 {
            world.live(ms(10));
            let lease = world.acquired_by(spec).lease;
            assert_eq!(world.engine.poll_timeout(), due);
            assert!(is_silent(&mut world, lease));
            assert_eq!(world.engine.poll_timeout(), due);
        }
    }
}

/// Keep-alive leaves enough validity, but no request could get the lease after its streak has ended.
#[test]
fn lease_is_cached_only_until_one_ttl_after_its_acquire() {
    for (held, cached) in [(TTL - ms(500), 1), (TTL + ms(500), 0)] {
        let mut world = world();
        let lease =
            world.acquired_by(Spec { lease_cache: Some(ttl(TTL)), ..kept("r", None) }).lease;
        world.live(held);
        world.release(lease);
        assert_eq!(world.engine.counts().cached, cached, "{held:?}");
        world.live(ms(501));
        assert_eq!(world.engine.counts().cached, 0, "{held:?}");
        assert!(world.nodes.iter().all(|node| node.keys.is_empty()), "{held:?}");
    }
}

/// The deletion and the end of the lock cross, so no read shows that the key is gone.
#[test]
fn watch_leaves_no_queue_on_a_node_that_has_lost_the_lock() {
    let ends: [fn(&mut World, LeaseId); 2] = [
        |world, lease| world.release(lease),
        |world, lease| {
            world.extended_by_all(lease).unwrap();
            world.engine.detach(world.now, lease);
            world.carry();
        },
    ];
    for (index, end) in ends.into_iter().enumerate() {
        let mut world = world();
        let lease = world.acquired_by(watched("r")).lease;
        world.engine.watch(world.now, lease);
        world.carry();
        world.settle();
        let queues = |world: &World| world.nodes.iter().map(|it| it.queues().len()).sum::<usize>();
        assert_eq!(3_usize, queues(&world));
        world.nodes[2].delete_locks();
        end(&mut world, lease);
        world.settle();
        assert_eq!(0_usize, queues(&world), "{index}");
    }
}

/// No timer runs while the process is paused.
#[test]
fn cached_lease_is_not_used_after_a_pause() {
    let (mut world, spec) = (world(), Spec { lease_cache: Some(ttl(TTL)), ..watched("r") });
    let first = world.acquired_by(spec);
    assert!(!is_silent(&mut world, first.lease));
    assert!(matches!(world.extend(first.lease, TTL), Err(ExtendError::Expired)));
    world.now = world.now.after(TTL / 4);
    assert_ne!(world.acquired_by(spec).token, first.token);
}

/// The previous holder's keep-alive setting must not carry over.
#[test]
fn keep_alive_follows_the_new_holders_request() {
    let specs = [watched("r"), kept("r", None)];
    for (first, next, lost) in
        [(specs[0], specs[1], None), (specs[1], specs[0], Some(LostReason::Expired))]
    {
        let mut world = world();
        let lease = world.acquired_after(FAR, first).lease;
        wait(&mut world, next);
        world.live(secs(3));
        world.events.clear();
        assert!(is_silent(&mut world, lease));
        let lease = world.granted().lease;
        world.live(secs(60));
        assert_eq!(world.lost(lease), lost);
    }
}

#[test]
fn late_grant_counts_for_the_new_holder() {
    let mut world = world();
    world.acquire(watched("r"));
    (0..2).for_each(|node| world.answer(node));
    let first = world.granted();
    world.acquire(patient(&world, watched("r")));
    (0..2).for_each(|node| world.answer(node));
    world.release(first.lease);
    world.events.remove(0);
    let next = world.granted();
    world.answer(2);
    world.extended_by(next.lease, &[1, 2]).unwrap();
}

/// The waiter's attempt is granted by one node that had lost the holder's key.
#[test]
fn handoff_releases_the_waiters_own_attempt() {
    let mut world = world();
    let first = world.acquired_by(watched("r"));
    world.delete(2, "r");
    world.acquire(patient(&world, watched("r")));
    world.release(first.lease);
    world.events.remove(0);
    let next = world.granted();
    world.settle();
    let token = Some(next.token.to_string());
    assert_eq!(world.holders("r"), [token.clone(), token, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
    world.live(Duration::ZERO);
    world.extended_by(next.lease, &[0, 1]).unwrap();
}

/// Nodes advance the counter by the longest handoff streak, which reserves a token for each holder.
#[test]
fn each_handoff_gets_its_own_fencing_token() {
    let mut world = world();
    let fenced = Spec { fencing: Fencing::OneRoundTrip, ..watched("r") };
    let mut grant = world.acquired_by(fenced);
    (0..7).for_each(|_| wait(&mut world, fenced));
    let mut tokens = vec![grant.fencing_token.unwrap().get()];
    for _ in 0..7 {
        assert!(is_silent(&mut world, grant.lease));
        grant = world.granted();
        tokens.push(grant.fencing_token.unwrap().get());
    }
    assert!(tokens.windows(2).all(|pair| pair[1] == pair[0] + 1), "{tokens:?}");
    world.release(grant.lease);
    world.settle();
    world.events.clear();
    let next = world.acquired_by(fenced).fencing_token.unwrap().get();
    assert!(next > tokens[7]);
}
