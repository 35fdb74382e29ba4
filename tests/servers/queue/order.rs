//! Waiters are served in the order of their arrival.

use std::thread;

use test_support::{block_on, on_all, secs, stalls::assert_order};

use crate::queue::{
    client::{Kind, connect, request},
    nodes::{KEY, Nodes, RESOURCE, wait_until},
    waiters::{Holder, Waiters},
};

on_nodes!(ten_exclusive_waiters);
on_nodes!(ten_waiters_of_mixed_kinds: plain, sentinel, cluster, old_acl, old_acl_cluster,
    without_tracking, limited_proxy);
on_nodes!(multi_resource_waiters: plain; long: cluster);
on_nodes!(each_free_permit_or_slot_admits_the_next_waiter: plain, single, old_acl;
    long: sentinel, cluster, old_acl_cluster, without_tracking, limited_proxy);

fn assert_served_in_order(nodes: &Nodes, holder: Holder, kinds: &[Kind]) {
    let waiters = Waiters::queued(nodes, kinds);
    waiters.assert_waiting();
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
    waiters.finish();
}

fn ten_exclusive_waiters(nodes: &Nodes) {
    assert_served_in_order(nodes, Holder::uncontended(nodes), &[Kind::Exclusive; 10]);
}

fn ten_waiters_of_mixed_kinds(nodes: &Nodes) {
    use Kind::{Confirmed, Exclusive, Leader, OneRoundTrip, Permit, Shared, Slot};
    let (permit, slot) = (Permit(1), Slot(1));
    let kinds =
        [Confirmed, Shared, permit, OneRoundTrip, Leader, slot, Shared, Exclusive, slot, permit];
    assert_served_in_order(nodes, Holder::from_queue(nodes), &kinds);
}

on_nodes!(ten_waiters_of_each_kind:; long: plain);

fn ten_waiters_of_each_kind(nodes: &Nodes) {
    for kind in [Kind::Confirmed, Kind::OneRoundTrip, Kind::Permit(1), Kind::Slot(1), Kind::Leader]
    {
        println!("{kind:?}");
        assert_served_in_order(nodes, Holder::uncontended(nodes), &[kind; 10]);
    }
}

on_nodes!(order_survives_a_long_wait: plain);

/// After half a second, a node no longer grants the token that a waiter has offered.
fn order_survives_a_long_wait(nodes: &Nodes) {
    let holder = Holder::from_queue(nodes);
    let waiters = Waiters::queued(nodes, &[Kind::Exclusive, Kind::Confirmed].repeat(3));
    thread::sleep(secs(1));
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

on_nodes!(order_is_kept_if_the_holder_never_releases: plain);

fn order_is_kept_if_the_holder_never_releases(nodes: &Nodes) {
    for end in [&["DEL", KEY][..], &["PEXPIRE", KEY, "100"]] {
        let holder = Holder::uncontended(nodes);
        let waiters = Waiters::queued(nodes, &[Kind::Exclusive; 4]);
        holder.guard.into_token();
        on_all(nodes.servers(), end);
        waiters.assert_served_in_order();
        nodes.assert_keys(&[]);
    }
}

fn multi_resource_waiters(nodes: &Nodes) {
    assert_served_in_order(nodes, Holder::uncontended(nodes), &[Kind::Multi; 4]);
}

/// A node that lacks a holder sees another free permit and calls another waiter. G18 then promises
/// only that one of the first three waiters is next. A single node never lacks a holder.
fn each_free_permit_or_slot_admits_the_next_waiter(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    for kind in [Kind::Permit(3), Kind::Slot(3)] {
        let guards = [(); 3].map(|()| request(&locker, kind).acquire().unwrap());
        let mut tokens: Vec<_> = guards.iter().map(|guard| *guard.token()).collect();
        let is_strict = |tokens: &[_]| kind == Kind::Slot(3) || nodes.all_list(tokens);
        wait_until("every node lists the holders", || is_strict(&tokens));
        let waiters = Waiters::queued(nodes, &[kind; 6]);
        let (mut guards, mut grants) = (guards.into_iter(), Vec::new());
        let mut waiting: Vec<_> = (0..6).collect();
        while !waiting.is_empty() {
            let eligible = if is_strict(&tokens) { 1 } else { 3 };
            match guards.next() {
                Some(guard) => guard.release().unwrap(),
                None => drop(grants.remove(0)),
            }
            let grant = waiters.next();
            let is_eligible = waiting.iter().take(eligible).any(|index| *index == grant.index);
            assert_order(is_eligible, (kind, grant.index, &waiting, eligible));
            waiters.assert_waiting();
            waiting.retain(|index| *index != grant.index);
            tokens.remove(0);
            tokens.push(grant.token.unwrap());
            grants.push(grant);
        }
        drop(grants);
        nodes.assert_keys(&[]);
        waiters.finish();
    }
}

#[test]
fn local_handoffs_overtake_another_locker_at_most_hand_overs_times() {
    const HAND_OVERS: u32 = 2;
    let nodes = Nodes::plain();
    let Holder { guard, locker } = Holder::acquire(nodes.builder().hand_overs(HAND_OVERS), None);
    let waiters = Waiters::queued(&nodes, &[Kind::Exclusive]);
    let requests: Vec<_> = (0..10).map(|_| locker.lock(RESOURCE).acquire_async()).collect();
    guard.release().unwrap();
    let acquired = thread::scope(|scope| {
        scope
            .spawn(|| requests.into_iter().for_each(|it| block_on(it).unwrap().release().unwrap()));
        let _grant = waiters.next();
        locker.stats().unwrap().acquired
    });
    assert!(acquired <= u64::from(1 + HAND_OVERS), "{acquired} locks");
    nodes.assert_keys(&[]);
}
