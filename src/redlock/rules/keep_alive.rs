//! When a lock that is kept alive is next to be extended, and for how long.

use std::time::Duration;

use crate::types::{drift::Drift, time::Time, ttl::Ttl};

/// Who looks after a lock that is held.
#[derive(Clone, Copy, Debug, Default)]
pub enum Care {
    /// Its holder alone, by its own clock.
    #[default]
    Holder,
    /// The engine says when it is lost, and keeps it alive if that is wished.
    Engine { keep_alive: Option<Steps> },
}

/// In which steps a lock is kept alive: a caller's `KeepAlive`, checked.
#[derive(Clone, Copy, Debug)]
pub struct Steps {
    /// What each extension sets, until the holder asks for another.
    pub ttl: Ttl,
    /// From one extension to the next.
    pub every: Duration,
    /// How long the lock may be held in all.
    pub at_most: Option<Duration>,
}

/// When the steps of one lock are due.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    first: Steps,
    /// What the holder last asked for, and the steps that fit it.
    ttl: Ttl,
    every: Duration,
    /// Nothing is extended beyond this.
    end: Option<Time>,
    /// None once the end is reached.
    next: Option<Time>,
    /// `true` if the next extension was moved forward to let a node join.
    is_early: bool,
}

impl Schedule {
    /// `at` is when the attempt began that took the lock.
    pub fn new(steps: Steps, at: Time) -> Self {
        let end = steps.at_most.map(|hold| at.after(hold));
        let Steps { ttl, every, .. } = steps;
        Self { first: steps, ttl, every, end, next: Some(at.after(every)), is_early: false }
    }

    pub fn next(&self) -> Option<Time> {
        self.next
    }

    /// How long an extension waits for its answers. Nobody waits for it, and another one would come behind it on the
    /// same connections, so that it is not given up where nodes are slow.
    pub fn node_timeout(&self) -> Duration {
        self.every / 2
    }

    /// What to extend by now, if there is any time left before the end.
    pub fn ttl(&self, now: Time) -> Option<Ttl> {
        match self.end {
            None => Some(self.ttl),
            Some(end) => self.ttl.cut(end.since(now)),
        }
    }

    /// Makes the next extension due now.
    pub fn advance(&mut self, now: Time) {
        if self.next.is_some_and(|next| now < next) {
            (self.next, self.is_early) = (Some(now), true);
        }
    }

    /// Returns `true` if the next extension was [advanced](Self::advance).
    pub fn is_early(&self) -> bool {
        self.is_early
    }

    /// Returns `true` if the extension that now begins was [advanced](Self::advance).
    pub fn take_early(&mut self) -> bool {
        std::mem::take(&mut self.is_early)
    }

    pub fn end(&mut self) {
        self.next = None;
    }

    /// The holder has set another ttl. The steps keep their share of the validity.
    pub fn follow(&mut self, ttl: Ttl, drift: Drift) {
        let Steps { ttl: first, every, .. } = self.first;
        let [every, now, then] =
            [every, ttl.validity(drift), first.validity(drift)].map(|time| time.as_nanos());
        let nanos = every * now / then.max(1);
        self.ttl = ttl;
        self.every = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
    }

    /// The extension that began at `at` is through. One that was cut short was the last.
    pub fn extended(&mut self, at: Time) {
        let more = self.end.is_none_or(|end| at.after(self.ttl.duration()) < end);
        self.next = more.then(|| at.after(self.every));
    }

    /// It is not; there are several tries in the validity that is left.
    pub fn failed(&mut self, now: Time, left: Duration) {
        let pause = (self.every / RETRIES).min(left / 2).max(PAUSE_MIN);
        self.next = Some(now.after(pause));
    }
}

/// Backoff for the repairs that a kept-alive lock sends between its scheduled extensions.
#[derive(Clone, Copy, Debug, Default)]
pub struct RepairTimer {
    due: Option<Time>,
    tries: u32,
}

impl RepairTimer {
    /// Returns the time of the next try, if one is planned.
    pub fn due(&self) -> Option<Time> {
        self.due
    }

    /// Returns `true` if a try is due, and counts it. The first is due at once. Later ones wait for
    /// one `round_trip`, then two, four and so on.
    pub fn fire(&mut self, now: Time, round_trip: Duration) -> bool {
        let delay = round_trip.max(PAUSE_MIN).saturating_mul((1 << self.tries) / 2);
        let is_due = *self.due.get_or_insert_with(|| now.after(delay)) <= now;
        if is_due {
            *self = Self { due: None, tries: (self.tries + 1).min(u32::BITS - 1) };
        }
        is_due
    }

    /// Cancels the planned try, but keeps the backoff.
    pub fn cancel(&mut self) {
        self.due = None;
    }
}

/// With a third of the ttl between extensions this leaves some fifteen tries, and more towards the end; but three where
/// nodes are silent.
const RETRIES: u32 = 8;

const PAUSE_MIN: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::drift::Drift;

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    fn at(seconds: u64) -> Time {
        Time::from_nanos(0).after(secs(seconds))
    }

    fn schedule(at_most: Option<Duration>) -> Schedule {
        let ttl = Ttl::parse(secs(9), Drift::default()).unwrap();
        Schedule::new(Steps { ttl, every: secs(3), at_most }, at(0))
    }

    #[test]
    fn it_goes_on_from_when_the_last_one_began() {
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
    fn it_goes_on_with_what_was_last_asked_for() {
        let drift = Drift::new(0, Duration::ZERO);
        let mut schedule = schedule(None);
        for ttl in [60, 1, 9] {
            let ttl = Ttl::parse(secs(ttl), drift).unwrap();
            schedule.follow(ttl, drift);
            schedule.extended(at(3));
            assert_eq!(schedule.next(), Some(at(3).after(ttl.duration() / 3)));
            assert_eq!(schedule.ttl(at(6)), Some(ttl));
        }
    }

    #[test]
    fn the_last_extension_ends_with_the_cap() {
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
        schedule.end();
        assert_eq!(schedule.next(), None);
    }
}
