//! Scheduling of the automatic extensions and repairs that keep a lock alive.
//!
//! If the only node fails over, its new master can extend a lock only while that lock outlasts the
//! [`STALE_MASTER_WINDOW`] (see `rules/quarantine.rs`). That part of the TTL is of no use in an
//! outage, so the default interval and all advice on TTLs leave it out.
//!
//! A repair takes two round trips, or three for a permit.

use std::time::Duration;

use super::{STALE_MASTER_WINDOW, ShortTime, stop_time};
use crate::types::{Drift, Time, Ttl, max_lifetime};

/// Selects who notices that a held lock has expired: the code that holds the lock, or this crate's
/// `Engine`.
#[derive(Clone, Copy, Debug, Default)]
pub enum Supervision {
    /// The holder checks the lock's validity against its own clock. The engine does not report its
    /// loss.
    #[default]
    Holder,
    /// The engine reports when the lock is lost, and extends it automatically if `keep_alive` is
    /// set.
    Engine { keep_alive: Option<KeepAliveParams> },
}

/// The validated form of a caller's `KeepAlive` settings.
#[derive(Clone, Copy, Debug)]
pub struct KeepAliveParams {
    /// The TTL that each automatic extension sets, until the holder extends with a different one.
    pub ttl: Ttl,
    /// Time from the start of one extension to the start of the next, unless `allows_for_failover`
    /// shortens it. The timeout of an extension follows this value in either case.
    pub interval: Duration,
    /// Whether extensions run often enough for the lock to survive a failover of its only node.
    pub allows_for_failover: bool,
    /// A further limit on the time between two extensions, which leaves their timeout alone.
    pub period_max: Option<Ttl>,
    /// The total hold time beyond which the lock is not extended automatically. The holder can
    /// still extend it manually.
    pub max_hold: Option<Duration>,
    /// Whether the lock is spread to all nodes from its start. Otherwise that begins with its watch,
    /// so that a short hold sends no further command, and only regular extensions admit a permit on
    /// further nodes.
    pub spreads_at_once: bool,
}

impl KeepAliveParams {
    /// Returns the time between two regular extensions.
    pub fn period(&self) -> Duration {
        let interval = match self.period_max {
            Some(max) => self.interval.min(max.duration()),
            None => self.interval,
        };
        if !self.allows_for_failover {
            return interval;
        }
        let ttl = self.ttl.duration();
        // The lower limit bounds the traffic of a lock that is too short to survive anyway.
        (ttl.saturating_sub(STALE_MASTER_WINDOW) / 3).max(ttl / 10).min(interval)
    }

    /// Returns how long before the end of the validity the holder is told to stop.
    ///
    /// This is the stop time, unless a long interval would then signal a healthy lock. An extension
    /// keeps at least half of the validity that is left when it is due.
    fn notice(&self, drift: Drift) -> Duration {
        let ttl = self.ttl.duration();
        let is_extended = self.max_hold.is_none_or(|hold| hold > ttl);
        let period = if is_extended { self.period() } else { Duration::ZERO };
        stop_time(ttl).min(self.ttl.validity(drift).saturating_sub(period) / 2)
    }

    /// Returns the longest pause of writes that the lock survives with a validity of `reserve`
    /// left, if the pause begins just before an extension.
    pub fn tolerated_outage(&self, reserve: Duration, drift: Drift) -> Duration {
        let window = match self.allows_for_failover {
            true => max_lifetime(Ttl::round_up(STALE_MASTER_WINDOW), drift),
            false => Duration::ZERO,
        };
        self.ttl.validity(drift).saturating_sub(self.period()).saturating_sub(reserve.max(window))
    }
}

/// The shortest TTL that is advised if the only node can fail over. Two thirds of the time beyond
/// the window then cover a planned failover.
pub const FAILOVER_TTL_MIN: Duration =
    Duration::from_secs(STALE_MASTER_WINDOW.as_secs() + (PLANNED_FAILOVER_SECS * 3).div_ceil(2));

/// The pause of writes in a planned Sentinel failover, or in the restart of a cluster's master.
const PLANNED_FAILOVER_SECS: u64 = 3;

