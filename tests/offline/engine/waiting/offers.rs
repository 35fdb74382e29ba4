//! Offered tokens: which grants of the wait queue count as votes, and how long they are valid.

use std::time::Duration;

use quorlock::{
    Drift, Fencing,
    internal::{
        engine::{Event, Grant, Reporting, SendWindow, Settings},
        ids::RequestId,
        kind::LockKind,
        lease::Ownership,
        queue::{Call, Operation, Ticket},
        request::Spec,
        script::Script,
        time::Time,
        token::Token,
    },
};
use test_support::world::{
    KEY, Rival, TTL, World, is_join, kept, ms, queue_call, secs, spec, ttl, watched,
};

use super::patient;
use crate::engine::fencing::set_to;

/// Makes a request wait for another client's lock. Returns its ID and the token that it offers.
pub(super) fn offer(world: &mut World, spec: Spec<'_>) -> (RequestId, Token) {
    world.taken_until(world.now.after(secs(600)));
    let deadline = spec.deadline.or_else(|| patient(world).deadline);
    let id = world.acquire(Spec { deadline, ..spec });
    world.live(Duration::ZERO);
    world.take_logs();
    (id, world.entries(0)[0].1.unwrap())
}

/// Returns a world of three nodes that store the offer of one waiter, and the offered token.
pub(super) fn offered() -> (World, Token) {
    let mut world = World::new(3);
    let (_, token) = offer(&mut world, watched("r"));
    (world, token)
}

/// Releases the other client's lock on `nodes`, and delivers their grants.
pub(super) fn grant_on(world: &mut World, nodes: &[usize]) {
    for node in nodes {
        world.release_as_other(*node);
        world.deliver(*node);
    }
}

/// Makes the waiter send another round of its offer, by notifying it of a change on `nodes`.
fn refresh(world: &mut World, nodes: &[usize]) {
    // The waiter starts to track the key after its join.
    world.pass(ms(1));
    for node in nodes {
        world.answer(*node);
        world.tell(*node, "r");
        world.deliver(*node);
    }
    world.pass(ms(1));
    let has_join = |inbox: &[u8]| inbox.windows(4).any(|word| word == b"join");
    assert!(world.nodes.iter().all(|node| has_join(&node.inbox)), "no round was sent");
}

fn valid_until(sent_at: Time) -> Time {
    sent_at.after(ttl(TTL).validity(Drift::default()))
}

#[test]
fn validity_counts_from_the_offer() {
    let (mut world, token) = offered();
    let sent_at = world.now;
    world.live(ms(400));
    grant_on(&mut world, &[0, 1]);
    let grant = world.granted();
    assert_eq!((grant.token, grant.valid_until), (token, valid_until(sent_at)));
    assert!(world.take_logs().iter().all(Vec::is_empty), "the grant needs no command");
}

/// Node 0 grants the first round while the second is on its way. Node 1 grants the second.
#[test]
fn validity_counts_from_the_earliest_granted_round() {
    let (mut world, _) = offered();
    let sent_at = world.now;
    world.live(ms(400));
    refresh(&mut world, &[1, 2]);
    world.answer(1);
    grant_on(&mut world, &[1, 0]);
    assert_eq!(world.granted().valid_until, valid_until(sent_at));
}

/// The nodes grant the first round while the second, which they could not run, is being repeated.
#[test]
fn missing_script_does_not_withdraw_the_offer() {
    for nodes in [&[0][..], &[0, 1, 2]] {
        let mut world = World::new(nodes.len());
        let (_, token) = offer(&mut world, watched("r"));
        let sent_at = world.now;
        nodes.iter().for_each(|node| world.join_as(Rival::younger(), *node));
        world.live(ms(400));
        world.nodes.iter_mut().for_each(|node| node.scripts.clear());
        refresh(&mut world, nodes);
        nodes.iter().for_each(|node| world.answer(*node));
        world.pass(ms(1));
        grant_on(&mut world, nodes);
        world.live(ms(1));
        let grant = world.granted();
        assert_eq!((grant.token, grant.valid_until), (token, valid_until(sent_at)));
        assert_eq!(world.held_by(token), nodes);
    }
}

