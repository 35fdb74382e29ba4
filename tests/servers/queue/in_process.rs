//! The order of waiters on a [`quorlock::testing::Cluster`].

use std::{sync::mpsc, thread};
use test_support::stalls::assert_order;

use crate::queue::{
    client::{Client, Kind, connect},
    nodes::{Nodes, wait_until},
    waiters::Holder,
};

on_nodes!(waiters_of_mixed_kinds_are_served_in_order: in_process);

fn waiters_of_mixed_kinds_are_served_in_order(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    let kinds = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Multi).cycle().take(10);
    let (sender, order) = mpsc::channel();
    thread::scope(|scope| {
        for (index, kind) in kinds.enumerate() {
            let (locker, sender) = (connect(nodes.builder()), sender.clone());
            let waiter = locker.clone();
            scope.spawn(move || {
                let guard = Client::Locker(waiter).acquire(kind);
                sender.send(index).unwrap();
                guard.release();
            });
            wait_until("the waiter has joined", || locker.stats().unwrap().queued == 1);
        }
        assert!(order.try_recv().is_err());
        holder.release();
    });
    let order: Vec<_> = order.try_iter().collect();
    assert_eq!(order.len(), 10);
    assert_order(order.is_sorted(), order);
}
