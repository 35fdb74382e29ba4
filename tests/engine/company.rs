//! Locks that several have: permits, and those who wait for them.

use quorlock::{
    Vote,
    internal::{engine::Grant, kind::Kind, request::Spec, script::Script},
};

use crate::world::{TTL, World, ms, spec};

/// One of so many.
fn permit(most: u32) -> Spec<'static> {
    Spec { kind: Kind::Permit, most, ..spec("s") }
}

/// The same, by who waits for it.
fn awaited(world: &World, most: u32) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(TTL)), ..permit(most) }
}

/// How often each node was asked for a permit since the last time.
fn rounds(world: &mut World) -> Vec<usize> {
    let digests = [Script::Permit, Script::ExtendPermit].map(|script| script.digest().to_vec());
    let is_asked = |words: &&Vec<Vec<u8>>| digests.contains(&words[1]);
    world.take_logs().iter().map(|log| log.iter().filter(is_asked).count()).collect()
}

/// Of three nodes that know the scripts, with one permit taken.
fn with_one_taken(most: u32) -> (World, Grant) {
    let mut world = World::new(3);
    let first = world.acquired_by(permit(most));
    world.take_logs();
    (world, first)
}

#[test]
fn who_finds_others_asks_once_more() {
    let (mut world, _) = with_one_taken(3);
    world.acquired_by(permit(3));
    assert_eq!(rounds(&mut world), [2, 2, 1], "the second round goes to the first quorum");
}

/// The second round is on its way when a node turns out not to know the script. What is asked again is the first all the same.
#[test]
fn a_first_round_that_comes_behind_the_second_is_taken_for_what_it_is() {
    let (mut world, _) = with_one_taken(3);
    let scripts = std::mem::take(&mut world.nodes[2].scripts);
    world.acquire(permit(3));
    world.serve(2);
    // Somebody else has brought it meanwhile.
    world.nodes[2].scripts = scripts;
    world.answer(0);
    world.answer(1);
    world.settle();
    let grant = world.granted();
    assert_eq!(world.ready(), 3);
    let (claim, _) = world.engine.votes(world.now, grant.lease).unwrap();
    assert!(claim.votes().all(|(_, vote)| matches!(vote, Vote::Granted)), "{claim}");
    world.extend(grant.lease, TTL).unwrap();
    // Without the script first.
    [0, 2, 0, 2].into_iter().for_each(|node| world.answer(node));
    world.extended().expect("it counts");
}

/// Whoever comes later finds a place less, for as long as he waits.
#[test]
fn the_next_permit_is_kept_for_who_has_waited_longest() {
    let (mut world, first) = with_one_taken(1);
    let waiting = awaited(&world, 1);
    world.acquire(waiting);
    for _ in 0..20 {
        world.live(ms(100));
        let is_kept = |value: &Option<String>| value.as_ref().unwrap().contains("\nw ");
        assert!(world.holders("s").iter().all(is_kept), "{:?}", world.holders("s"));
    }
    world.release(first.lease);
    // One who comes anew is ahead of who waits, and refused.
    world.acquire(Spec { resource: b"s", ..permit(1) });
    world.settle();
    let events: Vec<_> = world.events.drain(..).map(|event| format!("{event:?}")).collect();
    assert!(events.iter().any(|event| event.starts_with("NotAcquired")), "{events:?}");
    world.live(ms(300));
    world.granted();
}

/// Whoever waits for it looks what it is, and that costs no connection, which others use.
#[test]
fn a_megabyte_under_the_name_of_a_lock_is_not_read() {
    let mut world = World::new(3);
    let end = world.now.after(10 * TTL);
    for node in &mut world.nodes {
        node.keys.insert(b"lock:r".to_vec(), (vec![b'x'; 2 << 20], end));
    }
    world.acquire(Spec { deadline: Some(end), ..spec("r") });
    let mut looked = 0;
    for _ in 0..20 {
        world.live(ms(500));
        (0..3).for_each(|node| world.tell(node, "r"));
        looked += world.take_logs()[0].iter().filter(|words| words[0] == b"GETRANGE").count();
        assert_eq!(world.ready(), 3);
    }
    assert!(looked > 0);
}
