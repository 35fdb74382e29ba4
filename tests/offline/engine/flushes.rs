//! A flush pauses its node for all clients, until the holders have written their locks back.

use std::time::Duration;

use quorlock::{
    LostReason, RestartGuard,
    internal::{
        engine::{Event, Settings},
        flush_marker::{LIFETIME, NAME},
        request::Spec,
    },
};
use test_support::{
    model::{flush_marker::FlushMarker, invalidation},
    world::{World, ms, secs, spec, votes},
};

use super::defence::{drop_guard, for_each_kind, take_grant, world};

const MOMENT: Duration = ms(100);
const UNTRACKED_MOMENT: Duration = ms(1100);

fn untracked(nodes: usize) -> World {
    let mut greetings = World::greetings(nodes);
    greetings.iter_mut().for_each(|greeting| greeting.tracking = false);
    World::with_settings(greetings, |it| it.repair = true).connected()
}

/// Flushes node 0 of a world that gets no notices.
fn flush_silently(world: &mut World) {
    world.flush(0);
    world.nodes[0].outbox.clear();
}

/// Changes the marker of node 0 as another client would.
pub fn set_marker(world: &mut World, marker: FlushMarker) {
    world.nodes[0].flush_marker = marker;
    world.feed(0, &invalidation(&[b"lock:", NAME].concat()));
}

/// Makes node 0 evict its marker, and reject all writes for lack of memory.
pub fn exhaust(world: &mut World) {
    world.nodes[0].instead = Some(Box::new(|command| {
        let is_write = command[0] == b"SET" || command[0].starts_with(b"EVAL");
        is_write.then(|| b"-OOM command not allowed\r\n".into())
    }));
    set_marker(world, FlushMarker::Absent);
}

/// Returns the pause that the marker of node 0 asks for.
pub fn asked_pause(world: &World) -> Duration {
    match world.nodes[0].flush_marker {
        FlushMarker::Written { until, .. } => until.since(world.now).saturating_sub(LIFETIME),
        FlushMarker::Absent | FlushMarker::Old => Duration::ZERO,
    }
}

/// Checks that the pending request is granted after `time`, and within a waiter's retry delay.
#[track_caller]
fn assert_granted_after(world: &mut World, time: Duration) {
    world.live(time - ms(1));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(ms(50));
    world.granted();
}

fn patient<'a>(world: &World, spec: Spec<'a>) -> Spec<'a> {
    Spec { deadline: Some(world.now.after(secs(60))), ..spec }
}

#[test]
fn grant_behind_a_flush_notice_counts_only_after_the_pause() {
    for waits in [false, true] {
        for_each_kind(&[1, 3], |nodes, spec| {
            let mut world = world(nodes);
            world.acquire(if waits { patient(&world, spec) } else { spec });
            (0..nodes).for_each(|node| world.flush(node));
            assert_granted_after(&mut world, MOMENT);
        });
    }
}

#[test]
fn request_without_tracking_reads_the_marker_and_waits_for_the_holders_to_poll() {
    for waits in [false, true] {
        for_each_kind(&[1], |_, spec| {
            let mut world = untracked(1);
            flush_silently(&mut world);
            world.acquire(if waits { patient(&world, spec) } else { spec });
            assert_granted_after(&mut world, UNTRACKED_MOMENT);
        });
    }
}

#[test]
fn new_locker_pauses_if_it_finds_no_marker() {
    for (guard, pauses) in [(RestartGuard::default(), true), (RestartGuard::AfterChange, false)] {
        let change = |it: &mut Settings| it.restart_guard = guard;
        let mut world = World::with_settings(World::greetings(1), change);
        world.nodes[0].flush_marker = FlushMarker::Absent;
        world.pass(Duration::ZERO);
        world.acquire(spec("r"));
        world.settle();
        assert_eq!(asked_pause(&world), if pauses { MOMENT } else { Duration::ZERO });
        if pauses {
            assert_granted_after(&mut world, MOMENT);
        } else {
            world.granted();
        }
    }
}

#[test]
fn request_obeys_each_prolonged_pause() {
    let mut world = world(1);
    let prolong = |world: &mut World| {
        let until = world.now.after(LIFETIME + secs(1));
        set_marker(world, FlushMarker::Written { id: 0, until });
        world.settle();
    };
    prolong(&mut world);
    world.acquire(spec("r"));
    world.live(ms(900));
    prolong(&mut world);
    assert_granted_after(&mut world, secs(1));
}

