//! Events for nodes that start, disconnect and reconnect.

use std::time::Duration;

use quorlock::{
    Locker,
    internal::Nodes,
    testing::{Data, Server, Servers},
};
use test_support::{
    eventually,
    features::{CLIENT_INFO, can, reports_clock},
    guarded, is_ready, ms, patient_shared, secs,
    world::World,
};
use tracing::Level;

use crate::collector::{find, told};

/// Returns the number of `away` events and of `back` events for a node.
fn lines(address: &str, port: &str) -> (usize, usize) {
    let count = |name, level| {
        let mut events = find(name, "server.address", address);
        events.retain(|(_, event)| event.field("server.port") == port);
        assert!(events.iter().all(|(_, event)| event.level == level));
        events.len()
    };
    (count("quorlock.node.away", Level::WARN), count("quorlock.node.back", Level::INFO))
}

/// Reports connection changes as the driver does in each loop iteration, and returns their number.
fn look(world: &mut World, nodes: &mut Nodes) -> usize {
    let mut changes = 0;
    while let Some(node) = world.engine.nodes_mut().poll_change() {
        nodes.changed(node.index(), &world.engine.stats().nodes[node.index()]);
        changes += 1;
    }
    changes
}

/// Advances simulated time in steps, and returns the number of connection changes.
fn live(world: &mut World, nodes: &mut Nodes, time: Duration) -> usize {
    const STEP: Duration = ms(100);
    let steps = 0..time.as_millis() / STEP.as_millis();
    steps
        .map(|_| {
            world.live(STEP);
            look(world, nodes)
        })
        .sum()
}

#[test]
fn hour_long_outage_logs_two_events() {
    told();
    let mut world = World::new(3);
    let mut nodes = Nodes::new(&world.engine.stats().nodes);
    live(&mut world, &mut nodes, ms(100));
    // An idle connection that closes and reconnects immediately logs nothing.
    world.cut(1);
    assert_eq!(look(&mut world, &mut nodes), 1);
    live(&mut world, &mut nodes, secs(2));
    assert_eq!(lines("node-1", ""), (0, 0));

    world.nodes[1].up = false;
    world.cut(1);
    let tries = live(&mut world, &mut nodes, secs(3600));
    assert!(tries > 3600, "{tries} tries");
    assert_eq!(lines("node-1", ""), (1, 0));
    world.nodes[1].up = true;
    live(&mut world, &mut nodes, secs(2));
    assert_eq!(lines("node-1", ""), (1, 1));
    assert_eq!((lines("node-0", ""), lines("node-2", "")), ((0, 0), (0, 0)));
}

#[test]
fn server_restart_logs_two_events() {
    told();
    let mut servers = Servers::start(3).unwrap();
    let locker: Locker = patient_shared(servers.tcp_urls());
    let port = servers[0].port().to_string();
    servers[0].kill().unwrap();
    eventually("it is away", || lines("127.0.0.1", &port) == (1, 0));
    servers[0].restart(Data::Wipe).unwrap();
    eventually("it is back", || lines("127.0.0.1", &port) == (1, 1));
    assert!(is_ready(&locker));
}

#[test]
fn failing_queue_logs_one_event() {
    told();
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    servers[0].command(&["SET", "r:wait-queue", "queue:1 broken\n"]).unwrap();
    (0..3).for_each(|_| locker.lock("r").try_acquire().unwrap().release().unwrap());
    eventually("all are counted", || locker.stats().unwrap().nodes[0].queue_errors == 3);
    let events =
        || find("quorlock.node.queue_failed", "server.port", &servers[0].port().to_string());
    eventually("it is logged", || !events().is_empty());
    let [(_, event)] = &events()[..] else { panic!("more than one event") };
    assert!(event.field("error.message").contains("holds another value"));
}

#[test]
fn wait_for_a_new_server_logs_one_event_that_says_how_to_skip_it() {
    told();
    let events = || told().into_iter().filter(|entry| entry.name == "quorlock.startup");
    let mut limit = 2.0;
    // On a busy machine, the quarantine can end before the locker connects.
    let has_waited = (0..5).any(|_| {
        let server = Server::start().unwrap();
        if !can(&server, CLIENT_INFO) {
            limit = 16.5;
        }
        // In whole seconds, the full quarantine can end later for a second locker.
        let lockers = if reports_clock(&server) { 2 } else { 1 };
        for _ in 0..lockers {
            let locker = guarded().node(server.tcp_url()).connect().unwrap();
            locker.close(secs(60)).unwrap();
        }
        events().count() > 0
    });
    assert!(has_waited);
    let [event] = &events().collect::<Vec<_>>()[..] else { panic!("more than one event") };
    assert_eq!(event.level, Level::INFO);
    assert!(event.field("message").contains("set restart_guard to after-change"), "{event:?}");
    let seconds: f64 = event.field("quorlock.no_vote_seconds").parse().unwrap();
    assert!(seconds > 0.0 && seconds <= limit, "{seconds}");
}
