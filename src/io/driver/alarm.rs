//! Changes what wakes a sleeping thread, without waking it.
//!
//! On Linux, a timer descriptor keeps the time, and any thread can move it. Elsewhere, the sleeper
//! uses a timeout. It must then be woken for an earlier time, and it wakes too early for a later
//! one.

use std::{io, time::Duration};

use super::{
    clock,
    system::{Poller, SocketWatch, Timer},
};
use crate::types::Time;

/// The control over what ends the sleep of one [`Poller`]. A sleep can always end earlier.
#[derive(Debug)]
pub(crate) struct Alarm {
    sockets: SocketWatch,
    timer: Option<Timer>,
    /// The time of the timer or, if there is none, of the sleeper's timeout.
    rings_at: Time,
}

/// The condition that ends a sleep.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WakeOn {
    Time(Time),
    /// A socket event, including one that is already pending, or else the given time.
    EventOr(Time),
}

impl Alarm {
    pub(crate) fn new(poller: &Poller) -> io::Result<Self> {
        let timer = Timer::new(poller);
        Ok(Self { sockets: poller.socket_watch()?, timer, rings_at: Time::NEVER })
    }

    /// Prepares the calling thread's next sleep, and returns the timeout for it.
    pub(crate) fn prepare(&mut self, now: Time, condition: WakeOn) -> Option<Duration> {
        let until = self.watch(now, condition);
        if self.set_timer(now, until) {
            return None;
        }
        self.rings_at = until;
        delay(now, until)
    }

    /// Changes a sleep that another thread has prepared. Returns `true` if that thread must be
    /// woken to prepare a new one.
    #[must_use]
    pub(crate) fn change(&mut self, now: Time, condition: WakeOn) -> bool {
        let until = self.watch(now, condition);
        !self.set_timer(now, until) && until < self.rings_at
    }

    /// Starts or stops watching the sockets, and returns the time at which the sleep must end.
    fn watch(&mut self, now: Time, condition: WakeOn) -> Time {
        match condition {
            WakeOn::Time(until) => {
                self.sockets.stop();
                until
            }
            WakeOn::EventOr(until) => match self.sockets.start() {
                Ok(()) => until,
                // The kernel has no resources, so the sleeper must poll the sockets.
                Err(_) => now,
            },
        }
    }

    /// Makes the timer ring by `until`. Returns `false` if there is no working timer.
    fn set_timer(&mut self, now: Time, until: Time) -> bool {
        let Some(timer) = &self.timer else {
            return false;
        };
        let earliest = until.min(now.after(POSTPONE_WITHIN));
        if now < self.rings_at && (earliest..=until).contains(&self.rings_at) {
            return true;
        }
        let delay = delay(now, until);
        if timer.set(delay).is_err() {
            self.timer = None;
            self.rings_at = Time::NEVER;
            return false;
        }
        self.rings_at = delay.map_or(Time::NEVER, |delay| now.after(delay).min(until));
        true
    }
}

/// Returns how long to sleep for `until`. A sleep lasts at least a millisecond, so that close
/// deadlines share a wakeup.
fn delay(now: Time, until: Time) -> Option<Duration> {
    (until != Time::NEVER).then(|| clock::nap(until.since(now)).max(Duration::from_millis(1)))
}

/// A timer is postponed only if it would ring this soon. Otherwise each request would move it
/// twice: to the request's timeout, and back.
const POSTPONE_WITHIN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use mio::Token;

    use super::*;
    use crate::io::driver::system::Selector;

    const NOW: Time = Time::from_nanos(0);
    const SHORT: Duration = Duration::from_millis(5);
    const LONG: Duration = Duration::from_secs(60);

    fn slept(poller: &mut Poller, timeout: Option<Duration>) -> Duration {
        let started = Instant::now();
        poller.wait(timeout.or(Some(LONG)));
        started.elapsed()
    }

    #[test]
    fn socket_event_ends_the_sleep_only_while_it_is_watched() {
        let (selector, event) = Selector::new(1, Token(0)).unwrap();
        let mut poller = Poller::new(&selector).unwrap();
        let mut alarm = Alarm::new(&poller).unwrap();
        assert_eq!(alarm.prepare(NOW, WakeOn::Time(Time::NEVER)), None);
        event.wake().unwrap();
        assert!(slept(&mut poller, Some(SHORT)) >= SHORT);
        assert!(!alarm.change(NOW, WakeOn::EventOr(Time::NEVER)));
        assert!(slept(&mut poller, None) < LONG);
    }

    /// A sleep lasts at most a second, so a later time takes several.
    #[test]
    fn alarm_rings_again_for_the_same_time() {
        let (selector, _) = Selector::new(1, Token(0)).unwrap();
        let mut poller = Poller::new(&selector).unwrap();
        let mut alarm = Alarm::new(&poller).unwrap();
        let until = NOW.after(Duration::from_secs(1) + SHORT);
        for now in [NOW, NOW.after(Duration::from_secs(1)), until] {
            let timeout = alarm.prepare(now, WakeOn::Time(until));
            assert!(slept(&mut poller, timeout) < LONG);
        }
    }

    #[test]
    fn sleeper_without_a_timer_is_woken_only_for_an_earlier_time() {
        let (selector, _) = Selector::new(1, Token(0)).unwrap();
        let mut alarm = Alarm::new(&Poller::new(&selector).unwrap()).unwrap();
        alarm.timer = None;
        assert_eq!(alarm.prepare(NOW, WakeOn::Time(NOW.after(SHORT))), Some(SHORT));
        assert!(!alarm.change(NOW, WakeOn::Time(NOW.after(2 * SHORT))));
        assert!(alarm.change(NOW, WakeOn::Time(NOW.after(SHORT / 2))));
    }
}