#[test]
fn wait_that_ends_during_the_pause_names_the_flush() {
    let mut world = world(1);
    world.flush(0);
    world.settle();
    world.acquire(Spec { deadline: Some(world.now.after(ms(60))), ..spec("r") });
    world.live(ms(90));
    let error = world.not_acquired();
    assert!(!error.is_contended() && error.to_string().contains("after a flush"), "{error}");
}

#[test]
fn flush_of_a_minority_delays_nothing() {
    let mut world = world(3);
    world.flush(0);
    world.settle();
    let grant = world.acquired("r");
    assert!(votes(&grant.attempt)[0].contains("after a flush"), "{:?}", grant.attempt);
}

#[test]
fn first_lock_after_a_flush_of_all_nodes_gets_all_of_them() {
    let mut world = world(3);
    for node in 0..3 {
        world.flush(node);
        world.live(ms(2));
    }
    world.acquire(spec("r"));
    world.live(MOMENT);
    let grant = world.granted();
    assert_eq!(world.held_by(grant.token), [0, 1, 2]);
}

#[test]
fn try_waits_for_a_paused_node_whose_vote_decides() {
    let mut world = world(3);
    world.nodes[1].instead = Some(Box::new(|_| Some(b"-OOM command not allowed\r\n".into())));
    world.flush(0);
    world.settle();
    world.acquire(spec("r"));
    assert_granted_after(&mut world, MOMENT);
}

/// One node is paused and one is quarantined, so an attempt fails without a reply.
#[test]
fn last_attempt_of_a_wait_is_not_repeated_for_a_paused_node() {
    for timeout in (1..100).map(ms) {
        let mut world = world(3);
        world.restart(1);
        world.live(secs(1));
        world.flush(0);
        world.settle();
        world.acquire(Spec { deadline: Some(world.now.after(timeout)), ..spec("r") });
        world.live(ms(300));
        assert!(matches!(world.events[..], [Event::Acquired { .. } | Event::NotAcquired { .. }]));
        assert!(world.engine.counts().attempts < 10, "{timeout:?}");
    }
}

#[test]
fn try_does_not_wait_for_a_paused_node_that_is_down() {
    let mut world = world(1);
    world.flush(0);
    world.settle();
    world.nodes[0].up = false;
    world.cut(0);
    world.acquire(spec("r"));
    world.live(secs(1));
    world.no_quorum();
    assert!(world.engine.counts().attempts <= 2);
}

#[test]
fn adoption_does_not_wait_for_a_pause() {
    let mut world = world(1);
    world.flush(0);
    world.settle();
    world.acquire(spec("other"));
    world.acquire(Spec { token: "a".repeat(40).parse().ok(), ..spec("r") });
    world.settle();
    assert!(matches!(world.not_acquired(), quorlock::AcquireError::NotHeld(_)));
}

#[test]
fn try_fails_if_flushes_keep_coming() {
    let mut world = world(1);
    world.acquire(spec("r"));
    for _ in 0..45 {
        world.flush(0);
        world.live(ms(50));
    }
    assert!(votes(&world.no_quorum())[0].contains("after a flush"));
}

#[test]
fn holder_prolongs_the_pause_in_its_first_write_after_the_notice() {
    let mut world = world(1);
    world.acquired_by(world.kept_by_default("r"));
    world.flush(0);
    world.nodes[0].flush_marker = FlushMarker::Written { id: 7, until: world.now.after(LIFETIME) };
    world.deliver(0);
    world.serve(0);
    assert!(asked_pause(&world) >= MOMENT);
}

#[test]
fn holder_does_not_shorten_the_pause_of_another() {
    let mut world = world(1);
    world.acquired_by(world.kept_by_default("r"));
    world.flush(0);
    world.deliver(0);
    world.answer(0);
    let until = world.now.after(LIFETIME + secs(1));
    world.nodes[0].flush_marker = FlushMarker::Written { id: 7, until };
    world.settle();
    assert_eq!(asked_pause(&world), secs(1));
}

#[test]
fn grant_from_before_a_flush_does_not_complete_a_quorum() {
    let mut world = world(3);
    world.acquire(spec("r"));
    world.answer(0);
    world.flush(0);
    world.live_on(&[0], ms(1));
    world.answer(1);
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.answer(2);
    world.granted();
}

#[test]
fn lock_is_written_back_before_its_watch_would_start() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let mut world = world(nodes);
        let grant = world.acquired_by(spec);
        let before = [world.holders("r"), world.holders("s")].map(|it| it[0].is_some());
        (0..nodes).for_each(|node| world.flush(node));
        world.live(ms(5));
        assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
        assert_eq!([world.holders("r"), world.holders("s")].map(|it| it[0].is_some()), before);
    });
}

