//! Decides what a release on the nodes does for the first local waiter.

use std::time::Duration;

use super::LocalQueue;
use crate::{
    redlock::{lease::Lease, request::Request},
    types::Time,
};

/// What a release does for the first local waiter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Release {
    /// Lets the waiter join the nodes' queues in the same write.
    Join,
    /// Lets the waiter, which cannot use those queues, acquire the lock in the same write.
    Retake,
    /// Leaves the lock free for a moment first. Without the queues, nothing else gives other
    /// processes a chance.
    Pause,
    /// Does nothing for the waiter, because it could not get the lock at once.
    Free,
}

impl LocalQueue {
    /// Decides what the release of `lease` does for the waiter `next`. `can_queue` is `true` if that
    /// waiter can use the nodes' queues.
    pub(crate) fn on_release(
        &self,
        now: Time,
        lease: &Lease,
        next: &Request,
        can_queue: bool,
    ) -> Release {
        let is_freed = lease.kind().is_exclusive() && lease.keep_for(now).is_zero();
        let has_retaken_long = self.retaken_since.is_some_and(|at| now.since(at) >= RETAKING_MAX);
        if !is_freed || next.is_deferred() || next.is_over(now) {
            Release::Free
        } else if can_queue {
            Release::Join
        } else if has_retaken_long && next.latest_retry(now).is_some() {
            Release::Pause
        } else {
            Release::Retake
        }
    }
}

/// How long a locker without a wait queue may keep retaking a lock before it pauses.
const RETAKING_MAX: Duration = Duration::from_millis(50);
