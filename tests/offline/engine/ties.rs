//! Tries whose votes are split. Node 0 has the lowest run ID, so it is the arbiter.

use std::time::Duration;

use quorlock::internal::{kind::LockKind, request::Spec};
use test_support::world::{KEY, NODE_TIMEOUT, Rival, TTL, World, kept, ms, secs, spec, votes};

/// Returns a world whose nodes have `values` in the lock's key. An empty value is a free node.
fn occupied(values: &[&str]) -> World {
    occupy(World::new(values.len()), values)
}

fn occupy(mut world: World, values: &[&str]) -> World {
    let end = world.now.after(secs(600));
    for (node, value) in world.nodes.iter_mut().zip(values).filter(|it| !it.1.is_empty()) {
        node.keys.insert(KEY.into(), (value.as_bytes().into(), end));
    }
    world
}

/// Lets `nodes` answer once, a millisecond later. Returns `true` if they had any commands.
fn round_trip(world: &mut World, nodes: &[usize]) -> bool {
    let is_used = nodes.iter().any(|node| !world.nodes[*node].inbox.is_empty());
    nodes.iter().for_each(|node| world.serve(*node));
    world.pass(ms(1));
    nodes.iter().for_each(|node| world.deliver(*node));
    is_used
}

/// Runs until the request ends, and returns its further round trips and their time.
fn finish(world: &mut World, nodes: &[usize]) -> (usize, Duration) {
    let (start, mut count) = (world.now, 0);
    while world.events.is_empty() {
        count += usize::from(round_trip(world, nodes));
        assert!(world.now.since(start) < secs(5), "the request does not end");
    }
    (count, world.now.since(start))
}

#[test]
fn leader_keeps_its_node_and_wins_with_the_validity_of_its_first_round() {
    let mut world = occupied(&["", "b", "c"]);
    let untied = world.acquired("other").valid_until;
    world.acquire(spec("r"));
    round_trip(&mut world, &[0, 1, 2]);
    world.release_as_other(1);
    assert_eq!(finish(&mut world, &[0, 1, 2]).0, 1);
    let grant = world.granted();
    assert_eq!((world.held_by(grant.token), grant.valid_until), (vec![0, 1], untied));
    assert_eq!(world.engine.counts().contended, 0);
    world.extended_by_all(grant.lease).unwrap();
}

#[test]
fn try_that_the_arbiter_refuses_fails_in_one_round_trip() {
    for values in [["a", "", "c"], ["a", "b", "c"], ["a", "a", ""]] {
        let mut world = occupied(&values);
        world.acquire(spec("r"));
        assert_eq!(finish(&mut world, &[0, 1, 2]), (1, ms(1)));
        assert!(world.not_acquired().is_contended());
    }
}

#[test]
fn arbiter_follows_from_the_run_ids_and_not_from_the_list() {
    let mut world = World::unconnected(3);
    world.nodes.swap(0, 2);
    let mut world = occupy(world.connected(), &["a", "b", ""]);
    world.acquire(spec("r"));
    round_trip(&mut world, &[0, 1, 2]);
    world.release_as_other(0);
    finish(&mut world, &[0, 1, 2]);
    let token = world.granted().token;
    assert_eq!(world.held_by(token), [0, 2]);
}

#[test]
fn holder_on_a_bare_quorum_costs_two_round_trips_even_if_the_arbiter_is_silent() {
    let token = "a".repeat(40);
    let list = |heading: &str, rest: &str| format!("{heading} 1750000900000 1 {token}{rest}");
    for (kind, value) in [
        (LockKind::Exclusive, token.clone()),
        (LockKind::Exclusive, "another library's value".into()),
        (LockKind::Exclusive, list("shared:1\nr", "")),
        (LockKind::Exclusive, list("shared:1\nw", "")),
        (LockKind::Exclusive, format!("permits:1\np 0 600000 {token} limit 5")),
        (LockKind::Shared, token.clone()),
        (LockKind::Permit, list("permits:1\np", " limit 1")),
    ] {
        for nodes in [&[0, 1, 2][..], &[1, 2]] {
            let mut world = occupied(&["", &value, &value]);
            world.acquire(Spec { kind, max_holders: 1, ..spec("r") });
            assert_eq!(finish(&mut world, nodes), (2, ms(2)), "{kind:?} beside {value}");
            assert!(world.not_acquired().is_contended());
            world.settle();
            assert_eq!(world.holders("r")[0], None);
        }
    }
}

/// The leader's token sorts after the first pair of values, and before the second.
#[test]
fn keys_of_crashed_rivals_cost_five_round_trips_and_a_lower_token_outlasts_the_other() {
    for (values, timeouts) in [(["", "!", "#"], 2), (["", "yyyyyyyy", "zzzzzzzz"], 3)] {
        let mut world = occupied(&values);
        world.acquire(spec("r"));
        assert_eq!(finish(&mut world, &[0, 1, 2]), (5, NODE_TIMEOUT * timeouts + ms(2)));
        assert_eq!(
            votes(world.not_acquired().attempt().unwrap()),
            ["granted", "refused", "refused"]
        );
        world.settle();
        assert_eq!((world.holders("r")[0].clone(), world.entries(1)), (None, vec![]));
    }
}