/// The timing of the automatic extensions of one lock.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The TTL and the interval with which the lock was acquired.
    initial_ttl: Ttl,
    initial_interval_nanos: u64,
    /// The parameters in effect: the TTL that the holder requested most recently, and the interval
    /// between extensions scaled to that TTL.
    current: KeepAliveParams,
    /// End of the maximum hold time. No automatic extension reaches beyond it.
    end: Time,
    /// Time of the next automatic extension, or `None` if none is planned.
    next: Option<Time>,
    /// Whether the next extension was moved ahead of its regular time. This is done if a node
    /// granted the lock late, because that node counts towards the quorum only after an extension
    /// has succeeded.
    is_early: bool,
    /// Whether the lease is idle, so that only early extensions run.
    is_paused: bool,
    /// How long before the end of the current validity the holder is told to stop.
    notice: ShortTime,
    /// The end of the validity for which that time has been reported, until it is renewed.
    expiring_at: Option<Time>,
}

impl Schedule {
    /// Creates the schedule for a new holder. `at` is when its acquire attempt started, or the time
    /// of the handoff.
    pub fn new(params: KeepAliveParams, at: Time, drift: Drift) -> Self {
        Self {
            initial_ttl: params.ttl,
            initial_interval_nanos: params.interval.as_nanos().try_into().unwrap_or(u64::MAX),
            current: params,
            end: params.max_hold.map_or(Time::NEVER, |hold| at.after(hold)),
            next: Some(at.after(params.period())),
            is_early: false,
            is_paused: false,
            notice: ShortTime::new(params.notice(drift)),
            expiring_at: None,
        }
    }

    /// Returns the time beyond which the lock is not kept alive.
    pub fn end(&self) -> Time {
        self.end
    }

    /// Returns the time of the next automatic extension, or `None` if none is planned. In a
    /// pause, a regular extension is planned for [`Time::NEVER`].
    pub fn next(&self) -> Option<Time> {
        self.next.map(|next| if self.is_paused && !self.is_early { Time::NEVER } else { next })
    }

    /// Suspends the regular extensions. An [early](Self::advance) one still runs, so that the next
    /// holder gets a lock on which every node votes.
    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Returns how long an automatic extension may wait for replies. If the lock was requested with
    /// a longer node timeout, that one applies instead.
    ///
    /// The wait is long so that slow nodes do not fail the extension. Giving up sooner would gain
    /// nothing. No caller is waiting for the result, and a retry would only queue after the slow
    /// extension on the same connections.
    pub fn node_timeout(&self) -> Duration {
        self.current.interval / 2
    }

    /// Returns the TTL for an extension at `now`, shortened so that it ends within the maximum hold
    /// time. Returns `None` if too little time is left.
    pub fn ttl(&self, now: Time) -> Option<Ttl> {
        self.current.ttl.capped_at(self.end.since(now))
    }

    /// Makes the next extension due now, if one is planned.
    pub fn advance(&mut self, now: Time) {
        if self.next().is_some_and(|next| now < next) {
            self.next = Some(now);
            self.is_early = true;
        }
    }

    /// Makes the next extension due now if it is nearly due, so that it can share a write with the
    /// extensions of other locks. Returns `true` in that case.
    pub fn join_others(&mut self, now: Time) -> bool {
        let slack = (self.current.period() / 64).min(SLACK_MAX);
        let is_near = self.next().is_some_and(|next| now < next && next <= now.after(slack));
        if is_near {
            self.next = Some(now);
        }
        is_near
    }

    /// See [`KeepAliveParams::spreads_at_once`].
    pub fn spreads_at_once(&self) -> bool {
        self.current.spreads_at_once
    }

    /// Returns `true` if the next extension was moved ahead of its regular time by
    /// [`advance`](Self::advance).
    pub fn is_early(&self) -> bool {
        self.is_early
    }

    /// Returns `true` if [`advance`](Self::advance) moved the next extension ahead of its regular
    /// time, and resets `is_early`. Call this when that extension starts.
    pub fn take_early(&mut self) -> bool {
        std::mem::take(&mut self.is_early)
    }

    /// Cancels the planned automatic extension. A later manual extension can schedule another.
    pub fn stop(&mut self) {
        self.next = None;
    }

    /// Makes later automatic extensions use `ttl`, which the holder has set in a manual extension.
    /// The interval between them is scaled so that it remains the same fraction of the validity.
    pub fn set_ttl(&mut self, ttl: Ttl, drift: Drift) {
        let validity = ttl.validity(drift).as_nanos();
        let initial_validity = self.initial_ttl.validity(drift).as_nanos();
        let nanos = u128::from(self.initial_interval_nanos) * validity / initial_validity.max(1);
        self.current.ttl = ttl;
        self.current.interval = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
    }

