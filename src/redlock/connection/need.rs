//! The rule for how soon the next connection to a node starts.
//!
//! A node is *needed* by the earliest deadline of a call, or halfway to the expiry of a held lock.
//! While the node is silent or refuses the login, the next connection starts within a quarter of
//! the time that is left.
//!
//! Short calls that follow each other would always be in a hurry, and a slow server would never
//! catch up with them. After a call has failed, the deadlines of new calls therefore do not count
//! for [`SILENCE_MAX`] connect timeouts, in which even an idle client reconnects. For the rest of
//! the outage, the interval is at most an eighth of its length so far.
//!
//! That last limit also applies while a release is pending. Without TLS, a caller that waits for
//! the connection itself, as `ready` does, gets a new one after each connect timeout.

use std::time::Duration;

use super::patience::SILENCE_MAX;
use crate::types::Time;

/// How soon a client needs a node that it cannot use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Need {
    /// When the node is needed at the latest.
    pub(crate) by: Time,
    /// `true` if a call has failed during the outage, or a release is pending.
    pub(crate) is_overdue: bool,
    /// When the deadlines of new calls count again, after a failed one.
    pub(crate) deadlines_count_at: Time,
    /// `true` if a caller waits for the connection itself.
    pub(crate) is_awaited: bool,
    /// `true` if the client holds a lock, is acquiring one, or waits for its nodes. It then tries
    /// an unreachable server several times a second, even if the other nodes suffice.
    pub(crate) is_urgent: bool,
}

impl Need {
    pub(crate) const NONE: Self = Self {
        by: Time::NEVER,
        is_overdue: false,
        deadlines_count_at: Time::from_nanos(0),
        is_awaited: false,
        is_urgent: false,
    };

    /// Adds the latest call that has failed during the outage.
    pub(crate) fn with_failure(self, failed_at: Time, connect_timeout: Duration) -> Self {
        let deadlines_count_at = failed_at.after(connect_timeout.saturating_mul(SILENCE_MAX));
        Self { is_overdue: true, deadlines_count_at, ..self }
    }

    /// Adds the `deadline` of a call that has started during the outage.
    pub(crate) fn with_deadline(self, now: Time, deadline: Time) -> Self {
        if now < self.deadlines_count_at {
            self
        } else {
            Self { by: self.by.min(deadline), ..self }
        }
    }

    /// Returns the longest time between two connections, in an outage that began at `since`.
    pub(crate) fn interval(self, now: Time, since: Time) -> Duration {
        let interval = interval_before(now, self.by);
        if self.is_overdue { interval.min(now.since(since) / OUTAGE_DIVISOR) } else { interval }
    }
}

/// Returns the longest time between two connections, if the node is needed `by` a given time.
pub(super) fn interval_before(now: Time, by: Time) -> Duration {
    by.since(now) / DIVISOR
}

/// Returns when a lock needs its node. A holder may stop its work well before the `expiry`, as
/// `quorlock run` does.
pub(crate) fn needed_by_lock(now: Time, expiry: Time) -> Time {
    now.after(expiry.since(now) / 2)
}

/// The fraction of the time that is left. With an eighth, a fleet that waits for a slow TLS server
/// would start more handshakes than the server can finish before their deadline.
const DIVISOR: u32 = 4;

/// The fraction of the outage so far. A short silence then costs few calls, and the end of a longer
/// one is noticed soon.
const OUTAGE_DIVISOR: u32 = 8;
