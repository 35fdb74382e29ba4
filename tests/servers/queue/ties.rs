//! Clients in three zones try a free lock at the same moment.

use std::{sync::Barrier, thread};

use quorlock::{
    internal::queue::Ticket,
    testing::{Answer, Server, Servers},
};
use test_support::{
    ms, proxies,
    proxy::Plan,
    stalls::{assert_order, repeat_if_stalled},
    unhurried,
};

use crate::queue::{
    client::{Api, Client, Kind},
    nodes::RESOURCE,
};

/// Returns the number of winners. Each client lists its own zone's node first.
fn winners(kinds: [Kind; 3], running: usize, wait_queue: bool) -> usize {
    let mut servers = Servers::start(3).unwrap();
    let far = proxies(&servers);
    far.iter().for_each(|proxy| proxy.set(Plan::delay(ms(20))));
    (running..3).for_each(|node| servers[node].kill().unwrap());
    let barrier = Barrier::new(3);
    let attempt = |zone: usize| {
        let url = |node: usize| {
            if node == zone || node >= running { servers[node].tcp_url() } else { far[node].url() }
        };
        let builder = unhurried().nodes((zone..zone + 3).map(|node| url(node % 3)));
        let client =
            Client::connect(builder.wait_queue(wait_queue), Api::alternating(zone, kinds[zone]));
        barrier.wait();
        let result = client.try_acquire(kinds[zone]);
        barrier.wait();
        result.inspect_err(|error| assert!(error.is_contended(), "{error}")).is_ok()
    };
    thread::scope(|scope| {
        let clients = [0, 1, 2].map(|zone| scope.spawn(move || attempt(zone)));
        clients.into_iter().map(|client| usize::from(client.join().unwrap())).sum()
    })
}

fn every_kind_has_a_winner(running: usize, wait_queue: bool) {
    use Kind::*;
    let alike = [Exclusive, Confirmed, OneRoundTrip, Permit(1), Permit(2), Slot(2), Multi];
    for kinds in alike.map(|kind| [kind; 3]).into_iter().chain([[Shared, Multi, Permit(1)]]) {
        let room = if let Permit(room) | Slot(room) = kinds[0] { room as usize } else { 1 };
        repeat_if_stalled(|| {
            let count = winners(kinds, running, wait_queue);
            assert!(count <= room, "{count} hold {kinds:?}");
            assert_order(count > 0, kinds);
        });
    }
}

#[test]
fn tie_has_a_winner() {
    every_kind_has_a_winner(3, true);
}

#[test]
fn tie_has_a_winner_with_a_node_down_and_without_the_queue() {
    every_kind_has_a_winner(2, false);
}

fn info(server: &Server, section: &str, field: &str) -> String {
    let Answer::Text(text) = server.command(&["INFO", section]).unwrap() else {
        panic!("{section}")
    };
    text.lines().find_map(|line| line.strip_prefix(field)).unwrap().into()
}

/// A waiter that polls may be alive. One that has lost its subscription is not.
#[test]
fn leader_gives_way_to_a_waiter_unless_it_has_disconnected() {
    for (wake, gives_way) in [("pull", true), ("push", false)] {
        repeat_if_stalled(|| {
            let servers = Servers::start(2).unwrap();
            let mut order = [&servers[0], &servers[1]];
            order.sort_by_key(|server| info(server, "server", "run_id:"));
            let [arbiter, other] = order;
            let queue = format!("queue:1 0 - -\n{} x1 {wake} waits 1 0 - ", Ticket::new(1, 1, 0));
            arbiter
                .command(&["SET", &format!("{RESOURCE}:wait-queue"), &queue, "PX", "600000"])
                .unwrap();
            let builder = unhurried().nodes(servers.tcp_urls());
            let client = Client::connect(builder, Api::alternating(0, Kind::Exclusive));
            // This rival ends between the last two retries, at 125 ms and after 1 s.
            other.command(&["SET", RESOURCE, "rival", "PX", "700"]).unwrap();
            let result = client.try_acquire(Kind::Exclusive);
            let result = result.inspect_err(|error| assert!(error.is_contended(), "{error}"));
            assert_order(result.is_err() == gives_way, wake);
        });
    }
}
