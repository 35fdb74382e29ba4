//! Lets the replies of a cluster's other masters pass a command whose master has stalled.
//!
//! The router answers that command with [`POSTPONED`]. Its real reply comes later, directly after
//! [`RESUMED`]. Postponed commands are resumed in their original order.
//!
//! [`POSTPONED`]: crate::redlock::wire::cluster::POSTPONED
//! [`RESUMED`]: crate::redlock::wire::cluster::RESUMED

use std::time::Duration;

use super::{Caller, Expected, Purpose, Session};
use crate::{
    error::ProtocolError,
    redlock::util::{LeaseId, RequestId},
    types::Time,
};

impl Session {
    /// Keeps the entry of the oldest command for its postponed reply. Returns `false` if that reply
    /// will be discarded, so that the command must fail now.
    ///
    /// A waiter's queries are kept, because it would answer a failure with more commands for the
    /// slow master. The reads of watches and attempts fail, because they rely on the order of their
    /// replies.
    pub(super) fn postpone(&mut self, now: Time, entry: Expected) -> bool {
        if self.current.postponed.is_empty() {
            self.current.postponed_since = now;
        }
        let is_awaited = matches!(
            entry.purpose,
            Purpose::Command(_) | Purpose::Inquiry(_) | Purpose::InquiryTtl(_) | Purpose::Queue
        ) || entry.purpose.reader().is_some();
        if entry.purpose == Purpose::Queue {
            self.current.queue.postpone();
        }
        let purpose = if is_awaited { entry.purpose } else { Purpose::Discarded };
        self.current.postponed.push_back(Expected { purpose, ..entry });
        is_awaited
    }

    /// Makes the oldest postponed command the one that the next reply answers.
    pub(super) fn resume(&mut self) -> Result<(), ProtocolError> {
        let entry = self.current.postponed.pop_front().ok_or(ProtocolError::Unasked)?;
        if entry.purpose == Purpose::Queue {
            self.current.queue.resume();
        }
        self.connection.expect_next(entry);
        Ok(())
    }

    /// Returns for how long replies have been postponed without a break.
    pub(super) fn postponed_for(&self, now: Time) -> Duration {
        match self.current.postponed.is_empty() {
            true => Duration::ZERO,
            false => now.since(self.current.postponed_since),
        }
    }

    /// Returns `true` if a reply is postponed for request `id` or for its `attempt`. The master of
    /// its key is then silent, although the session receives replies.
    pub fn has_postponed(&self, id: RequestId, attempt: Option<LeaseId>) -> bool {
        let is_awaited = |entry: &Expected| match entry.purpose {
            Purpose::Command(command) => Some(command.lease) == attempt,
            purpose => purpose.reader() == Some(id),
        };
        self.current.postponed.iter().any(is_awaited)
            || self.current.queue.postponed_callers().any(|caller| match caller {
                Caller::Waiter(query) => query.request == id,
                _ => caller == Caller::Leaver(id),
            })
    }
}

impl Purpose {
    /// Returns the waiting request for which the command reads a key, if any.
    fn reader(self) -> Option<RequestId> {
        match self {
            Self::Ttl(query) | Self::Holder(query) => Some(query.request),
            Self::RivalHolders(id) | Self::RivalWaiters(id) => Some(id),
            _ => None,
        }
    }
}
