//! When a locker connects to a port that is silent, slow or refusing, and when it has recovered.
//!
//! The engine and a `Redial` decide. [`Outage`] stands in for the driver and the port. The runbook
//! is the section "Reconnecting" of `docs/operating.md`.

use std::{io, ops::Range, time::Duration};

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

const TRANSPORTS: [Transport; 2] = [Plain, Tls];
const CALLERS: [Caller; 4] = [Idle, Holder, Sparse, Constant];
const HOLDER_TTL: Duration = secs(30);
const CALL_TIMEOUT: Duration = ms(500);
/// The interval of an idle locker, and the time for which a failed call discounts later deadlines.
const IDLE_INTERVAL: Duration = CONNECT_TIMEOUT.saturating_mul(8);
/// The time in which the event loop closes a connection and opens the next.
const SLACK: Duration = TICK.saturating_mul(2);

#[test]
fn silent_port_gets_connections_at_the_intervals_of_the_runbook() {
    for_each_caller(|transport, caller| {
        for silence in (1400..25_000).step_by(1900) {
            let outage = recover(transport, Silent(silence), caller);
            let starts = &outage.starts;
            for pair in starts.windows(2) {
                let due = outage.next_connection_due(caller, pair[0]);
                assert!(pair[1] <= due + SLACK, "{:?} is after {due:?}: {starts:?}", pair[1]);
                assert!(pair[1] >= pair[0] + CONNECT_TIMEOUT, "too soon: {starts:?}");
            }
            let served = starts.iter().find(|start| **start >= ms(silence)).unwrap();
            assert!(outage.elapsed() <= *served + SLACK, "{:?}: {starts:?}", outage.elapsed());
        }
    });
}

#[test]
fn idle_locker_backs_off_from_a_silent_port() {
    for transport in TRANSPORTS {
        let starts = recover(transport, Silent(50_000), Idle).starts;
        let mut later = starts.windows(2).filter(|pair| pair[0] >= IDLE_INTERVAL).peekable();
        assert!(later.peek().is_some(), "{starts:?}");
        assert!(later.all(|pair| pair[1] - pair[0] >= IDLE_INTERVAL * 3 / 4), "{starts:?}");
    }
}

/// The earlier connection that stays open shows that the server is only slow, which ends the
/// replacements.
#[test]
fn slow_port_gets_no_connection_after_its_first_answer() {
    for_each_caller(|transport, caller| {
        for delay in [1500, 2500, 6500] {
            let outage = recover(transport, Slow(delay), caller);
            let starts = &outage.starts;
            assert!(starts.iter().all(|start| *start <= ms(delay)), "{starts:?}");
            assert!(outage.elapsed() <= ms(delay) * 2 + SLACK, "{:?}", outage.elapsed());
        }
    });
}

#[test]
fn refusing_port_is_retried_within_a_second() {
    check_prompt_retries(Refusing(8400));
}

#[test]
fn proxy_without_a_server_is_retried_like_a_refusing_port() {
    check_prompt_retries(Closing(8400));
}

fn check_prompt_retries(port: Port) {
    for_each_caller(|transport, caller| {
        let outage = recover(transport, port, caller);
        let starts = &outage.starts;
        // A locker with a lock is in a hurry. See `Need::is_urgent`.
        let longest = if caller == Holder { ms(250) + SLACK } else { secs(1) };
        assert!(starts.windows(2).all(|pair| pair[1] - pair[0] <= longest), "{starts:?}");
        let mut later = starts.windows(2).filter(|pair| pair[0] >= secs(1));
        assert!(later.all(|pair| pair[1] - pair[0] >= ms(100)), "no backoff: {starts:?}");
        assert!(outage.elapsed() <= ms(8400) + longest, "{:?}", outage.elapsed());
    });
}

