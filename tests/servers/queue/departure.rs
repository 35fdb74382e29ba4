//! Waiters that give up leave nothing behind and do not delay the others.

use std::thread;

use test_support::{all_have, block_on, ms, on_all};

use crate::queue::{
    client::{Api, Client, Kind, connect, request},
    nodes::{KEY, LIMIT, Nodes, QUEUE_KEY, RESOURCE, TTL, wait_until},
    waiters::{Holder, Waiters},
};

on_nodes!(timeout_leaves_no_key: plain; long: cluster, old_acl);
on_nodes!(cancellation_leaves_no_key: plain, cluster, old_acl; long: sentinel);
on_nodes!(closing_leaves_no_key: plain; long: sentinel, cluster, old_acl);

fn assert_only_the_holder_remains(nodes: &Nodes, holder: &Holder) {
    nodes.wait_for_queue_len(0);
    nodes.assert_keys(&[KEY]);
    holder.guard.extend(TTL).unwrap();
}

fn timeout_leaves_no_key(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    for (index, kind) in Kind::ALL.into_iter().enumerate() {
        println!("{kind:?}");
        let client = Client::connect(nodes.builder(), Api::alternating(index, kind));
        wait_until("a request joins the queue before it times out", || {
            assert!(client.wait(kind, ms(120)).is_err());
            let commands = (0..nodes.servers().len()).flat_map(|it| nodes.take_commands(it));
            commands.filter(|it| it.contains("\"join\"")).count() > 0
        });
        assert_only_the_holder_remains(nodes, &holder);
    }
}

fn cancellation_leaves_no_key(nodes: &Nodes) {
    let (holder, locker) = (Holder::uncontended(nodes), connect(nodes.builder()));
    for kind in Kind::ALL {
        println!("{kind:?}");
        let waiter = match kind {
            Kind::Leader => (None, Some(request(&locker, kind).campaign().unwrap())),
            _ => (Some(request(&locker, kind).acquire_async()), None),
        };
        nodes.wait_for_queue_len(1);
        drop(waiter);
        assert_only_the_holder_remains(nodes, &holder);
    }
}

fn closing_leaves_no_key(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    for kind in Kind::ALL.into_iter().filter(|kind| *kind != Kind::Leader) {
        println!("{kind:?}");
        let locker = connect(nodes.builder());
        let waiter = request(&locker, kind).acquire_async();
        nodes.wait_for_queue_len(1);
        locker.close(LIMIT).unwrap();
        assert!(block_on(waiter).is_err());
        assert_only_the_holder_remains(nodes, &holder);
    }
}

on_nodes!(others_keep_their_order_when_the_first_and_a_middle_waiter_leave: plain);

fn others_keep_their_order_when_the_first_and_a_middle_waiter_leave(nodes: &Nodes) {
    let holder = Holder::from_queue(nodes);
    let mut waiters = Waiters::new();
    let leaving = ["first", "middle"].map(|label| {
        let locker = connect(nodes.builder().label(label));
        let future = locker.lock(RESOURCE).acquire_async();
        nodes.wait_until_queued(RESOURCE, label);
        (0..2).for_each(|_| waiters.queue(nodes, nodes.builder(), Kind::Exclusive));
        (future, locker)
    });
    drop(leaving);
    nodes.wait_for_queue_len(4);
    // The new first waiter must notice a change that nobody announces.
    holder.guard.into_token();
    on_all(nodes.servers(), &["DEL", KEY]);
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

on_nodes!(waiter_that_cancels_during_its_grant_passes_the_lock_on: plain);

/// The cancellation races with the grant, which must be passed on in either case.
fn waiter_that_cancels_during_its_grant_passes_the_lock_on(nodes: &Nodes) {
    let (first, second) = (connect(nodes.builder()), connect(nodes.builder()));
    let kinds = [Kind::Exclusive, Kind::Confirmed, Kind::Shared, Kind::Permit(1), Kind::Multi];
    for (round, kind) in (0..15).zip(kinds.into_iter().cycle()) {
        let guard = first.lock(RESOURCE).acquire().unwrap();
        let cancelled = request(&second, kind).acquire_async();
        nodes.wait_for_queue_len(1);
        let waiters = Waiters::queued(nodes, &[Kind::Exclusive]);
        drop(guard);
        thread::sleep(ms(round) / 10);
        drop(cancelled);
        waiters.assert_served_in_order();
        nodes.assert_keys(&[]);
    }
}

on_nodes!(lapsed_waiter_is_dropped_although_a_newcomer_holds_the_lock: plain, old_acl);

/// If it stayed, each release would call it again, and a newcomer would win after each lapse.
fn lapsed_waiter_is_dropped_although_a_newcomer_holds_the_lock(nodes: &Nodes) {
    for kind in [Kind::Exclusive, Kind::Shared, Kind::Permit(1), Kind::Multi] {
        let holder = Holder::uncontended(nodes);
        all_have(nodes.servers(), KEY);
        let lapsed = format!("queue:1 0 - -\n{:040} x1 pull called 1000 1300 - stopped", 1);
        on_all(nodes.servers(), &["SET", QUEUE_KEY, &lapsed, "PX", "600000"]);
        let waiters = Waiters::queued(nodes, &[kind]);
        assert_eq!(nodes.queues(RESOURCE), vec![waiters.labels(); 3], "{kind:?}");
        holder.release();
        waiters.assert_served_in_order();
        nodes.assert_keys(&[]);
    }
}
