//! Semaphore permits and their waiters.

use quorlock::{
    Vote,
    internal::{engine::Grant, kind::LockKind, request::Spec, script::Script},
};
use test_support::world::{TTL, World, ms, spec};

/// Returns a single-attempt request for one of `most` permits.
fn permit(max_holders: u32) -> Spec<'static> {
    Spec { kind: LockKind::Permit, max_holders, ..spec("s") }
}

/// Returns a request that waits for one of `most` permits.
fn awaited(world: &World, most: u32) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(TTL)), ..permit(most) }
}

/// Returns the number of permit commands that each node has run since its log was last taken.
fn rounds(world: &mut World) -> Vec<usize> {
    let digests = [Script::Permit, Script::ExtendPermit].map(|script| script.digest().to_vec());
    let is_asked = |words: &&Vec<Vec<u8>>| digests.contains(&words[1]);
    world.take_logs().iter().map(|log| log.iter().filter(is_asked).count()).collect()
}

/// Returns a world of three nodes in which one permit is held, and that permit's grant.
fn with_one_taken(most: u32) -> (World, Grant) {
    let mut world = World::new(3);
    let first = world.acquired_by(permit(most));
    world.take_logs();
    (world, first)
}

#[test]
fn permit_takes_two_rounds_when_another_is_held() {
    let (mut world, _) = with_one_taken(3);
    world.acquired_by(permit(3));
    assert_eq!(rounds(&mut world), [2, 2, 1], "the second round goes to the first quorum");
}

/// Node 2 replies `NOSCRIPT` to the first round after the second has begun. The command that is
/// sent again still belongs to the first round.
#[test]
fn resent_first_round_is_not_mistaken_for_the_second() {
    let (mut world, _) = with_one_taken(3);
    let scripts = std::mem::take(&mut world.nodes[2].scripts);
    world.acquire(permit(3));
    world.serve(2);
    // Another client has loaded the scripts in the meantime.
    world.nodes[2].scripts = scripts;
    world.answer(0);
    world.answer(1);
    world.settle();
    let grant = world.granted();
    assert_eq!(world.ready(), 3);
    let (claim, _) = world.engine.votes(world.now, grant.lease).unwrap();
    assert!(claim.votes().all(|(_, vote)| matches!(vote, Vote::Granted)), "{claim}");
    world.extend(grant.lease, TTL).unwrap();
    // Each node needs two round trips, because the first reply is `NOSCRIPT`.
    [0, 2, 0, 2].into_iter().for_each(|node| world.answer(node));
    world.extended().expect("it counts");
}

/// The waiter's reservation takes one place from later requests for as long as it waits.
#[test]
fn next_permit_is_reserved_for_the_longest_waiter() {
    let (mut world, first) = with_one_taken(1);
    let waiting = awaited(&world, 1);
    let waiter = world.acquire(waiting);
    for _ in 0..20 {
        world.live(ms(100));
        let is_kept = |value: &Option<String>| value.as_ref().unwrap().contains("\nw ");
        assert!(world.holders("s").iter().all(is_kept), "{:?}", world.holders("s"));
    }
    world.release(first.lease);
    // A new request reaches the nodes before the waiter hears of its grant, and is refused.
    world.acquire(Spec { resource: b"s", ..permit(1) });
    world.settle();
    let events: Vec<_> = world.events.drain(..).map(|event| format!("{event:?}")).collect();
    assert!(events.iter().any(|event| event.starts_with("NotAcquired")), "{events:?}");
    let granted = format!("Acquired {{ request: {waiter:?},");
    assert!(events.iter().any(|event| event.starts_with(&granted)), "{events:?}");
}