/// A local release wakes the waiter, which then has no check that it could repeat.
#[test]
fn woken_waiter_gets_the_lock_although_its_last_round_lacked_the_script() {
    let mut world = World::new(1);
    let reader = world.acquired_by(Spec { kind: LockKind::Shared, ..spec("r") });
    offer(&mut world, watched("r"));
    world.nodes[0].scripts.clear();
    refresh(&mut world, &[0]);
    world.engine.release(world.now, reader.lease, Reporting::Unawaited);
    world.answer(0);
    world.live(ms(1));
    grant_on(&mut world, &[0]);
    world.live(ms(1));
    let token = world.granted().token;
    assert_eq!(world.held_by(token), [0]);
}

#[test]
fn first_round_is_stored_by_a_node_that_lacked_the_script() {
    let mut world = World::new(3);
    world.nodes[0].scripts.clear();
    let (_, token) = offer(&mut world, watched("r"));
    world.live(ms(100));
    world.take_logs();
    grant_on(&mut world, &[0, 1]);
    assert_eq!(world.granted().token, token);
    assert!(world.take_logs().iter().all(Vec::is_empty), "the grant needs no command");
}

#[test]
fn stale_offer_is_renewed_before_it_is_granted() {
    let (mut world, token) = offered();
    world.live(ms(501));
    grant_on(&mut world, &[0, 1, 2]);
    assert_eq!(world.held_by(token), [0; 0]);
    world.live(Duration::ZERO);
    assert_eq!(world.granted().valid_until, valid_until(world.now));
}

/// An older waiter is granted the lock when the offer is 350 ms old, which makes the offer next.
#[test]
fn next_offer_is_renewed_only_as_it_expires() {
    for kind in [LockKind::Exclusive, LockKind::Shared, LockKind::Permit] {
        for (hold, expected_joins) in [(140, 0), (400, 1)] {
            let mut world = World::new(3);
            let (_, token) = offer(&mut world, Spec { kind, max_holders: 1, ..watched("r") });
            world.live(ms(350));
            (0..3).for_each(|node| world.join_for(Rival::older(), node, (kind.sharing(), 1)));
            world.take_logs();
            grant_on(&mut world, &[0, 1, 2]);
            world.live(ms(hold));
            let joins = world.nodes[0].take_log().into_iter().filter(is_join).count();
            assert_eq!(joins, expected_joins, "{kind:?} after {hold} ms");
            grant_on(&mut world, &[0, 1, 2]);
            assert_eq!(world.granted().token, token, "{kind:?} after {hold} ms");
        }
    }
}

/// The waiter joins behind 20 others. After all offers have expired, some of those leave and the
/// next one is called, which tells the waiter its position.
#[test]
fn expired_offer_is_renewed_before_its_turn_only_in_a_fast_queue() {
    for kind in [LockKind::Exclusive, LockKind::Shared, LockKind::Permit] {
        for (departures, expected_joins) in [(0, 0), (8, 0), (12, 1)] {
            let mut world = World::new(3);
            world.taken_until(world.now.after(secs(600)));
            let rival = |serial| Rival { ticket: Ticket::new(1, 1, serial), ..Rival::older() };
            for serial in 0..20 {
                (0..3).for_each(|node| world.join_as(rival(serial), node));
            }
            offer(&mut world, Spec { kind, max_holders: 1, ..watched("r") });
            world.live(ms(600));
            for serial in 0..departures {
                let ticket = rival(serial).ticket;
                for node in &mut world.nodes {
                    let call = Call { key: KEY, ticket, operation: Operation::Leave };
                    node.call_as_other(world.now, call);
                }
            }
            world.take_logs();
            grant_on(&mut world, &[0, 1, 2]);
            world.live(ms(10));
            let joins = world.nodes[0].take_log().into_iter().filter(is_join).count();
            assert_eq!(joins, expected_joins, "{kind:?} after {departures} departures");
        }
    }
}

