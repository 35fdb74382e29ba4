//! A lease passes to another holder only if it is as safe as a new acquire.

use std::time::Duration;

use quorlock::{
    Fencing, ReleaseError,
    internal::{
        engine::{Event, Grant, Reporting, Settings},
        kind::LockKind,
        lease::Ownership,
        queue::{Call, Operation, Ticket},
        request::Spec,
    },
};
use test_support::world::{KEY, NODE_TIMEOUT, Rival, TTL, World, kept, ms, secs, ttl, watched};

fn world() -> World {
    let change = |settings: &mut Settings| (settings.max_handoffs, settings.repair) = (7, true);
    World::with_settings(World::greetings(3), change).connected()
}

fn cached(spec: Spec<'_>) -> Spec<'_> {
    Spec { lease_cache: Some(ttl(TTL)), ..spec }
}

fn fenced(spec: Spec<'_>) -> Spec<'_> {
    Spec { fencing: Fencing::OneRoundTrip, ..spec }
}

/// Discards the pending events, and returns the grant among them.
fn take_grant(world: &mut World) -> Option<Grant> {
    world.events.drain(..).find_map(|event| match event {
        Event::Acquired { grant, .. } => Some(grant),
        _ => None,
    })
}

/// Returns `true` if a lease is reused after `event` has occurred during its hold. Checks that a
/// handoff and the cache agree.
fn is_reused_after(event: impl Fn(&mut World, &Grant)) -> bool {
    let [is_handed_off, is_cached] = [false, true].map(|uses_cache| {
        let spec = if uses_cache { cached(watched("r")) } else { watched("r") };
        let mut world = world();
        let first = world.acquired_after(ms(25), spec);
        event(&mut world, &first);
        if uses_cache {
            world.release(first.lease);
            world.acquire(spec);
        } else {
            world.acquire(Spec { deadline: Some(world.now.after(TTL)), ..spec });
            world.release(first.lease);
        }
        take_grant(&mut world).is_some_and(|next| next.token == first.token)
    });
    assert_eq!(is_handed_off, is_cached);
    is_cached
}

fn reconnect(world: &mut World, nodes: &[usize]) {
    nodes.iter().for_each(|node| world.cut(*node));
    world.live(ms(500));
    assert_eq!(world.ready(), 3);
}

#[test]
fn reuse_needs_a_quorum_that_has_stayed_connected_since_its_grants() {
    assert!(is_reused_after(|world, _| reconnect(world, &[0])));
    assert!(!is_reused_after(|world, _| reconnect(world, &[0, 1])));
    assert!(is_reused_after(|world, grant| {
        reconnect(world, &[0, 1]);
        world.extended_by_all(grant.lease).unwrap();
    }));
}

#[test]
fn reuse_needs_a_quorum_that_replies() {
    for (replying, is_reused) in [(&[0, 1][..], true), (&[0], false)] {
        let silence = |world: &mut World, _: &Grant| {
            world.acquire(watched("other"));
            world.live_on(replying, 2 * NODE_TIMEOUT);
            world.events.clear();
        };
        assert_eq!(is_reused_after(silence), is_reused, "{replying:?}");
    }
}

#[test]
fn lock_that_was_released_by_its_token_is_not_reused() {
    assert!(!is_reused_after(|world, &Grant { kind, token, .. }| {
        let (node_timeout, min_hold) = (NODE_TIMEOUT, None);
        let owner = Ownership { kind, resource: b"r", token, node_timeout, min_hold };
        world.engine.release_token(world.now, owner, Reporting::Unawaited);
    }));
}

#[test]
fn token_of_a_cached_lease_is_not_held() {
    let mut world = world();
    let Grant { lease, kind, token, .. } = world.acquired_by(cached(watched("r")));
    world.engine.release(world.now, lease, Reporting::Unawaited);
    assert_eq!(world.engine.counts().cached, 1);
    let (node_timeout, min_hold) = (NODE_TIMEOUT, None);
    let owner = Ownership { kind, resource: b"r", token, node_timeout, min_hold };
    world.engine.release_token(world.now, owner, Reporting::Awaited);
    world.carry();
    world.settle();
    let [Event::Released { result, .. }] = &world.events[..] else { panic!("{:?}", world.events) };
    assert!(matches!(result, Err(ReleaseError::NotHeld(_))), "{result:?}");
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn lock_that_the_nodes_have_granted_again_is_not_reused() {
    for kind in [LockKind::Exclusive, LockKind::Shared] {
        assert!(!is_reused_after(|world, _| {
            (0..3).for_each(|node| world.delete(node, "r"));
            world.acquired_by(Spec { kind, max_holders: 100, ..watched("r") });
        }));
    }
    assert!(!is_reused_after(|world, grant| {
        world.acquired_by(Spec { token: Some(grant.token), ..watched("r") });
    }));
}

/// Node 2 grants the lock after its fencing token was chosen, so it has no vote at first. Node 0
/// hangs while the lease is idle, which the locker cannot notice.
#[test]
fn kept_alive_lock_survives_a_node_that_hung_while_the_lease_was_idle() {
    for (earlier, is_hit) in [(kept("r", None), true), (watched("r"), false)] {
        let mut world = world();
        world.acquire(cached(fenced(earlier)));
        world.live_on(&[0, 1], Duration::ZERO);
        let first = world.granted();
        world.release(first.lease);
        world.live(ms(400));
        world.acquire(cached(fenced(kept("r", None))));
        world.live_on(&[1, 2], Duration::ZERO);
        let next = take_grant(&mut world).unwrap();
        world.live_on(&[1, 2], 2 * TTL);
        assert_eq!((world.lost(next.lease), next.token == first.token), (None, is_hit));
    }
}

#[test]
fn idle_lease_is_extended_only_to_let_a_late_node_vote() {
    for (spec, extensions) in [(kept("r", None), 0), (fenced(kept("r", None)), 1)] {
        let mut world = world();
        world.acquire(cached(spec));
        world.live_on(&[0, 1], Duration::ZERO);
        let lease = world.granted().lease;
        world.release(lease);
        world.live(secs(4));
        let counts = world.engine.counts();
        assert_eq!((counts.cached, counts.extended), (1, extensions));
    }
}

/// Takes the lock for an instant, and returns `true` if it is cached afterwards.
fn use_lock(world: &mut World, resource: &str) -> bool {
    world.events.clear();
    let lease = world.acquired_by(cached(watched(resource))).lease;
    world.release(lease);
    world.live(ms(20));
    world.holders(resource).iter().all(Option::is_some)
}

#[test]
fn cache_is_bounded_and_stops_without_locality() {
    let mut world = World::with_settings(World::greetings(1), |it| it.max_handoffs = 7).connected();
    let lock = |world: &mut World, resource: String| {
        let lease = world.acquired_by(cached(watched(&resource))).lease;
        world.release(lease);
        world.settle();
        world.events.clear();
        // No other client changes a key, and the model compares every tracked key per command.
        world.nodes[0].watched.clear();
    };
    (0..=1000).for_each(|index| lock(&mut world, format!("once/{index}")));
    // The initial credit admits 16 leases. After that, one in 127 is a probe.
    assert_eq!(world.engine.counts().cached, 16 + 985 / 127);
    (0..3 * 1500).for_each(|index| lock(&mut world, format!("thrice/{}", index / 3)));
    assert_eq!(world.engine.counts().cached, 1024);
}

/// Recalls the lock as a refused try of another client does.
fn recall_as_try(world: &mut World) {
    let call = Call { key: KEY, ticket: Ticket::default(), operation: Operation::Leave };
    for node in &mut world.nodes {
        node.call_as_other(world.now, call);
    }
    world.live(ms(20));
}

#[test]
fn periodic_try_mostly_finds_the_lock_free() {
    for period in [ms(100), secs(7), secs(300), secs(3600)] {
        let (mut world, mut refusals) = (world(), 0);
        for _ in 0..30 {
            world.live(period);
            // The hits make the cache worth its recalls.
            if (0..10).all(|_| use_lock(&mut world, "r")) {
                refusals += 1;
                recall_as_try(&mut world);
            }
        }
        assert!((1..=10).contains(&refusals), "{refusals} refusals every {period:?}");
        assert!(use_lock(&mut world, "other"));
    }
}

#[test]
fn caching_resumes_soon_after_one_try_and_at_once_after_a_waiter() {
    let mut world = world();
    assert!((0..10).all(|_| use_lock(&mut world, "r")));
    recall_as_try(&mut world);
    assert!(!use_lock(&mut world, "r"));
    world.live(secs(1));
    assert!(use_lock(&mut world, "r"));

    (0..3).for_each(|node| world.join_as(Rival::older(), node));
    world.live(ms(20));
    assert_eq!(world.held_by(Rival::older().token), [0, 1, 2]);
    (0..3).for_each(|node| world.release_as_other(node));
    assert!(use_lock(&mut world, "r"));
}

/// The queue that the watch finds is left from an earlier waiter. It expires, which looks like the
/// deletion by a try.
#[test]
fn expiry_of_an_earlier_queue_does_not_pause_the_cache() {
    let mut world = world();
    let end = world.now.after(ms(300));
    world.nodes[0].set_queues([(b"lock:r:wait-queue".into(), (Default::default(), end))].into());
    assert!(use_lock(&mut world, "r"));
    world.live(ms(300));
    world.tell(0, "r:wait-queue");
    world.settle();
    assert_eq!(world.engine.counts().cache_recalls, 1);
    assert!(use_lock(&mut world, "r"));
}

/// Node 2 refuses each release late, and has lost its scripts. The repeated clean-up then deletes the
/// empty queue of the next lease, as a try would.
#[test]
fn own_clean_up_does_not_pause_the_cache() {
    let mut world = world();
    assert!(use_lock(&mut world, "r"));
    for _ in 0..2 {
        world.nodes[2].delete_locks();
        world.engine.clear_cache(world.now);
        world.acquire(cached(watched("r")));
        world.live_on(&[0, 1], Duration::ZERO);
        let lease = take_grant(&mut world).unwrap().lease;
        world.release(lease);
        world.nodes[2].delete_queues();
        world.nodes[2].scripts.clear();
        world.live(ms(20));
    }
    assert_eq!(world.engine.counts().cache_recalls, 1);
    assert!(use_lock(&mut world, "r"));
}

#[test]
fn try_that_joins_the_queue_in_a_tie_pauses_the_cache() {
    let mut world = world();
    assert!((0..10).all(|_| use_lock(&mut world, "r")));
    let leader = Rival { ticket: Ticket::of_try(2, 0), ..Rival::younger() };
    (0..3).for_each(|node| world.join_as(leader, node));
    world.live(ms(20));
    assert_eq!(world.held_by(leader.token), [0, 1, 2]);
    (0..3).for_each(|node| world.release_as_other(node));
    assert!(!use_lock(&mut world, "r"));
}

/// Returns a world in which node 0 sends no notifications, so that a watch needs both others.
fn world_with_two_notifying_nodes() -> World {
    let mut greetings = World::greetings(3);
    greetings[0].tracking = false;
    World::with_settings(greetings, |settings| settings.max_handoffs = 7).connected()
}

/// Releases `grant`, and asserts that the result comes from the nodes and not from the cache.
#[track_caller]
fn assert_release_awaits_the_nodes(world: &mut World, grant: &Grant) {
    world.release(grant.lease);
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(ms(200));
    assert!(world.events.iter().any(|it| matches!(it, Event::Released { result: Ok(()), .. })));
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn lock_is_not_cached_if_a_deletion_leaves_no_quorum_to_watch() {
    let mut world = world_with_two_notifying_nodes();
    assert!(use_lock(&mut world, "other"));
    world.events.clear();
    let grant = world.acquired_by(cached(watched("r")));
    world.delete(1, "r");
    world.engine.watch_deletion(world.now, grant.lease);
    world.carry();
    world.settle();
    assert_release_awaits_the_nodes(&mut world, &grant);
}

#[test]
fn lock_is_not_cached_again_if_a_closing_connection_leaves_no_quorum_to_watch() {
    let mut world = world_with_two_notifying_nodes();
    assert!(use_lock(&mut world, "r"));
    world.acquire(cached(watched("r")));
    let grant = take_grant(&mut world).expect("a cache hit");

    // After this error, the connection stays open only for the reply to the second request.
    world.acquire(watched("first"));
    world.nodes[1].inbox.clear();
    world.acquire(watched("second"));
    world.feed(1, b"-READONLY You can't write against a read only replica.\r\n");
    assert!(world.nodes[1].connected);
    assert_release_awaits_the_nodes(&mut world, &grant);
}
