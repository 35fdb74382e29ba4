//! Nobody watches: what has the face of `traces` and of `measures`, and does nothing.
#![allow(clippy::needless_pass_by_ref_mut, clippy::unused_self, dead_code)] // as the real ones take it

use std::time::Duration;

use crate::{
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    types::stats::NodeStats,
};

#[derive(Debug)]
pub(super) struct Trail;

impl Trail {
    /// Each takes one thing more.
    pub(super) fn begin<T>(_: &Naming, _: &[u8], _: T) -> Self {
        Self
    }

    pub(super) fn attempted(&mut self, _: &Attempt) {}

    pub(super) fn acquired(&mut self) {}

    pub(super) fn not_acquired(self, _: &AcquireError) {}

    pub(super) fn cancelled(self) {}

    pub(super) fn ended(self, _: &impl Fn() -> LostReason) {}
}

#[derive(Debug)]
pub(crate) struct Step;

impl Step {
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
pub(super) struct Node;

impl Node {
    pub(super) fn new(_: &str) -> Self {
        Self
    }

    pub(super) fn answered(&self, _: Duration) {}

    pub(super) fn changed(&mut self, _: &NodeStats) {}
}

pub(super) fn away(_: &NodeStats) {}

pub(super) fn back(_: &NodeStats) {}

pub(super) fn describe() {}
