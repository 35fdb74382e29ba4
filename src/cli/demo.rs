//! `quorlock demo`: starts local servers and shows how locking behaves when they fail.
//!
//! Each step is printed as it happens and is also checked: an unexpected outcome fails the demo.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::channel,
    },
    thread,
    time::{Duration, Instant},
};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::{
    AcquireError, Attempt, Builder, LocalGuard, LocalLocker, NodeError, Vote,
    cli::{
        args::Demo,
        exit::{Exit, Failure},
        output::{duration, print},
    },
    testing::{Answer, Data, Servers},
};

pub(crate) fn main(options: &Demo) -> Result<Exit, Failure> {
    let scenario = Scenario::start(usize::from(options.nodes))?;
    let signal = scenario.signal.clone();
    // `run` consumes the scenario, so the servers are stopped whatever the outcome.
    let result = scenario.run();
    match i32::try_from(signal.load(Ordering::Relaxed)) {
        Ok(0) | Err(_) => result.map(|()| Exit::Code(0)),
        Ok(signal) => Err(Failure::signalled(signal, "interrupted")),
    }
}

/// The demo's servers and the client that is connected to them.
struct Scenario {
    servers: Servers,
    locker: LocalLocker,
    started: Instant,
    /// The number of the signal that interrupted the demo, or zero.
    signal: Arc<AtomicUsize>,
}

type Step<T = ()> = Result<T, Failure>;

impl Scenario {
    fn start(nodes: usize) -> Step<Self> {
        let signal = Arc::new(AtomicUsize::new(0));
        for number in [SIGHUP, SIGINT, SIGTERM] {
            let value = usize::try_from(number).unwrap_or(usize::MAX);
            signal_hook::flag::register_usize(number, signal.clone(), value)
                .map_err(Failure::system)?;
        }
        let started = Instant::now();
        let servers = Servers::start(nodes)
            .map_err(|error| Failure::system(format_args!("cannot start a server: {error}")))?;
        let locker = connect(&servers.tcp_urls())?;
        Ok(Self { servers, locker, started, signal })
    }

    fn run(mut self) -> Step {
        let nodes = self.servers.len();
        self.line(format_args!("started {nodes} independent servers"))?;
        let healthy = self.healthy_nodes()?;
        self.contention()?;
        let stopped = self.minority_failure(healthy)?;
        self.majority_failure(stopped)?;
        self.recovery(healthy)
    }

    fn healthy_nodes(&self) -> Step<Duration> {
        self.title("All nodes are healthy")?;
        // A node that is slow to connect only votes in a later round.
        drop(self.settle(|attempt| attempt.failed() == 0)?);
        let guard = self.acquire()?;
        self.attempt("acquired", guard.attempt())?;
        guard.release().map_err(unexpected)?;
        self.line("released, confirmed by a quorum")?;
        let (healthy, _) = self.measure()?;
        self.line(format_args!(
            "median of {ROUNDS} acquires: {}, one round trip to all nodes in parallel",
            duration(healthy)
        ))?;
        Ok(healthy)
    }

    fn contention(&self) -> Step {
        self.title("Two clients compete for one lock")?;
        let ours = self.acquire()?;
        self.line("client A acquired the lock")?;
        let urls = self.servers.tcp_urls();
        let (sender, receiver) = channel();
        // Client B has its own locker and connections, and shares no state with A.
        let other = thread::spawn(move || -> Result<Instant, String> {
            let locker = connect(&urls).map_err(|failure| failure.message)?;
            let refusal = locker.lock(RESOURCE).try_acquire().map(drop);
            sender.send(refusal).map_err(|error| error.to_string())?;
            let request = locker.lock(RESOURCE).timeout(Duration::from_secs(10));
            let guard = request.acquire().map_err(|error| error.to_string())?;
            let acquired = Instant::now();
            guard.release().map_err(|error| error.to_string())?;
            Ok(acquired)
        });
        let refusal = receiver.recv_timeout(STEP_TIMEOUT).map_err(unexpected)?;
        match refusal {
            Err(error) if error.is_contended() => {
                self.line(format_args!("client B was refused: {error}"))?
            }
            Err(error) => return Err(unexpected(error)),
            Ok(()) => return Err(unexpected("both clients hold the lock")),
        }
        self.line("client B is waiting")?;
        thread::sleep(Duration::from_millis(300));
        let released = Instant::now();
        ours.release().map_err(unexpected)?;
        self.line("client A released the lock, and the nodes notify B")?;
        let acquired =
            other.join().map_err(|_| unexpected("client B panicked"))?.map_err(unexpected)?;
        self.line(format_args!(
            "client B acquired it {} later, then released it",
            duration(acquired - released)
        ))
    }

