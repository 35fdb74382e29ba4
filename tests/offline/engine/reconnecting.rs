//! When a locker connects to a port that is silent, slow or refusing, and when it has recovered.
//!
//! The engine and a `Redial` decide. [`Outage`] stands in for the driver and the port.

use std::{fmt::Write, io, time::Duration};

use quorlock::internal::{
    LateHandshake,
    engine::Reporting,
    ids::LeaseId,
    redial::{Redial, Stage},
    request::Spec,
    time::Time,
};
use test_support::world::{CONNECT_TIMEOUT, World, ms, secs, spec, ttl, watched};

use self::{Caller::*, Port::*, Transport::*};

/// Each row ends with the seconds at which connections start, and at which the node is ready.
#[rustfmt::skip]
const TIMELINES: &[(Transport, Port, Caller, &str)] = &[
    (Plain, Silent(3400), Idle, "0.0 1.0 3.0 7.0 -> 7.0"),
    (Plain, Silent(3400), Holder, "0.0 1.0 3.0 6.3 -> 6.3"),
    (Plain, Silent(3400), Sparse, "0.0 1.0 2.0 3.0 4.0 -> 4.0"),
    (Plain, Silent(3400), Constant, "0.0 1.0 2.0 3.0 4.0 -> 4.0"),
    (Plain, Silent(20400), Idle, "0.0 1.0 3.0 7.0 14.1 21.9 -> 21.9"),
    (Plain, Silent(20400), Holder, "0.0 1.0 3.0 6.3 9.3 11.8 14.1 16.0 17.7 19.2 20.2 21.4 -> 21.4"),
    (Plain, Silent(20400), Sparse, "0.0 1.0 2.0 3.0 4.0 5.0 6.0 7.0 8.0 9.0 10.0 11.0 12.4 13.9 15.7 17.6 19.8 20.8 -> 20.8"),
    (Plain, Silent(20400), Constant, "0.0 1.0 2.0 3.0 4.0 5.0 6.0 7.0 8.0 9.0 10.0 11.2 12.7 14.2 16.0 18.0 20.2 22.7 -> 22.7"),
    (Plain, Slow(2500), Idle, "0.0 1.0 -> 3.5"),
    (Plain, Slow(2500), Holder, "0.0 1.0 -> 3.5"),
    (Plain, Slow(2500), Sparse, "0.0 1.0 2.0 -> 4.5"),
    (Plain, Slow(2500), Constant, "0.0 1.0 2.0 -> 4.5"),
    (Plain, Refusing(3400), Idle, "0.0 0.0 0.1 0.2 0.5 1.2 1.9 2.7 3.4 3.9 -> 3.9"),
    (Plain, Refusing(3400), Holder, "0.0 0.0 0.1 0.2 0.4 0.5 0.7 1.0 1.2 1.3 1.6 1.7 1.9 2.0 2.3 2.5 2.7 2.9 3.1 3.3 3.5 -> 3.5"),
    (Plain, Refusing(3400), Sparse, "0.0 0.0 0.1 0.2 0.5 1.3 2.1 2.7 3.4 -> 3.4"),
    (Plain, Refusing(3400), Constant, "0.0 0.0 0.1 0.2 0.5 1.3 2.0 2.5 3.2 3.8 -> 3.8"),
    (Tls, Silent(3400), Idle, "0.0 1.0 5.0 -> 5.0"),
    (Tls, Silent(3400), Holder, "0.0 1.0 4.0 -> 4.0"),
    (Tls, Silent(3400), Sparse, "0.0 1.0 2.0 3.0 4.0 -> 4.0"),
    (Tls, Silent(3400), Constant, "0.0 1.0 2.0 3.0 4.0 -> 4.0"),
    (Tls, Silent(20400), Idle, "0.0 1.0 5.0 13.0 21.0 -> 21.0"),
    (Tls, Silent(20400), Holder, "0.0 1.0 4.0 6.0 8.0 10.0 12.0 14.0 15.0 16.0 17.0 18.0 19.0 20.0 21.0 -> 21.0"),
    (Tls, Silent(20400), Sparse, "0.0 1.0 2.0 3.0 4.0 5.0 6.0 7.0 8.0 9.0 10.0 11.0 12.0 13.0 14.0 15.0 17.0 19.0 20.5 -> 20.5"),
    (Tls, Silent(20400), Constant, "0.0 1.0 2.0 3.0 4.0 5.0 6.0 7.0 8.0 9.0 10.0 11.0 12.0 13.0 14.0 15.0 17.0 19.0 21.0 -> 21.0"),
    (Tls, Slow(2500), Idle, "0.0 1.0 -> 5.0"),
    (Tls, Slow(2500), Holder, "0.0 1.0 -> 5.0"),
    (Tls, Slow(2500), Sparse, "0.0 1.0 2.0 -> 5.0"),
    (Tls, Slow(2500), Constant, "0.0 1.0 2.0 -> 5.0"),
    (Tls, Refusing(3400), Idle, "0.0 0.0 0.1 0.2 0.5 1.2 1.9 2.7 3.4 3.9 -> 4.0"),
    (Tls, Refusing(3400), Holder, "0.0 0.0 0.1 0.2 0.4 0.5 0.7 1.0 1.2 1.3 1.6 1.7 1.9 2.0 2.3 2.5 2.7 2.9 3.1 3.3 3.5 -> 3.5"),
];