#[test]
fn released_node_is_reserved_for_the_leader_until_it_wins_or_is_cancelled() {
    for is_cancelled in [false, true] {
        let mut world = occupied(&["", "b", "c"]);
        let id = world.acquire(spec("r"));
        world.live(ms(5));
        world.release_as_other(1);
        world.settle();
        assert!(world.holders("r")[1].as_ref().unwrap().starts_with("shared:1\nw "));
        if is_cancelled {
            world.engine.cancel(world.now, id);
            world.carry();
        }
        world.live(ms(20));
        let token = (!is_cancelled).then(|| world.granted().token.to_string());
        assert_eq!(world.holders("r"), [token.clone(), token, Some("c".into())]);
        assert_eq!([1, 2].map(|node| world.entries(node).len()), [0, 0]);
    }
}

/// The younger rival has the ticket of a try.
#[test]
fn leader_gives_way_to_a_waiter_on_its_node_but_not_to_another_try() {
    for kind in [LockKind::Exclusive, LockKind::Shared, LockKind::Permit] {
        for (rival, retries) in [(Rival::older(), 2), (Rival::younger(), 4)] {
            let mut world = occupied(&["", "b", "c"]);
            world.acquire(Spec { kind, max_holders: 1, ..spec("r") });
            round_trip(&mut world, &[0, 1, 2]);
            world.join_as(rival, 0);
            assert_eq!(finish(&mut world, &[0, 1, 2]).0, retries, "{kind:?}");
            assert!(world.not_acquired().is_contended());
            world.settle();
            assert_eq!(world.held_by(rival.token), [0]);
        }
    }
}

#[test]
fn node_that_restarts_during_a_tie_grants_no_retry() {
    let mut world = occupied(&["", "b", "c"]);
    world.acquire(spec("r"));
    world.live(ms(20));
    world.nodes[1].wipe();
    let info = test_support::model::bulk("run_id:new\r\nuptime_in_seconds:0\r\n");
    world.nodes[1].instead = Some(Box::new(move |it| (it[0] == b"INFO").then(|| info.clone())));
    world.cut(1);
    world.live(ms(200));
    assert_eq!(world.not_acquired().attempt().unwrap().granted(), 1);
}

/// The arbiter lists a new holder, and the rival on the other node is slow to withdraw.
#[test]
fn permit_leader_outlasts_a_slow_rival_beside_a_new_holder() {
    let mut world = World::new(3);
    world.live(secs(1));
    let since = world.now.as_nanos() / 1_000_000;
    let list =
        |token: &str| format!("permits:1\np 1750000900000 {since} {} limit 2", token.repeat(40));
    let mut world = occupy(world, &[&list("a"), &list("b"), "c"]);
    world.acquire(Spec { kind: LockKind::Permit, max_holders: 2, ..spec("r") });
    world.live(ms(30));
    let (value, _) = world.nodes[1].keys.get_mut(KEY).unwrap();
    let lines = value.split(|byte| *byte == b'\n').filter(|it| !it.ends_with(b"bbbbbbbb limit 2"));
    *value = lines.collect::<Vec<_>>().join(&b'\n');
    finish(&mut world, &[0, 1, 2]);
    assert_eq!(world.granted().kind, LockKind::Permit);
}

/// Both permits are held, each on another quorum, and all nodes but one have room.
#[test]
fn try_does_not_wait_for_permits_that_are_held_on_different_nodes() {
    let [a, b] =
        ["a", "b"].map(|token| format!("\np 1750000900000 1 {} limit 2", token.repeat(40)));
    let mut lists = [a.clone(), b.clone(), a + &b].map(|lines| format!("permits:1{lines}"));
    for _ in 0..3 {
        let mut world = World::new(3);
        world.live(secs(1));
        let mut world = occupy(world, &lists.each_ref().map(String::as_str));
        world.acquire(Spec { kind: LockKind::Permit, max_holders: 2, ..spec("r") });
        assert_eq!(finish(&mut world, &[0, 1, 2]), (2, ms(2)), "{lists:?}");
        assert!(world.not_acquired().is_contended());
        lists.rotate_left(1);
    }
}

#[test]
fn exclusive_try_does_not_wait_for_a_permit_that_leaves_others_free() {
    let list = format!("permits:1\np 1750000900000 1 {} limit 5", "a".repeat(40));
    let mut world = occupied(&["", &list, &list]);
    world.acquire(spec("r"));
    assert_eq!(finish(&mut world, &[0, 1, 2]), (3, ms(4)));
    assert!(world.not_acquired().is_contended());
}

