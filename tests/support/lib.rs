//! Shared test helpers: fake servers, fault proxies, an adjustable clock, child processes and
//! functions that connect lockers and query servers.
//!
//! A late reply adds a `TIME` to the command stream. Count such nudges apart, and call
//! `await_nudges` before you read a byte offset. Users cannot turn nudges off, so call
//! `set_nudges(false)` only for exact counts, or in addition to a run with nudges.

#[cfg(unix)]
mod acceptor;
#[cfg(unix)]
pub mod asked;
#[cfg(unix)]
pub mod authority;
#[cfg(unix)]
pub mod child;
#[cfg(unix)]
pub mod cluster;
#[cfg(unix)]
mod deployment;
#[cfg(unix)]
pub mod endpoint;
#[cfg(unix)]
pub mod extending;
#[cfg(unix)]
pub mod fake;
#[cfg(unix)]
pub mod features;
pub mod files;
#[cfg(unix)]
pub mod fleet;
#[cfg(unix)]
pub mod kinds;
#[cfg(unix)]
mod label;
pub mod markdown;
pub mod model;
#[cfg(unix)]
pub mod occupancy;
#[cfg(unix)]
pub mod overlaps;
#[cfg(unix)]
pub mod preload;
#[cfg(unix)]
pub mod resolver;
#[cfg(unix)]
pub mod scenes;
#[cfg(unix)]
mod servers;
#[cfg(unix)]
pub mod stalls;
pub mod watchdog;
pub mod world;

use std::{
    future::Future,
    pin::pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

pub use quorlock::testing::{proxy, random};

#[cfg(unix)]
pub use self::{label::*, servers::*};

pub const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Polls `done` until it returns `true`. Panics after two minutes.
#[track_caller]
pub fn eventually(what: &str, done: impl FnMut() -> bool) {
    poll(ms(2), what, done);
}

/// Like [`eventually`], but uses less CPU time. For states that servers take seconds to reach.
#[track_caller]
pub fn poll_slowly(what: &str, done: impl FnMut() -> bool) {
    poll(ms(50), what, done);
}

#[track_caller]
fn poll(interval: Duration, what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < secs(120), "waited in vain: {what}");
        thread::sleep(interval);
    }
}

/// Runs `future` to completion on the current thread.
pub fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    thread_local! {
        static WAKER: Waker = Arc::new(Unpark(thread::current())).into();
    }
    let mut future = pin!(future);
    let waker = WAKER.with(Waker::clone);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// Polls `future` once, drops it and returns a weak reference to its waker. The reference stays
/// alive only if the waker leaked.
pub fn polled_once(future: impl Future) -> Weak<impl Wake> {
    struct Task;
    #[expect(clippy::manual_noop_waker, reason = "`Waker::noop` has no reference count")]
    impl Wake for Task {
        fn wake(self: Arc<Self>) {}
    }
    let task = Arc::new(Task);
    let waker = Waker::from(task.clone());
    assert!(pin!(future).poll(&mut Context::from_waker(&waker)).is_pending());
    Arc::downgrade(&task)
}

/// The command that a locker sends if a reply is late.
pub const NUDGE: &str = "*1\r\n$4\r\nTIME\r\n";
