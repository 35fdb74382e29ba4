//! Blocking waits that have a deadline and that a signal can interrupt.

use std::{
    future::Future,
    pin::{Pin, pin},
    sync::mpsc::{Receiver, Sender},
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use rustix::process::Signal;

use super::policy::time_until;
use crate::cli::system::{
    children,
    signals::{self, Event},
    terminal,
};

/// The state of one wait for a lock: its deadline, and the channel on which signals arrive.
pub(crate) struct Wait {
    /// A waker that sends [`Event::Woken`] to `events`.
    pub(crate) waker: Waker,
    pub(crate) events: Receiver<Event>,
    /// The length of the wait, or `None` if it has no limit.
    pub(crate) limit: Option<Duration>,
    /// The time at which the wait ends, or `None` to wait indefinitely.
    deadline: Option<Instant>,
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
        Self { waker, events, limit: wait, deadline }
    }

    /// Returns the time until the deadline, or `None` if there is no deadline.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        self.deadline.map(time_until)
    }

    /// Processes the queued events and returns the first signal that ends the wait, if any.
    pub(crate) fn signalled(&self) -> Option<Signal> {
        self.events.try_iter().find_map(handle_event)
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
            children::reap(|_, _| {});
            None
        }
    }
}

/// The interval at which a blocked caller wakes up to check for node failures.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn sigterm_ends_a_wait_but_sigcont_does_not() {
        let (sender, events) = channel();
        sender.send(Event::Signal(Signal::CONT)).unwrap();
        sender.send(Event::Signal(Signal::TERM)).unwrap();
        assert_eq!(Wait::new(None, sender, events).signalled(), Some(Signal::TERM));
    }
}
