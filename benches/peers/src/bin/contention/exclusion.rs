//! Detection of two clients that hold the lock at the same time.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use crate::Result;

/// A record of the clients in the critical section.
#[derive(Default)]
pub struct Exclusion {
    holders: AtomicUsize,
    violations: AtomicUsize,
}

impl Exclusion {
    pub fn enter(&self) {
        if self.holders.fetch_add(1, SeqCst) > 0 {
            self.violations.fetch_add(1, SeqCst);
        }
    }

    pub fn leave(&self) {
        self.holders.fetch_sub(1, SeqCst);
    }

    /// Fails if a client ever entered before the previous one had left.
    pub fn check(&self) -> Result<()> {
        match self.violations.load(SeqCst) {
            0 => Ok(()),
            count => Err(format!("mutual exclusion was violated {count} times").into()),
        }
    }
}
