//! Caller events: acquire, cancel, extend and release.

use std::time::Duration;

use quorlock::{
    Drift, Fencing, RetryPolicy,
    internal::{
        engine::Reporting,
        keep_alive::{KeepAliveParams, Supervision},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        time::Time,
        ttl::Ttl,
    },
};

use super::{
    super::bytes::Bytes, Cause, Client, EXTENSION_TIMEOUT, NODE_TIMEOUT_MAX, TrackedExtension,
    TrackedLock, TrackedRequest, World, ms,
};

impl World {
    pub(super) fn acquire(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        let resource = self.key(bytes);
        self.request(c, resource, (bytes.byte(), bytes.byte()), None);
    }

    /// Starts a request with the options that `flags` and `short` select. If `patience` is set, the
    /// request waits that long, whatever the options say.
    pub(super) fn request(
        &mut self,
        c: usize,
        resource: Vec<u8>,
        (flags, short): (u8, u8),
        patience: Option<Duration>,
    ) {
        let short = u64::from(short);
        let patience = patience.or_else(|| (flags & 16 != 0).then(|| ms(short)));
        let ttl = ms(if flags & 1 == 0 { 1_000 } else { 30 + short });
        let ttl = Ttl::parse(ttl, self.drift).expect("in range");
        let validity = ttl.validity(self.drift);
        let interval = keep_alive_interval(ttl, self.drift);
        let max_hold = Some(ms(if flags & 2 == 0 { 300 } else { short }));
        // A locker does this for a single node, unless that cannot fail over or the caller has set
        // the interval.
        let allows_for_failover = self.clients[c].nodes.len() == 1 && short % 4 != 0;
        let spreads_at_once = short % 3 != 2;
        let steps = KeepAliveParams {
            spreads_at_once,
            ttl,
            interval,
            allows_for_failover,
            period_max: None,
            max_hold,
        };
        let steps = (flags & 4 != 0).then_some(steps);
        let watched = flags & 8 != 0;
        let spec = Spec {
            kind: LockKind::Exclusive,
            max_holders: 0,
            resource: &resource,
            token: None,
            ttl,
            deadline: patience.map(|patience| self.now.after(patience)),
            initial_delay: Duration::ZERO,
            lease_cache: None,
            retry: RetryPolicy::jittered(ms(1), ms(if flags & 32 == 0 { 20 } else { 200 })),
            min_validity: if flags & 32 == 0 { Duration::ZERO } else { validity / 2 },
            node_timeout: ms(5 + short % 46),
            supervision: if watched {
                Supervision::Engine { keep_alive: steps }
            } else {
                Supervision::Holder
            },
            fencing: match flags >> 6 {
                0 => Fencing::Off,
                2 => Fencing::OneRoundTrip,
                _ => Fencing::Confirmed,
            },
        };
        let Spec { min_validity, fencing, node_timeout, .. } = spec;
        let deadline = spec.final_deadline(self.now);
        let id = self.clients[c].engine.acquire(self.now, spec);
        let rounds = if fencing == Fencing::Off { 1 } else { 2 };
        let settled_by = self.deadline_in(node_timeout * rounds);
        // A tie adds four retries, and at most half a node timeout of pauses that they do not cover.
        let tie_settled_by = self.deadline_in(node_timeout * (rounds + 5));
        self.clients[c].requests.push(TrackedRequest {
            id,
            key: resource,
            ttl_ms: ttl.millis(),
            deadline,
            started_at: self.now,
            settled_by,
            tie_settled_by,
            min_validity,
            watched,
            keep_alive_interval: (watched && steps.is_some()).then_some(interval),
            fencing,
            finished: false,
        });
        self.process_output(c, Cause::Caller);
    }

    pub(super) fn cancel(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        let Client { engine, requests, .. } = &mut self.clients[c];
        if requests.is_empty() {
            return;
        }
        let index = bytes.index(requests.len());
        requests[index].finished = true;
        engine.cancel(self.now, requests[index].id);
        self.process_output(c, Cause::Caller);
    }

    pub(super) fn extend(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        if self.clients[c].locks.is_empty() {
            return;
        }
        let index = bytes.index(self.clients[c].locks.len());
        let ttl = Ttl::parse(ms(10 + 5 * u64::from(bytes.byte())), self.drift).expect("in range");
        let id = self.clients[c].locks[index].id;
        let result = self.clients[c].engine.extend(self.now, id, ttl, EXTENSION_TIMEOUT);
        if result.is_ok() {
            self.await_extension(c, index, false);
            if let Some(interval) = &mut self.clients[c].locks[index].keep_alive_interval {
                *interval = keep_alive_interval(ttl, self.drift).max(*interval);
            }
        }
        self.process_output(c, Cause::Caller);
    }

    /// Records that the engine has accepted an extension, which may only write a minimum hold.
    pub(super) fn await_extension(&mut self, c: usize, index: usize, is_min_hold: bool) {
        // A minimum hold has the lock's own node timeout.
        let timeout = if is_min_hold { NODE_TIMEOUT_MAX } else { EXTENSION_TIMEOUT };
        // Extensions run one at a time, each with its own timeout, and a keep-alive extension may
        // be ahead of them. That one may wait for half of its interval.
        let lock = &self.clients[c].locks[index];
        let ahead = NODE_TIMEOUT_MAX.max(lock.keep_alive_interval.unwrap_or_default() / 2);
        let queued: Duration = lock.extending.iter().map(|it| it.timeout).sum();
        let settled_by = self.deadline_in(ahead + queued + timeout);
        let lock = &mut self.clients[c].locks[index];
        assert!(!lock.released, "a lock that was released is extended");
        lock.extending.push_back(TrackedExtension { settled_by, timeout, is_min_hold });
    }

    pub(super) fn release(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        if self.clients[c].locks.is_empty() {
            return;
        }
        let index = bytes.index(self.clients[c].locks.len());
        let reported = bytes.chance();
        self.release_lock(c, index, reported, Time::default());
    }

    /// Releases a lock whose work has `stopped_by` that time.
    pub(super) fn release_lock(
        &mut self,
        c: usize,
        index: usize,
        reported: bool,
        stopped_by: Time,
    ) {
        let settled_by = self.deadline_in(NODE_TIMEOUT_MAX);
        let Client { engine, locks, .. } = &mut self.clients[c];
        let lock = &mut locks[index];
        if !lock.released {
            lock.released = true;
            lock.report_by = reported.then_some(settled_by);
            let TrackedLock { ref resource, token, .. } = *lock;
            let node_timeout = EXTENSION_TIMEOUT;
            let own = Ownership {
                kind: LockKind::Exclusive,
                resource,
                token,
                node_timeout,
                min_hold: None,
            };
            let reporting = if reported { Reporting::Awaited } else { Reporting::Unawaited };
            lock.id = engine.release_stopping(self.now, lock.id, own, stopped_by, reporting);
            self.process_output(c, Cause::Caller);
        }
    }
}

fn keep_alive_interval(ttl: Ttl, drift: Drift) -> Duration {
    ttl.validity(drift) / 3
}
