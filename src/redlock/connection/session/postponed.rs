//! Lets the replies of a cluster's other masters pass a command whose master has stalled.
//!
//! The router answers that command with [`POSTPONED`]. Its real reply comes later, directly after
//! [`RESUMED`]. Postponed commands are resumed in their original order.
//!
//! [`POSTPONED`]: crate::redlock::wire::cluster::POSTPONED
//! [`RESUMED`]: crate::redlock::wire::cluster::RESUMED

use super::{Expected, Purpose, Session};
use crate::error::ProtocolError;

impl Session {
    /// Keeps the entry of the oldest command for its postponed reply. Returns `false` if that reply
    /// will be discarded, so that the command must fail now.
    ///
    /// The queries of waiters and watches fail, because they rely on the order of their replies and
    /// are repeated anyway.
    pub(super) fn postpone(&mut self, entry: Expected) -> bool {
        let is_awaited = matches!(
            entry.purpose,
            Purpose::Command(_) | Purpose::Inquiry(_) | Purpose::InquiryTtl(_)
        );
        let purpose = if is_awaited { entry.purpose } else { Purpose::Discarded };
        self.current.postponed.push_back(Expected { purpose, ..entry });
        is_awaited
    }

    /// Makes the oldest postponed command the one that the next reply answers.
    pub(super) fn resume(&mut self) -> Result<(), ProtocolError> {
        let entry = self.current.postponed.pop_front().ok_or(ProtocolError::Unasked)?;
        self.connection.expect_next(entry);
        Ok(())
    }
}