#[test]
fn late_grant_joins_the_lock() {
    let (mut world, token) = offered();
    grant_on(&mut world, &[0, 1]);
    let lease = world.granted().lease;
    world.settle();
    grant_on(&mut world, &[2]);
    world.settle();
    assert_eq!(world.held_by(token), [0, 1, 2]);
    world.extended_by(lease, &[1, 2]).unwrap();
}

/// The holder of another permit would take that entry for a waiter.
#[test]
fn permit_leaves_the_queue_of_a_node_that_cannot_grant_it() {
    let mut greetings = World::greetings(3);
    greetings[2].tracking = false;
    let mut world = World::with_greetings(greetings).connected();
    offer(&mut world, Spec { kind: LockKind::Permit, max_holders: 2, ..watched("r") });
    assert_eq!(world.entries(2).len(), 1);
    grant_on(&mut world, &[0, 1]);
    world.settle();
    world.granted();
    assert_eq!(world.entries(2), []);
}

#[test]
fn grant_that_precedes_the_release_costs_no_second_release() {
    let (mut world, token) = offered();
    grant_on(&mut world, &[0, 1]);
    let lease = world.granted().lease;
    world.release_as_other(2);
    assert_eq!(world.held_by(token), [0, 1, 2]);
    let notice = std::mem::take(&mut world.nodes[2].outbox);
    world.engine.release(world.now, lease, Reporting::Unawaited);
    world.carry();
    world.feed(2, &notice);
    assert_eq!(world.engine.leases().releasing(), 1);
    world.settle();
    assert_eq!(world.held_by(token), [0; 0]);
}

/// Node 2 has the token from a repair, and fails the command that removes the stored offer.
#[test]
fn token_that_its_own_release_has_granted_is_released_again() {
    let (mut world, token) = offered();
    grant_on(&mut world, &[0, 1]);
    let lease = world.granted().lease;
    let repaired = world.nodes[0].keys[KEY].clone();
    world.nodes[2].keys.insert(KEY.into(), repaired);
    world.nodes[2].instead =
        Some(Box::new(|command| queue_call(command).map(|_| b"-ERR no\r\n".into())));
    world.engine.release(world.now, lease, Reporting::Unawaited);
    world.carry();
    world.settle();
    assert_eq!(world.held_by(token), [0; 0]);
}

/// The previous holder's release reaches node 0 after the new holder's first extension.
#[test]
fn grant_after_a_refused_extension_is_not_reported_as_a_vote() {
    let (mut world, token) = offered();
    grant_on(&mut world, &[1, 2]);
    let lease = world.granted().lease;
    world.extended_by_all(lease).unwrap();
    grant_on(&mut world, &[0]);
    assert_eq!(world.held_by(token), [0, 1, 2]);
    let (claim, extension) = world.engine.votes(world.now, lease).unwrap();
    assert_eq!((extension.unwrap().refused(), claim.granted()), (1, 2));
}

/// A command that was lost with the connection could store the old token after the node has
/// granted it, and the node would grant it again.
#[test]
fn token_is_not_offered_again_after_a_reconnect() {
    let (mut world, token) = offered();
    let ticket = world.entries(0)[0].0;
    world.cut(0);
    // The server has ended the old connection without running any more of its commands.
    world.nodes[0].inbox.clear();
    world.live(secs(1));
    let calls: Vec<_> = world.take_logs().concat().iter().filter_map(queue_call).collect();
    assert!(calls.iter().filter_map(|call| call.waiter()).all(|it| it.token != Some(token)));
    for node in 0..3 {
        let [(kept, Some(new))] = world.entries(node)[..] else { panic!("node {node}") };
        assert_eq!((kept, new == token), (ticket, false));
    }
}