    /// Kills one node and pauses as many more as the quorum allows, then checks that locking stays
    /// fast. Returns the number of failed nodes.
    fn minority_failure(&mut self, healthy: Duration) -> Step<usize> {
        let nodes = self.servers.len();
        let spare = (nodes - 1) / 2;
        self.title(format_args!("A minority fails: {spare} of {nodes}"))?;
        self.servers[0].kill().map_err(unexpected)?;
        self.line(format_args!("killed {} (kill -9)", self.name(0)))?;
        for node in 1..spare {
            self.servers[node].pause().map_err(unexpected)?;
            self.line(format_args!(
                "paused {} (kill -STOP): it stays connected but does not reply",
                self.name(node)
            ))?;
        }
        let guard = self.acquire()?;
        self.attempt("acquired", guard.attempt())?;
        let extended = guard.extend(TTL).map_err(unexpected)?;
        self.line(format_args!("extended: valid for {extended:.2?}"))?;
        guard.release().map_err(unexpected)?;
        self.line("released, confirmed by a quorum")?;
        let (typical, slowest) = self.measure()?;
        let ratio = typical.as_secs_f64() / healthy.as_secs_f64();
        self.line(format_args!(
            "median of {ROUNDS} acquires: {}, {ratio:.1} times the healthy {} (slowest {})",
            duration(typical),
            duration(healthy),
            duration(slowest)
        ))?;
        // Acquires that waited for a paused node would take the whole node timeout.
        if typical > SLOW_THRESHOLD {
            return Err(unexpected("a minority of failed nodes slowed down the acquires"));
        }
        Ok(spare)
    }

    fn majority_failure(&self, stopped: usize) -> Step {
        let nodes = self.servers.len();
        self.title(format_args!(
            "One more node fails, so no quorum is left: {} of {nodes}",
            stopped + 1
        ))?;
        self.servers[stopped].pause().map_err(unexpected)?;
        self.line(format_args!("paused {}", self.name(stopped)))?;
        match self.locker.lock(RESOURCE).try_acquire() {
            Err(AcquireError::NoQuorum(attempt)) => {
                self.attempt("failed without a quorum", &attempt)
            }
            Err(error) => Err(unexpected(error)),
            Ok(_) => Err(unexpected("the lock was acquired without a quorum")),
        }
    }

    fn recovery(&mut self, healthy: Duration) -> Step {
        self.title("The nodes recover")?;
        for node in 1..self.servers.len() {
            self.servers[node].resume().map_err(unexpected)?;
        }
        self.servers[0].restart(Data::Wipe).map_err(unexpected)?;
        let guard =
            self.settle(|attempt| attempt.failed() == 1 && has_quarantined_node(attempt))?;
        self.line(
            "the restarted node lost its keys, so it cannot vote until earlier locks expire",
        )?;
        self.votes(guard.attempt())?;
        guard.release().map_err(unexpected)?;
        self.line("by default a new client would wait for that node too; the demo skips the wait")?;
        self.locker.flush(STEP_TIMEOUT);
        self.locker = connect(&self.servers.tcp_urls())?;
        drop(self.settle(|attempt| attempt.failed() == 0)?);
        let guard = self.acquire()?;
        self.attempt("acquired", guard.attempt())?;
        guard.release().map_err(unexpected)?;
        let (typical, _) = self.measure()?;
        self.line(format_args!(
            "median acquire: {}, compared with {} at the start",
            duration(typical),
            duration(healthy)
        ))?;
        self.locker.flush(STEP_TIMEOUT);
        let left = self.keys_left()?;
        if left > 0 {
            return Err(unexpected(format_args!("{left} keys were left behind")));
        }
        self.line("no key is left on any server: every release arrived, including the delayed ones")
    }
}

// Helpers for the steps.
impl Scenario {
    fn acquire(&self) -> Step<LocalGuard> {
        self.check_interrupted()?;
        self.locker.lock(RESOURCE).try_acquire().map_err(unexpected)
    }