fn repairing() -> World {
    World::with_settings(World::greetings(3), |settings| settings.repair = true).connected()
}

/// A doubling backoff would next repair after 128 ms.
#[test]
fn permit_takes_the_arbiter_soon_after_a_beaten_leader_has_left() {
    let mut world = occupy(repairing(), &["a", "", ""]);
    world.acquire(Spec { kind: LockKind::Permit, max_holders: 2, ..kept("r", None) });
    world.live(ms(70));
    world.release_as_other(0);
    world.live(ms(5));
    assert!(world.holders("r")[0].as_ref().is_some_and(|it| it.starts_with("permits:1")));
}

#[test]
fn time_in_a_tie_does_not_slow_the_repairs_of_its_winner() {
    let mut world = occupy(repairing(), &["", "b", "c"]);
    world.acquire(kept("r", None));
    world.live(ms(30));
    world.release_as_other(1);
    finish(&mut world, &[0, 1, 2]);
    let token = world.granted().token;
    world.live(ms(1));
    world.release_as_other(2);
    world.live(ms(5));
    assert_eq!(world.held_by(token), [0, 1, 2]);
}

#[test]
fn refusal_counts_towards_a_loss_if_the_retry_is_never_answered() {
    let mut world = occupied(&["", "b", "c"]);
    world.acquire(kept("r", None));
    round_trip(&mut world, &[0, 1, 2]);
    world.release_as_other(1);
    finish(&mut world, &[0, 1]);
    let lease = world.granted().lease;
    world.delete(0, "r");
    world.live_on(&[0, 1], TTL / 3);
    assert!(world.engine.valid_until(lease) <= world.now);
}

#[test]
fn wrong_reply_to_a_leaders_queue_read_is_a_protocol_error() {
    let mut world = occupied(&["", "b", "c"]);
    world.nodes[0].instead = Some(Box::new(|command| {
        let reads_queue = command[0] == b"GETRANGE" && command[1] == b"lock:r:wait-queue";
        reads_queue.then(|| b":1\r\n".into())
    }));
    world.acquire(spec("r"));
    world.live(ms(1));
    assert_eq!(world.engine.counts().protocol_errors, 1);
}

/// An undisturbed tie against these values takes two node timeouts.
#[test]
fn interrupted_tie_gets_only_its_remaining_retries() {
    let mut world = occupied(&["", "!", "#"]);
    let start = world.now;
    world.acquire(spec("r"));
    world.live(NODE_TIMEOUT / 4 - ms(1));
    world.pass(ms(1));
    assert!(!world.nodes[1].inbox.is_empty(), "the third retry should be in flight");
    for node in [1, 2] {
        world.nodes[node].inbox.clear();
        world.cut(node);
    }
    finish(&mut world, &[0, 1, 2]);
    assert!(world.not_acquired().is_contended());
    assert_eq!(world.engine.counts().attempts, 2);
    let elapsed = world.now.since(start);
    assert!(elapsed <= 2 * NODE_TIMEOUT + ms(5), "{elapsed:?}");
}

/// Otherwise its permit and its queue entry fill the node, and two leaders can block each other.
#[test]
fn permit_leader_leaves_the_queue_of_a_node_that_has_granted_it() {
    let mut world = occupied(&["", "b", "c", "d", "e"]);
    world.acquire(Spec { kind: LockKind::Permit, max_holders: 2, ..spec("r") });
    world.live(ms(5));
    assert_eq!(world.entries(1).len(), 1);
    world.release_as_other(1);
    world.live(ms(20));
    assert!(world.holders("r")[1].as_ref().unwrap().contains("\np "));
    assert!(world.events.is_empty(), "the tie should still be open");
    assert_eq!([1, 2].map(|node| world.entries(node).len()), [0, 1]);
}

/// The third retry completes a quorum, but two rivals prevent the confirmation. The leader's queue
/// entries keep further tries out of the holder lists until its last retry.
#[test]
fn permit_leader_joins_the_queues_while_it_waits_to_confirm() {
    let mut world = World::new(3);
    world.live(secs(1));
    let since = world.now.as_nanos() / 1_000_000;
    let list =
        |token: &str| format!("permits:1\np 1750000900000 {since} {} limit 2", token.repeat(40));
    let mut world = occupy(world, &[&list("a"), "b", "c"]);
    world.acquire(Spec { kind: LockKind::Permit, max_holders: 2, ..spec("r") });
    world.live(ms(5));
    assert_eq!(world.entries(0), []);

    let mut world = occupy(world, &["", &list("b"), ""]);
    world.live(ms(20));
    assert!(world.events.is_empty(), "the tie should still be open");
    for node in [0, 1] {
        assert_eq!(world.holders("r")[node].as_ref().unwrap().matches("\np ").count(), 2);
        assert_eq!(world.entries(node).len(), 1, "node {node}");
    }
}
