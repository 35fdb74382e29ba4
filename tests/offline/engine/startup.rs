//! A server that has started shortly before the first connection grants nothing yet.

use std::{cell::Cell, rc::Rc, time::Duration};

use quorlock::{
    RestartGuard, Token,
    internal::{request::Spec, time::Time},
};
use test_support::world::{Command, KEY, TTL, World, ms, secs, spec, ttl, votes};

use super::model::{bulk, server::EPOCH};

/// Returns the time `millis` after the start of the second in which the servers have started.
fn at(millis: u64) -> Time {
    Time::default().after(EPOCH + secs(100) + ms(millis))
}

fn true_uptime(now: Time) -> String {
    format!("uptime_in_seconds:{}\r\n{}", now.since(at(0)).as_secs(), clock(now))
}

fn clock(now: Time) -> String {
    format!("server_time_usec:{}\r\n", now.since(Time::default()).as_micros())
}

/// Answers the handshake's questions for a server that listens only on loopback.
fn answer_as_local(command: &Command) -> Option<Vec<u8>> {
    match (&*command[0], &**command.get(1)?) {
        (b"CLIENT", b"INFO") => Some(bulk("id=4 addr=[::1]:5000 user=default")),
        (b"CONFIG", _) => Some([b"%1\r\n".to_vec(), bulk("bind"), bulk("::1")].concat()),
        _ => None,
    }
}

/// A locker that meets new servers.
#[derive(Clone, Copy)]
struct Client {
    nodes: usize,
    connects_at: Time,
    is_local: bool,
    default_ttl: Duration,
    guard: RestartGuard,
    info: fn(Time) -> String,
}

impl Default for Client {
    fn default() -> Self {
        Self {
            nodes: 1,
            connects_at: at(400),
            is_local: false,
            default_ttl: TTL,
            guard: RestartGuard::default(),
            info: true_uptime,
        }
    }
}

impl Client {
    fn unconnected(self) -> World {
        let greetings = World::greetings(self.nodes);
        let mut world = World::with_settings(greetings, |it| it.restart_guard = self.guard);
        world.now = self.connects_at;
        world.engine.nodes_mut().set_default_ttl(ttl(self.default_ttl));
        for node in 0..self.nodes {
            if self.is_local {
                let id = world.id(node);
                world.engine.nodes_mut().set_local_address(id, Some("[::1]:5000".into()));
                world.nodes[node].instead = Some(Box::new(answer_as_local));
            }
            world.nodes[node].info = Some(Box::new(self.info));
        }
        world
    }

    fn connected(self) -> World {
        self.unconnected().connected()
    }
}

fn remaining(world: &World) -> Option<Duration> {
    world.engine.nodes().startup_remaining(world.now, world.id(0))
}

/// Checks that a try fails until `end`, and that a waiter gets the lock then.
#[track_caller]
fn assert_grants_from(world: &mut World, end: Time) {
    assert_eq!(remaining(world), Some(end.since(world.now)));
    world.live(end.since(world.now) - ms(1));
    world.acquire(spec("r"));
    world.settle();
    let attempt = world.no_quorum();
    assert!(votes(&attempt).iter().all(|vote| vote.contains("quarantined")), "{attempt}");
    assert!(attempt.to_string().contains("locks from before the server's start"), "{attempt}");
    world.acquire(Spec { deadline: Some(end.after(secs(60))), ..spec("r") });
    world.live(ms(20));
    world.granted();
}

#[test]
fn all_clients_see_one_end_within_the_limits() {
    // The TTL counts from the end of the first second, with the allowance for drift.
    let limits = [(true, TTL, 2000), (false, TTL, 11_102), (false, secs(600), 30_000)];
    for (is_local, default_ttl, end) in limits {
        for (nodes, millis) in [(1, 0), (1, 400), (3, 999), (1, 1000), (3, 1700)] {
            let connects_at = at(millis);
            let client = Client { nodes, connects_at, is_local, default_ttl, ..Client::default() };
            assert_grants_from(&mut client.connected(), at(end));
        }
    }
}

#[test]
fn reconnection_does_not_move_the_end() {
    let mut world = Client::default().connected();
    world.live(ms(3300));
    world.cut(0);
    world.live(secs(1));
    assert_grants_from(&mut world, at(11_102));
}

#[test]
fn older_server_costs_no_wait_and_no_command() {
    let commands = |client: Client| {
        let mut world = client.connected();
        world.acquired("r");
        world.live(secs(2));
        world.nodes[0].commands
    };
    let client = Client { connects_at: at(2000), is_local: true, ..Client::default() };
    assert_eq!(commands(client), commands(Client { guard: RestartGuard::AfterChange, ..client }));
}

#[test]
fn one_new_server_of_three_delays_nothing() {
    let mut world = Client { nodes: 3, ..Client::default() }.unconnected();
    world.nodes[1..].iter_mut().for_each(|node| node.info = None);
    let mut world = world.connected();
    let token = world.acquired("r").token;
    assert_eq!(world.held_by(token), [1, 2]);
}