#[test]
fn connections_follow_their_timelines() {
    let mut differences = String::new();
    for &(transport, port, caller, expected) in TIMELINES {
        let found = timeline(transport, port, caller);
        if found != expected {
            writeln!(differences, "({transport:?}, {port:?}, {caller:?}, {found:?}),").unwrap();
        }
    }
    assert!(differences.is_empty(), "these timelines have changed:\n{differences}");
}

#[test]
fn failed_call_does_not_delay_the_connection_for_a_much_later_one() {
    late_call_succeeds_after(|outage, _| {
        outage.call(ms(500));
        outage.run_until(secs(2));
        outage.world.not_acquired();
    });
}

#[test]
fn pending_release_does_not_delay_the_connection_for_a_call() {
    late_call_succeeds_after(|outage, held| {
        outage.world.engine.release(outage.world.now, held, Reporting::Unawaited);
    });
}

/// Makes a call just after a silence of which an eighth is longer than the call waits.
fn late_call_succeeds_after(event: fn(&mut Outage, LeaseId)) {
    for transport in [Plain, Tls] {
        for silence in (40_000..45_500).step_by(550) {
            let mut world = World::new(1);
            let held = world.acquired_by(Spec { ttl: ttl(secs(600)), ..spec("held") }).lease;
            let mut outage = Outage::begin(world, transport, Silent(silence));
            outage.run_until(secs(1));
            event(&mut outage, held);
            outage.run_until(ms(silence + 1000));
            outage.call(secs(2));
            outage.run_until(ms(silence + 3000));
            outage.world.granted();
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Transport {
    Plain,
    Tls,
}

/// How the port treats a new connection. Each number is in milliseconds.
#[derive(Clone, Copy, Debug)]
enum Port {
    /// Never serves a connection that it has accepted before this time.
    Silent(u64),
    /// Takes this long for the TLS handshake, and again for the first reply.
    Slow(u64),
    /// Refuses connections until this time.
    Refusing(u64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Caller {
    Idle,
    /// Holds a lock that expires after 30 s.
    Holder,
    /// Waits for half a second, every ten seconds.
    Sparse,
    /// Waits for half a second, again and again.
    Constant,
}

fn timeline(transport: Transport, port: Port, caller: Caller) -> String {
    let mut world = World::new(1);
    if caller == Holder {
        world.acquired_by(Spec { ttl: ttl(secs(30)), ..watched("held") });
    }
    let mut outage = Outage::begin(world, transport, port);
    let mut next_call = ms(500);
    while outage.world.ready() == 0 {
        assert!(outage.elapsed() < secs(60), "{transport:?}, {port:?}, {caller:?}: no recovery");
        if matches!(caller, Sparse | Constant) && outage.elapsed() >= next_call {
            outage.call(ms(500));
            next_call += if caller == Sparse { secs(10) } else { ms(500) };
        }
        outage.tick();
    }
    let starts = outage.starts.iter().map(|start| format!("{:.1} ", start.as_secs_f64()));
    format!("{}-> {:.1}", starts.collect::<String>(), outage.elapsed().as_secs_f64())
}

/// A locker whose only connection has broken.
struct Outage {
    world: World,
    /// A socket is the time at which the port answers on it.
    redial: Redial<Time>,
    link: Link,
    transport: Transport,
    port: Port,
    began_at: Time,
    starts: Vec<Duration>,
}

#[derive(Clone, Copy, PartialEq)]
enum Link {
    Closed,
    /// The attempt only waits for the TLS handshakes of earlier ones.
    Resumed,
    Handshaking,
    Open {
        answers_at: Time,
    },
}

impl Outage {
    fn begin(mut world: World, transport: Transport, port: Port) -> Self {
        world.cut(0);
        let redial = Redial::new(CONNECT_TIMEOUT, transport == Tls);
        let began_at = world.now;
        Self { world, redial, link: Link::Closed, transport, port, began_at, starts: Vec::new() }
    }

    fn elapsed(&self) -> Duration {
        self.world.now.since(self.began_at)
    }

    fn call(&mut self, timeout: Duration) {
        let now = self.world.now;
        self.world.engine.acquire(now, Spec { deadline: Some(now.after(timeout)), ..spec("r") });
    }

    fn run_until(&mut self, elapsed: Duration) {
        while self.elapsed() < elapsed {
            self.tick();
        }
    }

    /// Runs one iteration of the event loop, and lets [`TICK`] pass.
    fn tick(&mut self) {
        let now = self.world.now;
        let node = self.world.id(0);
        if self.is_open() && self.redial.replace_at.is_some_and(|at| at <= now) {
            self.close();
            self.world.engine.handle_replaced(now, node);
        }
        self.world.engine.handle_timeout(now);
        if self.world.engine.sessions_mut().poll_close().is_some() {
            self.close();
        }
        if self.world.engine.sessions_mut().poll_connect().is_some() {
            self.redial.begin_attempt(now, false, |since| self.world.engine.need(now, node, since));
            self.redial.take_expired(now);
            self.link = Link::Resumed;
            if self.redial.is_socket_due(now) {
                self.connect();
            }
        }
        let is_sooner = self.redial.hasten(now, self.world.engine.take_latest_need());
        if is_sooner && self.link == Link::Resumed && self.redial.is_socket_due(now) {
            self.world.engine.sessions_mut().handle_restarted(now, node);
            self.connect();
        }
        self.world.carry();
        self.read();
        let sockets = [Stage::TlsHandshake, Stage::Canary].map(|it| self.redial.kept(it).count());
        assert!(sockets.iter().sum::<usize>() + usize::from(self.is_open()) <= 2, "{sockets:?}");
        self.world.now = now.after(TICK);
    }

    fn connect(&mut self) {
        let now = self.world.now;
        self.starts.push(self.elapsed());
        if matches!(self.port, Refusing(until) if self.elapsed() < ms(until)) {
            self.link = Link::Closed;
            let refused = io::Error::from(io::ErrorKind::ConnectionRefused).into();
            self.world.engine.handle_disconnected(now, self.world.id(0), refused);
        } else if self.transport == Tls {
            self.redial.start_handshake(now, self.answer_time());
            self.link = Link::Handshaking;
        } else {
            self.open(now);
        }
    }

    /// Returns when the port answers what a new connection sends now.
    fn answer_time(&self) -> Time {
        match self.port {
            Silent(until) if self.elapsed() < ms(until) => Time::NEVER,
            Slow(delay) => self.world.now.after(ms(delay)),
            _ => self.world.now,
        }
    }

    fn open(&mut self, started_at: Time) {
        let now = self.world.now;
        let node = self.world.id(0);
        self.redial.record_open(now, started_at);
        if let Some(delay) = self.redial.tls_delay {
            self.world.engine.sessions_mut().record_late(now, node, LateHandshake::Tls(delay));
        }
        self.link = Link::Open { answers_at: self.answer_time() };
        self.world.nodes[0].connected = true;
        self.world.engine.sessions_mut().handle_connected(now, node);
    }

    fn read(&mut self) {
        let now = self.world.now;
        let node = self.world.id(0);
        let answered = |redial: &Redial<Time>, stage| {
            redial.kept(stage).find(|it| it.stream <= now).map(|it| it.opened_at)
        };
        if let Some(opened_at) = answered(&self.redial, Stage::Canary) {
            self.redial.end_silence();
            let late = LateHandshake::Resp(now.since(opened_at));
            self.world.engine.sessions_mut().record_late(now, node, late);
        }
        match (self.link, answered(&self.redial, Stage::TlsHandshake)) {
            (Link::Resumed | Link::Handshaking, Some(started_at)) => self.open(started_at),
            (Link::Open { answers_at }, _) if answers_at <= now => {
                self.redial.end_outage();
                self.world.settle();
            }
            _ => {}
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.link, Link::Open { .. })
    }

    fn close(&mut self) {
        if let Link::Open { answers_at } = self.link {
            self.redial.abandon(answers_at, |_, _| true);
            self.world.nodes[0].inbox.clear();
            self.world.nodes[0].connected = false;
        }
        self.link = Link::Closed;
    }
}

/// The step of the clock. The engine would take a longer one for a stall of its process.
const TICK: Duration = Duration::from_millis(5);
