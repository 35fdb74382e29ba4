//! Faults of nodes and connections while clients wait.

use quorlock::{
    KeepAlive, RestartGuard,
    testing::{Data, Fault, Server},
};
use test_support::{all_have, ms, on_all, proxies, stalls::assert_order, values};

use crate::queue::{
    client::Kind,
    fairness::saturate,
    nodes::{KEY, Nodes, QUEUE_KEY, RESOURCE, TTL, wait_until},
    waiters::{Holder, Waiters},
};

/// Waiters that offer a token, and waiters that claim their turn.
const KINDS: [Kind; 6] = [
    Kind::Exclusive,
    Kind::Confirmed,
    Kind::Shared,
    Kind::Exclusive,
    Kind::Permit(1),
    Kind::Leader,
];

on_nodes!(script_flush_keeps_the_order: plain, cluster, old_acl);

fn script_flush_keeps_the_order(nodes: &Nodes) {
    let holder = Holder::from_queue(nodes);
    let waiters = Waiters::queued(nodes, &KINDS);
    on_all(nodes.servers(), &["SCRIPT", "FLUSH"]);
    holder.release();
    for index in 0..KINDS.len() {
        let _grant = waiters.expect(&[index]);
        on_all(nodes.servers(), &["SCRIPT", "FLUSH"]);
    }
    nodes.assert_keys(&[]);
}

/// Queues half of the waiters before two of five nodes fail, and half after.
fn assert_order_without_two_nodes(nodes: &mut Nodes, fail: impl Fn(&mut Server)) {
    let Holder { guard, locker: _locker } = Holder::uncontended(nodes);
    all_have(nodes.servers(), KEY);
    let mut waiters = Waiters::queued(nodes, &KINDS);
    (3..5).for_each(|index| fail(nodes.server_mut(index)));
    nodes.observed.truncate(3);
    KINDS.into_iter().for_each(|kind| waiters.queue(nodes, nodes.builder(), kind));
    guard.release().unwrap();
    waiters.assert_served_in_order();
    wait_until("the queue is gone", || {
        values(&nodes.servers()[..3], QUEUE_KEY) == [None, None, None]
    });
}

on_nodes!(order_is_kept_with_two_of_five_nodes_paused: five);

fn order_is_kept_with_two_of_five_nodes_paused(nodes: &mut Nodes) {
    assert_order_without_two_nodes(nodes, |server| server.pause().unwrap());
}

on_nodes!(order_is_kept_with_two_of_five_nodes_killed: five);

fn order_is_kept_with_two_of_five_nodes_killed(nodes: &mut Nodes) {
    assert_order_without_two_nodes(nodes, |server| server.kill().unwrap());
}

on_nodes!(shares_are_even_with_two_of_five_nodes_paused: five);

fn shares_are_even_with_two_of_five_nodes_paused(nodes: &Nodes) {
    nodes.servers()[3..].iter().for_each(|server| server.pause().unwrap());
    let order = saturate(&nodes.builder(), &Kind::ALL, 10);
    assert_order(order.len() <= 3 * 10 * Kind::ALL.len(), order);
}

on_nodes!(order_is_kept_while_a_restarted_node_is_quarantined: plain);

fn order_is_kept_while_a_restarted_node_is_quarantined(nodes: &mut Nodes) {
    let holder = Holder::uncontended(nodes);
    all_have(nodes.servers(), KEY);
    let waiters = Waiters::queued(nodes, &KINDS);
    nodes.server_mut(2).restart(Data::Wipe).unwrap();
    holder.release();
    waiters.assert_served_in_order();
    // The release leaves a record if the holder has reconnected and seen the restart by then.
    nodes.assert_keys(&[&format!("{KEY}:wait-queue:released")]);
}

on_nodes!(waiters_restore_their_places_in_a_rolling_restart: plain);

