//! Detaching a lock without releasing it, and adopting it by its token.

use std::{cell::Cell, rc::Rc};

use quorlock::{
    AcquireError, ExtendError, Fencing, LostReason,
    internal::{
        engine::{Grant, Reporting, Settings},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        script::Script,
        token::Token,
    },
};
use test_support::world::{
    Command, KEY, NODE_TIMEOUT, TTL, WATCH_DELAY, World, kept, ms, secs, spec, ttl, votes, watched,
};

/// Returns three nodes that hold a detached lock "r", and the lock's token.
fn left() -> (World, Token) {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.engine.detach(world.now, grant.lease);
    world.take_logs();
    (world, grant.token)
}

fn adopt(world: &mut World, token: Token, spec: Spec<'_>) {
    world.acquire(Spec { token: Some(token), ..spec });
}

fn adopted(world: &mut World, token: Token) -> Grant {
    adopt(world, token, watched("r"));
    world.settle();
    world.granted()
}

#[test]
fn detached_lock_is_neither_extended_nor_released() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    world.engine.detach(world.now, grant.lease);
    world.take_logs();
    world.live(TTL * 2);
    assert!(world.take_logs().iter().all(Vec::is_empty));
    assert_eq!(world.engine.leases().releasing(), 0);
    assert_eq!(world.engine.stats().lost, 0);
}

/// A detached lock should not depend on a bare quorum, so a flush waits for the late node.
#[test]
fn detached_lock_still_reaches_late_nodes() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    (0..2).for_each(|node| world.answer(node));
    let grant = world.granted();
    world.engine.detach(world.now, grant.lease);
    assert_eq!(
        world.engine.leases().pending_nodes(grant.lease),
        [world.id(2)].into_iter().collect()
    );
    world.settle();
    assert_eq!(world.engine.leases().releasing(), 0);
    assert_eq!(world.holders("r"), vec![Some(grant.token.to_string()); 3]);
}

