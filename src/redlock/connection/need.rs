//! The rule for how soon the next connection to a node starts.
//!
//! A node is *needed* by the earliest expiry of a held lock or deadline of a call. While the node is
//! silent or refuses the login, the next connection starts within an eighth of the time that is
//! left. Short calls that follow each other would always be in a hurry, and a slow server would
//! never catch up with them. Once a call has failed, the length of the outage therefore takes the
//! place of the time that is left to new calls.

use std::time::Duration;

use crate::types::Time;

/// How soon a client needs a node that it cannot use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Need {
    /// The earliest expiry or deadline that counts.
    pub(crate) by: Time,
    /// `true` if a call has failed during the outage, or a release is pending.
    pub(crate) is_overdue: bool,
    /// `true` if a caller waits for the connection itself.
    pub(crate) is_awaited: bool,
}

impl Need {
    pub(crate) const NONE: Self = Self { by: Time::NEVER, is_overdue: false, is_awaited: false };

    /// Adds the `deadline` of a call that has started during the outage.
    pub(crate) fn with_deadline(self, deadline: Time) -> Self {
        if self.is_overdue { self } else { Self { by: self.by.min(deadline), ..self } }
    }

    /// Returns the longest time between two connections, in an outage that began at `since`.
    pub(crate) fn interval(self, now: Time, since: Time) -> Duration {
        let end = if self.is_overdue { now.after(now.since(since)) } else { Time::NEVER };
        interval_before(now, self.by.min(end))
    }
}

/// Returns the longest time between two connections, if the node is needed `by` a given time.
pub(super) fn interval_before(now: Time, by: Time) -> Duration {
    by.since(now) / DIVISOR
}

/// The fraction is small, because a holder may stop its work well before the expiry, as
/// `quorlock run` does.
const DIVISOR: u32 = 8;
