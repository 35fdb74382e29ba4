//! Traces and metrics for locks and nodes.
//!
//! The `traces` module needs the `tracing` feature, and the `metrics` module needs the `metrics`
//! feature. The `noop` module replaces whichever is disabled, so its calls compile to nothing.
//!
//! Telemetry never includes a token or a password.

mod cache;
#[cfg(any(feature = "metrics", feature = "tracing"))]
mod labels;
#[cfg(feature = "metrics")]
mod metrics;
mod nodes;
#[cfg(not(all(feature = "metrics", feature = "tracing")))]
mod noop;
#[cfg(feature = "metrics")]
mod recorders;
#[cfg(feature = "tracing")]
mod traces;

use std::mem::ManuallyDrop;

pub(crate) use self::cache::CacheTelemetry;
pub use self::nodes::Nodes;
#[cfg(not(feature = "metrics"))]
use self::noop as metrics;
#[cfg(not(feature = "tracing"))]
use self::noop as traces;
use crate::{
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    types::Time,
};

/// The span of a connect, extend or release operation. Does nothing without `tracing`.
pub(crate) type OperationSpan = traces::OperationSpan;

/// Whether tracing or metrics are compiled in. If not, callers skip collecting data that only
/// telemetry uses.
pub(crate) const IS_ENABLED: bool = cfg!(any(feature = "metrics", feature = "tracing"));

/// The trace and metrics state of one lock, from its request until it ends.
///
/// The code that decides the lock's outcome owns this value. If the value is dropped while the
/// request is pending, the request is recorded as failed because the locker was closed.
#[derive(Debug)]
pub(crate) struct LockTelemetry {
    trace: traces::LockTrace,
    metrics: metrics::LockMetrics,
    /// The number of the last acquire attempt that was recorded, or 0 if none was. A failed
    /// request's error contains its last attempt again, and this number keeps that attempt from
    /// being recorded twice.
    attempts: u32,
}

impl LockTelemetry {
    /// Starts recording a lock request. Call this on the requesting thread: if `in_current_span` is
    /// `true`, the request's span becomes a child of that thread's current span.
    pub(crate) fn begin(
        naming: &Naming,
        resource: &[u8],
        clock: fn() -> Time,
        in_current_span: bool,
    ) -> Self {
        let trace = traces::LockTrace::begin(naming, resource, in_current_span);
        Self { trace, metrics: metrics::LockMetrics::begin(naming, resource, clock), attempts: 0 }
    }

    /// Records an attempt, unless it was already recorded.
    pub(crate) fn attempted(&mut self, attempt: &Attempt) {
        if attempt.number() > self.attempts {
            self.attempts = attempt.number();
            self.trace.attempted(attempt);
            self.metrics.attempted(attempt);
        }
    }

    /// Records that the request has joined the wait queues on the nodes.
    pub(crate) fn queued(&mut self) {
        self.trace.queued();
        self.metrics.queued();
    }

    /// Records that `attempt` acquired the lock. `is_queue_grant` is `true` if the wait queues
    /// granted it without an acquire command.
    pub(crate) fn acquired(&mut self, attempt: &Attempt, is_queue_grant: bool) {
        self.attempted(attempt);
        self.trace.acquired(is_queue_grant);
        self.metrics.acquired(is_queue_grant);
    }

    /// Records that the request failed.
    pub(crate) fn not_acquired(mut self, error: &AcquireError) {
        error.attempt().into_iter().for_each(|attempt| self.attempted(attempt));
        self.trace.not_acquired(error);
        self.metrics.not_acquired(error);
    }

    /// Records that the caller stopped waiting.
    pub(crate) fn cancelled(self) {
        self.trace.cancelled();
        self.metrics.cancelled();
    }

    /// Discards this value without calling the tracing subscriber or the metrics recorder. A child
    /// process uses this for the copy that it inherits across `fork`.
    pub(crate) fn forget(self) {
        let _ = ManuallyDrop::new(self);
    }

    /// Records that the lock was released or lost.
    pub(crate) fn ended(self, reason: impl Fn() -> LostReason) {
        self.trace.ended(&reason);
        self.metrics.ended(&reason);
    }
}
