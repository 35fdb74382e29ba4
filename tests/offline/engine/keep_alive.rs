//! Locks that the engine supervises: automatic extension and loss notification.

use std::time::Duration;

use quorlock::{
    ExtendError, LostReason,
    internal::{engine::Event, ids::LeaseId},
};
use test_support::world::{NODE_TIMEOUT, TTL, WATCH_DELAY, World, kept, ms, secs, watched};

// Loss.

#[test]
fn loss_is_reported_once_when_validity_ends() {
    let mut world = World::new(3);
    let grant = world.acquired_by(watched("r"));
    world.pass(TTL - ms(102) - ms(1));
    assert_eq!(world.lost(grant.lease), None);
    world.pass(ms(1));
    assert_eq!(world.now, grant.valid_until, "not a moment later");
    assert_eq!(world.lost(grant.lease), Some(LostReason::Expired));
    world.pass(TTL);
    world.release(grant.lease);
    world.live(secs(1));
    let losses = world.events.iter().filter(|event| matches!(event, Event::Lost { .. })).count();
    assert_eq!(losses, 1);
}

#[test]
fn released_lock_is_not_reported_lost() {
    let mut world = World::new(3);
    let grant = world.acquired_by(watched("r"));
    world.release(grant.lease);
    world.live(TTL * 2);
    assert_eq!(world.lost(grant.lease), None);
}

// Keep-alive.

#[test]
fn keep_alive_extends_periodically_until_release() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    world.take_logs();
    world.live(TTL * 5);
    assert_eq!(world.lost(grant.lease), None);
    assert_eq!(world.nodes[0].take_log().len(), 20, "one extension every quarter of the ttl");
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None], "before the lock could expire");
    world.live(TTL * 2);
    assert_eq!(world.nodes[0].take_log().len(), 1, "the release, and nothing after it");
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn keep_alive_retries_within_the_remaining_validity() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    // No node replies.
    world.pass(TTL - ms(102));
    assert_eq!(world.lost(grant.lease), Some(LostReason::Expired));
    assert_eq!(world.now, grant.valid_until);
    let tries = world.engine.counts().not_extended;
    assert!(tries >= 3, "{tries}");
}

#[test]
fn keep_alive_recovers_after_failed_extensions() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    for node in &mut world.nodes {
        node.instead = Some(Box::new(|command| {
            command[0].starts_with(b"EVAL").then(|| b"-LOADING please wait\r\n".into())
        }));
    }
    world.live(TTL / 2);
    world.nodes.iter_mut().for_each(|node| node.instead = None);
    world.live(TTL * 2);
    assert_eq!(world.lost(grant.lease), None);
}

#[test]
fn keep_alive_stops_at_its_limit() {
    let mut world = World::new(3);
    let started = world.now;
    let grant = world.acquired_by(kept("r", Some(secs(25))));
    world.live(secs(24));
    assert_eq!(world.lost(grant.lease), None);
    world.live(secs(1));
    assert_eq!(world.lost(grant.lease), Some(LostReason::Expired));
    let ends = world.nodes.iter().flat_map(|node| node.keys.values()).map(|(_, until)| *until);
    assert!(ends.max().unwrap() <= started.after(secs(25)));
}

#[test]
fn keep_alive_reports_loss_when_a_quorum_denies_the_lock() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    world.nodes[0].delete_locks();
    world.nodes[2].delete_locks();
    world.live(TTL / 4);
    assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
    assert!(world.engine.valid_until(grant.lease) <= world.now);
}

#[test]
fn late_denial_ends_the_lock_during_a_later_extension() {
    let mut world = World::new(3);
    let grant = world.acquired_by(watched("r"));
    world.nodes[0].delete_locks();
    world.nodes[1].delete_locks();
    world.extend(grant.lease, TTL).unwrap();
    world.answer(1);
    world.serve(0);
    world.pass(NODE_TIMEOUT);
    world.extend(grant.lease, TTL).unwrap();
    world.deliver(0);
    assert_eq!(world.lost(grant.lease), Some(LostReason::Refused), "two of three have denied it");
}

