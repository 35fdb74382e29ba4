//! From one process to the next: what is left with its token, and who takes it over.

use quorlock::{
    AcquireError, ExtendError, LostReason,
    internal::{
        engine::{Grant, Settings},
        kind::Kind,
        lease::Ownership,
        request::Spec,
        token::Token,
        ttl::Ttl,
    },
};

use crate::world::{NODE_TIMEOUT, TTL, World, kept, ms, secs, spec, votes, watched};

/// Three nodes that have the lock "r" of another process, which has let go of it.
fn left() -> (World, Token) {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.engine.leave(world.now, grant.lease);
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
fn a_lock_that_is_left_is_neither_extended_nor_released() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    world.engine.leave(world.now, grant.lease);
    world.take_logs();
    world.live(TTL * 2);
    assert!(world.take_logs().iter().all(Vec::is_empty));
    assert_eq!(world.engine.releasing(), 0);
    assert_eq!(world.engine.stats().lost, 0);
}

/// It had better not stand on a bare quorum, and whoever flushes waits for it.
#[test]
fn a_lock_that_is_left_comes_to_nodes_that_are_late() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    (0..2).for_each(|node| world.answer(node));
    let grant = world.granted();
    world.engine.leave(world.now, grant.lease);
    assert_eq!(world.engine.owed_by(grant.lease), [world.id(2)].into_iter().collect());
    world.settle();
    assert_eq!(world.engine.releasing(), 0);
    assert_eq!(world.holders("r"), vec![Some(grant.token.to_string()); 3]);
}

/// It would cut the lock short for whoever has taken it over for longer.
#[test]
fn whoever_flushes_waits_for_an_extension_that_is_under_way() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    world.pass(TTL / 4);
    world.engine.leave(world.now, grant.lease);
    assert_eq!(world.engine.owed_by(grant.lease).len(), 3);
    (0..2).for_each(|node| world.answer(node));
    assert_eq!(world.engine.owed_by(grant.lease), [world.id(2)].into_iter().collect());
    world.answer(2);
    assert_eq!(world.engine.releasing(), 0);
    // No longer than until the lock is over.
    let grant = world.acquired("other");
    world.extend(grant.lease, ms(200)).unwrap();
    world.engine.leave(world.now, grant.lease);
    world.pass(ms(200));
    assert_eq!(world.engine.releasing(), 0);
}

#[test]
fn a_lock_that_is_left_is_forgotten_at_its_end() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    (0..2).for_each(|node| world.answer(node));
    let grant = world.granted();
    world.engine.leave(world.now, grant.lease);
    world.pass(TTL);
    assert_eq!(world.engine.releasing(), 0);
}

#[test]
fn who_waits_here_tries_when_a_lock_is_left() {
    let mut world = World::new(3);
    let grant = world.acquired_by(watched("r"));
    let deadline = Some(world.now.after(secs(3600)));
    world.acquire(Spec { deadline, ..watched("r") });
    world.engine.leave(world.now, grant.lease);
    world.live(TTL + secs(1));
    world.granted();
}

#[test]
fn a_quorum_that_has_the_token_extends_and_hands_it_over() {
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
fn it_is_kept_alive_and_lost_like_any_other() {
    let (mut world, token) = left();
    adopt(&mut world, token, kept("r", None));
    world.settle();
    let grant = world.granted();
    world.live(TTL * 3);
    assert_eq!(world.lost(grant.lease), None);
    world.nodes.iter_mut().for_each(|node| node.keys.clear());
    world.live(TTL);
    assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
}

#[test]
fn what_a_quorum_does_not_have_is_not_held_and_stays_where_it_is() {
    let (mut world, token) = left();
    (0..2).for_each(|node| world.delete(node, "r"));
    adopt(&mut world, token, watched("r"));
    world.settle();
    let AcquireError::NotHeld(attempt) = world.not_acquired() else { panic!() };
    assert_eq!(votes(&attempt)[..2], ["refused", "refused"]);
    assert_eq!(world.holders("r")[2], Some(token.to_string()));
    assert_eq!(world.engine.releasing(), 0);
}

#[test]
fn nodes_that_are_silent_leave_it_to_be_tried_again() {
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
fn one_that_is_cancelled_is_not_released() {
    let (mut world, token) = left();
    let id = world.acquire(Spec { token: Some(token), ..watched("r") });
    world.engine.cancel(world.now, id);
    world.live(ms(100));
    assert_eq!(world.holders("r"), vec![Some(token.to_string()); 3]);
    assert!(world.events.is_empty(), "{:?}", world.events);
}

/// Its `SET` was another process's, and went to all.
#[test]
fn its_release_goes_to_nodes_that_could_not_be_asked() {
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

/// Another process knows the token, and may release it by that.
#[test]
fn it_is_not_handed_over_to_who_waits_here() {
    let change = |settings: &mut Settings| settings.hand_overs = 7;
    let mut world = World::with_settings(World::greetings(3), change).connected();
    let first = world.acquired_by(watched("r"));
    world.engine.leave(world.now, first.lease);
    let grant = adopted(&mut world, first.token);
    let deadline = Some(world.now.after(secs(3600)));
    world.acquire(Spec { deadline, ..watched("r") });
    assert!(!world.engine.has_heir(world.now, grant.lease));
    world.engine.release(world.now, grant.lease, false);
    world.carry();
    world.settle();
    assert_ne!(world.granted().token, first.token);
}

#[test]
fn adopted_lock_is_repaired() {
    let change = |settings: &mut Settings| settings.repair = true;
    let mut world = World::with_settings(World::greetings(3), change).connected();
    let first = world.acquired("r");
    world.engine.leave(world.now, first.lease);
    world.delete(0, "r");
    let grant = adopted(&mut world, first.token);
    for _ in 0..2 {
        world.extended_by_all(grant.lease).unwrap();
    }
    assert_eq!(world.holders("r")[0], Some(first.token.to_string()));
}

#[test]
fn a_lock_that_was_never_here_is_released_by_its_token() {
    let (mut world, token) = left();
    let at_least = Ttl::NONE;
    let own = Ownership {
        kind: Kind::Exclusive,
        resource: b"r",
        token,
        node_timeout: NODE_TIMEOUT,
        at_least,
    };
    let lease = world.engine.take_up(world.now, own);
    world.release(lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn whoever_had_it_can_do_nothing_to_it() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.engine.leave(world.now, grant.lease);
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
