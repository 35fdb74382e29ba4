//! Simulated callers, which acquire, cancel, extend and release at random and trust the results.

use std::time::Duration;

use quorlock::{
    Fencing, RestartGuard, RetryPolicy,
    internal::{
        Credentials, Secret,
        engine::{Event, Grant, Reporting},
        flush::TRY_PATIENCE,
        ids::{LeaseId, RequestId},
        keep_alive::{KeepAliveParams, Supervision},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        time::Time,
        ttl::Ttl,
    },
};

use super::{Client, Hold, Lock, Pending, Work, engine};
use crate::sim::{
    clock::{At, MS},
    oracle::Check,
    schedule::Mode,
    tally::Tally,
    wire::token_of,
    world::{self, World, trace},
};

impl World {
    pub fn op(&mut self, c: usize) {
        if self.calm {
            return;
        }
        let next = self
            .rng
            .about(self.plan.op_gap)
            .max(self.clients[c].asleep_until.saturating_sub(self.now));
        self.push(self.now + next, world::Event::Op(c));
        if self.clients[c].sleeps(self.now) {
            return;
        }
        self.use_old_token(c);
        self.watch_deletion(c);
        self.write_some_min_hold(c);
        if self.plan.caching && self.rng.permille(150) {
            self.watch(c);
        }
        if self.plan.sticky.is_some_and(|fencing| self.act_sticky(c, fencing)) {
            return;
        }
        if self.plan.many_readers && self.act_as_readers(c) {
            return;
        }
        if self.plan.to_the_end {
            let over = |hold: &Hold| !hold.is_believed(self.now);
            if let Some(i) = self.clients[c].holds.iter().position(over) {
                return self.release(c, i, false);
            }
            if !self.clients[c].holds.is_empty() {
                return;
            }
        }
        if self.plan.company && self.plan.caches(c) && self.rng.coin() && self.retake(c) {
            return;
        }
        if self.plan.bursts && self.rng.coin() {
            return self.burst(c);
        }
        let (pending, holds) = (self.clients[c].pending.len(), self.clients[c].holds.len());
        if self.plan.company && self.reduce(c) || self.hand_on(c) {
            return;
        }
        let roll = self.rng.below(100);
        // Cumulative percentages for releasing and extending a held lock. In `Sound` mode, releases
        // are more frequent while a local request waits, to exercise handoffs.
        let (releases, extends) = match self.plan.mode {
            Mode::Repaired => (16, 90),
            Mode::Sound if pending == 0 => (30, 50),
            Mode::Sound => (80, 90),
            _ => (55, 85),
        };
        match (pending, holds) {
            (0, 0) => self.acquire(c),
            (1.., _) if roll < 12 => {
                let i = self.rng.below(pending as u64) as usize;
                self.cancel(c, i);
            }
            (1..3, _) if roll < 30 => self.acquire(c),
            (_, 1..) if roll < releases => {
                let i = self.rng.below(holds as u64) as usize;
                let reported = self.rng.coin();
                self.release(c, i, reported);
            }
            (_, 1..) if roll < extends => {
                let i = self.rng.below(holds as u64) as usize;
                let ttl = self.ttl();
                self.extend(c, i, ttl);
            }
            (0, 1..4) if roll < 92 => self.acquire(c),
            _ => {}
        }
    }

    /// Extends, releases and acquires several locks before anything is written.
    fn burst(&mut self, c: usize) {
        self.clients[c].holds_writes = true;
        for i in (0..self.clients[c].holds.len()).rev() {
            if i < self.clients[c].holds.len() && self.rng.permille(600) {
                let ttl = self.ttl();
                self.extend(c, i, ttl);
            }
            if i < self.clients[c].holds.len() && self.rng.permille(400) {
                let reported = self.rng.coin();
                self.release(c, i, reported);
            }
        }
        for _ in self.clients[c].holds.len() + self.clients[c].pending.len()..4 {
            self.acquire(c);
        }
        self.clients[c].holds_writes = false;
        self.carry(c);
    }