#[test]
fn grants_that_were_lost_with_the_connections_are_released() {
    let (mut world, token) = offered();
    (0..3).for_each(|node| world.release_as_other(node));
    assert_eq!(world.held_by(token), [0, 1, 2]);
    (0..3).for_each(|node| world.cut(node));
    world.live(secs(1));
    let grant = world.granted();
    assert_ne!(grant.token, token);
    assert_eq!(world.held_by(token), [0; 0]);
}

/// The engine remembers only when the last two rounds were sent.
#[test]
fn grant_of_a_forgotten_round_is_released_at_once() {
    let (mut world, token) = offered();
    world.release_as_other(0);
    for _ in 0..2 {
        refresh(&mut world, &[1, 2]);
        (1..3).for_each(|node| world.answer(node));
    }
    assert_eq!(world.held_by(token), [0]);
    world.settle();
    assert_eq!(world.held_by(token), [0; 0]);
    grant_on(&mut world, &[1]);
    world.live(ms(20));
    assert_ne!(world.granted().token, token);
}

/// If the grant counted, the delayed repair would restore the key on a node that votes, although
/// another client could have had the lock in between.
#[test]
fn grant_does_not_count_while_a_repair_is_in_flight() {
    let repairs = |settings: &mut Settings| settings.repair = true;
    let mut world = World::with_settings(World::greetings(3), repairs).connected();
    world.nodes[2].scripts.extend([Script::Repair, Script::Extend].map(|it| it.digest().to_vec()));
    offer(&mut world, Spec { fencing: Fencing::Confirmed, ..kept("r", None) });
    grant_on(&mut world, &[0, 1]);
    world.settle();
    let grant = world.granted();
    world.live_on(&[0, 1], ms(20));
    assert!(!world.nodes[2].inbox.is_empty(), "no repair was sent");
    grant_on(&mut world, &[2]);
    assert_eq!(world.held_by(grant.token), [0, 1, 2]);
    world.live_on(&[0, 1], ms(20));
    (1..3).for_each(|node| world.delete(node, "r"));
    world.answer(2);
    assert_eq!(world.held_by(grant.token), [0, 2], "the repair has restored the key");
    world.live(2 * TTL);
    assert!(world.lost(grant.lease).is_some(), "an extension has counted node 2");
}

/// Node 2 has the lock, but its grant never arrived. Only node 1 really denies the extension.
#[test]
fn node_whose_grant_was_missed_does_not_deny_the_lock() {
    let (mut world, token) = offered();
    grant_on(&mut world, &[0, 1]);
    let lease = world.granted().lease;
    world.release_as_other(2);
    world.nodes[2].outbox.clear();
    world.delete(1, "r");
    assert_eq!(world.held_by(token), [0, 2]);
    assert!(world.extended_by_all(lease).is_err());
    assert_eq!(world.lost(lease), None);
}

/// A replica relays the messages that its master publishes.
#[test]
fn relayed_grant_is_not_a_second_vote() {
    let mut world = World::new(3);
    world.nodes[1].instead = Some(Box::new(|command| {
        queue_call(command)?.waiter().map(|_| b"-ERR this server cannot write\r\n".into())
    }));
    offer(&mut world, watched("r"));
    world.release_as_other(0);
    let pushes = world.nodes[0].outbox.clone();
    world.deliver(0);
    world.feed(1, &pushes);
    assert!(world.events.is_empty(), "{:?}", world.events);
}

#[test]
fn node_that_rejects_a_join_as_a_replica_is_disconnected() {
    let (mut world, _) = offered();
    world.nodes[1].instead = Some(Box::new(|command| {
        queue_call(command).map(|_| b"-READONLY You can't write against a replica\r\n".into())
    }));
    refresh(&mut world, &[0, 1, 2]);
    world.answer(1);
    assert_eq!(world.ready(), 2);
}

