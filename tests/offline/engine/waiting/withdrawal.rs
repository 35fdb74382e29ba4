//! Giving up an offered token: to another waiter, after a split vote, or when its request ends.

use std::time::Duration;

use quorlock::internal::{kind::LockKind, request::Spec, token::Token};
use test_support::world::{KEY, NODE_TIMEOUT, Rival, World, ms, queue_call, secs, spec, watched};

use super::{
    in_both_modes,
    offers::{grant_on, offer, offered},
    patient,
};

#[test]
fn minority_is_yielded_at_once_to_an_older_ticket_only() {
    for (rival, is_older) in [(Rival::older(), true), (Rival::younger(), false)] {
        let (mut world, token) = offered();
        let ticket = world.entries(0)[0].0;
        grant_on(&mut world, &[0]);
        world.join_as(rival, 0);
        world.settle();
        assert_eq!(world.held_by(if is_older { rival.token } else { token }), [0]);
        assert_eq!(world.entries(1)[0].0, ticket, "the waiter keeps its rank");
        assert_eq!(world.entries(1)[0].1 != Some(token), is_older);
    }
}

#[test]
fn quorum_is_not_yielded_to_an_older_ticket() {
    let (mut world, token) = offered();
    grant_on(&mut world, &[0, 1]);
    world.granted();
    (0..3).for_each(|node| world.join_as(Rival::older(), node));
    world.live(ms(100));
    assert_eq!(world.held_by(token), [0, 1]);
}

/// The holder has a bare quorum. It may need the third node, so the waiter must not keep taking it.
#[test]
fn minority_is_given_up_without_losing_the_turn() {
    let (mut world, token) = offered();
    world.join_as(Rival::younger(), 0);
    grant_on(&mut world, &[0]);
    world.live(ms(10));
    assert_eq!(world.held_by(token), [0; 0]);
    assert_eq!(world.held_by(Rival::younger().token), [0; 0]);
    let before = world.nodes[0].commands;
    world.live(secs(2));
    let commands = world.nodes[0].commands - before;
    assert!(commands <= 10, "{commands} in two seconds");
}

/// The granting node sends no `yield` if a release has deleted its record of the grant.
#[test]
fn reader_gives_up_a_minority_soon_if_an_earlier_waiter_is_called() {
    for (notice, is_kept) in [("reserved 0 301 7", false), ("held 0 9000 7", true)] {
        let mut world = World::new(2);
        let (_, token) =
            offer(&mut world, Spec { kind: LockKind::Shared, max_holders: 100, ..watched("r") });
        world.answer_joins(1, notice);
        world.feed(1, b">2\r\n$10\r\ninvalidate\r\n_\r\n");
        world.live(ms(20));
        grant_on(&mut world, &[0]);
        assert!(is_on_first_node(&world, token));
        world.live(NODE_TIMEOUT / 2);
        assert_eq!(is_on_first_node(&world, token), is_kept, "{notice}");
    }
}

const OFFERING_KINDS: [(LockKind, u32); 3] =
    [(LockKind::Exclusive, 1), (LockKind::Shared, 100), (LockKind::Permit, 2)];

/// Makes the nodes in `up` answer a waiter's check, and node 0 then grant its offer. The replies are
/// not delivered yet. Returns the offered token.
fn grant_behind_a_check(world: &mut World, kind: (LockKind, u32), up: &[usize]) -> Token {
    let (kind, max_holders) = kind;
    let (_, token) = offer(world, Spec { kind, max_holders, ..watched("r") });
    world.live(secs(1));
    while world.nodes[0].inbox.is_empty() {
        world.pass(ms(10));
    }
    up.iter().for_each(|node| world.serve(*node));
    world.release_as_other(0);
    token
}

fn is_on_first_node(world: &World, token: Token) -> bool {
    world.holders("r")[0].as_ref().is_some_and(|it| it.contains(token.as_str()))
}

/// The pause inflates the round trip by which the waiter scales its patience. The next check must
/// correct that, although it omits the granting node and only a bare quorum is up.
#[test]
fn paused_waiter_gives_up_its_minority_after_the_next_check() {
    for kind in OFFERING_KINDS {
        for nodes in [2, 3, 5] {
            let (mut world, up) = (World::new(nodes), Vec::from_iter(0..=nodes / 2));
            let token = grant_behind_a_check(&mut world, kind, &up);
            world.now = world.now.after(secs(4));
            up.iter().rev().for_each(|node| world.deliver(*node));
            assert!(is_on_first_node(&world, token), "{kind:?} on {nodes} nodes");

            for node in &up[1..] {
                world.join_as(Rival::older(), *node);
                world.release_as_other(*node);
            }
            world.live_on(&up, secs(1));
            assert!(!is_on_first_node(&world, token), "{kind:?} on {nodes} nodes");
        }
    }
}

