//! No client starves while others keep the lock busy.

use std::{
    sync::{
        Barrier, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Instant,
};

use quorlock::Builder;
use test_support::{ms, stalls::assert_order};

use crate::queue::{
    client::{Api, Client, Kind},
    nodes::{LIMIT, Nodes, RESOURCE},
};

on_nodes!(retaking_loop_starves_no_kind);
on_nodes!(every_kind_gets_turns_under_saturation: plain, in_process, old_acl;
    long: sentinel, cluster, old_acl_cluster, without_tracking);

/// Returns how often a loop that takes `looping` gets the lock while `waiting` is queued.
fn overtakes(nodes: &Nodes, (looping, api): (Kind, Api), waiting: Kind) -> usize {
    let client = Client::connect(nodes.builder(), api);
    let mut guard = client.acquire(looping);
    let turns = AtomicUsize::new(0);
    let builder = nodes.builder().label("waiter");
    thread::scope(|scope| {
        let waiter = scope.spawn(|| {
            let client = Client::connect(builder, Api::Locker);
            let guard = client.acquire(waiting);
            let turns = turns.load(SeqCst);
            guard.release();
            turns
        });
        nodes.wait_until_queued(RESOURCE, "waiter");
        while !waiter.is_finished() {
            guard.release();
            guard = client.acquire(looping);
            turns.fetch_add(1, SeqCst);
            thread::sleep(ms(5));
        }
        guard.release();
        waiter.join().unwrap()
    })
}

/// The loop's first release serves the waiter, unless that has not yet joined on every node.
const OVERTAKES_MAX: usize = 3;

fn retaking_loop_starves_no_kind(nodes: &Nodes) {
    for (index, waiting) in Kind::ALL.into_iter().enumerate() {
        let count = overtakes(nodes, (Kind::Exclusive, Api::alternating(index, waiting)), waiting);
        assert_order(count <= OVERTAKES_MAX, (waiting, count));
        nodes.assert_keys(&[]);
    }
}

on_nodes!(no_kind_of_retaking_loop_starves_a_writer: plain);

fn no_kind_of_retaking_loop_starves_a_writer(nodes: &Nodes) {
    for (index, looping) in Kind::ALL.into_iter().enumerate() {
        let count = overtakes(nodes, (looping, Api::alternating(index, looping)), Kind::Exclusive);
        assert_order(count <= OVERTAKES_MAX, (looping, count));
        nodes.assert_keys(&[]);
    }
}

/// Runs one looping client per kind until each has had `turns` turns. Returns the clients' indices
/// in the order of their turns.
pub(crate) fn saturate(builder: &Builder, kinds: &[Kind], turns: usize) -> Vec<usize> {
    let (holders, unfinished) = (AtomicUsize::new(0), AtomicUsize::new(kinds.len()));
    let (history, ready) = (Mutex::new(Vec::new()), Barrier::new(kinds.len()));
    let start = Instant::now();
    let counts = || {
        let mut counts = vec![0; kinds.len()];
        history.lock().unwrap().iter().for_each(|&(index, _): &(usize, _)| counts[index] += 1);
        counts
    };
    let run = |index: usize, kind: Kind| {
        let client = Client::connect(builder.clone(), Api::alternating(index, kind));
        ready.wait();
        for turn in (1..).take_while(|_| unfinished.load(SeqCst) > 0) {
            assert!(start.elapsed() < LIMIT * 2, "too few turns: {:?} of {turns}", counts());
            let guard = client.acquire(kind);
            assert_eq!(holders.fetch_add(1, SeqCst), 0, "{kind:?} overlaps another holder");
            history.lock().unwrap().push((index, guard.fencing_token()));
            thread::sleep(ms(2));
            holders.fetch_sub(1, SeqCst);
            guard.release();
            unfinished.fetch_sub(usize::from(turn == turns), SeqCst);
        }
    };
    thread::scope(|scope| {
        for (index, kind) in kinds.iter().enumerate() {
            scope.spawn(move || run(index, *kind));
        }
    });
    let (order, tokens): (Vec<_>, Vec<_>) = history.into_inner().unwrap().into_iter().unzip();
    assert!(tokens.iter().flatten().is_sorted_by(|one, other| one < other), "{tokens:?}");
    order
}

fn assert_even_shares(nodes: &Nodes, kinds: &[Kind], turns: usize) {
    let order = saturate(&nodes.builder(), kinds, turns);
    assert_order(order.len() <= 3 * turns * kinds.len(), order);
    nodes.assert_keys(&[]);
}

fn every_kind_gets_turns_under_saturation(nodes: &Nodes) {
    assert_even_shares(nodes, &Kind::ALL, 6);
}

on_nodes!(exclusive_clients_get_even_shares: five);

fn exclusive_clients_get_even_shares(nodes: &Nodes) {
    assert_even_shares(nodes, &[Kind::Exclusive; 8], 15);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_saturation_keeps_exclusion_and_even_shares() {
    let mut nodes = Nodes::independent(5);
    nodes.stop_monitors();
    for kinds in [Kind::ALL, [Kind::Exclusive; 8], [Kind::Confirmed; 8], [Kind::Permit(1); 8]] {
        assert_even_shares(&nodes, &kinds, 150);
    }
}