    /// Acquires and releases the demo's lock repeatedly, to give disconnected nodes time to
    /// reconnect.
    ///
    /// Stops and returns the guard once two conditions hold. The acquire attempt satisfies
    /// `is_expected`, and the nodes then acknowledge all earlier releases within 100 ms.
    fn settle(&self, is_expected: fn(&Attempt) -> bool) -> Step<LocalGuard> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let guard = self.acquire()?;
            if is_expected(guard.attempt()) && self.locker.flush(Duration::from_millis(100)) == 0 {
                return Ok(guard);
            }
            guard.release().map_err(unexpected)?;
            if Instant::now() > deadline {
                return Err(unexpected("a node did not reconnect in time"));
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Acquires and releases the lock [`ROUNDS`] times, and returns the median and maximum acquire
    /// latency.
    fn measure(&self) -> Step<(Duration, Duration)> {
        let mut took = Vec::new();
        for _ in 0..ROUNDS {
            let guard = self.acquire()?;
            took.push(guard.attempt().elapsed());
            guard.release().map_err(unexpected)?;
        }
        took.sort_unstable();
        Ok((took[ROUNDS / 2], took[ROUNDS - 1]))
    }

    fn keys_left(&self) -> Step<i64> {
        let mut left = 0;
        for server in self.servers.iter() {
            match server.command(&["EXISTS", RESOURCE]).map_err(unexpected)? {
                Answer::Integer(keys) => left += keys,
                reply => {
                    return Err(unexpected(format_args!("unexpected reply to EXISTS: {reply:?}")));
                }
            }
        }
        Ok(left)
    }

    fn name(&self, node: usize) -> String {
        self.servers[node].tcp_url().trim_start_matches("redis://").into()
    }

    fn check_interrupted(&self) -> Step {
        if self.signal.load(Ordering::Relaxed) != 0 {
            return Err(unexpected("interrupted by a signal"));
        }
        Ok(())
    }
}

// Output.
impl Scenario {
    fn title(&self, title: impl fmt::Display) -> Step {
        self.check_interrupted()?;
        print(format!("\n{title}\n"))
    }

    fn line(&self, text: impl fmt::Display) -> Step {
        print(format!("{:>7.3} s  {text}\n", self.started.elapsed().as_secs_f64()))
    }

    /// Prints the outcome of `attempt`, its duration and each node's vote.
    fn attempt(&self, outcome: &str, attempt: &Attempt) -> Step {
        let granted = attempt.granted();
        let nodes = attempt.votes().len();
        self.line(format_args!(
            "{outcome} in {}: {granted} of {nodes} granted (need {})",
            duration(attempt.elapsed()),
            attempt.quorum()
        ))?;
        self.votes(attempt)
    }

    fn votes(&self, attempt: &Attempt) -> Step {
        for (node, vote) in attempt.votes() {
            let vote = match vote {
                Vote::Pending => "not waited for: the outcome was already decided",
                vote => &vote.to_string(),
            };
            print(format!("             {node}  {vote}\n"))?;
        }
        Ok(())
    }
}

fn connect(urls: &[String]) -> Step<LocalLocker> {
    Builder::new()
        .nodes(urls)
        .ttl(TTL)
        .node_timeout(NODE_TIMEOUT)
        .connect_local()
        .map_err(unexpected)
}

fn has_quarantined_node(attempt: &Attempt) -> bool {
    attempt.votes().any(|(_, vote)| matches!(vote, Vote::NotSent(NodeError::Restarted { .. })))
}

fn unexpected(what: impl fmt::Display) -> Failure {
    Failure::new(FAILED, format_args!("the demo failed: {what}"))
}

const RESOURCE: &str = "demo";

/// The TTL of the demo's locks.
const TTL: Duration = Duration::from_secs(10);

/// The number of latency samples, enough for a stable median on a busy machine.
const ROUNDS: usize = 101;

/// The node timeout. It is generous, because servers and clients share one machine that may be
/// busy.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// The limit on the median acquire latency, half of [`NODE_TIMEOUT`]. Above it, the demo concludes
/// that a paused node is delaying the acquires.
const SLOW_THRESHOLD: Duration = Duration::from_millis(250);

/// A generous limit for operations that normally finish at once.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

const FAILED: u8 = 1;