fn waiters_restore_their_places_in_a_rolling_restart(nodes: &mut Nodes) {
    let builder = nodes.builder().restart_guard(RestartGuard::Off);
    let holder = Holder::acquire(builder.clone(), Some(KeepAlive::default().every(ms(100))));
    all_have(nodes.servers(), KEY);
    let (held, mut waiters) = (values(nodes.servers(), KEY), Waiters::new());
    KINDS.into_iter().for_each(|kind| waiters.queue(nodes, builder.clone(), kind));
    let queues = vec![waiters.labels(); 3];
    for index in 0..3 {
        nodes.server_mut(index).restart(Data::Wipe).unwrap();
        wait_until("the lock is repaired", || values(nodes.servers(), KEY) == held);
        wait_until("the queue is restored", || nodes.queues(RESOURCE) == queues);
        // A repaired node counts only after a later extension.
        for _ in 0..2 {
            holder.guard.extend(TTL).unwrap();
        }
    }
    waiters.assert_waiting();
    holder.release();
    waiters.assert_served_in_order();
    // The lock has outlived a restart, so its release leaves a record.
    nodes.assert_keys(&[&format!("{KEY}:wait-queue:released")]);
}

on_nodes!(waiters_keep_their_places_after_their_connections_are_cut: plain);

fn waiters_keep_their_places_after_their_connections_are_cut(nodes: &mut Nodes) {
    let holder = Holder::from_queue(nodes);
    let network = proxies(nodes.servers());
    nodes.urls = network.urls();
    let waiters = Waiters::queued(nodes, &KINDS);
    let queues = vec![waiters.labels(); 3];
    network.cause(Fault::Cut).unwrap();
    for proxy in network.iter() {
        wait_until("every waiter has joined again", || {
            let mut labels = queues[0].iter();
            labels.all(|label| proxy.has_sent_on_open_connection(label.as_bytes()))
        });
    }
    nodes.wait_for_queue_len(KINDS.len());
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

on_nodes!(grant_that_is_lost_with_its_connection_does_not_block_the_lock: plain);

/// The nodes may write the waiter's token, but it never learns of that.
fn grant_that_is_lost_with_its_connection_does_not_block_the_lock(nodes: &mut Nodes) {
    let network = proxies(nodes.servers());
    for kind in [Kind::Exclusive, Kind::Confirmed, Kind::Shared] {
        nodes.urls = nodes.observed.clone();
        let holder = Holder::from_queue(nodes);
        nodes.urls = network.urls();
        let waiters = Waiters::queued(nodes, &[kind]);
        network.cause(Fault::Silence).unwrap();
        holder.release();
        network.cause(Fault::Refuse).unwrap();
        network.heal().unwrap();
        waiters.assert_served_in_order();
        nodes.assert_keys(&[]);
    }
}

on_nodes!(waiters_do_not_block_the_repair_of_a_holder_on_a_bare_quorum: five);

fn waiters_do_not_block_the_repair_of_a_holder_on_a_bare_quorum(nodes: &Nodes) {
    let (quorum, minority) = nodes.servers().split_at(3);
    for kind in [Kind::Exclusive, Kind::Confirmed, Kind::Shared, Kind::Multi] {
        println!("{kind:?}");
        on_all(minority, &["SET", KEY, "another client", "PX", "600000"]);
        let holder = Holder::acquire(nodes.builder(), Some(KeepAlive::default().every(ms(100))));
        let held = vec![quorum[0].get(KEY).unwrap(); 5];
        let waiters = Waiters::queued(nodes, &[kind; 2]);
        on_all(minority, &["DEL", KEY]);
        wait_until("the lock is repaired", || values(nodes.servers(), KEY) == held);
        waiters.assert_waiting();
        holder.release();
        match kind {
            Kind::Shared => drop(waiters.expect(&[0, 1])),
            _ => drop(waiters.serve_all()),
        }
        nodes.assert_keys(&[]);
    }
}