    /// Records that the extension that started at `at` has succeeded, and schedules the next. None
    /// is scheduled if the lock now lasts until the end of the maximum hold time.
    pub fn extended(&mut self, at: Time) {
        let more = at.after(self.current.ttl.duration()) < self.end;
        self.next = more.then(|| at.after(self.current.period()));
    }

    /// Schedules a retry after a failed extension. The delay shrinks with the remaining validity,
    /// `left`, so that several retries normally fit into it.
    pub fn failed(&mut self, now: Time, left: Duration) {
        let delay = (self.current.period() / RETRIES).min(left / 2).max(RETRY_DELAY_MIN);
        self.next = Some(now.after(delay));
    }

    /// Moves the next extension forward, because another guard has cut the validity to `left`. As
    /// with the default interval, two thirds of that remain for retries.
    pub fn shortened(&mut self, now: Time, left: Duration) {
        self.next = Some(self.next.unwrap_or(Time::NEVER).min(now.after(left / 3)));
        self.limit_notice(left);
    }
}

// The notice that a holder gets before its lock expires.
impl Schedule {
    /// Returns the stop time for the TTL that the holder has requested last.
    pub fn stop_time(&self) -> Duration {
        stop_time(self.current.ttl.duration())
    }

    /// Returns how long before the end of the current validity the holder is told to stop.
    pub fn notice(&self) -> Duration {
        self.notice.duration()
    }

    /// Returns `true` if the notice has begun, and no extension has renewed the validity since.
    pub fn is_expiring(&self) -> bool {
        self.expiring_at.is_some()
    }

    /// Returns the start of the notice for a validity that ends at `valid_until`, unless it has been
    /// reported. A paused schedule has no holder to notify.
    pub fn notice_at(&self, valid_until: Time) -> Option<Time> {
        (!self.is_expiring() && !self.is_paused).then(|| valid_until.before(self.notice()))
    }

    /// Returns `true`, once for each validity, if the notice has begun.
    pub fn take_due_notice(&mut self, now: Time, valid_until: Time) -> bool {
        let is_due = self.notice_at(valid_until).is_some_and(|at| at <= now);
        if is_due {
            self.expiring_at = Some(valid_until);
        }
        is_due
    }

    /// Plans the notice for the validity that an extension has given. One that shortens the lock
    /// has had that validity from its start, so the notice may have been given already.
    pub fn renew_notice(&mut self, valid_until: Time, drift: Drift) {
        self.notice = ShortTime::new(self.current.notice(drift));
        self.expiring_at.take_if(|at| *at != valid_until);
    }

    /// Shortens the notice for a validity that has been cut to `left`, which is no fault.
    pub fn limit_notice(&mut self, left: Duration) {
        self.notice = ShortTime::new(self.notice().min(stop_time(left)));
    }
}

/// The backoff timer for repairs of an automatically extended lock. This timer paces the repairs
/// that run between two extensions.
#[derive(Clone, Copy, Debug, Default)]
pub struct RepairTimer {
    due: Option<Time>,
    tries: u32,
}

impl RepairTimer {
    /// Creates a timer whose first repair waits for two round trips instead of starting at once.
    pub fn delayed() -> Self {
        Self { due: None, tries: 2 }
    }

    /// Returns the time of the next repair, if one is planned.
    pub fn due(&self) -> Option<Time> {
        self.due
    }

    /// Returns `true` if the next repair is due, and counts it as tried.
    ///
    /// The first repair is due at once. The delays before later ones are 1, 2, 4, ... times
    /// `round_trip`. A `round_trip` shorter than `RETRY_DELAY_MIN` is raised to that value.
    pub fn fire(&mut self, now: Time, round_trip: Duration) -> bool {
        let delay = round_trip.max(RETRY_DELAY_MIN).saturating_mul((1 << self.tries) / 2);
        let is_due = *self.due.get_or_insert_with(|| now.after(delay)) <= now;
        if is_due {
            *self = Self { due: None, tries: (self.tries + 1).min(u32::BITS - 1) };
        }
        is_due
    }

    /// Keeps the next delay from growing beyond one round trip, doubled `doublings` times.
    pub fn limit_doublings(&mut self, doublings: u32) {
        self.tries = self.tries.min(doublings + 1);
    }

