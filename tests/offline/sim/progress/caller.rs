//! The callers, which request, hold and release locks as their habits prescribe.

use std::time::Duration;

use quorlock::{
    AcquireError, Drift,
    internal::{
        engine::{Event as Outcome, Grant, Reporting},
        ids::{LeaseId, RequestId},
        keep_alive::{KeepAliveParams, Supervision},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        time::Time,
        token::Token,
        ttl::Ttl,
    },
};

use super::{
    oracle::{Check, Wait},
    plan::{Habit, Lock, MS, Patience, SECOND},
    world::{Event, World},
};

pub struct Caller {
    pub habit: Habit,
    pub state: State,
    /// The current wait, which lasts through the requests of one iteration.
    pub wait: Option<Wait>,
    /// The time at which the latest request or hold ended. A grant ends a request.
    pub rested_at: u64,
    rounds: u32,
    /// The number of requests that have failed in this iteration.
    failures: u32,
}

#[derive(Clone, Copy, Debug)]
pub enum State {
    Pausing,
    Connecting,
    Requesting(RequestId),
    Holding(Hold),
    /// A short-lived process waits for the replies to its release.
    Exiting,
    Done,
}

#[derive(Clone, Copy, Debug)]
pub struct Hold {
    /// The lock as it is held, so a slot is an exclusive lock.
    pub lock: Lock,
    pub token: Token,
    pub since: u64,
    pub valid_until: Time,
    pub is_wanted: bool,
    lease: LeaseId,
}

impl Caller {
    pub fn new(habit: Habit) -> Self {
        Self { habit, state: State::Pausing, wait: None, rested_at: 0, rounds: 0, failures: 0 }
    }

    /// Returns the lock that the caller believes it holds.
    pub fn hold(&self, now: Time) -> Option<&Hold> {
        match &self.state {
            State::Holding(hold) if now < hold.valid_until => Some(hold),
            _ => None,
        }
    }
}

impl World {
    /// Ends the pause or the hold of caller `c`.
    pub fn act(&mut self, c: usize) {
        let (p, now) = (self.callers[c].habit.process, self.time());
        let State::Holding(hold) = self.callers[c].state else {
            if self.processes[p].engine.is_none() {
                self.start(p);
            }
            self.callers[c].state = State::Connecting;
            return;
        };
        self.trace(|| format!("c{c} of p{p} releases"));
        let owner = Ownership {
            kind: hold.lock.kind,
            resource: &hold.lock.resource(),
            token: hold.token,
            node_timeout: self.node_timeout(p),
            min_hold: None,
        };
        self.engine(p).release_owned(now, hold.lease, owner, Reporting::Unawaited);
        if self.plan.processes[p].is_short_lived {
            self.engine(p).clear_cache(now);
        }
        self.observe_release(hold.lock);
        self.end_round(c);
    }

    /// Makes the requests of the callers of process `p`, once its locker is connected
    /// or at once if the process is eager.
    pub fn start_connected_callers(&mut self, p: usize) {
        for c in 0..self.callers.len() {
            let caller = &self.callers[c];
            let is_due = caller.habit.process == p && matches!(caller.state, State::Connecting);
            if is_due && (self.plan.processes[p].is_eager || self.is_connected(p)) {
                self.request(c);
            }
        }
    }

    /// Ends a short-lived process whose release is complete, and schedules its next run.
    pub fn exit_if_finished(&mut self, p: usize) {
        if self.plan.processes[p].is_short_lived
            && self.engine(p).leases().releasing() == 0
            && let Some(c) = self.find(p, |state| matches!(state, State::Exiting))
        {
            self.exit(p);
            self.pause(c);
        }
    }

    pub fn deliver(&mut self, p: usize, outcome: Outcome) {
        match outcome {
            Outcome::Acquired { request, grant } => {
                self.acquired(self.requester(p, request), &grant)
            }
            Outcome::NotAcquired { request, error } => {
                self.failed(self.requester(p, request), &error)
            }
            Outcome::Extended { lease, result: Ok(until), .. }
            | Outcome::Shortened { lease, until } => self.set_validity(p, lease, until),
            Outcome::Wanted { lease } => {
                let c =
                    self.find(p, |it| matches!(it, State::Holding(hold) if hold.lease == lease));
                c.into_iter().for_each(|c| self.observe_wanted(c));
            }
            Outcome::Lost { lease, reason } => {
                self.trace(|| format!("p{p} loses a lock: {reason}"));
                self.set_validity(p, lease, self.time());
            }
            _ => {}
        }
    }

