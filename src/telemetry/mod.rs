//! What whoever watches is told of locks and nodes: `traces` by the feature `tracing`, and `measures` by `metrics`. Where one
//! is not built in, `absent` stands for it, and nothing is left of what it would be told.
//!
//! Invariant: nobody is ever told a token or a password.

#[cfg(not(all(feature = "metrics", feature = "tracing")))]
mod absent;
#[cfg(any(feature = "metrics", feature = "tracing"))]
mod kinds;
#[cfg(feature = "metrics")]
mod measures;
#[cfg(any(feature = "metrics", feature = "tracing"))]
mod naming;
mod nodes;
#[cfg(feature = "tracing")]
mod traces;

use std::mem::ManuallyDrop;

#[cfg(not(feature = "metrics"))]
use self::absent as measures;
#[cfg(not(feature = "tracing"))]
use self::absent as traces;
pub use self::nodes::Nodes;
pub(crate) use self::traces::Step;
use crate::{
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    types::time::Time,
};

/// Whether anybody can be told. What is gathered for that alone is not, else.
pub(crate) const IS_BUILT_IN: bool = cfg!(any(feature = "metrics", feature = "tracing"));

/// A lock from being asked for until it is over, as it is told. Whoever settles what becomes of it has this, and drops it
/// with the locker.
#[derive(Debug)]
pub(crate) struct Trail {
    traced: traces::Trail,
    measured: measures::Trail,
    /// How many attempts were told of. The last one may come again, as the reason why there is no other.
    attempts: u32,
}

impl Trail {
    /// By whoever asks for the lock. It may be a part of what the thread is doing.
    pub(crate) fn begin(
        naming: &Naming,
        resource: &[u8],
        clock: fn() -> Time,
        is_part: bool,
    ) -> Self {
        let traced = traces::Trail::begin(naming, resource, is_part);
        Self { traced, measured: measures::Trail::begin(naming, resource, clock), attempts: 0 }
    }

    pub(crate) fn attempted(&mut self, attempt: &Attempt) {
        if attempt.number() > self.attempts {
            self.attempts = attempt.number();
            self.traced.attempted(attempt);
            self.measured.attempted(attempt);
        }
    }

    /// From now on it is held.
    pub(crate) fn acquired(&mut self, attempt: &Attempt) {
        self.attempted(attempt);
        self.traced.acquired();
        self.measured.acquired();
    }

    pub(crate) fn not_acquired(mut self, error: &AcquireError) {
        error.attempt().into_iter().for_each(|attempt| self.attempted(attempt));
        self.traced.not_acquired(error);
        self.measured.not_acquired(error);
    }

    /// Whoever asked waits no longer.
    pub(crate) fn cancelled(self) {
        self.traced.cancelled();
        self.measured.cancelled();
    }

    /// Nobody is told any more, nor called: this is a copy in a forked child.
    pub(crate) fn forget(self) {
        let _ = ManuallyDrop::new(self);
    }

    /// It is held no longer.
    pub(crate) fn ended(self, reason: impl Fn() -> LostReason) {
        self.traced.ended(&reason);
        self.measured.ended(&reason);
    }
}