#[test]
fn shortened_validity_is_reported_before_any_reply() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    let begun = world.now;
    world.extend(grant.lease, TTL / 2).unwrap();
    let until = match world.events.remove(0) {
        Event::Shortened { lease, until } if lease == grant.lease => until,
        event => panic!("{event:?}"),
    };
    assert!(until < grant.valid_until && until < begun.after(TTL / 2), "{until:?}");
    assert_eq!(world.events.len(), 0, "no node has answered");
}

#[test]
fn manual_extension_queues_after_the_one_in_flight() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    world.live(WATCH_DELAY);
    world.pass(TTL / 4 - WATCH_DELAY); // A keep-alive extension is in flight.
    world.extend(grant.lease, secs(60)).unwrap();
    world.extend(grant.lease, secs(70)).unwrap();
    world.settle();
    let results: Vec<_> = std::mem::take(&mut world.events);
    let [
        Event::Extended { is_requested: false, result: Ok(_), .. },
        Event::Extended { is_requested: true, result: Ok(_), .. },
        Event::Extended { is_requested: true, result: Ok(until), .. },
    ] = &results[..]
    else {
        panic!("{results:?}")
    };
    assert_eq!(until.since(world.now), secs(70) - ms(702));
}

#[test]
fn queued_extensions_fail_when_the_lock_is_lost() {
    let mut world = World::new(3);
    let grant = world.acquired_by(watched("r"));
    world.extend(grant.lease, TTL).unwrap();
    world.extend(grant.lease, TTL).unwrap();
    world.nodes.iter_mut().for_each(|node| node.delete_locks());
    world.settle();
    let results: Vec<_> = std::mem::take(&mut world.events);
    assert!(
        matches!(
            results[..],
            [
                Event::Extended { result: Err(ExtendError::Lost(_)), .. },
                Event::Lost { reason: LostReason::Refused, .. },
                Event::Extended { result: Err(ExtendError::Expired), .. },
            ]
        ),
        "{results:?}"
    );
}

/// Runs the world for `time`, and returns the lowest validity sampled at 100 ms intervals.
fn least_validity(world: &mut World, lease: LeaseId, time: Duration) -> Duration {
    let tenths = time.as_millis() / 100;
    let left = (0..tenths).map(|_| {
        world.live(ms(100));
        world.engine.valid_until(lease).since(world.now)
    });
    left.min().unwrap()
}

#[test]
fn keep_alive_uses_the_ttl_of_the_last_manual_extension() {
    let mut world = World::new(3);
    let lease = world.acquired_by(kept("r", None)).lease;
    assert!(least_validity(&mut world, lease, secs(30)) > secs(7));
    world.extend(lease, secs(60)).unwrap();
    assert!(least_validity(&mut world, lease, secs(100)) > secs(40));
    world.extend(lease, secs(1)).unwrap();
    let least = least_validity(&mut world, lease, secs(30));
    assert!((ms(500)..secs(1)).contains(&least), "{least:?}");
    assert!(!world.events.iter().any(|event| matches!(event, Event::Lost { .. })));
    let shortened = |event: &&Event| matches!(event, Event::Shortened { .. });
    assert_eq!(world.events.iter().filter(shortened).count(), 1, "by its holder");
}

/// No node replies to the shorter extension, but the nodes may have applied it.
#[test]
fn keep_alive_restores_the_ttl_after_a_failed_shorter_extension() {
    let mut world = World::new(3);
    let lease = world.acquired_by(kept("r", None)).lease;
    world.extend(lease, ms(200)).unwrap();
    world.pass(NODE_TIMEOUT);
    assert!(matches!(world.events.pop(), Some(Event::Extended { result: Err(_), .. })));
    assert!(least_validity(&mut world, lease, secs(1)) > secs(7), "as it was before");
}

/// The keep-alive limit does not restrict the holder's own extensions.
#[test]
fn keep_alive_never_shortens_the_lock() {
    let mut world = World::new(3);
    let lease = world.acquired_by(kept("r", Some(secs(20)))).lease;
    world.extend(lease, secs(60)).unwrap();
    assert!(least_validity(&mut world, lease, secs(30)) > secs(29));
    world.nodes.iter_mut().for_each(|node| node.up = false);
    (0..3).for_each(|node| world.cut(node));
    world.extend(lease, secs(60)).unwrap();
    world.nodes.iter_mut().for_each(|node| node.up = true);
    assert!(least_validity(&mut world, lease, secs(20)) > secs(9));
}
