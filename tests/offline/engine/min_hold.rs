//! Minimum hold time: a lock that is released early keeps its keys until that time has passed.

use std::time::Duration;

use quorlock::{
    AcquireError,
    internal::{
        engine::{Event, Grant, Settings},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, secs, ttl, watched};

const AT_LEAST: Duration = Duration::from_secs(30);

/// Releases the lock with a minimum hold time of `AT_LEAST`, counted from its acquisition.
fn let_go(world: &mut World, grant: &Grant) {
    let (token, node_timeout, min_hold) = (grant.token, NODE_TIMEOUT, ttl(AT_LEAST));
    let own =
        Ownership { kind: LockKind::Exclusive, resource: b"r", token, node_timeout, min_hold };
    world.engine.release_owned(world.now, grant.lease, own, true);
    world.carry();
}

fn is_held(world: &World) -> [bool; 3] {
    world.holders("r").iter().map(Option::is_some).collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn keys_remain_for_the_rest_of_the_min_hold() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.live(secs(4));
    let_go(&mut world, &grant);
    world.settle();
    assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
    assert_eq!(world.engine.releasing(), 0);
    world.live(secs(26));
    assert_eq!(is_held(&world), [true; 3]);
    world.live(ms(1));
    assert_eq!(is_held(&world), [false; 3]);
}

/// A node that receives the release late gets only the remaining time, or deletes the key if none
/// remains.
#[test]
fn late_release_does_not_prolong_the_min_hold() {
    for (away, held) in [(secs(20), true), (secs(40), false)] {
        let mut world = World::new(3);
        let grant = world.acquired("r");
        // Without the release, the key would live for an hour on this node.
        let hour = world.now.after(secs(3600));
        world.nodes[0].keys.values_mut().for_each(|(_, until)| *until = hour);
        world.nodes[0].up = false;
        world.cut(0);
        let_go(&mut world, &grant);
        world.live(away);
        world.nodes[0].up = true;
        world.live(secs(3));
        assert_eq!(is_held(&world), [held; 3]);
        world.live(secs(10));
        assert_eq!(is_held(&world), [false; 3]);
        assert_eq!(world.engine.releasing(), 0);
    }
}

#[test]
fn local_waiter_acquires_only_after_the_min_hold() {
    let change = |settings: &mut Settings| settings.max_handoffs = 7;
    let mut world = World::with_settings(World::greetings(3), change).connected();
    let grant = world.acquired_by(watched("r"));
    for patience in [secs(10), secs(60)] {
        world.acquire(Spec { deadline: Some(world.now.after(patience)), ..watched("r") });
    }
    let_go(&mut world, &grant);
    world.live(secs(11));
    assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
    let Event::NotAcquired { error: error @ AcquireError::DeadlineExceeded(_), .. } =
        world.events.remove(0)
    else {
        panic!("{:?}", world.events)
    };
    assert!(error.is_contended(), "{error}");
    world.live(secs(18));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(secs(2));
    assert_ne!(world.granted().token, grant.token);
}

/// Another client may have acquired the lock since it was lost.
#[test]
fn lost_lock_is_released_without_min_hold() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    // A node with a slow clock still has the key.
    let late = world.now.after(TTL * 2);
    world.nodes[0].keys.values_mut().for_each(|(_, until)| *until = late);
    world.live(TTL);
    assert!(is_held(&world)[0]);
    let_go(&mut world, &grant);
    world.settle();
    assert_eq!(is_held(&world), [false; 3]);
}
