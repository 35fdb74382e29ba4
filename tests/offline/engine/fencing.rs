//! Fencing tokens: which replies produce one, and which nodes count for later extensions.

use std::time::Duration;

use quorlock::{
    AcquireError, ExtendError, Fencing, NodeError, Vote,
    internal::{
        engine::{Event, Grant},
        request::Spec,
        script::Script,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, spec};

const COUNTER: &[u8] = b"lock:r:fencing-counter";

pub(super) fn fenced(fencing: Fencing) -> Spec<'static> {
    Spec { fencing, ..spec("r") }
}

/// Returns a world with one node per entry of `counts`, which is that node's fencing counter.
pub(super) fn counting(counts: &[i64]) -> World {
    set_to(counts, World::new(counts.len()))
}

pub(super) fn set_to(counts: &[i64], mut world: World) -> World {
    for (node, count) in world.nodes.iter_mut().zip(counts) {
        node.set_counter(COUNTER, *count);
    }
    world
}

pub(super) fn counts(world: &World) -> Vec<i64> {
    world.nodes.iter().map(|node| node.count(COUNTER)).collect()
}

/// Acquires a fenced lock through nodes 0 and 1. Node 2 has not executed its command yet.
pub(super) fn confirmed_by_two(world: &mut World) -> Grant {
    world.acquire(fenced(Fencing::Confirmed));
    for node in [0, 1, 0, 1] {
        world.answer(node);
    }
    world.granted()
}

fn token(grant: &Grant) -> u64 {
    grant.fencing_token.unwrap().get()
}

/// Returns the number of commands that each node has run, and clears the logs.
pub(super) fn commands(world: &mut World) -> Vec<usize> {
    world.take_logs().iter().map(Vec::len).collect()
}

