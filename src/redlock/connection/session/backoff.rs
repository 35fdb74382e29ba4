//! How long a node that failed is left alone before it is connected to again.

use std::time::Duration;

use crate::{error::NodeError, types::time::Time};

#[derive(Debug)]
pub(super) struct Backoff {
    /// How often in a row it went wrong since the node last did what it was asked.
    failures: u32,
    /// Since when the connection is ready, or was.
    ready_at: Time,
    /// When it was last begun to connect.
    begun_at: Time,
}

impl Backoff {
    pub(super) fn new(now: Time) -> Self {
        Self { failures: 0, ready_at: now, begun_at: now }
    }

    pub(super) fn begins(&mut self, now: Time) {
        self.begun_at = now;
    }

    pub(super) fn is_ready(&mut self, now: Time) {
        self.ready_at = now;
    }

    pub(super) fn did_as_asked(&mut self) {
        self.failures = 0;
    }

    pub(super) fn failed(&mut self) {
        self.failures += 1;
    }

    /// The span that the next wait before reconnecting is drawn from. It grows until the node does something of use.
    /// One that did, or was there for as long as the longest wait, is tried again at once: servers close idle
    /// connections, and restart.
    pub(super) fn span(
        &mut self,
        now: Time,
        was_ready: bool,
        error: &NodeError,
    ) -> (Duration, Duration) {
        if was_ready && now.since(self.ready_at) >= MAX {
            self.failures = 0;
        }
        let max = match error {
            NodeError::Auth(_) | NodeError::Config(_) => {
                REFUSED_MIN.saturating_mul(1 << self.failures.min(10)).min(REFUSED_MAX)
            }
            _ if self.failures == 0 => return (Duration::ZERO, Duration::ZERO),
            _ => {
                let max = MIN.saturating_mul(1 << self.failures.min(10)).min(MAX);
                // One that was silent all that time was left alone meanwhile.
                let spent = if was_ready { Duration::ZERO } else { now.since(self.begun_at) };
                return ((max / 2).saturating_sub(spent), max.saturating_sub(spent));
            }
        };
        (max / 2, max)
    }
}

const MIN: Duration = Duration::from_millis(25);
/// A node that works again is to have its vote within a second, and a connect a second is no load.
const MAX: Duration = Duration::from_millis(900);

/// For what only a person can mend: servers log refused logins, and some ban for them. Soon at first, as the
/// person may be at it, and locks are held meanwhile.
const REFUSED_MIN: Duration = Duration::from_secs(1);
const REFUSED_MAX: Duration = Duration::from_secs(30);
