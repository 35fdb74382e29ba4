//! Keeps a task whose futures are always ready from starving the others on its thread.
//!
//! The lease cache answers without I/O, so a loop of requests would never return to its executor.
//! Tokio's cooperative scheduling has the same purpose, but covers only its own runtime.

use std::{
    cell::Cell,
    mem,
    task::{Context, Poll},
};

thread_local! {
    /// The number of futures that have been charged on this thread since one of them yielded.
    static SPENT: Cell<u8> = const { Cell::new(0) };
}

/// A future's charge against its thread's budget. It is paid once, so the future yields at most once.
#[derive(Debug)]
pub(super) struct Charge {
    is_due: bool,
}

impl Charge {
    /// Creates the charge of a future, which is free unless it `may_be_ready` without I/O.
    pub(super) fn new(may_be_ready: bool) -> Self {
        Self { is_due: may_be_ready }
    }

    /// Pays the charge. If that exhausts the budget, wakes the task and returns `Pending`.
    #[inline]
    pub(super) fn poll_pay(&mut self, context: &Context<'_>) -> Poll<()> {
        if mem::take(&mut self.is_due) && SPENT.replace((SPENT.get() + 1) % BUDGET) == BUDGET - 1 {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

/// One in this many futures yields. Tokio checks for I/O and timers after 61 polls, which then take
/// about 2,000 cache hits, or a few milliseconds.
const BUDGET: u8 = 32;
