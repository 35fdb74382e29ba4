//! Blocking waits that have a deadline and that a signal can interrupt.

use std::{
    future::{Future, pending},
    pin::{Pin, pin},
    sync::mpsc::{Receiver, Sender},
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use rustix::process::Signal;

use super::policy::time_until;
use crate::{
    job,
    system::{
        signals::{self, Event},
        terminal,
    },
};

/// The state of one wait for a lock: its deadline, the backoff between attempts to connect, and the
/// channel on which signals arrive.
pub(crate) struct Wait {
    /// A waker that sends [`Event::Woken`] to `events`.
    pub(crate) waker: Waker,
    pub(crate) events: Receiver<Event>,
    /// The length of the wait, or `None` if it has no limit.
    pub(crate) limit: Option<Duration>,
    /// The time at which the wait ends, or `None` to wait indefinitely.
    deadline: Option<Instant>,
    /// The upper bound of the next backoff delay.
    delay_max: Duration,
}

/// The outcome of a backoff delay.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Backoff {
    /// The delay has elapsed and the caller should retry.
    Retry,
    /// The wait's deadline has passed.
    TimedOut,
    /// A signal interrupted the wait.
    Signalled(Signal),
}

impl Wait {
    /// Starts a wait of the given length. `None` waits indefinitely, and zero allows one attempt.
    pub(crate) fn new(
        wait: Option<Duration>,
        sender: Sender<Event>,
        events: Receiver<Event>,
    ) -> Self {
        // A deadline that overflows the clock is treated as no deadline.
        let deadline = wait.and_then(|wait| Instant::now().checked_add(wait));
        let waker = signals::waker(sender);
        Self { waker, events, limit: wait, deadline, delay_max: BACKOFF_INITIAL }
    }

    /// Returns the time until the deadline, or `None` if there is no deadline.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        self.deadline.map(time_until)
    }

    /// Processes the queued events and returns the first signal that ends the wait, if any.
    pub(crate) fn signalled(&self) -> Option<Signal> {
        self.events.try_iter().find_map(handle_event)
    }

    /// Sleeps for a random time after a failed connection attempt. The longest possible sleep
    /// doubles with each call, up to [`BACKOFF_MAX`]. A server that is starting is therefore found
    /// quickly, and one that stays down is retried less often.
    pub(crate) fn backoff(&mut self) -> Backoff {
        if let Some(signal) = self.signalled() {
            return Backoff::Signalled(signal);
        }
        let remaining = self.remaining().unwrap_or(Duration::MAX);
        if remaining.is_zero() {
            return Backoff::TimedOut;
        }
        let delay = jittered(self.delay_max).min(remaining);
        self.delay_max = (self.delay_max * 2).min(BACKOFF_MAX);
        self.block_on_timeout(pin!(pending::<()>()), delay)
            .map_or_else(Backoff::Signalled, |_| Backoff::Retry)
    }

    /// Blocks until `future` completes or a signal interrupts the wait. Ignores the deadline.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> Result<F::Output, Signal> {
        let mut future = pin!(future);
        loop {
            if let Some(output) = self.block_on_timeout(future.as_mut(), CHECK_INTERVAL)? {
                return Ok(output);
            }
        }
    }

    /// Blocks until `future` completes, `timeout` elapses or a signal interrupts the wait. Returns
    /// `Ok(None)` on timeout.
    pub(crate) fn block_on_timeout<F: Future>(
        &self,
        mut future: Pin<&mut F>,
        timeout: Duration,
    ) -> Result<Option<F::Output>, Signal> {
        let until = Instant::now() + timeout;
        loop {
            let poll = future.as_mut().poll(&mut Context::from_waker(&self.waker));
            if let Poll::Ready(output) = poll {
                return Ok(Some(output));
            }
            // The channel cannot disconnect, because the waker holds a sender.
            match self.events.recv_timeout(time_until(until)) {
                Ok(event) => handle_event(event).map_or(Ok(()), Err)?,
                Err(_) => return Ok(None),
            }
        }
    }
}

/// Handles an event that arrives while quorlock is blocked in a wait. Returns the event's signal if
/// that signal should end the wait.
///
/// Stop signals suspend the process here and do not end the wait.
fn handle_event(event: Event) -> Option<Signal> {
    match event {
        Event::Signal(signal) | Event::Terminal(signal) if terminal::is_stop(signal) => {
            if terminal::has_job_control() {
                terminal::stop_self();
            }
            None
        }
        Event::Signal(Signal::CONT) => None,
        Event::Signal(signal) | Event::Terminal(signal) => Some(signal),
        Event::Woken => {
            job::reap(|_, _| {});
            None
        }
    }
}

/// Returns a random delay between a fifth of `max` and `max`.
fn jittered(max: Duration) -> Duration {
    let min = max / 5;
    // The locker needs OS randomness too, so this hardly fails. The midpoint is a fine fallback.
    let random = getrandom::u32().unwrap_or(u32::MAX / 2);
    min + (max - min).mul_f64(f64::from(random) / f64::from(u32::MAX))
}

/// The interval at which a blocked caller wakes up to check for node failures.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const BACKOFF_INITIAL: Duration = Duration::from_millis(8);

/// The upper limit of the backoff delay, short enough that a user does not notice it.
const BACKOFF_MAX: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn backoff_grows_and_stays_within_bounds() {
        for _ in 0..1000 {
            let delay = jittered(BACKOFF_MAX);
            assert!((BACKOFF_MAX / 5..=BACKOFF_MAX).contains(&delay), "{delay:?}");
        }
        let (sender, events) = channel();
        let mut wait = Wait::new(None, sender, events);
        for _ in 0..4 {
            assert_eq!(wait.backoff(), Backoff::Retry);
        }
        assert_eq!(wait.delay_max, BACKOFF_INITIAL * 16);
    }

    #[test]
    fn zero_wait_times_out_after_first_attempt() {
        let (sender, events) = channel();
        assert_eq!(Wait::new(Some(Duration::ZERO), sender, events).backoff(), Backoff::TimedOut);
    }

    #[test]
    fn sigterm_interrupts_backoff_but_sigcont_does_not() {
        let (sender, events) = channel();
        sender.send(Event::Signal(Signal::CONT)).unwrap();
        sender.send(Event::Signal(Signal::TERM)).unwrap();
        let mut wait = Wait::new(None, sender, events);
        assert_eq!(wait.backoff(), Backoff::Signalled(Signal::TERM));
    }
}
