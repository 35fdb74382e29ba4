//! Offers of readers and permit requests, which the queue grants into a holder list.

use std::time::Duration;

use quorlock::{
    Token,
    internal::{
        engine::Reporting,
        kind::{LockKind, Sharing},
        queue::{CALL, Call, Entry, Operation, Ticket},
        request::Spec,
        script::Script,
    },
};
use test_support::world::{KEY, RECHECK, Rival, World, ms, queue_call, secs, watched};

use super::{
    offers::{grant_on, offer},
    patient, world_with,
};

fn listed(kind: LockKind) -> Spec<'static> {
    Spec { kind, max_holders: 2, ..watched("r") }
}

fn lists(world: &World, node: usize, token: Token) -> bool {
    world.holders("r")[node].as_ref().is_some_and(|value| value.contains(token.as_str()))
}

#[test]
fn reader_and_lone_permit_need_no_command() {
    for kind in [LockKind::Shared, LockKind::Permit] {
        let mut world = World::new(3);
        let (_, token) = offer(&mut world, listed(kind));
        grant_on(&mut world, &[0, 1]);
        let grant = world.granted();
        assert_eq!((grant.token, grant.kind), (token, kind));
        assert!(world.nodes.iter().all(|node| node.inbox.is_empty()), "{kind:?}");
        grant_on(&mut world, &[2]);
        world.extended_by(grant.lease, &[1, 2]).expect("the late grant counts");
    }
}

#[test]
fn permit_beside_another_holder_is_confirmed_unless_one_node_has_counted() {
    for (nodes, confirmations) in [(3, 1), (1, 0)] {
        let (mut world, spec) = (World::new(nodes), listed(LockKind::Permit));
        let [first, _] = [(); 2].map(|()| world.acquired_by(spec));
        world.acquire(Spec { deadline: patient(&world).deadline, ..spec });
        world.live(Duration::ZERO);
        world.take_logs();
        world.engine.forbid_reuse(first.lease);
        world.engine.release(world.now, first.lease, Reporting::Unawaited);
        world.carry();
        world.live(Duration::ZERO);
        assert!(world.granted().is_queue_grant);
        let log = world.nodes[0].take_log();
        let calls = |script| log.iter().filter(|it| Script::named(&it[1]) == Some(script)).count();
        assert_eq!([Script::Permit, Script::ExtendPermit].map(calls), [0, confirmations]);
    }
}

/// A node calls an entry only once, so it must not take back a call that it still records.
#[test]
fn call_that_a_writer_interrupts_is_repeated_at_its_release() {
    for kind in [LockKind::Shared, LockKind::Permit] {
        let entry =
            Entry { sharing: kind.sharing(), max_holders: 2, queue_ttl: secs(60), label: "" };
        let operation = Operation::Join(entry, None);
        let peer = Call { key: KEY, ticket: Ticket::new(2, 2, 0), operation };
        let mut world = World::new(3);
        offer(&mut world, listed(kind));
        // The waiter misses its call, so the nodes drop its entry and its offer.
        world.live(secs(1));
        (0..3).for_each(|node| world.release_as_other(node));
        world.pass(2 * CALL);
        (0..3).for_each(|node| world.release_as_other(node));
        (0..3).for_each(|node| world.deliver(node));
        world.pass(Duration::ZERO);
        // It joins again and is called behind a peer, but an older writer then gets the lock.
        for node in 0..3 {
            world.nodes[node].subscribe_other(peer.ticket.locker);
            world.nodes[node].call_as_other(world.now, peer);
            world.serve(node);
            world.join_as(Rival::older(), node);
        }
        assert_eq!(world.held_by(Rival::older().token), [0, 1, 2]);
        world.live(ms(10));
        (0..3).for_each(|node| world.release_as_other(node));
        world.live(Duration::ZERO);
        assert_eq!(world.granted().kind, kind);
    }
}

/// Stores a semaphore of three permits on `node`, with a holder for each letter.
fn list_holders(world: &mut World, node: usize, holders: &str) {
    let until = world.now.after(secs(60));
    let ends = until.as_nanos() / 1_000_000 - 1;
    let line = |holder| format!("\np {ends} 0 {} limit 3", String::from(holder).repeat(40));
    let list = holders.chars().fold("permits:1".into(), |list: String, it| list + &line(it));
    world.nodes[node].keys.insert(KEY.into(), (list.into(), until));
}

/// The lock gains room without a notification, as it does when one of several holders expires.
#[test]
fn polling_waiter_finds_room_in_a_list_with_its_recheck() {
    for kind in [LockKind::Shared, LockKind::Permit] {
        let mut world = world_with(3, false);
        let until = world.now.after(secs(60));
        world.taken_until(until);
        world.acquire(Spec { deadline: patient(&world).deadline, ..listed(kind) });
        world.live(RECHECK / 2);
        assert!(world.events.is_empty(), "{kind:?}: {:?}", world.events);
        let heading = if kind == LockKind::Shared { "shared:1\nr" } else { "permits:1\np" };
        let list = format!("{heading} {} 0 {}", until.as_nanos() / 1_000_000 - 1, "c".repeat(40));
        for node in &mut world.nodes {
            node.keys.insert(KEY.into(), (list.clone().into(), until));
        }
        world.live(RECHECK / 2);
        assert_eq!(world.granted().kind, kind);
    }
}

