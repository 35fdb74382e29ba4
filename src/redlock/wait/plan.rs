//! Chooses a waiter's next step, and the time for it, from what the waiter knows.

use std::time::Duration;

use super::{
    Step, Waiting,
    outlook::Outlook,
    waiter::{CheckKind, Waiter},
};
use crate::{
    redlock::{request::Request, util::RequestId, wire::queue::CALL},
    types::Time,
};

impl Waiting<'_> {
    /// Sets the timer of a request that is between attempts to the earliest of its pending steps.
    pub(super) fn plan(&mut self, now: Time, id: RequestId) {
        let can_offer = self.can_offer(id);
        let Some(request) = self.requests.get(id).filter(|request| request.is_idle()) else {
            return;
        };
        let waiter = self.waiters.by_request.at(id.slot());
        let outlooks = waiter.views.outlooks(self.quorum, waiter.pace.round_trip);
        let combine = if request.needs_any_key() { Outlook::or } else { Outlook::and };
        let Some(outlook) = outlooks.clone().reduce(combine).filter(|_| waiter.is_listening) else {
            return;
        };
        // Frequent extensions of a short lock look like lost races.
        let longest = request.spec().ttl.duration() / 8;
        let is_racing = waiter.check.kind == CheckKind::Ttl;
        let prompted = outlook.due.map(|due| {
            let step = match waiter.check.kind {
                CheckKind::Ttl => Step::Attempt,
                _ if can_offer => Step::Offer,
                _ if outlook.is_open || outlook.is_next => Step::Attempt,
                _ => Step::Check,
            };
            // All racing waiters know the lock's expiry to the millisecond, and would collide.
            let least = if is_racing && due > now { EXPIRY_JITTER } else { Duration::ZERO };
            // A queued waiter that has not been called must catch the lock before an outsider does.
            let jitter = match is_racing || outlook.is_open {
                true => waiter.max_jitter().min(longest).max(least),
                false => least,
            };
            (due.max(now).after(self.random.delay(Duration::ZERO, jitter)), step)
        });
        let idle = match outlook.is_notified {
            true => (waiter.pace.recheck_at, Step::Check),
            false => (waiter.pace.poll_at, if is_racing { Step::Attempt } else { Step::Check }),
        };
        // Keys that are reserved for this waiter stay so only while it responds.
        let holds_some = !is_racing && !outlook.is_open && outlooks.clone().any(|it| it.is_open);
        let renewal = holds_some.then(|| waiter.check.at.after(CALL / 3));
        let steps = [
            // Keep an attempt that is about to start, so that repeated news cannot postpone it.
            waiter.scheduled(self.timers.get(id.slot()), outlook, now),
            prompted,
            waiter.offer.granted_at.map(|at| (at.after(waiter.patience()), Step::Yield)),
            waiter.check.again_at.map(|at| (at, Step::Check)),
            renewal.map(|at| (at, Step::Check)),
            Some(idle),
            last_attempt(now, request).map(|at| (at, Step::Attempt)),
        ];
        let (index, (at, step)) = (0..)
            .zip(steps)
            .filter_map(|(index, step)| Some((index, step?)))
            .min_by_key(|(_, (at, _))| now.max(*at))
            .unwrap_or((steps.len(), idle));
        (waiter.next, waiter.pace.is_prompted) = (step, index <= 1);
        self.timers.set(id.slot(), at.max(now));
    }

    /// Schedules `step` for `at`, or for the request's deadline if that is earlier. News about the
    /// key does not move it.
    pub(super) fn schedule(&mut self, id: RequestId, at: Time, step: Step) {
        if let Some(request) = self.requests.get(id) {
            self.timers.set(id.slot(), request.spec().deadline.map_or(at, |last| last.min(at)));
            let waiter = self.waiter(id);
            (waiter.next, waiter.is_listening, waiter.pace.is_prompted) = (step, false, false);
        }
    }

    /// Returns the index of the key that a request for any one of several keys should try next.
    /// Returns `None` if the request should try all of them.
    pub(super) fn best_key(&mut self, id: RequestId) -> Option<usize> {
        let quorum = self.quorum;
        let waiter = self.waiter(id);
        let outlooks = waiter.views.outlooks(quorum, waiter.pace.round_trip).enumerate();
        let best = outlooks.reduce(|best, key| if key.1.precedes(&best.1) { key } else { best });
        best.filter(|_| waiter.pace.is_prompted).map(|(index, _)| index)
    }
}

/// Returns when to make the last attempt, whose votes explain a timeout to the caller.
fn last_attempt(now: Time, request: &Request) -> Option<Time> {
    request.latest_retry(now).or_else(|| request.spec().deadline)
}

impl Waiter {
    /// Returns the prompted step that is scheduled for `timer`, if the lock still seems free.
    fn scheduled(&self, timer: Option<Time>, outlook: Outlook, now: Time) -> Option<(Time, Step)> {
        let is_due = outlook.due.is_some_and(|due| due <= now);
        let is_attempt = self.pace.is_prompted && self.next == Step::Attempt;
        timer.filter(|_| is_due && is_attempt).map(|at| (at, Step::Attempt))
    }

    /// Returns the longest random delay before an attempt on a lock that seems free.
    ///
    /// The delay is zero at first, and grows each time that such an attempt fails. Without it,
    /// racing waiters would split the votes repeatedly. It returns to zero periodically, so that
    /// newcomers do not always win.
    fn max_jitter(&self) -> Duration {
        let round_trip = self.pace.round_trip.clamp(JITTER_MIN, JITTER_MAX);
        match (self.check.kind, self.pace.misses) {
            (CheckKind::Ttl, misses) if misses % JITTER_CYCLE == 0 => Duration::ZERO,
            (CheckKind::Ttl, misses) => round_trip * (1 << (2 * (misses % JITTER_CYCLE).min(3))),
            (_, 0 | 1) => Duration::ZERO,
            // A queued waiter must respond before its call lapses.
            (_, misses) => (round_trip * (1 << misses.min(10))).min(CALL / 3),
        }
    }
}

/// The minimum range of the random delay before an attempt that is timed for a key's expiry.
const EXPIRY_JITTER: Duration = Duration::from_millis(5);

/// The bounds of the round-trip time that sets the scale of the random delay before an attempt.
const JITTER_MIN: Duration = Duration::from_micros(100);
const JITTER_MAX: Duration = Duration::from_millis(10);

/// The number of lost races after which a racing waiter's delay returns to zero. About twelve of a
/// hundred waiters then retry without delay, which is few enough for one of them to win a quorum.
const JITTER_CYCLE: u32 = 8;
