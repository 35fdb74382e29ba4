//! The differences between operating systems, behind one interface.
//!
//! An event loop takes its socket events from a [`Selector`]. A thread waits for such events on a
//! [`Poller`], which consumes none of them. Any thread can therefore run the loop meanwhile, and a
//! sleeper that never wakes up blocks no other thread.
//!
//! `--cfg quorlock_relay` selects the Windows poller on Unix, so that the server tests can use it.

mod keepalive;
#[cfg(not(any(windows, quorlock_relay)))]
mod nested;
#[cfg(any(windows, quorlock_relay))]
mod relay;
mod timer;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(not(any(windows, quorlock_relay)))]
pub(crate) use self::nested::*;
#[cfg(any(windows, quorlock_relay))]
pub(crate) use self::relay::*;
#[cfg(unix)]
pub(super) use self::unix::*;
#[cfg(windows)]
pub(super) use self::windows::*;
pub(super) use self::{keepalive::enable_keepalive, timer::Timer};

/// `true` if a thread-local destructor can wait for another thread. Windows runs such destructors
/// under its loader lock, and those of the main thread after it has ended all other threads.
pub(crate) const CAN_WAIT_AT_THREAD_EXIT: bool = cfg!(unix);

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use mio::Token;

    use super::*;

    #[test]
    fn unhandled_event_also_ends_the_next_sleep() {
        const LONG: Duration = Duration::from_secs(60);
        let (mut selector, event) = Selector::new(1, Token(0)).unwrap();
        let mut poller = Poller::new(&selector).unwrap();
        event.wake().unwrap();
        let started = Instant::now();
        for _ in 0..3 {
            poller.sleep(Some(LONG));
        }
        assert!(started.elapsed() < LONG);
        selector.poll(Some(Duration::ZERO), |_| {});
        let started = Instant::now();
        poller.sleep(Some(Duration::from_millis(20)));
        assert!(started.elapsed() >= Duration::from_millis(20));
    }
}