#[test]
fn first_quorum_confirms_its_highest_count() {
    let mut world = counting(&[4, 6, 9, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    for node in [0, 1, 3] {
        world.answer(node);
    }
    assert!(world.events.is_empty(), "not before the second round");
    world.settle();
    let grant = world.granted();
    assert_eq!(token(&grant), 7);
    assert_eq!(commands(&mut world), [2, 2, 1, 2, 1], "only who had granted it by then");
    assert_eq!(counts(&world), [7, 7, 10, 7, 1]);
}

#[test]
fn fencing_tokens_increase() {
    let mut world = counting(&[0, 0, 0]);
    let mut last = 0;
    for fencing in [Fencing::Confirmed, Fencing::OneRoundTrip, Fencing::Confirmed] {
        let grant = world.acquired_by(fenced(fencing));
        assert!(token(&grant) > last);
        last = token(&grant);
        world.release(grant.lease);
        world.settle();
        world.events.clear();
    }
}

#[test]
fn unfenced_lock_has_no_token_and_leaves_counters_unchanged() {
    let mut world = counting(&[3, 3, 3]);
    let grant = world.acquired("r");
    assert_eq!(grant.fencing_token, None);
    assert_eq!(counts(&world), [3, 3, 3]);
}

#[test]
fn one_round_trip_suffices_if_counters_agree() {
    let mut world = counting(&[5, 5, 5]);
    world.acquire(fenced(Fencing::OneRoundTrip));
    world.answer(0);
    world.answer(1);
    assert_eq!(token(&world.granted()), 6);
    world.settle();
    assert_eq!(commands(&mut world), [1, 1, 1]);
}

#[test]
fn one_round_trip_mode_confirms_if_counters_differ() {
    let mut world = counting(&[5, 8, 5]);
    world.acquire(fenced(Fencing::OneRoundTrip));
    world.answer(0);
    world.answer(1);
    assert!(world.events.is_empty());
    world.settle();
    assert_eq!(token(&world.granted()), 9);
    assert_eq!(counts(&world), [9, 9, 9]);
}

/// A counter above the proposed token means that the node has counted another attempt in between.
#[test]
fn count_above_the_proposal_does_not_confirm_it() {
    let mut world = counting(&[0, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    world.answer(0);
    world.answer(1);
    world.serve(2);
    world.nodes[1].set_counter(COUNTER, 7);
    world.answer(0);
    world.answer(1);
    assert!(world.events.is_empty(), "one of three has confirmed it");
    world.deliver(2);
    world.settle();
    let grant = world.granted();
    assert_eq!(token(&grant), 1, "confirmed in another round, by the others");
    let votes: Vec<_> = grant.attempt.votes().map(|(_, vote)| vote.to_string()).collect();
    assert_eq!(votes, ["granted", "refused", "granted"]);
}

#[test]
fn late_grant_replaces_a_node_that_fails_between_rounds() {
    let mut world = counting(&[0, 3, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    world.answer(0);
    world.answer(1);
    world.nodes[1].up = false;
    world.cut(1);
    world.answer(0);
    assert!(world.events.is_empty(), "node 2 may yet grant it");
    world.settle();
    let grant = world.granted();
    assert_eq!(token(&grant), 4, "node 0 was raised to that in the first");
    assert!(matches!(grant.attempt.votes().nth(1), Some((_, Vote::Unknown(NodeError::Closed)))));
    assert_eq!(world.engine.leases().releasing(), 0);
}

/// Replies to an earlier confirmation round carry a lower count, but still show that the node holds
/// the lock.
#[test]
fn late_replies_to_an_earlier_round_are_not_denials() {
    let mut world = counting(&[0, 0, 0, 6, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    for node in [0, 1, 2] {
        world.answer(node);
    }
    world.serve(0);
    world.serve(1);
    world.nodes[2].up = false;
    world.cut(2);
    world.answer(3);
    world.settle();
    let grant = world.granted();
    assert_eq!(token(&grant), 7, "of the second round, of nodes 0, 1 and 3");
    world.extended_by_all(grant.lease).unwrap();
    assert!(world.events.is_empty(), "{:?}", world.events);
}

#[test]
fn node_that_denied_the_lock_is_excluded_from_later_rounds() {
    let mut world = counting(&[0, 0, 0, 6, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    for node in [0, 1, 2] {
        world.answer(node);
    }
    let keys = std::mem::take(&mut world.nodes[0].keys);
    world.serve(0);
    world.nodes[0].keys = keys;
    world.nodes[2].up = false;
    world.cut(2);
    world.answer(3);
    world.settle();
    let grant = world.granted();
    assert_eq!(token(&grant), 7, "of the third round, of nodes 1, 3 and 4");
    assert!(matches!(grant.attempt.votes().next(), Some((_, Vote::Refused))));
}

#[test]
fn attempt_fails_and_is_released_if_keys_vanish_before_confirmation() {
    let mut world = counting(&[0, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    world.answer(0);
    world.answer(1);
    for node in [0, 1] {
        world.nodes[node].delete_locks();
    }
    world.settle();
    match world.events.remove(0) {
        Event::NotAcquired { error: AcquireError::Contended(attempt), .. } => {
            assert_eq!(attempt.refused(), 2);
        }
        event => panic!("{event:?}"),
    }
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None], "also where the late one granted it");
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn a_node_that_falls_silent_between_the_rounds_is_not_waited_for() {
    let mut world = counting(&[0, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    world.pass(ms(3));
    for node in [0, 1, 2, 0] {
        world.answer(node);
    }
    world.pass(ms(6) - Duration::from_nanos(1));
    assert_eq!(commands(&mut world), [2, 1, 1], "for as long again as the first took, and again");
    world.pass(Duration::from_nanos(1));
    world.answer(0);
    world.answer(2);
    let grant = world.granted();
    assert_eq!(token(&grant), 1);
    assert_eq!(commands(&mut world), [1, 0, 1]);
    assert_eq!(grant.attempt.elapsed(), ms(9));
}

/// Two of the three nodes in the confirmation round fail, and one late grant is not enough for
/// another round.
#[test]
fn failed_confirmation_waits_for_outstanding_grants() {
    for comes in [true, false] {
        let mut world = counting(&[0; 5]);
        world.acquire(fenced(Fencing::Confirmed));
        for node in [0, 1, 2] {
            world.answer(node);
        }
        for node in [1, 2] {
            world.nodes[node].up = false;
            world.cut(node);
        }
        world.answer(3);
        world.pass(NODE_TIMEOUT / 2);
        assert!(world.events.is_empty(), "{:?}", world.events);
        if comes {
            world.settle();
            assert_eq!(token(&world.granted()), 1);
        } else {
            world.pass(NODE_TIMEOUT / 2);
            assert!(matches!(world.events.remove(0), Event::NotAcquired { .. }));
        }
    }
}

#[test]
fn confirmation_rounds_share_the_deadline_of_the_first() {
    let mut world = counting(&[0, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    for node in [0, 1, 2] {
        world.answer(node);
    }
    // The token is proposed again to all three nodes, and none replies.
    world.pass(NODE_TIMEOUT - ms(1));
    assert!(world.events.is_empty());
    world.pass(ms(1));
    assert!(matches!(world.events.remove(0), Event::NotAcquired { .. }));
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn unanswered_confirmation_times_out() {
    let mut world = counting(&[0, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    for node in 0..3 {
        world.serve(node);
    }
    world.pass(ms(20));
    world.deliver(0);
    world.deliver(1);
    world.pass(NODE_TIMEOUT - ms(1));
    assert!(world.events.is_empty());
    world.pass(ms(1));
    match world.events.remove(0) {
        Event::NotAcquired { error: AcquireError::NoQuorum(attempt), .. } => {
            let silent = |vote: &Vote| matches!(vote, Vote::Unknown(NodeError::Timeout));
            assert_eq!(attempt.votes().filter(|(_, vote)| silent(vote)).count(), 3);
        }
        event => panic!("{event:?}"),
    }
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn validity_is_counted_from_before_the_first_round() {
    let mut world = counting(&[0, 0, 0]);
    let started = world.now;
    world.acquire(fenced(Fencing::Confirmed));
    world.pass(ms(30));
    for node in 0..3 {
        world.answer(node);
    }
    world.pass(ms(30));
    world.settle();
    assert_eq!(world.granted().valid_until.since(started), TTL - ms(102));
}

#[test]
fn cancel_between_rounds_leaves_no_keys() {
    let mut world = counting(&[0, 0, 0]);
    let request = world.acquire(fenced(Fencing::Confirmed));
    world.answer(0);
    world.answer(1);
    world.engine.cancel(world.now, request);
    world.carry();
    world.settle();
    assert!(world.events.is_empty(), "{:?}", world.events);
    assert_eq!(world.holders("r"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn grant_for_another_token_closes_the_connection() {
    let mut world = counting(&[0, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    world.feed(0, b"$14\r\nset 5 00000000\r\n");
    assert_eq!(world.engine.counts().protocol_errors, 1);
    assert_eq!(world.ready(), 2);
}

#[test]
fn refusal_for_another_token_closes_the_connection() {
    let mut world = counting(&[0, 0, 0]);
    world.acquire(fenced(Fencing::Confirmed));
    world.feed(0, b"$14\r\ntaken 00000000\r\n");
    world.answer(1);
    world.answer(2);
    world.feed(1, b"$13\r\ngone 00000000\r\n");
    assert_eq!(world.engine.counts().protocol_errors, 2);
    assert_eq!(world.ready(), 1);
}

#[test]
fn malformed_fenced_reply_closes_the_connection() {
    for reply in ["+OK", "_", ":1", "set", "set 0 ID", "set x ID", "set +5 ID", "set 5 IDx"]
        .into_iter()
        .chain([
            "set 9007199254740992 ID",
            "set 5 ID ID",
            "taken",
            "taken IDx",
            "gone ID",
            "gone 1 ID",
        ])
    {
        let mut world = counting(&[0, 0, 0]);
        world.acquire(fenced(Fencing::Confirmed));
        world.serve(1);
        let id = &world.holders("r")[1].clone().unwrap()[..8];
        let reply = reply.replace("ID", id);
        let bulk = format!("${}\r\n{reply}\r\n", reply.len());
        let is_text = reply.starts_with(char::is_alphabetic);
        world.feed(0, if is_text { bulk } else { reply.clone() + "\r\n" }.as_bytes());
        assert_eq!(world.engine.counts().protocol_errors, 1, "{reply}");
    }
}

#[test]
fn scripts_that_were_flushed_are_sent_again() {
    let mut world = counting(&[0, 0, 0]);
    world.nodes.iter_mut().for_each(|node| node.scripts.clear());
    world.acquire(fenced(Fencing::Confirmed));
    world.settle();
    assert_eq!(token(&world.granted()), 1);
}

/// A node that grants the lock after the token was issued may have had a later holder in between.
#[test]
fn a_late_node_counts_for_extensions_only_after_one_by_the_others() {
    let mut world = counting(&[0, 0, 0]);
    let grant = confirmed_by_two(&mut world);
    world.settle();
    world.take_logs();
    let Err(ExtendError::NoQuorum { attempt, .. }) = world.extended_by(grant.lease, &[0, 2]) else {
        panic!()
    };
    assert!(matches!(attempt.votes().nth(2), Some((_, Vote::Failed(NodeError::Joining)))));
    world.settle();

    world.extended_by_all(grant.lease).unwrap();

    world.extended_by(grant.lease, &[0, 2]).unwrap();
}

/// The extension overtakes an acquire that is resent after `NOSCRIPT`, so the node correctly denies
/// the lock before it grants it.
#[test]
fn node_that_grants_after_denying_receives_no_extensions() {
    let mut world = counting(&[0, 0, 0]);
    world.nodes[2].scripts.remove(Script::Acquire.digest().as_slice());
    let grant = confirmed_by_two(&mut world);
    world.serve(2);
    world.extend(grant.lease, TTL).unwrap();
    for node in [0, 1, 2] {
        world.answer(node);
    }
    world.extended().unwrap();
    world.take_logs();
    for late in [true, false] {
        world.extended_by_all(grant.lease).unwrap();
        assert_eq!(commands(&mut world), [1, 1, usize::from(late)], "the script, and no more");
        assert_eq!(world.holders("r")[2], Some(grant.token.to_string()), "it grants it late");
    }
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn the_token_stays_the_same_when_the_lock_is_extended() {
    let mut world = counting(&[0, 0, 0]);
    let grant = world.acquired_by(fenced(Fencing::Confirmed));
    world.extended_by_all(grant.lease).unwrap();
    assert_eq!(counts(&world), [1, 1, 1]);
}