fn for_each_caller(test: impl Fn(Transport, Caller)) {
    for transport in TRANSPORTS {
        for caller in CALLERS {
            println!("{transport:?}, {caller:?}");
            test(transport, caller);
        }
    }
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
    for transport in TRANSPORTS {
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
    /// Accepts connections and closes them at once, until this time.
    Closing(u64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Caller {
    Idle,
    /// Holds a lock that expires after [`HOLDER_TTL`].
    Holder,
    /// Waits for half a second, every ten seconds.
    Sparse,
    /// Waits for half a second, again and again.
    Constant,
}

/// Plays an outage until the node is ready again.
fn recover(transport: Transport, port: Port, caller: Caller) -> Outage {
    let mut world = World::new(1);
    if caller == Holder {
        world.acquired_by(Spec { ttl: ttl(HOLDER_TTL), ..watched("held") });
    }
    let mut outage = Outage::begin(world, transport, port);
    let mut next_call = ms(500);
    while outage.world.ready() == 0 {
        assert!(outage.elapsed() < secs(60), "{transport:?}, {port:?}, {caller:?}: no recovery");
        if matches!(caller, Sparse | Constant) && outage.elapsed() >= next_call {
            outage.call(CALL_TIMEOUT);
            next_call += if caller == Sparse { secs(10) } else { CALL_TIMEOUT };
        }
        outage.tick();
    }
    outage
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
    /// When each connection started.
    starts: Vec<Duration>,
    /// The period of each call, from its start to its deadline.
    calls: Vec<Range<Duration>>,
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
        Self {
            world,
            redial,
            link: Link::Closed,
            transport,
            port,
            began_at,
            starts: Vec::new(),
            calls: Vec::new(),
        }
    }

    fn elapsed(&self) -> Duration {
        self.world.now.since(self.began_at)
    }

    fn call(&mut self, timeout: Duration) {
        let now = self.world.now;
        self.calls.push(self.elapsed()..self.elapsed() + timeout);
        self.world.engine.acquire(now, Spec { deadline: Some(now.after(timeout)), ..spec("r") });
    }

    /// Returns when the runbook demands the connection that follows a silent one from `start`.
    fn next_connection_due(&self, caller: Caller, start: Duration) -> Duration {
        let after = |interval: Duration| start + interval.max(CONNECT_TIMEOUT);
        let mut due = after(IDLE_INTERVAL);
        if caller == Holder {
            due = due.min(after(HOLDER_TTL.saturating_sub(start) / 8));
        }
        for call in &self.calls {
            // A call fails at its deadline. A seventh of the outage at `start` is an eighth of the
            // outage at the next connection.
            due = due.min(after(start / 7).max(call.end));
            let follows = |failed: &Range<Duration>| {
                (failed.end..failed.end + IDLE_INTERVAL).contains(&call.start)
            };
            let seen_at = call.start.max(start);
            let wanted_at = after(call.end.saturating_sub(seen_at) / 4).max(seen_at);
            if call.contains(&wanted_at) && !self.calls.iter().any(follows) {
                due = due.min(wanted_at);
            }
        }
        due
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
        if self.world.engine.nodes_mut().poll_close().is_some() {
            self.close();
        }
        if self.world.engine.nodes_mut().poll_connect().is_some() {
            self.redial.begin_attempt(now, false, |since| self.world.engine.need(now, node, since));
            self.redial.take_expired(now);
            self.link = Link::Resumed;
            if self.redial.is_socket_due(now) {
                self.connect();
            }
        }
        let is_sooner = self.redial.hasten(now, self.world.engine.take_latest_need());
        if is_sooner && self.link == Link::Resumed && self.redial.is_socket_due(now) {
            self.world.engine.nodes_mut().handle_restarted(now, node);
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
        } else if matches!(self.port, Closing(until) if self.elapsed() < ms(until)) {
            self.link = Link::Closed;
            let node = self.world.id(0);
            if self.transport == Plain {
                self.world.engine.nodes_mut().handle_connected(now, node);
            }
            let reset = io::Error::from(io::ErrorKind::ConnectionReset).into();
            self.world.engine.handle_disconnected(now, node, reset);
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
            self.world.engine.nodes_mut().record_late(now, node, LateHandshake::Tls(delay));
        }
        self.link = Link::Open { answers_at: self.answer_time() };
        self.world.nodes[0].connected = true;
        self.world.engine.nodes_mut().handle_connected(now, node);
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
            self.world.engine.nodes_mut().record_late(now, node, late);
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