/// The resent acquire would follow the release on the same connection.
#[test]
fn detached_acquire_is_resent_unless_its_token_was_released() {
    for is_released in [false, true] {
        let mut world = World::new(3);
        world.acquire(Spec { fencing: Fencing::OneRoundTrip, ..spec("r") });
        world.live_on(&[0, 1], ms(1));
        let Grant { lease, token, .. } = world.granted();
        world.engine.detach(world.now, lease);
        adopt(&mut world, token, watched("r"));
        world.live_on(&[0, 1], ms(1));
        let adopted = world.granted().lease;
        if is_released {
            world.release(adopted);
        }
        let mut has_missed = false;
        world.nodes[2].instead = Some(Box::new(move |command| {
            let misses = command[0] == b"EVALSHA" && !std::mem::replace(&mut has_missed, true);
            misses.then(|| b"-NOSCRIPT No matching script\r\n".into())
        }));
        world.settle();
        assert_eq!(world.held_by(token).len(), if is_released { 0 } else { 3 });
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}

/// The resent extension would follow the release, and could prolong its minimum hold.
#[test]
fn detached_extension_is_resent_unless_its_token_was_released() {
    for is_released in [false, true] {
        let mut world = World::new(3);
        let Grant { lease, token, .. } = world.acquired_by(kept("r", None));
        world.live(WATCH_DELAY);
        world.pass(TTL / 4 - WATCH_DELAY);
        world.live_on(&[0, 1], ms(1));
        world.events.clear();
        world.engine.detach(world.now, lease);
        adopt(&mut world, token, watched("r"));
        world.live_on(&[0, 1], ms(1));
        let adopted = world.granted().lease;
        if is_released {
            world.release(adopted);
        }
        let resends = Rc::new(Cell::new(0));
        let counter = Rc::clone(&resends);
        let mut has_missed = false;
        world.nodes[2].instead = Some(Box::new(move |command| {
            counter.update(|count| count + usize::from(command[0] == b"EVAL"));
            let misses = command[0] == b"EVALSHA" && !std::mem::replace(&mut has_missed, true);
            misses.then(|| b"-NOSCRIPT No matching script\r\n".into())
        }));
        world.settle();
        assert_eq!(resends.get(), usize::from(!is_released));
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}

#[test]
fn flush_waits_for_an_extension_in_flight_after_detach() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    world.live(WATCH_DELAY);
    world.pass(TTL / 4 - WATCH_DELAY);
    world.engine.detach(world.now, grant.lease);
    assert_eq!(world.engine.leases().pending_nodes(grant.lease).len(), 3);
    (0..2).for_each(|node| world.answer(node));
    assert_eq!(
        world.engine.leases().pending_nodes(grant.lease),
        [world.id(2)].into_iter().collect()
    );
    world.answer(2);
    assert_eq!(world.engine.leases().releasing(), 0);
    // The flush waits only until the lock expires.
    let grant = world.acquired("other");
    world.extend(grant.lease, ms(200)).unwrap();
    world.engine.detach(world.now, grant.lease);
    world.pass(ms(200));
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn detached_lock_is_forgotten_when_it_expires() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    (0..2).for_each(|node| world.answer(node));
    let grant = world.granted();
    world.engine.detach(world.now, grant.lease);
    world.pass(TTL);
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn local_waiter_acquires_a_detached_lock_after_it_expires() {
    let mut world = World::new(3);
    let grant = world.acquired_by(watched("r"));
    let deadline = Some(world.now.after(secs(3600)));
    world.acquire(Spec { deadline, ..watched("r") });
    world.engine.detach(world.now, grant.lease);
    world.live(TTL + secs(1));
    world.granted();
}

#[test]
fn adopt_extends_the_lock_if_a_quorum_has_the_token() {
    let (mut world, token) = left();
    world.pass(secs(5));
    adopt(&mut world, token, watched("r"));
    (0..2).for_each(|node| world.answer(node));
    let grant = world.granted();
    assert_eq!((grant.token, grant.adopted), (token, true));
    assert_eq!(grant.valid_until.since(world.now), TTL - ms(102));
    let asked = world.nodes[0].take_log();
    assert_eq!((asked.len(), &asked[0][5][..]), (1, &b"10000"[..]), "one extension by the ttl");
    world.settle();
    world.extended_by_all(grant.lease).unwrap();
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn adopted_lock_supports_keep_alive_and_loss_detection() {
    let (mut world, token) = left();
    adopt(&mut world, token, kept("r", None));
    world.settle();
    let grant = world.granted();
    world.live(TTL * 3);
    assert_eq!(world.lost(grant.lease), None);
    world.nodes.iter_mut().for_each(|node| node.delete_locks());
    world.live(TTL);
    assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
}

#[test]
fn adopt_without_a_quorum_fails_as_not_held_and_releases_nothing() {
    let (mut world, token) = left();
    (0..2).for_each(|node| world.delete(node, "r"));
    adopt(&mut world, token, watched("r"));
    world.settle();
    let AcquireError::NotHeld(attempt) = world.not_acquired() else { panic!() };
    assert_eq!(votes(&attempt)[..2], ["refused", "refused"]);
    assert_eq!(world.holders("r")[2], Some(token.to_string()));
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn adopt_can_be_retried_after_a_timeout() {
    let (mut world, token) = left();
    adopt(&mut world, token, watched("r"));
    world.answer(0);
    world.pass(NODE_TIMEOUT);
    assert_eq!(world.no_quorum().granted(), 1);
    world.settle();
    assert_eq!(world.holders("r"), vec![Some(token.to_string()); 3]);
    adopted(&mut world, token);
}

#[test]
fn cancelled_adopt_releases_nothing() {
    let (mut world, token) = left();
    let id = world.acquire(Spec { token: Some(token), ..watched("r") });
    world.engine.cancel(world.now, id);
    world.live(ms(100));
    assert_eq!(world.holders("r"), vec![Some(token.to_string()); 3]);
    assert!(world.events.is_empty(), "{:?}", world.events);
}

/// Another process sent the `SET`, so any node may have the key.
#[test]
fn adopted_lock_is_released_on_nodes_that_missed_the_adoption() {
    let (mut world, token) = left();
    world.nodes[2].up = false;
    world.cut(2);
    let grant = adopted(&mut world, token);
    world.release(grant.lease);
    world.settle();
    world.nodes[2].up = true;
    world.live(secs(1));
    assert_eq!(world.holders("r"), [None, None, None]);
}

/// Another process knows the token and could release the next holder's lock with it.
#[test]
fn adopted_lock_is_not_handed_off_to_a_local_waiter() {
    let change = |settings: &mut Settings| settings.max_handoffs = 7;
    let mut world = World::with_settings(World::greetings(3), change).connected();
    let first = world.acquired_by(watched("r"));
    world.engine.detach(world.now, first.lease);
    let grant = adopted(&mut world, first.token);
    let deadline = Some(world.now.after(secs(3600)));
    world.acquire(Spec { deadline, ..watched("r") });
    assert!(!world.engine.releases_locally(world.now, grant.lease));
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.carry();
    world.settle();
    assert_ne!(world.granted().token, first.token);
}

#[test]
fn adopted_lock_is_repaired() {
    let change = |settings: &mut Settings| settings.repair = true;
    let mut world = World::with_settings(World::greetings(3), change).connected();
    let first = world.acquired("r");
    world.engine.detach(world.now, first.lease);
    world.delete(0, "r");
    let grant = adopted(&mut world, first.token);
    for _ in 0..2 {
        world.extended_by_all(grant.lease).unwrap();
    }
    assert_eq!(world.holders("r")[0], Some(first.token.to_string()));
}

#[test]
fn lock_can_be_released_by_token_without_adopting_it() {
    let (mut world, token) = left();
    let min_hold = None;
    let own = Ownership {
        kind: LockKind::Exclusive,
        resource: b"r",
        token,
        node_timeout: NODE_TIMEOUT,
        min_hold,
    };
    world.engine.release_token(world.now, own, Reporting::Awaited);
    world.carry();
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn detached_lease_cannot_extend_or_release_the_lock() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.engine.detach(world.now, grant.lease);
    assert!(matches!(world.extend(grant.lease, TTL), Err(ExtendError::Expired)));
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), vec![Some(grant.token.to_string()); 3]);
}

#[test]
fn extension_that_overtakes_the_adoption_is_no_denial() {
    let (mut world, token) = left();
    let scripts = std::mem::take(&mut world.nodes[2].scripts);
    adopt(&mut world, token, spec("r"));
    world.serve(2);
    world.nodes[2].scripts = scripts;
    [0, 1].into_iter().for_each(|node| world.answer(node));
    let grant = world.granted();
    world.extended_by_all(grant.lease).unwrap();
    world.extended_by(grant.lease, &[1, 2]).unwrap();
}

#[test]
fn interrupted_adoption_is_repeated() {
    let (mut world, token) = left();
    adopt(&mut world, token, watched("r"));
    (0..3).for_each(|node| world.cut(node));
    world.live(ms(1));
    assert_eq!(world.granted().token, token);
    assert_eq!(world.holders("r"), vec![Some(token.to_string()); 3]);
}

/// A grant counts only for the attempt that it answers, so the holder does not know that the node
/// has the key.
#[test]
fn repair_after_a_failed_repeat_of_an_adoption_keeps_the_key() {
    let change = |settings: &mut Settings| settings.repair = true;
    let mut world = World::with_settings(World::greetings(3), change).connected();
    let first = world.acquired("r");
    world.engine.detach(world.now, first.lease);
    adopt(&mut world, first.token, watched("r"));
    world.serve(0);
    (1..3).for_each(|node| world.cut(node));
    world.live_on(&[1, 2], ms(1));
    let grant = world.granted();
    world.nodes[0].instead = Some(Box::new(|_| Some(b"-ERR something went wrong\r\n".into())));
    world.answer(0);
    world.nodes[0].instead = None;
    let key = world.nodes[0].keys[KEY].clone();
    world.take_logs();

    world.pass(secs(1));
    world.extended_by_all(grant.lease).unwrap();
    let is_repair = |command: &Command| command[1] == Script::Repair.digest();
    assert!(world.nodes[0].take_log().iter().any(is_repair));
    assert_eq!(world.nodes[0].keys[KEY], key);

    // The node votes again after one more extension by the others.
    world.extended_by_all(grant.lease).unwrap();
    world.extended_by(grant.lease, &[0, 1]).unwrap();
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn repeated_adoption_shares_the_time_for_its_commit() {
    let (mut world, token) = left();
    let start = world.now;
    adopt(&mut world, token, Spec { ttl: ttl(secs(2)), ..watched("r") });
    // Each attempt gets its stamps at the last moment, and no reply to its commits.
    world.pass(NODE_TIMEOUT - ms(1));
    (0..3).for_each(|node| world.answer(node));
    world.pass(NODE_TIMEOUT - ms(2));
    for node in 0..3 {
        world.nodes[node].inbox.clear();
        world.nodes[node].keys.get_mut(KEY).unwrap().0 = token.as_bytes().into();
        world.cut(node);
    }
    world.pass(ms(0));
    while !world.nodes[0].has_stamp() {
        assert!(!world.nodes[0].inbox.is_empty(), "the adoption should be sent again");
        (0..3).for_each(|node| world.answer(node));
    }
    while world.events.is_empty() {
        world.pass(ms(1));
    }
    assert_eq!(world.no_quorum().number(), 2);
    assert_eq!(world.now.since(start), NODE_TIMEOUT * 2);
}

#[test]
fn repeated_adoption_shares_the_wait_for_a_late_entry() {
    let member = format!("{:0>40}", "5a7e").parse().unwrap();
    for closes_after in [ms(300), ms(30), ms(0)] {
        let mut world = World::new(3);
        world.engine.node_ids().for_each(|node| world.engine.nodes_mut().adapt_timeout_to(node));
        let start = world.now;
        adopt(&mut world, member, Spec { kind: LockKind::Shared, ..watched("r") });
        // Only the first node refuses before the other connections close.
        world.live_on(&[0], closes_after);
        (1..3).for_each(|node| world.cut(node));
        while world.events.is_empty() {
            world.live(ms(1));
        }
        let AcquireError::NotHeld(attempt) = world.not_acquired() else { panic!() };
        assert_eq!((attempt.number(), world.now.since(start)), (2, ms(341)));
    }
}
