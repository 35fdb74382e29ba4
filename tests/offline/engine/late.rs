//! A command that runs after those of a later connection never shortens a lock of any kind.

use std::time::Duration;

use quorlock::internal::{
    engine::{Grant, Reporting},
    keep_alive::Supervision,
    lease::Ownership,
    request::Spec,
    token::Token,
};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, secs, spec, ttl};

use super::survival::for_each_kind;

const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(100);

/// The bytes that each node has received on a closed connection, and not run.
type Delayed = Vec<Vec<u8>>;

/// Runs `test` for every kind of lock on "r", which is held without keep-alive.
fn for_each_lock(test: impl Fn(&mut World, Spec<'_>, Grant)) {
    for_each_kind(|world, spec| {
        let spec = Spec { supervision: Supervision::Holder, ..spec };
        let grant = world.acquired_by(spec);
        world.extended_by_all(grant.lease).unwrap();
        test(world, Spec { fencing: quorlock::Fencing::Off, ..spec }, grant);
    });
}

/// Replaces all connections before the nodes have run the commands in flight.
fn delay(world: &mut World) -> Delayed {
    let delayed: Delayed = world.nodes.iter_mut().map(|it| std::mem::take(&mut it.inbox)).collect();
    assert!(delayed.iter().all(|bytes| !bytes.is_empty()));
    (0..3).for_each(|node| world.cut(node));
    world.live(ms(200));
    world.events.clear();
    delayed
}

fn run_late(world: &mut World, delayed: &Delayed) {
    for (node, bytes) in delayed.iter().enumerate() {
        world.nodes[node].inbox.clone_from(bytes);
        world.serve(node);
        world.nodes[node].outbox.clear();
    }
}

/// Loses each step of an extension to `SHORT` once. Returns the prepare and the commit.
fn shorten_with_losses(world: &mut World, grant: &Grant) -> [Delayed; 2] {
    world.extend(grant.lease, SHORT).unwrap();
    let prepare = world.nodes.iter().map(|it| it.inbox.clone()).collect();
    (0..3).for_each(|node| world.nodes[node].inbox.clear());
    (0..3).for_each(|node| world.cut(node));
    world.pass(Duration::ZERO);
    while world.nodes.iter().any(|it| !it.has_stamp()) {
        assert!(!world.nodes[0].inbox.is_empty(), "the extension should be sent again");
        (0..3).for_each(|node| world.answer(node));
    }
    let commit = world.nodes.iter_mut().map(|it| std::mem::take(&mut it.inbox)).collect();
    // The extension fails first, so that it is not sent a third time.
    world.pass(2 * NODE_TIMEOUT);
    world.extended().unwrap_err();
    (0..3).for_each(|node| world.cut(node));
    world.live(ms(300));
    [prepare, commit]
}

fn adopt(world: &mut World, spec: Spec<'_>, token: Token, time: Duration) -> Grant {
    world.acquired_by(Spec { token: Some(token), ttl: ttl(time), ..spec })
}

fn release_with_hold(world: &mut World, spec: Spec<'_>, grant: &Grant) {
    let Spec { kind, resource, node_timeout, .. } = spec;
    let owner =
        Ownership { kind, resource, token: grant.token, node_timeout, min_hold: Some(ttl(LONG)) };
    world.engine.release_owned(world.now, grant.lease, owner, Reporting::Unawaited);
    world.carry();
    world.settle();
}

/// Asserts that the keys of each node expire within the last second of its `expected` time.
#[track_caller]
fn assert_expiries(world: &World, expected: [Duration; 3]) {
    for (node, expected) in world.nodes.iter().zip(expected) {
        assert!(!node.keys.is_empty());
        for (_, until) in node.keys.values() {
            let left = until.since(world.now);
            assert!(expected - secs(1) < left && left <= expected + ms(1), "{left:?}");
        }
    }
}

/// The ways in which a caller comes to rely on the lock for `LONG`.
const PROLONGATIONS: [fn(&mut World, Spec<'_>, &Grant); 3] = [
    |world, _, grant| {
        world.extend(grant.lease, LONG).unwrap();
        world.settle();
        world.extended().unwrap();
    },
    |world, spec, grant| {
        world.engine.detach(world.now, grant.lease);
        adopt(world, spec, grant.token, LONG);
    },
    release_with_hold,
];

#[test]
fn late_extension_keeps_a_longer_expiry() {
    for prolong in PROLONGATIONS {
        for_each_lock(|world, spec, grant| {
            world.extend(grant.lease, TTL).unwrap();
            let extension = delay(world);
            prolong(world, spec, &grant);
            run_late(world, &extension);
            assert_expiries(world, [LONG; 3]);
        });
    }
}

#[test]
fn late_shortening_is_void() {
    for prolong in PROLONGATIONS {
        for_each_lock(|world, spec, grant| {
            let [prepare, commit] = shorten_with_losses(world, &grant);
            prolong(world, spec, &grant);
            for delayed in [&commit, &prepare, &commit] {
                run_late(world, delayed);
                assert_expiries(world, [LONG; 3]);
            }
        });
    }
}

#[test]
fn late_downgrade_keeps_a_minimum_hold() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.engine.downgrade(world.now, grant.lease).unwrap();
    world.extend(grant.lease, TTL).unwrap();
    world.pass(NODE_TIMEOUT);
    let downgrade = delay(&mut world);
    release_with_hold(&mut world, spec("r"), &grant);
    run_late(&mut world, &downgrade);
    assert!(world.holders("r").iter().flatten().all(|value| value.starts_with("shared:1")));
    assert_expiries(&world, [LONG; 3]);
}

#[test]
fn extension_and_adoption_still_shorten_a_lock() {
    for_each_lock(|world, spec, grant| {
        world.extend(grant.lease, 2 * SHORT).unwrap();
        world.settle();
        world.extended().unwrap();
        assert_expiries(world, [2 * SHORT; 3]);
        world.engine.detach(world.now, grant.lease);
        adopt(world, spec, grant.token, SHORT);
        assert_expiries(world, [SHORT; 3]);
        assert!(world.nodes.iter().all(|it| !it.has_stamp()));
    });
}

#[test]
fn each_step_of_a_shortening_has_a_node_timeout() {
    for_each_lock(|world, _, grant| {
        world.extend(grant.lease, SHORT).unwrap();
        for _ in 0..2 {
            world.pass(NODE_TIMEOUT - ms(1));
            (0..3).for_each(|node| world.answer(node));
        }
        world.extended().unwrap();
    });
}

/// Shortens a lock on all nodes but the last, which has not run the prepare.
fn shorten_on_quorum(world: &mut World, grant: &Grant) {
    world.extend(grant.lease, SHORT).unwrap();
    [0, 1, 0, 1].into_iter().for_each(|node| world.answer(node));
    world.extended().unwrap();
}

#[test]
fn slow_node_shortens_a_lock_that_is_still_held() {
    for_each_lock(|world, _, grant| {
        shorten_on_quorum(world, &grant);
        world.settle();
        assert_expiries(world, [SHORT; 3]);
    });
}

/// The next holder may have extended the lock before the slow node ran the prepare.
#[test]
fn detached_lock_is_not_committed() {
    for is_postponed in [false, true] {
        for_each_lock(|world, _, grant| {
            shorten_on_quorum(world, &grant);
            if is_postponed {
                world.engine.postpone_commits();
                world.answer(2);
            }
            world.engine.detach(world.now, grant.lease);
            for stamped in world.engine.take_stamped() {
                world.engine.commit(world.now, stamped);
            }
            world.carry();
            world.settle();
            assert_expiries(world, [SHORT, SHORT, TTL]);
            assert!(!world.nodes[2].has_stamp());
            assert_eq!(world.engine.leases().releasing(), 0);
        });
    }
}
