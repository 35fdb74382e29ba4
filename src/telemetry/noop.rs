//! No-op replacements for the `traces` and `metrics` modules, used if their features are disabled.
#![allow(clippy::needless_pass_by_ref_mut, clippy::unused_self, dead_code)] // signatures must match

use std::time::Duration;

use crate::{
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    types::NodeStats,
};

#[derive(Debug)]
pub(super) struct LockTrace;

pub(super) type LockMetrics = LockTrace;

impl LockTrace {
    /// Does nothing. It stands in for both `LockTrace::begin` and `LockMetrics::begin` when their
    /// features are disabled. It is generic because those two take different types as the last
    /// argument.
    pub(super) fn begin<T>(_: &Naming, _: &[u8], _: T) -> Self {
        Self
    }

    pub(super) fn attempted(&mut self, _: &Attempt) {}

    pub(super) fn queued(&mut self) {}

    pub(super) fn acquired(&mut self, _: bool) {}

    pub(super) fn not_acquired(self, _: &AcquireError) {}

    pub(super) fn cancelled(self) {}

    pub(super) fn ended(self, _: &impl Fn() -> LostReason) {}
}

#[derive(Debug)]
pub(crate) struct OperationSpan;

impl OperationSpan {
    pub(crate) fn connect() -> Self {
        Self
    }

    pub(crate) fn extend(_: &Naming, _: &[u8]) -> Self {
        Self
    }

    pub(crate) fn release(_: &Naming, _: &[u8]) -> Self {
        Self
    }

    pub(crate) fn end<T, E>(&mut self, _: &Result<T, E>) {}
}

#[derive(Debug)]
pub(super) struct NodeMetrics;

impl NodeMetrics {
    pub(super) fn new(_: &str) -> Self {
        Self
    }

    pub(super) fn record_round_trip(&self, _: Duration) {}

    pub(super) fn changed(&mut self, _: &NodeStats) {}
}

pub(super) fn node_down(_: &NodeStats) {}

pub(super) fn node_up(_: &NodeStats) {}

pub(super) fn await_startup(_: Duration, _: bool) {}

pub(super) fn queue_failed(_: &NodeStats, _: crate::error::NodeError) {}

pub(super) fn describe() {}

pub(super) fn count_cache(_: u64, _: u64) {}
