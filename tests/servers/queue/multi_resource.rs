//! Requests for several resources among requests for single ones.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    thread,
    time::Instant,
};

use quorlock::testing::Server;
use test_support::ms;

use crate::queue::{
    client::{Kind, connect},
    nodes::{KEY, LIMIT, Nodes, OTHER, PREFIX, QUEUE_KEY, RESOURCE, wait_until},
    waiters::{Holder, Waiters},
};

on_nodes!(request_is_served_among_busy_single_locks: plain, in_process; long: cluster, old_acl);
on_nodes!(holder_of_one_resource_can_take_the_other: plain, cluster, old_acl);

/// Each resource always has a holder and a waiter, so they are never free together by chance.
fn request_is_served_among_busy_single_locks(nodes: &Nodes) {
    const RESOURCES: [&str; 3] = [RESOURCE, OTHER, "{q}third"];
    let (turns, is_done, builder) = (AtomicUsize::new(0), AtomicBool::new(false), nodes.builder());
    let is_held = RESOURCES.map(|_| AtomicBool::new(false));
    let start = Instant::now();
    let keep_busy = |index: usize| {
        let locker = connect(builder.clone());
        while !is_done.load(SeqCst) && start.elapsed() < LIMIT * 3 {
            let guard = locker.lock(RESOURCES[index]).acquire().unwrap();
            is_held[index].store(true, SeqCst);
            turns.fetch_add(1, SeqCst);
            thread::sleep(ms(10 + 3 * index as u64));
            is_held[index].store(false, SeqCst);
            guard.release().unwrap();
        }
    };
    let locker = connect(builder.clone());
    let rounds = thread::scope(|scope| {
        for index in [0, 0, 1, 1, 2, 2] {
            scope.spawn(move || keep_busy(index));
        }
        let rounds = [(); 5].map(|()| {
            let target = turns.load(SeqCst) + 12;
            wait_until("the resources are busy", || turns.load(SeqCst) >= target);
            let before = turns.load(SeqCst);
            let guard = locker.lock_all(RESOURCES).timeout(LIMIT / 2).acquire();
            let overlaps = is_held.iter().any(|it| it.load(SeqCst));
            guard.map(|_guard| (turns.load(SeqCst) - before, overlaps))
        });
        is_done.store(true, SeqCst);
        rounds
    });
    let mut rounds = rounds.map(Result::unwrap);
    rounds.sort_unstable();
    assert!(rounds.iter().all(|(_, overlaps)| !overlaps), "{rounds:?}");
    // Six clients are ahead of it. The median ignores a request whose thread was stalled.
    assert!(rounds[2].0 <= 18, "turns of others during each request: {rounds:?}");
    nodes.assert_keys(&[]);
}

on_nodes!(waiter_leaves_its_free_resource_to_others: plain, cluster; long: old_acl);

