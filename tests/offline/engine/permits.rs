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

/// Returns a world of three nodes with repair, and one held permit for each of `limits`.
fn with_permits(limits: &[u32]) -> (World, Vec<Grant>) {
    let greetings = World::greetings(3);
    let mut world = World::with_settings(greetings, |settings| settings.repair = true).connected();
    let grants = limits.iter().map(|limit| world.acquired_by(permit(*limit))).collect();
    (world, grants)
}

/// Returns the number of permits that each node lists.
fn entries(world: &World) -> Vec<usize> {
    let count = |list: &Option<String>| list.as_ref().map_or(0, |it| it.matches("\np ").count());
    world.holders("s").iter().map(count).collect()
}

fn assert_refused(world: &mut World, limit: u32) {
    world.acquire(permit(limit));
    world.live(ms(500));
    let error = world.not_acquired();
    assert!(error.is_contended(), "{error}");
}

/// The nodes lose their data in turn. Each holder is the last to be repaired in one of the runs.
#[test]
fn permits_of_different_numbers_survive_the_loss_of_each_node() {
    for limits in [&[2, 2, 6, 6, 6, 6][..], &[5, 5, 5, 4, 5], &[1, 3, 3, 4]] {
        for first in 0..limits.len() {
            let (mut world, mut grants) = with_permits(limits);
            grants.rotate_left(first);
            for node in 0..3 {
                world.nodes[node].delete_locks();
                for grant in grants.iter().cycle().take(4 * grants.len()) {
                    world.extended_by_all(grant.lease).unwrap();
                }
                assert_eq!(entries(&world), [limits.len(); 3], "{limits:?}, from {first}");
                // The repaired node votes again.
                for grant in &grants {
                    world.extended_by(grant.lease, &[node, (node + 1) % 3]).unwrap();
                    world.settle();
                }
            }
            assert_refused(&mut world, limits[limits.len() - 1]);
        }
    }
}

/// Only the first two nodes confirm the permit, because the third has not listed it by then.
#[test]
fn default_permit_admits_its_third_node_with_the_regular_extension() {
    let (mut world, _) = with_permits(&[3]);
    let supervision = world.kept_by_default("s").supervision;
    world.acquire(Spec { supervision, ..permit(3) });
    [0, 1, 0, 1].into_iter().for_each(|node| world.answer(node));
    let lease = world.granted().lease;
    world.settle();
    world.take_logs();
    world.live(TTL / 4);
    assert_eq!(rounds(&mut world), [0; 3]);
    world.extended_by(lease, &[1, 2]).expect("the first node is not needed");
}

#[test]
fn new_permit_is_limited_by_its_own_number() {
    let (mut world, grants) = with_permits(&[5; 5]);
    for grant in &grants[..2] {
        assert_refused(&mut world, 4);
        world.release(grant.lease);
        world.settle();
        world.events.clear();
    }
    world.acquired_by(permit(4));
    assert_refused(&mut world, 4);
    world.acquired_by(permit(5));
    assert_refused(&mut world, 5);
}

/// Each node has room, so only the client can see that the holders are too many.
#[test]
fn new_permit_does_not_borrow_the_number_of_holders_on_different_nodes() {
    let (mut world, _) = with_permits(&[6]);
    let lists = [0, 1, 2].map(|node| std::mem::take(&mut world.nodes[node].keys));
    world.acquired_by(permit(6));
    world.nodes[0].keys = lists[0].clone();
    world.acquired_by(permit(6));
    assert_eq!(entries(&world), [2, 2, 2]);
    world.cut(2);
    world.acquire(permit(3));
    world.live_on(&[0, 1], ms(500));
    world.not_acquired();
}

#[test]
fn repair_does_not_exceed_the_largest_number() {
    let (mut world, grants) = with_permits(&[1, 2]);
    let others = ["a", "b"].map(|it| format!("\np 99999999999999 0 {} limit 2", it.repeat(40)));
    let list = format!("permits:1{}", others.concat());
    world.nodes[2].keys.insert(b"lock:s".to_vec(), (list.clone().into(), world.now.after(TTL)));
    for grant in grants.iter().cycle().take(8) {
        world.extended_by_all(grant.lease).unwrap();
    }
    assert_eq!(world.holders("s")[2], Some(list));
}