    /// Cancels the planned repair, without resetting the backoff.
    pub fn cancel(&mut self) {
        self.due = None;
    }
}

/// The longest time by which an extension runs early to share a write. A longer time would make
/// larger bursts, which delay the acquires that follow them.
const SLACK_MAX: Duration = Duration::from_millis(8);

/// Number of retries of a failed extension per keep-alive interval.
///
/// With an interval of a third of the TTL, this allows about 15 tries before the lock expires, plus
/// some faster ones near the end. If each try times out, only about three fit.
const RETRIES: u32 = 8;

/// The shortest delay before an extension or a repair is retried.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::rules::test_time::{at, secs};

    fn schedule(max_hold: Option<Duration>) -> Schedule {
        let ttl = Ttl::parse(secs(9), Drift::default()).unwrap();
        Schedule::new(
            KeepAliveParams {
                spreads_at_once: true,
                ttl,
                interval: secs(3),
                allows_for_failover: false,
                period_max: None,
                max_hold,
            },
            at(0),
            Drift::default(),
        )
    }

    #[test]
    fn next_extension_is_timed_from_the_start_of_the_last() {
        let mut schedule = schedule(None);
        assert_eq!((schedule.next(), schedule.node_timeout()), (Some(at(3)), secs(3) / 2));
        schedule.extended(at(3));
        assert_eq!(schedule.next(), Some(at(6)));
        schedule.failed(at(6), secs(6));
        assert_eq!(schedule.next(), Some(at(6).after(secs(3) / 8)));
        schedule.failed(at(6), Duration::from_millis(100));
        assert_eq!(schedule.next(), Some(at(6).after(Duration::from_millis(50))));
    }

    #[test]
    fn schedule_follows_the_latest_ttl() {
        let drift = Drift::new(0, Duration::ZERO);
        let mut schedule = schedule(None);
        for ttl in [60, 1, 9] {
            let ttl = Ttl::parse(secs(ttl), drift).unwrap();
            schedule.set_ttl(ttl, drift);
            schedule.extended(at(3));
            assert_eq!(schedule.next(), Some(at(3).after(ttl.duration() / 3)));
            assert_eq!(schedule.ttl(at(6)), Some(ttl));
        }
    }

    fn for_failover(ttl: Duration) -> KeepAliveParams {
        let interval = ttl / 3;
        KeepAliveParams {
            spreads_at_once: true,
            ttl: Ttl::round_up(ttl),
            interval,
            allows_for_failover: true,
            period_max: None,
            max_hold: None,
        }
    }

    #[test]
    fn interval_leaves_the_failover_window_out_of_the_latest_ttl() {
        let mut schedule = Schedule::new(for_failover(secs(65)), at(0), Drift::default());
        assert_eq!(schedule.next(), Some(at(20)));
        for (ttl, interval) in [(10, secs(5) / 3), (5, secs(5) / 10), (35, secs(10))] {
            schedule.set_ttl(Ttl::round_up(secs(ttl)), Drift::default());
            schedule.extended(at(0));
            assert_eq!(schedule.next(), Some(at(0).after(interval)));
            assert!(schedule.node_timeout() > secs(ttl) / 7, "a slow node keeps its time to reply");
        }
    }

    #[test]
    fn advised_ttl_is_the_shortest_that_survives_a_planned_failover() {
        let tolerated = |ttl| for_failover(ttl).tolerated_outage(Duration::ZERO, Drift::default());
        assert!(tolerated(FAILOVER_TTL_MIN) >= secs(PLANNED_FAILOVER_SECS));
        assert!(tolerated(FAILOVER_TTL_MIN - secs(1)) < secs(PLANNED_FAILOVER_SECS));
    }

    #[test]
    fn last_extension_ends_at_the_maximum_hold_time() {
        let mut schedule = schedule(Some(secs(20)));
        let millis = |ttl: Option<Ttl>| ttl.map(Ttl::millis);
        assert_eq!(millis(schedule.ttl(at(3))), Some(9_000));
        schedule.extended(at(3));
        assert_eq!(schedule.next(), Some(at(6)));
        assert_eq!(millis(schedule.ttl(at(12))), Some(8_000));
        for last in [11, 12] {
            schedule.extended(at(last));
            assert_eq!(schedule.next(), None);
        }
        assert_eq!(millis(schedule.ttl(at(20))), None);
        schedule.failed(at(12), secs(8));
        schedule.stop();
        assert_eq!(schedule.next(), None);
    }
}