#[test]
fn seen_restart_has_the_full_quarantine_on_loopback() {
    let mut world = Client { is_local: true, ..Client::default() }.unconnected();
    world.nodes[0].info = None;
    let mut world = world.connected();
    world.acquired("other");
    world.nodes[0].info = Some(Box::new(true_uptime));
    world.restart(0);
    world.acquire(Spec { deadline: Some(at(60_000)), ..spec("r") });
    world.live(TTL);
    assert_eq!((remaining(&world), world.holders("r")), (None, vec![None]));
    world.live(secs(1));
    world.granted();
}

#[test]
fn lock_is_adopted_during_the_quarantine() {
    let mut world = Client::default().connected();
    let token: Token = "a".repeat(40).parse().unwrap();
    world.nodes[0].keys.insert(KEY.to_vec(), (token.as_str().into(), at(5000)));
    let grant = world.acquired_by(Spec { token: Some(token), ..spec("r") });
    world.extended_by_all(grant.lease).unwrap();
    assert!(remaining(&world).is_some());
}

#[test]
fn exempt_server_grants_at_once() {
    for client in [
        Client { guard: RestartGuard::AfterChange, ..Client::default() },
        Client { guard: RestartGuard::Off, ..Client::default() },
        Client { info: clock, ..Client::default() },
    ] {
        let mut world = client.connected();
        assert_eq!(remaining(&world), None);
        world.acquired("r");
    }
}

#[test]
fn stuck_uptime_delays_only_the_first_client_by_about_a_second() {
    let without_clock: fn(Time) -> String = |_| "uptime_in_seconds:1\r\n".into();
    let with_clock: fn(Time) -> String = |now| format!("uptime_in_seconds:0\r\n{}", clock(now));
    for (info, margin) in [(without_clock, ms(150)), (with_clock, Duration::ZERO)] {
        let mut first = Client { info, ..Client::default() }.connected();
        first.acquire(Spec { deadline: Some(at(60_000)), ..spec("r") });
        first.live(ms(500));
        assert!(first.events.is_empty(), "{:?}", first.events);
        first.live(ms(520) + margin);
        first.granted();

        let mut second =
            Client { info, connects_at: at(60_000), ..Client::default() }.unconnected();
        second.nodes[0].keys = first.nodes[0].keys.clone();
        second.connected().acquired("r");
    }
}

#[test]
fn stuck_uptime_on_loopback_is_recorded_before_the_first_grant() {
    let info = |_| "uptime_in_seconds:0\r\n".into();
    let mut world = Client { info, is_local: true, ..Client::default() }.connected();
    world.acquire(Spec { deadline: Some(at(60_000)), ..spec("r") });
    while world.events.is_empty() {
        world.live(ms(10));
    }
    assert_eq!(world.nodes[0].locks().len(), 2, "the lock and the record");
}

#[test]
fn true_uptime_leaves_no_record() {
    let mut world = Client::default().connected();
    world.live(secs(5));
    assert!(remaining(&world).is_some() && world.nodes[0].keys.is_empty());
}

/// Redis 5 reports no clock, and takes its uptime from a time that it updates ten times a second.
#[test]
fn lagging_uptime_does_not_end_the_startup_quarantine() {
    let mut world = World::unconnected(1);
    let uptime = Rc::new(Cell::new(0));
    let reported = Rc::clone(&uptime);
    world.nodes[0].instead = Some(Box::new(move |command| {
        let info = format!("run_id:new\r\nuptime_in_seconds:{}\r\n", reported.get());
        (command[0] == b"INFO").then(|| bulk(&info))
    }));
    world.engine.nodes_mut().set_default_ttl(ttl(TTL));
    let mut world = world.connected();
    world.acquire(Spec { deadline: Some(world.now.after(secs(30))), ..spec("r") });
    world.live(ms(1100));
    uptime.set(1);
    world.live(secs(8));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(secs(3));
    world.granted();
}

#[test]
fn second_restart_does_not_make_the_uptime_seem_false() {
    let mut world = World::unconnected(1);
    let run = Rc::new(Cell::new(1));
    let reported = Rc::clone(&run);
    world.nodes[0].instead = Some(Box::new(move |command| {
        let info = format!("run_id:{}\r\nuptime_in_seconds:0\r\n", reported.get());
        (command[0] == b"INFO").then(|| bulk(&info))
    }));
    world.engine.nodes_mut().set_default_ttl(ttl(TTL));
    let mut world = world.connected();
    world.live(ms(700));
    run.set(2);
    world.cut(0);
    world.live(ms(900));
    assert_eq!(world.ready(), 1);
    assert!(world.nodes[0].keys.is_empty(), "the uptime is recorded as false");
}