/// The last attempt is postponed by congestion. The offer is then granted, and room for the attempt
/// appears during the confirmation round.
#[test]
fn grant_replaces_a_deferred_attempt() {
    let narrow = |settings: &mut Settings| {
        settings.send_window = SendWindow { bytes_per_ms: 1, bytes_min: 2000, bytes_max: 2000 };
    };
    let world = World::with_settings(World::greetings(3), narrow).connected();
    let mut world = set_to(&[1, 2, 3], world);
    let deadline = Some(world.now.after(ms(200)));
    let (_, token) = offer(&mut world, Spec { deadline, fencing: Fencing::Confirmed, ..spec("r") });
    world.live(ms(149));
    world.acquire(spec(&"o".repeat(3000)));
    world.pass(ms(1));
    assert_eq!(world.engine.counts().attempts, 2, "the last attempt is deferred");
    (0..3).for_each(|node| world.release_as_other(node));
    (0..2).for_each(|node| world.answer(node));
    assert_eq!(world.engine.counts().attempts, 3, "the grant is the only further attempt");
    world.settle();
    let [Event::Acquired { .. }, Event::Acquired { grant, .. }] = &world.events[..] else {
        panic!("{:?}", world.events)
    };
    assert_eq!(grant.token, token);
}

/// Lets nodes 0 and 1 grant a lock, and node 2 after `release` has ended it.
#[track_caller]
fn assert_late_grant_is_released(release: impl FnOnce(&mut World, Grant)) {
    let (mut world, token) = offered();
    let queues = world.nodes[2].queues();
    grant_on(&mut world, &[0, 1]);
    let grant = world.granted();
    release(&mut world, grant);
    world.settle();
    // Restoring the queue stands for an offer that a closed connection delivers late.
    world.nodes[2].set_queues(queues);
    grant_on(&mut world, &[2]);
    assert_eq!(world.held_by(token), [2]);
    world.settle();
    assert_eq!(world.held_by(token), [0; 0]);
}

#[test]
fn late_grant_of_a_lost_lock_is_released() {
    assert_late_grant_is_released(|world, Grant { lease, kind, token, .. }| {
        (0..2).for_each(|node| world.delete(node, "r"));
        world.extended_by_all(lease).unwrap_err();
        let (node_timeout, min_hold) = (ms(50), None);
        let owner = Ownership { kind, resource: b"r", token, node_timeout, min_hold };
        world.engine.release_owned(world.now, lease, owner, Reporting::Unawaited);
        world.carry();
    });
}

#[test]
fn late_grant_of_a_detached_and_adopted_lock_is_released() {
    assert_late_grant_is_released(|world, Grant { lease, token, .. }| {
        world.engine.detach(world.now, lease);
        let adopted = world.acquired_by(Spec { token: Some(token), ..watched("r") });
        world.release(adopted.lease);
    });
}

/// The date in a labelled lock's token would otherwise be the start of its wait.
#[test]
fn only_a_waiter_with_a_label_replaces_its_token_as_it_ages() {
    let date = |token: Token| u64::from_str_radix(&token.as_str()[26..34], 16).unwrap();
    for label in ["", "ann"] {
        let world = World::with_settings(World::greetings(3), |it| it.label = label.into());
        let mut world = world.connected();
        let (_, first) = offer(&mut world, watched("r"));
        let (ticket, mut tokens) = (world.entries(0)[0].0, vec![first]);
        for _ in 0..100 {
            world.live(secs(1));
            assert_eq!(world.entries(0)[0].0, ticket, "the waiter keeps its rank");
            tokens.push(world.entries(0)[0].1.unwrap());
        }
        tokens.dedup();
        grant_on(&mut world, &[0, 1, 2]);
        world.live(ms(10));
        let granted = world.granted().token;
        if label.is_empty() {
            assert_eq!(tokens, [granted]);
        } else {
            assert!((90..=101).contains(&(date(granted) - date(first))), "{first} {granted}");
            assert!(tokens.len() <= 11, "{tokens:?}");
        }
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}
