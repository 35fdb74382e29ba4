//! A turn of whoever drives: whose it is, and what it leaves to do.

use std::time::Duration;

use crate::types::time::Time;

#[derive(Clone, Copy, Eq, PartialEq)]
pub(in crate::service) enum Turn {
    /// Of one who has just come.
    First,
    Next,
    /// The same in a runtime, where others wait for whoever looks again and again.
    InRuntime,
    /// Of one who comes and leaves.
    Passing,
}

/// What a turn has left to do.
pub(in crate::service) struct Left {
    /// For how long there is nothing, unless something comes.
    pub(in crate::service) nap: Option<Duration>,
    /// When somebody has to look all the same.
    pub(in crate::service) due: Option<Time>,
    /// `true` if replies must be read as they arrive.
    pub(in crate::service) is_awaited: bool,
}