fn waiter_leaves_its_free_resource_to_others(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    wait_until_stored(nodes, KEY);
    let waiters = Waiters::queued(nodes, &[Kind::Multi]);
    nodes.assert_keys(&[KEY, QUEUE_KEY]);
    holder.locker.lock(OTHER).try_acquire().unwrap().release().unwrap();
    waiters.assert_waiting();
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

/// Waits until every node has `key`. In a cluster, only one of its servers does.
fn wait_until_stored(nodes: &Nodes, key: &str) {
    wait_until("every node has the lock", || {
        let has_key = |server: &&Server| matches!(server.get(key), Ok(Some(_)));
        nodes.servers().iter().filter(has_key).count() == nodes.urls.len()
    });
}

/// Returns a holder of [`OTHER`], and a waiter for both resources that it has made miss its turn.
fn miss_turn(nodes: &Nodes) -> (Holder, Waiters) {
    let Holder { guard, locker } = Holder::uncontended(nodes);
    let waiters = Waiters::queued(nodes, &[Kind::Multi]);
    let other = locker.lock(OTHER).acquire().unwrap();
    guard.release().unwrap();
    nodes.wait_until_queued(OTHER, "waiter-0");
    (Holder { guard: other, locker }, waiters)
}

/// The waiter reserves the first resource and needs the second, whose holder needs the first.
fn holder_of_one_resource_can_take_the_other(nodes: &Nodes) {
    let (holder, waiters) = miss_turn(nodes);
    let start = Instant::now();
    let nested = holder.locker.lock(RESOURCE).acquire().unwrap();
    assert!(start.elapsed() < LIMIT, "the holder and the waiter were deadlocked");
    waiters.assert_waiting();
    nested.release().unwrap();
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

on_nodes!(opposite_orders_do_not_deadlock: plain);

fn opposite_orders_do_not_deadlock(nodes: &Nodes) {
    let (builder, holders) = (nodes.builder(), AtomicUsize::new(0));
    let run = |resources: [&str; 2]| {
        let (locker, start) = (connect(builder.clone()), Instant::now());
        for _ in 0..15 {
            let guard = locker.lock_all(resources).acquire().unwrap();
            assert_eq!(holders.fetch_add(1, SeqCst), 0);
            thread::sleep(ms(1));
            holders.fetch_sub(1, SeqCst);
            guard.release().unwrap();
            assert!(start.elapsed() < LIMIT, "the requests block each other");
        }
    };
    thread::scope(|scope| {
        for resources in [["a", "b"], ["b", "a"], ["b", "c"], ["c", "a"]] {
            scope.spawn(move || run(resources));
        }
    });
    nodes.assert_keys(&[]);
}

on_nodes!(releasing_one_resource_serves_its_waiter: plain);

fn releasing_one_resource_serves_its_waiter(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let mut guard = locker.lock_all([RESOURCE, OTHER]).acquire().unwrap();
    let waiters = Waiters::queued(nodes, &[Kind::Exclusive; 2]);
    guard.release_one(RESOURCE).unwrap();
    waiters.assert_served_in_order();
    nodes.assert_keys(&["locks/{q}other"]);
}

on_nodes!(request_returns_to_one_queue_after_reserving_all: plain);

fn request_returns_to_one_queue_after_reserving_all(nodes: &Nodes) {
    let (holder, waiters) = miss_turn(nodes);
    nodes.wait_for_queue_len(0);
    nodes.wait_until_queued(OTHER, "waiter-0");
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

on_nodes!(largest_lock_is_awaited_extended_and_released: plain; long: cluster, old_acl);
fn largest_lock_is_awaited_extended_and_released(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let names = (1..256).map(|index| format!("{{q}}{index:0>4000}")).chain([RESOURCE.into()]);
    let (locker, holder) = (connect(nodes.builder()), Holder::uncontended(nodes));
    let waiting = locker.lock_all(names).fencing(quorlock::Fencing::Confirmed).acquire_async();
    nodes.wait_for_queue_len(1);
    holder.release();
    let guard = test_support::block_on(waiting).unwrap();
    assert_eq!(guard.resources().count(), 256);
    // Once the lock is watched, each extension causes a notification and a read for every key.
    thread::sleep(ms(200));
    for _ in 0..3 {
        guard.extend(crate::queue::nodes::TTL).unwrap();
    }
    guard.release().unwrap();
    nodes.assert_keys(&[]);
}

/// The size of a large request.
const ROWS: usize = 200;

fn rows(first: usize) -> impl Iterator<Item = String> {
    (first..first + ROWS).map(row)
}

fn row(number: usize) -> String {
    format!("{{q}}row-{number:03}")
}

on_nodes!(large_waiters_join_few_queues: single, plain, cluster; long: old_acl);

fn large_waiters_join_few_queues(nodes: &Nodes) {
    const FIRST_ROWS: [usize; 3] = [0, 0, 50];
    let holder = connect(nodes.builder());
    let guard = holder.lock(row(60)).acquire().unwrap();
    wait_until_stored(nodes, &format!("{PREFIX}{}", row(60)));
    thread::scope(|scope| {
        for (index, first_row) in FIRST_ROWS.into_iter().enumerate() {
            let label = format!("waiter-{index}");
            let locker = connect(nodes.builder().label(&*label));
            scope.spawn(move || locker.lock_all(rows(first_row)).acquire().unwrap().release());
            nodes.wait_until_queued(&row(60), &label);
        }
        guard.release().unwrap();
    });
    let commands = (0..nodes.servers().len()).flat_map(|server| nodes.take_commands(server));
    let joins = commands.filter(|it| it.contains(r#""join""#) || it.contains(r#""claim""#));
    let per_waiter = joins.count() / nodes.urls.len() / FIRST_ROWS.len();
    assert!((2..ROWS / 4).contains(&per_waiter), "{per_waiter} calls per waiter and node");
    nodes.assert_keys(&[]);
}