    fn request(&mut self, c: usize) {
        let Habit { process: p, lock, patience, .. } = self.callers[c].habit;
        self.trace(|| format!("c{c} of p{p} requests {lock:?}, {patience:?}"));
        let (now, ttl, host) = (self.time(), self.ttl(), &self.plan.processes[p]);
        let timeout =
            if patience == Patience::Patient { Some(PATIENCE) } else { patience.timeout() };
        let half_trip = Duration::from_nanos(*host.delays.iter().min().unwrap());
        let keep_alive = KeepAliveParams {
            // Half of the processes have the default keep-alive.
            spreads_at_once: p % 4 >= 2,
            ttl,
            interval: ttl.duration() / 3,
            // A single node stands for a Sentinel service to every other process.
            allows_for_failover: self.nodes.len() == 1 && p % 2 == 0,
            period_max: None,
            max_hold: None,
        };
        let spec = Spec {
            kind: lock.kind,
            resource: &lock.resource(),
            ttl,
            deadline: timeout.map(|timeout| now.after(Duration::from_nanos(timeout))),
            min_validity: match patience {
                Patience::Unfit { .. } => ttl.validity(Drift::default()) - half_trip,
                _ => Duration::ZERO,
            },
            node_timeout: self.node_timeout(p),
            supervision: match host.is_local {
                true => Supervision::Holder,
                false => Supervision::Engine { keep_alive: Some(keep_alive) },
            },
            max_holders: if lock.kind == LockKind::Permit { self.plan.permits } else { 100 },
            lease_cache: (host.lease_cache > 0)
                .then(|| Ttl::round_up(Duration::from_nanos(host.lease_cache))),
            ..Spec::default()
        };
        self.observe_request(c);
        self.callers[c].state = State::Requesting(self.engine(p).acquire(now, spec));
    }

    fn acquired(&mut self, c: usize, grant: &Grant) {
        let Habit { process: p, lock, hold: length, .. } = self.callers[c].habit;
        let slot = grant.slot.map(|slot| lock.each().nth(slot).unwrap());
        let lock = slot.map_or(lock, |k| Lock::on(LockKind::Exclusive, k));
        self.trace(|| format!("c{c} of p{p} acquires {lock:?}"));
        let Grant { lease, token, valid_until, .. } = *grant;
        let hold = Hold { lock, token, since: self.now, valid_until, lease, is_wanted: false };
        self.observe_grant(c, &hold);
        (self.callers[c].state, self.callers[c].wait) = (State::Holding(hold), None);
        self.at(self.now + length, Event::Act(c));
        if self.plan.processes[p].watches {
            let now = self.time();
            self.engine(p).watch(now, lease);
        }
    }

    fn failed(&mut self, c: usize, error: &AcquireError) {
        self.trace(|| format!("c{c} fails: {error}"));
        self.observe_failed_try(c);
        self.oracle.outages += u64::from(error.is_unavailable());
        let is_timeout = matches!(error, AcquireError::DeadlineExceeded(_));
        if is_timeout {
            self.observe_timeout(c);
        }
        let caller = &mut self.callers[c];
        caller.failures += 1;
        match caller.habit.patience {
            Patience::Impatient { gap, .. } if is_timeout => self.retry(c, gap),
            Patience::Once { .. } if is_timeout => self.end_round(c),
            Patience::Trying { gap } if caller.failures < self.plan.tries_max => self.retry(c, gap),
            Patience::Trying { .. } | Patience::Unfit { .. } => self.end_round(c),
            _ => self.violated(Check::Termination, format!("c{c} fails: {error}")),
        }
    }

    fn retry(&mut self, c: usize, gap: u64) {
        (self.callers[c].state, self.callers[c].rested_at) = (State::Pausing, self.now);
        self.at(self.now + gap, Event::Act(c));
    }

    fn end_round(&mut self, c: usize) {
        let caller = &mut self.callers[c];
        (caller.wait, caller.failures, caller.rested_at) = (None, 0, self.now);
        caller.rounds += 1;
        match self.plan.processes[caller.habit.process].is_short_lived {
            true => caller.state = State::Exiting,
            false => self.pause(c),
        }
    }

    fn pause(&mut self, c: usize) {
        let caller = &mut self.callers[c];
        let Habit { rounds, pause, .. } = caller.habit;
        if rounds == Some(caller.rounds) || rounds.is_none() && self.oracle.rates.is_compared() {
            caller.state = State::Done;
        } else {
            self.retry(c, pause);
        }
    }

    fn set_validity(&mut self, p: usize, lease: LeaseId, until: Time) {
        for caller in self.callers.iter_mut().filter(|caller| caller.habit.process == p) {
            match &mut caller.state {
                State::Holding(hold) if hold.lease == lease => hold.valid_until = until,
                _ => {}
            }
        }
    }

    /// Returns the default node timeout, or one that an operator would configure for the distance.
    fn node_timeout(&self, p: usize) -> Duration {
        let host = &self.plan.processes[p];
        let configured = if host.is_adaptive { 0 } else { 8 * host.delays.iter().max().unwrap() };
        Duration::from_nanos(configured.max(50 * MS))
    }

    fn is_connected(&mut self, p: usize) -> bool {
        let engine = self.engine(p);
        engine.node_ids().all(|node| engine.nodes().is_ready(node))
    }

    fn requester(&self, p: usize, request: RequestId) -> usize {
        let c = self.find(p, |state| matches!(state, State::Requesting(id) if *id == request));
        c.expect("a caller has made the request")
    }

    fn find(&self, p: usize, matches: impl Fn(&State) -> bool) -> Option<usize> {
        self.callers.iter().position(|caller| caller.habit.process == p && matches(&caller.state))
    }
}

/// The timeout of a patient caller. Even twenty stopped holders in a row take less time.
const PATIENCE: u64 = 900 * SECOND;