    pub fn ttl(&mut self) -> Ttl {
        let ms = self.rng.pick(&self.plan.ttls_ms.clone());
        Ttl::parse(Duration::from_millis(ms), self.plan.drift).unwrap()
    }

    /// Returns `ttl`, unless each resource of this schedule has its own.
    fn ttl_for(&self, lock: Lock, ttl: Ttl) -> Ttl {
        match self.plan.mode {
            Mode::MixedTtls if lock.keys & 1 != 0 => self.longest_ttl(),
            Mode::MixedTtls => Ttl::round_up(Duration::from_millis(self.plan.ttls_ms[1])),
            _ => ttl,
        }
    }

    /// Draws how a lock is supervised.
    pub(super) fn care(&mut self, ttl: Ttl) -> Supervision {
        let steps = self.plan.keep_alive(ttl);
        match self.rng.below(10) {
            0..4 => Supervision::Holder,
            4..6 => Supervision::Engine { keep_alive: None },
            6..8 => Supervision::Engine { keep_alive: Some(steps) },
            _ => {
                let max_hold = Some(ttl.duration() * self.rng.between(1, 4) as u32);
                Supervision::Engine { keep_alive: Some(KeepAliveParams { max_hold, ..steps }) }
            }
        }
    }

    fn acquire(&mut self, c: usize) {
        let now = self.clients[c].time(self.now);
        // A cached lease suits only requests with the same TTL.
        let ttl = if self.plan.caches(c) && self.rng.permille(800) {
            self.longest_ttl()
        } else {
            self.ttl()
        };
        let care = self.care(ttl);
        let patience = ttl.duration() * self.rng.between(1, 6) as u32 / 2;
        let deadline = self.rng.permille(600).then(|| now.after(patience));
        let min_validity = if self.rng.permille(100) { ttl.duration() / 2 } else { Duration::ZERO };
        let lock = match self.plan.mode {
            // Only exclusive locks form batches.
            _ if self.plan.company && (!self.plan.bursts || self.rng.permille(300)) => {
                self.any_lock(c)
            }
            Mode::Deleted => Lock::on(c as u8),
            _ => Lock::on(self.rng.below(u64::from(self.plan.resources)) as u8),
        };
        self.ask(c, lock, ttl, deadline, min_validity, care);
    }

    pub fn ask(
        &mut self,
        c: usize,
        lock: Lock,
        ttl: Ttl,
        deadline: Option<Time>,
        min_validity: Duration,
        care: Supervision,
    ) {
        let resource = lock.names();
        let fencing = if self.plan.mode.is_fenced() && lock.kind != LockKind::Permit {
            use Fencing::{Confirmed, Off, OneRoundTrip};
            self.rng.pick(&[Confirmed, Confirmed, OneRoundTrip, OneRoundTrip, Off])
        } else if matches!(self.plan.mode, Mode::Store { .. }) && lock.kind != LockKind::Permit {
            Fencing::OneRoundTrip
        } else {
            Fencing::Off
        };
        let spec = self.spec(lock, &resource, ttl, care);
        let lease_cache = (self.plan.caches(c) && !self.calm).then(|| self.ttl());
        self.submit(c, lock, Spec { deadline, min_validity, fencing, lease_cache, ..spec });
    }

