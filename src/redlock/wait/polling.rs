//! A waiter that cannot use the wait queues. It reads the key's TTL, and races for the lock when a
//! quorum may be free.

use std::time::Duration;

use super::{Waiting, availability::Status, history::RetryHistory};
use crate::{
    redlock::{
        connection::session::WaitQuery,
        util::NodeId,
        wire::{notification::RemainingTtl, queue::Place},
    },
    types::Time,
};

impl Waiting<'_> {
    pub(super) fn send_poll(&mut self, now: Time, node: NodeId, query: WaitQuery) {
        if let Some(report) = self.query_ttl(now, node, query) {
            report.status = Status::Asked;
        }
    }

    /// Handles the reply of `node` to the current `query` of a polling waiter.
    pub(super) fn poll_answered(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        ttl: RemainingTtl,
    ) {
        let taken = |ttl| Status::Taken { place: Place::held(ttl), at: now };
        let status = match ttl {
            // A node that fails acquires would always seem free.
            _ if self.waiter(query.request).failing.contains(node) => Status::Unknown,
            RemainingTtl::ExpiresIn(ttl) => taken(Some(ttl)),
            RemainingTtl::NoExpiry => taken(None),
            RemainingTtl::Gone => self.absence_seen(now, node, query),
            RemainingTtl::Unknown => Status::Unknown,
        };
        self.record_reply(now, node, query, status);
    }
}

/// Returns the longest random delay before a polling waiter's attempt on a lock that seems free.
/// `is_timed` means that the attempt is planned for the key's expiry.
///
/// The delay is zero at first, and grows each time that such an attempt fails. Without it, racing
/// waiters would split the votes repeatedly. It returns to zero periodically, so that newcomers do
/// not always win.
pub(super) fn max_jitter(history: &RetryHistory, ttl: Duration, is_timed: bool) -> Duration {
    let grown = match history.misses % JITTER_CYCLE {
        0 => Duration::ZERO,
        misses => history.jitter_unit() * (1 << (2 * misses.min(3))),
    };
    // Cap the delay by the TTL, because frequent extensions of a short lock look like lost races.
    grown.min(ttl / 8).max(if is_timed { EXPIRY_JITTER } else { Duration::ZERO })
}

/// The minimum range of the random delay before an attempt that is timed for a key's expiry. All
/// waiters know that time to the millisecond, and would collide.
const EXPIRY_JITTER: Duration = Duration::from_millis(5);

/// The number of lost races after which a waiter's delay returns to zero. About twelve of a hundred
/// waiters then retry without delay, which is few enough for one of them to win a quorum.
const JITTER_CYCLE: u32 = 8;