#[test]
fn polling_waiter_tries_a_full_list_at_doubling_intervals() {
    let mut world = world_with(3, false);
    (0..3).for_each(|node| list_holders(&mut world, node, "cde"));
    let deadline = patient(&world).deadline;
    world.acquire(Spec { deadline, max_holders: 3, ..listed(LockKind::Permit) });
    world.live(RECHECK * (1 + 2 + 4));
    assert_eq!(world.engine.stats().attempts, 5, "one attempt follows the start of tracking");
}

/// No notification reports this release, and the key's TTL does not show it.
#[test]
fn polling_waiter_finds_a_permit_that_is_released_just_after_an_attempt() {
    for nodes in [1, 3] {
        for attempts in 1..=2 {
            let mut world = world_with(nodes, false);
            let nodes = 0..nodes;
            nodes.clone().for_each(|node| list_holders(&mut world, node, "cde"));
            let deadline = patient(&world).deadline;
            world.acquire(Spec { deadline, max_holders: 3, ..listed(LockKind::Permit) });
            let start = world.now;
            while world.engine.stats().attempts < attempts {
                nodes.clone().for_each(|node| world.answer(node));
                world.pass(ms(1));
            }
            for node in nodes {
                world.serve(node);
                list_holders(&mut world, node, "cd");
                world.tell(node, "r");
            }
            world.live(ms(250));
            world.granted();
            assert!(world.now.since(start) < secs(1), "after {attempts} attempts");
        }
    }
}

/// Lets time pass, with a round trip in each millisecond.
fn run_for(world: &mut World, millis: u64) {
    for _ in 0..millis {
        world.pass(ms(1));
        (0..3).for_each(|node| world.answer(node));
    }
}

/// Returns a world with a waiter for three permits whose holders each lack another node. Every node
/// has room for the waiter, but its confirmation fails.
fn behind_different_quorums() -> World {
    let mut world = World::new(3);
    for (node, holders) in ["de", "ce", "cd"].into_iter().enumerate() {
        list_holders(&mut world, node, holders);
    }
    let deadline = patient(&world).deadline;
    world.acquire(Spec { deadline, max_holders: 3, ..listed(LockKind::Permit) });
    run_for(&mut world, 100);
    world
}

#[test]
fn waiter_that_is_not_admitted_tries_only_with_its_regular_checks() {
    let mut world = behind_different_quorums();
    let before = world.engine.stats().attempts;
    run_for(&mut world, 3_000);
    let attempts = world.engine.stats().attempts - before;
    assert!(world.events.is_empty() && (6..=10).contains(&attempts), "{attempts} attempts in 3 s");
}

#[test]
fn waiter_that_is_not_admitted_gets_the_next_permit() {
    let (mut world, rival) = (behind_different_quorums(), Rival::younger());
    (0..3).for_each(|node| world.join_for(rival, node, (Sharing::Permits, 3)));
    for (node, holders) in [(1, "e"), (2, "d")] {
        list_holders(&mut world, node, holders);
        let call = Call { key: KEY, ticket: Ticket::NONE, operation: Operation::Leave };
        world.nodes[node].call_as_other(world.now, call);
    }
    assert!((0..3).all(|node| !lists(&world, node, rival.token)), "the rival has gone first");
    for node in &mut world.nodes {
        let call = Call { key: KEY, ticket: rival.ticket, operation: Operation::Leave };
        node.call_as_other(world.now, call);
    }
    run_for(&mut world, 3);
    assert!(world.granted().is_queue_grant);
}

#[test]
fn grant_that_crosses_a_cancellation_is_released_as_its_kind() {
    for kind in [LockKind::Shared, LockKind::Permit] {
        let mut world = World::new(3);
        let (id, token) = offer(&mut world, listed(kind));
        let queues = world.nodes[0].queues();
        world.engine.cancel(world.now, id);
        world.carry();
        world.live(Duration::ZERO);
        // The node has missed the removal of the entry.
        world.nodes[0].set_queues(queues);
        world.release_as_other(0);
        assert!(lists(&world, 0, token));
        world.live(Duration::ZERO);
        assert!(!lists(&world, 0, token), "{kind:?}");
    }
}

#[test]
fn reader_keeps_its_grant_while_another_node_lags() {
    let mut world = World::new(3);
    let (_, token) = offer(&mut world, listed(LockKind::Shared));
    grant_on(&mut world, &[0]);
    world.live(ms(30));
    assert!(lists(&world, 0, token));
    world.live(secs(1));
    assert!(!lists(&world, 0, token));
}

#[test]
fn join_replaces_the_unwritten_call_that_would_only_serve_the_queue() {
    let (mut world, spec) = (World::new(3), listed(LockKind::Shared));
    offer(&mut world, spec);
    grant_on(&mut world, &[0, 1, 2]);
    let (grant, deadline) = (world.granted(), patient(&world).deadline);
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.acquire(Spec { deadline, ..spec });
    world.live(Duration::ZERO);
    world.granted();
    assert_eq!(world.nodes[0].take_log().iter().filter_map(queue_call).count(), 1);
}

/// No notification reports this release, and the key's TTL does not show it.
#[test]
fn permit_that_is_released_between_a_join_and_its_tracking_is_noticed() {
    let mut world = World::new(1);
    list_holders(&mut world, 0, "cde");
    let deadline = patient(&world).deadline;
    world.acquire(Spec { deadline, max_holders: 3, ..listed(LockKind::Permit) });
    // The node refuses the acquire, and then reports its clock.
    world.answer(0);
    world.answer(0);
    world.pass(Duration::ZERO);
    world.serve(0);
    assert_eq!(world.entries(0).len(), 1);
    assert!(world.nodes[0].watched.is_empty());
    list_holders(&mut world, 0, "cd");
    world.live(ms(1));
    world.granted();
}