    /// Returns a request for a single attempt without a fencing token.
    pub(super) fn spec<'a>(
        &self,
        lock: Lock,
        resource: &'a [u8],
        ttl: Ttl,
        mut supervision: Supervision,
    ) -> Spec<'a> {
        let (drawn, ttl) = (ttl, self.ttl_for(lock, ttl));
        if let (Supervision::Engine { keep_alive: Some(steps) }, true) =
            (&mut supervision, ttl != drawn)
        {
            (steps.ttl, steps.interval) = (ttl, ttl.duration() / 3);
        }
        Spec {
            kind: lock.kind,
            max_holders: self.most(lock),
            resource,
            token: None,
            ttl,
            deadline: None,
            initial_delay: Duration::ZERO,
            lease_cache: None,
            retry: RetryPolicy::jittered(self.plan.retry.0, self.plan.retry.1),
            min_validity: Duration::ZERO,
            node_timeout: self.plan.node_timeout,
            supervision,
            fencing: Fencing::Off,
        }
    }

    /// Passes a request to the engine of client `c`.
    pub(super) fn submit(&mut self, c: usize, lock: Lock, spec: Spec<'_>) {
        let now = self.clients[c].time(self.now);
        let Spec { supervision, deadline, fencing, .. } = spec;
        trace!(self, "c{c} acquires: {spec:?}");
        let hits = self.clients[c].engine.counts().cache_hits;
        let id = self.clients[c].engine.acquire(now, spec);
        self.tally.cache_hits += self.clients[c].engine.counts().cache_hits - hits;
        if lock == Lock::on(1) {
            self.log_in(c, now);
        }
        let watched = matches!(supervision, Supervision::Engine { .. });
        let kept_alive = matches!(
            supervision,
            Supervision::Engine { keep_alive: Some(KeepAliveParams { max_hold: None, .. }) }
        );
        let waits = deadline.is_some();
        // A permit can tie in its second round, without any refusal.
        let may_tie = lock.kind == LockKind::Permit;
        let mut pending = Pending {
            id,
            lock,
            watched,
            kept_alive,
            has_keep_alive: matches!(supervision, Supervision::Engine { keep_alive: Some(_) }),
            ttl: spec.ttl,
            waits,
            adopts: spec.token.is_some(),
            may_tie,
            may_repeat: false,
            settled_by: now,
            fencing,
        };
        let round = self.plan.round_timeout().max(spec.node_timeout);
        let mut longest = round * pending.timeouts();
        if spec.token.is_some_and(|token| super::adoption::may_be_late(lock.kind, token)) {
            // `LockGuard::token` documents this wait for the entry, during which five repeats run.
            longest += round * 5 + Duration::from_millis(341);
        }
        let one_attempt = self.takes(now, longest);
        pending.settled_by = spec.final_deadline(now).unwrap_or(one_attempt);
        self.clients[c].pending.push(pending);
        self.carry(c);
    }

    /// Gives the tries of client `c`, which has just been refused, the time to settle a tie.
    pub fn allow_for_tie(&mut self, c: usize) {
        let tie = self.plan.round_timeout() * Pending::TIE_TIMEOUTS;
        for pending in self.clients[c].pending.iter_mut().filter(|it| !it.waits && !it.may_tie) {
            (pending.may_tie, pending.settled_by) = (true, pending.settled_by.after(tie));
        }
    }

    /// Gives the tries of client `c`, whose connection has just closed, the time for one more attempt.
    pub(super) fn allow_for_repeat(&mut self, c: usize) {
        if !self.plan.adaptive {
            return; // Both attempts share an explicit node timeout.
        }
        for pending in self.clients[c].pending.iter_mut().filter(|it| !it.waits && !it.may_repeat) {
            let attempt = self.plan.round_timeout() * pending.timeouts();
            (pending.may_repeat, pending.settled_by) = (true, pending.settled_by.after(attempt));
        }
    }

    /// Changes the credentials of the first node, which queues `AUTH` after the command just sent.
    fn log_in(&mut self, c: usize, now: Time) {
        let password = Some(Secret::new(b"pw".to_vec()));
        let engine = &mut self.clients[c].engine;
        for node in engine.node_ids().take(1) {
            engine.nodes_mut().set_credentials(
                now,
                node,
                Credentials { user: None, password: password.clone() },
            );
        }
    }

    /// Returns the deadline for an operation that takes up to `time` after it leaves the backlog.
    fn takes(&self, now: Time, time: Duration) -> Time {
        let turn = if self.plan.crowded { TURN_MAX } else { Duration::ZERO };
        now.after(turn + time)
    }

    pub fn cancel(&mut self, c: usize, i: usize) {
        let pending = self.clients[c].pending.swap_remove(i);
        trace!(self, "c{c} cancels {:?}", pending.id);
        self.tally.cancelled += 1;
        let now = self.clients[c].time(self.now);
        self.clients[c].engine.cancel(now, pending.id);
        self.carry(c);
    }

    pub fn release(&mut self, c: usize, i: usize, reported: bool) {
        let is_cancelled = !self.calm && self.clients[c].holds[i].token % 4 == 2;
        self.release_stopping(c, i, reported, is_cancelled);
    }

    /// Releases hold `i`. If its work `is_cancelled`, that goes on for the stop time.
    pub fn release_stopping(&mut self, c: usize, i: usize, reported: bool, is_cancelled: bool) {
        let hold = self.clients[c].holds.swap_remove(i);
        trace!(self, "c{c} releases t{}", hold.token);
        self.tally.released += 1;
        self.oracle.tokens[hold.token].was_released_valid = hold.is_believed(self.now);
        self.oracle.tokens[hold.token].released_at = self.now;
        self.keep_token(c, hold);
        let now = self.clients[c].time(self.now);
        let (resource, node_timeout) = (hold.lock.names(), self.plan.node_timeout);
        let min_hold = self.at_least(hold);
        let own = Ownership {
            kind: hold.lock.kind,
            resource: &resource,
            token: hold.own_token,
            node_timeout,
            min_hold,
        };
        if !reported {
            self.release_by_token_first(c, hold, own);
        }
        let reporting = if reported { Reporting::Awaited } else { Reporting::Unawaited };
        let stopped_by = if is_cancelled { self.cancel_work(c, hold) } else { Time::default() };
        let engine = &mut self.clients[c].engine;
        let lease = engine.release_stopping(now, hold.lease, own, stopped_by, reporting);
        if reported {
            let settled_by = self.takes(now, self.plan.release_timeout(hold.is_believed(self.now)));
            self.clients[c].releasing.push((lease, hold.token, settled_by));
        }
        self.carry(c);
    }

    /// Returns the minimum hold time for a release. Every fourth token gets one.
    fn at_least(&mut self, hold: Hold) -> Option<Ttl> {
        if self.calm || hold.token % 4 != 3 {
            return None;
        }
        let longest = self.longest_ttl();
        // The hold time starts at the request, before the grant, so only check early releases.
        let token = &mut self.oracle.tokens[hold.token];
        let is_early = self.now - token.since < longest.millis() * MS / 4;
        token.stays = is_early && hold.is_believed(self.now);
        Some(longest)
    }

    pub fn extend(&mut self, c: usize, i: usize, ttl: Ttl) {
        let hold = self.clients[c].holds[i];
        let now = self.clients[c].time(self.now);
        let ttl = self.ttl_for(hold.lock, ttl);
        trace!(self, "c{c} extends t{} by {ttl:?}", hold.token);
        let result = self.clients[c].engine.extend(now, hold.lease, ttl, self.plan.node_timeout);
        match result {
            Ok(()) => {
                self.clients[c].holds[i].extending += 1;
                self.clients[c].holds[i].work.record_ttl(ttl);
                if !hold.watched {
                    self.oracle.extension_begins(hold.token);
                }
                self.believe(c, i);
            }
            Err(_) => {
                self.clients[c].extended(hold.lease, false);
                if hold.is_believed(self.now) && !self.may_be_denied(hold.token) {
                    let what = format!("c{c} may not extend t{}, which it holds", hold.token);
                    self.violated(Check::Extension, what);
                }
                self.believe(c, i);
            }
        }
        self.carry(c);
    }

    /// Updates the caller's belief from the engine's current validity, and checks any increase.
    fn believe(&mut self, c: usize, i: usize) {
        let hold = self.clients[c].holds[i];
        let until = self.clients[c].engine.valid_until(hold.lease);
        let end = self.clients[c].clock.at(until.as_nanos());
        let raised = end > hold.end;
        let was_believed = hold.is_believed(self.now);
        let hold = &mut self.clients[c].holds[i];
        hold.until = until;
        hold.end = end;
        if end > self.now {
            hold.stops_by = end;
        }
        let token = hold.token;
        self.read_stop_terms(c, i);
        if raised && end > self.now {
            trace!(self, "c{c} believes to hold t{token} until {end}");
            if !was_believed {
                self.violated(Check::Extension, format!("c{c}: t{token} was over, and is not"));
            }
            self.check_hold(c, i);
        }
    }

    /// Checks a grant and records what its caller now believes.
    fn granted(&mut self, c: usize, request: RequestId, grant: &Grant) {
        let token = self.oracle.find(token_of(grant.token.as_bytes()));
        self.clients[c].slot_tokens.insert(grant.lease.slot(), token);
        let pending = &mut self.clients[c].pending;
        let Some(place) = pending.iter().position(|pending| pending.id == request) else {
            let now = self.clients[c].time(self.now);
            return self.clients[c].engine.release(now, grant.lease, Reporting::Unawaited);
        };
        let Pending { lock, watched, kept_alive, has_keep_alive, ttl, fencing, .. } =
            pending.swap_remove(place);
        let lock = Lock { kind: grant.kind, ..lock };
        self.tally.acquired += 1;
        self.tally.count(lock);
        self.oracle.tokens[token].keys = lock.keys;
        self.check_grant(c, token, grant);
        self.check_fencing(token, lock, fencing, grant.fencing_token);
        self.use_store(lock, grant.fencing_token);
        let end = self.clients[c].clock.at(grant.valid_until.as_nanos());
        let Grant { lease, token: own_token, valid_until: until, .. } = *grant;
        let (lost, extending) = (false, 0);
        let hold = Hold {
            lease,
            own_token,
            token,
            lock,
            until,
            end,
            stops_by: end,
            watched,
            kept_alive,
            lost,
            extending,
            work: Work::new(until, ttl, has_keep_alive, !self.calm && !token.is_multiple_of(3)),
        };
        self.clients[c].holds.push(hold);
        self.read_stop_terms(c, self.clients[c].holds.len() - 1);
        self.check_hold(c, self.clients[c].holds.len() - 1);
        self.clients[c].last = Some(Ok(()));
    }

    pub fn told(&mut self, c: usize, event: Event) {
        trace!(self, "c{c} is told {event:?}");
        match event {
            Event::Acquired { request, grant } => self.granted(c, request, &grant),
            Event::Attempted { .. } | Event::Queued { .. } => {
                unreachable!("attempt events are not enabled")
            }
            Event::NotAcquired { request, error } => {
                self.tally.not_acquired += 1;
                self.clients[c].pending.retain(|pending| pending.id != request);
                self.clients[c].last = Some(Err(error));
            }
            Event::Extended { lease, is_requested, result } => {
                self.clients[c].extended(lease, result.is_ok());
                // A cached lock has no hold, but its extensions also let nodes join.
                let held = self.clients[c].holds.iter().position(|hold| hold.lease == lease);
                if result.is_ok() {
                    self.tally.extended += 1;
                    let token = self.clients[c].slot_tokens[&lease.slot()];
                    self.check_extension_votes(token);
                    self.oracle.tokens[token].extension_succeeded();
                    if held.is_none_or(|i| self.clients[c].holds[i].watched) {
                        self.record_unseen_extension(token);
                    }
                } else {
                    self.tally.not_extended += 1;
                }
                if let Some(i) = held {
                    self.clients[c].holds[i].extending -= u32::from(is_requested);
                    let hold = self.clients[c].holds[i];
                    if is_requested {
                        self.check_separation(hold.token, result.is_ok());
                    }
                    self.work_extended(c, i, is_requested, result.as_ref().ok().copied());
                    if !hold.watched {
                        self.check_extended(hold.token, result.is_ok());
                    }
                    self.believe(c, i);
                }
            }
            Event::Answered { .. } => unreachable!("no question was asked"),
            Event::Denied { attempt, .. } => assert!(attempt.refused() >= attempt.quorum()),
            Event::Closing { lease } => self.told_closing(c, lease),
            Event::Expiring { lease } => self.told_expiring(c, lease),
            Event::Forced { lease } => self.told_forced(c, lease),
            Event::Wanted { .. } => self.tally.wanted += 1,
            Event::Lost { lease, reason } => {
                self.told_lost(c, lease, reason);
                self.attend(c, lease);
            }
            Event::Shortened { lease, until } => self.told_shortened(c, lease, until),
            Event::Released { lease, result } => {
                let of = |(other, ..): &(LeaseId, usize, Time)| *other == lease;
                let place = self.clients[c].releasing.iter().position(of);
                let Some((_, token, _)) = place.map(|i| self.clients[c].releasing.swap_remove(i))
                else {
                    return;
                };
                self.clients[c].last_release = Some(result.is_ok());
                self.check_released(c, token, result.is_ok());
            }
        }
    }

    fn told_shortened(&mut self, c: usize, lease: LeaseId, until: Time) {
        let Some(i) = self.clients[c].position_of(lease) else {
            return;
        };
        let end = self.clients[c].clock.at(until.as_nanos());
        let hold = &mut self.clients[c].holds[i];
        (hold.until, hold.end) = (until, end.min(hold.end));
        hold.stops_by = hold.end;
        if hold.extending == 0 {
            let what = format!("c{c} shortens t{} by itself", hold.token);
            self.violated(Check::Extension, what);
        }
        self.check_shortened_notice(c, i);
    }

    /// Returns `true` if a request or release is past its deadline and no engine timer is due.
    pub fn is_overdue(&self, c: usize) -> bool {
        let now = self.clients[c].time(self.now.saturating_sub(2));
        let Client { engine, pending, releasing, .. } = &self.clients[c];
        // A try waits for a node that has lost its flush marker, or that holders pause after a restart.
        let Tally { crashes, crashes_amnesia, crashes_long, failovers, .. } = self.tally;
        let may_pause = self.plan.restart_guard != RestartGuard::Off
            && crashes + crashes_amnesia + crashes_long + failovers > 0;
        let pause = |it: &Pending| TRY_PATIENCE * u32::from(may_pause && !it.waits && !it.adopts);
        let mut settled_by = pending
            .iter()
            .map(|pending| pending.settled_by.after(pause(pending)))
            .chain(releasing.iter().map(|(_, _, settled_by)| *settled_by));
        let acts = engine.poll_timeout();
        acts.is_none_or(|at| at > self.clients[c].time(self.now)) && settled_by.any(|at| at < now)
    }

    /// Replaces the client's process with a new one that knows nothing of its locks.
    pub fn client_crashes(&mut self, c: usize) {
        trace!(self, "c{c} crashes");
        for n in 0..self.plan.nodes {
            if let Some(l) = self.clients[c].links[n].take() {
                self.links[l].client_open = false;
            }
        }
        self.oracle.orphan(c);
        let fresh = engine(&self.plan, c, &mut self.rng, self.now);
        let client = &mut self.clients[c];
        client.engine = fresh;
        client.asleep_until = 0;
        client.timer_at = At::MAX;
        client.pending.clear();
        client.holds.clear();
        client.old_holds.clear();
        client.releasing.clear();
        self.wake_engine(c);
    }
}

/// The longest time that an operation may wait in the backlog of a crowded schedule.
const TURN_MAX: Duration = Duration::from_secs(10);