/// The nodes answer one check late, and are idle afterwards.
#[test]
fn minority_is_given_up_soon_after_a_backlog_has_ended() {
    for kind in OFFERING_KINDS {
        let mut world = World::new(3);
        let token = grant_behind_a_check(&mut world, kind, &[0, 1, 2]);
        world.pass(ms(200));
        (0..3).rev().for_each(|node| world.deliver(node));
        assert!(is_on_first_node(&world, token), "{kind:?}");

        world.live(ms(300));
        assert!(!is_on_first_node(&world, token), "{kind:?}");
    }
}

/// Node 2 fails the command that removes the entry, so it grants the token after its release.
#[test]
fn grant_for_a_cancelled_request_is_released() {
    let mut world = World::new(3);
    let (id, token) = offer(&mut world, watched("r"));
    world.nodes[2].instead =
        Some(Box::new(|command| queue_call(command).map(|_| b"-ERR no\r\n".into())));
    world.engine.cancel(world.now, id);
    world.carry();
    world.settle();
    assert_eq!(world.engine.leases().releasing(), 0);
    world.nodes[2].instead = None;
    world.join_as(Rival::younger(), 2);
    grant_on(&mut world, &[2]);
    assert_eq!(world.held_by(token), [2]);
    world.settle();
    assert_eq!(world.held_by(Rival::younger().token), [2], "the next waiter is served");
    assert_eq!((world.engine.leases().releasing(), world.events.len()), (0, 0));
}

/// Node 2 keeps the entry, and then grants its offer or, if that is stale, calls the waiter.
#[test]
fn cleanup_after_a_cancelled_request_has_its_node_timeout() {
    for age in [ms(0), ms(600)] {
        let mut world = World::new(3);
        let (id, _) = offer(&mut world, Spec { node_timeout: secs(5), ..watched("r") });
        world.nodes[2].instead =
            Some(Box::new(|command| queue_call(command).map(|_| b"-ERR no\r\n".into())));
        world.engine.cancel(world.now, id);
        world.carry();
        world.live(age);
        grant_on(&mut world, &[2]);
        assert!(!world.nodes[2].inbox.is_empty(), "no cleanup was sent");
        world.pass(secs(4));
        assert_eq!(world.ready(), 3, "offer from {age:?} ago");
    }
}

/// A release on a new connection could overtake the offer, which would then take the lock.
#[test]
fn idle_connection_with_an_unanswered_offer_is_not_replaced() {
    let mut world = World::new(3);
    let (id, _) = offer(&mut world, watched("r"));
    world.live(secs(2));
    while world.nodes[0].inbox.is_empty() {
        world.pass(ms(10));
    }
    world.engine.cancel(world.now, id);
    world.engine.expedite_releases(world.now, world.now.after(ms(500)));
    world.carry();
    for _ in 0..50 {
        world.pass(ms(10));
        assert_eq!(world.ready(), 3);
    }
}

/// The process must not exit while a node could still write the token of the detached lock.
#[test]
fn detached_lock_waits_until_its_offer_is_withdrawn() {
    let (mut world, token) = offered();
    grant_on(&mut world, &[0, 1]);
    let lease = world.granted().lease;
    world.engine.detach(world.now, lease);
    world.carry();
    (0..2).for_each(|node| world.answer(node));
    assert!(world.engine.has_pending_release());
    world.answer(2);
    assert!(!world.engine.has_pending_release());
    grant_on(&mut world, &[2]);
    assert_eq!(world.held_by(token), [0, 1]);
}

#[test]
fn detached_lock_does_not_wait_for_a_withdrawal_that_was_lost() {
    let (mut world, _) = offered();
    grant_on(&mut world, &[0, 1]);
    let lease = world.granted().lease;
    world.engine.detach(world.now, lease);
    world.carry();
    world.cut(2);
    world.live(ms(100));
    assert_eq!(world.engine.leases().releasing(), 0);
}