#[test]
fn holder_without_tracking_finds_a_flush_within_a_second() {
    for_each_kind(&[1], |_, spec| {
        let mut world = untracked(1);
        let grant = world.acquired_by(spec);
        world.live(ms(1001));
        flush_silently(&mut world);
        world.live(secs(1));
        assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
        assert!(!world.nodes[0].keys.is_empty());
    });
}

#[test]
fn locker_without_tracking_or_locks_is_silent() {
    let mut world = untracked(1);
    let grant = world.acquired_by(world.kept_by_default("r"));
    world.live(secs(2));
    drop_guard(&mut world, &grant);
    world.settle();
    let before = world.nodes[0].commands;
    world.live(secs(600));
    assert_eq!(world.nodes[0].commands, before);
}

#[test]
fn flush_notice_stops_a_handoff() {
    let mut world = world(1);
    let first = world.acquired_by(world.kept_by_default("r"));
    world.acquire(patient(&world, world.kept_by_default("r")));
    world.settle();
    world.flush(0);
    world.deliver(0);
    drop_guard(&mut world, &first);
    assert!(take_grant(&mut world).is_none());
    world.live(secs(1));
    assert_ne!(take_grant(&mut world).unwrap().token, first.token);
}

/// The server forgets its tracked keys in that flush too.
#[test]
fn flush_of_another_database_pauses_nothing_and_blinds_no_watch() {
    let mut world = world(1);
    let grant = world.acquired_by(world.kept_by_default("r"));
    world.live(secs(1));
    world.nodes[0].watched.clear();
    world.acquire(spec("s"));
    world.feed(0, b">2\r\n$10\r\ninvalidate\r\n_\r\n");
    world.settle();
    assert!(matches!(world.events[..], [Event::Acquired { .. }]), "{:?}", world.events);
    assert_eq!(world.nodes[0].flush_marker, FlushMarker::Old);
    world.delete(0, "r");
    world.live(ms(20));
    assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
}

#[test]
fn evicted_marker_is_replaced_without_a_pause() {
    let mut world = world(1);
    set_marker(&mut world, FlushMarker::Absent);
    world.settle();
    assert!(matches!(world.nodes[0].flush_marker, FlushMarker::Written { .. }));
    world.acquired("r");
}

#[test]
fn first_request_after_memory_was_exhausted_pauses_the_node() {
    for waits in [false, true] {
        for_each_kind(&[1], |_, spec| {
            let mut world = world(1);
            exhaust(&mut world);
            world.live(secs(10));
            world.nodes[0].instead = None;
            world.acquire(if waits { patient(&world, spec) } else { spec });
            world.settle();
            assert_eq!(asked_pause(&world), MOMENT);
            assert_granted_after(&mut world, MOMENT);
        });
    }
}

#[test]
fn request_fails_at_once_while_memory_is_exhausted() {
    let mut world = world(1);
    exhaust(&mut world);
    world.settle();
    world.acquire(spec("r"));
    world.settle();
    assert!(votes(&world.no_quorum())[0].contains("OOM"));
}

#[test]
fn marker_with_an_odd_ttl_is_renewed_without_a_pause() {
    for ttl in [LIFETIME / 3, LIFETIME + secs(3600)] {
        let mut world = world(1);
        let until = world.now.after(ttl);
        set_marker(&mut world, FlushMarker::Written { id: 0, until });
        world.settle();
        let until = world.now.after(LIFETIME);
        assert_eq!(world.nodes[0].flush_marker, FlushMarker::Written { id: 0, until });
        world.acquired("r");
    }
}

#[test]
fn node_that_cannot_store_the_marker_is_paused_once() {
    let mut world = untracked(1);
    flush_silently(&mut world);
    world.nodes[0].instead = Some(Box::new(|command| {
        let is_creation = command[0] == b"SET" && command[1].ends_with(NAME);
        is_creation.then(|| b"-OOM command not allowed\r\n".into())
    }));
    world.acquire(spec("r"));
    assert_granted_after(&mut world, UNTRACKED_MOMENT);
    world.acquired("s");
}

#[test]
fn user_that_may_not_read_the_marker_still_pauses_at_a_notice() {
    let mut world = World::unconnected(1);
    world.nodes[0].instead = Some(Box::new(|command| {
        let is_denied = command.get(1).is_some_and(|key| key.ends_with(NAME));
        is_denied.then(|| b"-NOPERM No permissions to access a key\r\n".into())
    }));
    let mut world = world.connected();
    world.acquired("r");
    world.flush(0);
    world.acquire(spec("s"));
    assert_granted_after(&mut world, MOMENT);
}