/// Only the silent nodes could complete a quorum. Keeping two nodes until they time out would block
/// the other waiters.
#[test]
fn split_vote_does_not_wait_for_unresponsive_nodes() {
    in_both_modes(5, |mut world| {
        let healthy = [0, 1, 2];
        world.acquire(spec("other"));
        world.live_on(&healthy, NODE_TIMEOUT);
        world.granted();
        let until = world.now.after(secs(600));
        world.nodes[0].keys.insert(KEY.into(), (b"theirs".into(), until));
        world.acquire(patient(&world));
        world.live_on(&healthy, Duration::ZERO);
        assert_eq!(world.engine.counts().contended, 1);
        assert_eq!(world.holders("r")[1..3], [None, None]);
        world.release_as_other(0);
        world.live_on(&healthy, ms(250));
        let token = world.granted().token;
        assert_eq!(world.held_by(token), healthy);
    });
}

#[test]
fn entry_of_a_request_that_ends_in_an_outage_is_removed_afterwards() {
    for is_leave_sent in [false, true] {
        let mut world = World::new(3);
        let (id, _) = offer(&mut world, watched("r"));
        world.nodes[2].up = false;
        if !is_leave_sent {
            world.cut(2);
        }
        world.engine.cancel(world.now, id);
        world.carry();
        if is_leave_sent {
            world.nodes[2].inbox.clear();
            world.cut(2);
        }
        world.live(ms(100));
        assert_eq!(world.entries(2).len(), 1);
        world.nodes[2].up = true;
        world.live(secs(1));
        assert_eq!((world.ready(), world.entries(2).len()), (3, 0), "{is_leave_sent}");
    }
}

/// A replica rejects the `leave`, but runs a release that finds nothing to delete.
#[test]
fn withdrawal_that_a_replica_rejects_is_repeated() {
    for is_granted_meanwhile in [false, true] {
        let mut world = World::new(3);
        let (id, token) = offer(&mut world, watched("r"));
        world.nodes[2].instead =
            Some(Box::new(|command| queue_call(command).map(|_| READ_ONLY.into())));
        world.nodes[2].up = false;
        world.engine.cancel(world.now, id);
        world.carry();
        world.answer(2);
        assert_eq!((world.ready(), world.entries(2).len()), (2, 1));
        if is_granted_meanwhile {
            let until = world.now.after(secs(600));
            world.nodes[2].keys.insert(KEY.into(), (token.as_bytes().into(), until));
        }
        (world.nodes[2].instead, world.nodes[2].up) = (None, true);
        world.live(secs(1));
        assert_eq!(world.entries(2).len(), 0);
        assert_eq!(world.held_by(token), [0; 0]);
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}

#[test]
fn removal_of_an_entry_waits_for_a_connection_to_a_master() {
    let mut world = World::new(3);
    let (id, _) = offer(&mut world, watched("r"));
    let report_role = |world: &mut World, role: &'static str| {
        let info = format!("role:{role}\r\nslave_read_only:1\r\n");
        world.nodes[2].instead = Some(Box::new(move |command| {
            if command[0] == b"INFO" && command[1] == b"replication" {
                return Some(format!("${}\r\n{info}\r\n", info.len()).into());
            }
            (role == "slave" && queue_call(command).is_some()).then(|| READ_ONLY.into())
        }));
    };
    report_role(&mut world, "slave");
    world.engine.cancel(world.now, id);
    world.carry();
    world.live(ms(200));
    assert_eq!(world.entries(2).len(), 1);
    report_role(&mut world, "master");
    // An idle connection checks the role every three seconds.
    world.live(secs(4));
    assert_eq!((world.ready(), world.entries(2).len()), (3, 0));
}

const READ_ONLY: &[u8] = b"-READONLY You can't write against a replica\r\n";

/// The waiter has measured only short round trips. If it yielded by those, it would start over each
/// time before the distant nodes could reply.
#[test]
fn nearby_grant_is_kept_until_a_quorum_has_answered_the_offer() {
    let mut world = World::new(3);
    world.taken_until(world.now.after(secs(600)));
    world.acquire(patient(&world));
    // The nodes refuse the acquire, and then report their clocks.
    for _ in 0..2 {
        (0..3).for_each(|node| world.serve(node));
        (0..3).for_each(|node| world.deliver(node));
    }
    (0..3).for_each(|node| world.delete(node, "r"));
    world.live_on(&[0], ms(1));
    let token = world.holders("r")[0].clone().expect("node 0 should grant the offer");
    world.live_on(&[0], NODE_TIMEOUT - ms(10));
    world.settle();
    let grant = world.granted();
    assert!(grant.is_queue_grant);
    assert_eq!(grant.token.as_str(), token);
}
