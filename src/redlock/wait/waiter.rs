//! The wait state of one request, and the heuristics that depend on its lock kind.

use std::time::Duration;

use super::availability::Availability;
use crate::{
    redlock::{
        kind::{Conflicts, LockKind},
        request::Request,
        rules::HandoffStreak,
        util::NodeId,
    },
    types::Time,
};

/// What a request has learned from its refusals, and what it plans to do next.
#[derive(Debug, Default)]
pub(super) struct Waiter {
    /// `true` if the request is in the local queue for its key.
    pub(super) is_queued: bool,
    /// The action to take when the request's timer fires.
    pub(super) next: Action,
    /// `true` if a notification or reply may change that plan.
    pub(super) is_listening: bool,
    pub(super) availability: Availability,
    /// The detail codes of the latest refusals.
    pub(super) conflicts: Conflicts,
    /// `true` if one of several holders may have left since the latest attempt began.
    pub(super) holder_departed: bool,
    /// The time of the next attempt if the waiter cannot rely on notifications.
    pub(super) poll_at: Time,
    /// The time of the next TTL check if the waiter can rely on notifications.
    pub(super) recheck_at: Time,
    /// The current interval between TTL checks.
    pub(super) recheck: Duration,
    /// The time at which a quorum may be free, if the next attempt is planned for that reason.
    pub(super) free_at: Option<Time>,
    /// The number of consecutive attempts that failed although a quorum seemed free.
    pub(super) misses: u32,
    /// `true` if this waiter was the first to set the contention marker on some node.
    pub(super) owns_marker: bool,
    /// The handoff streak that the lock continues if the next attempt succeeds.
    pub(super) streak: HandoffStreak,
}

/// The action that an idle waiter takes when its timer fires.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Action {
    #[default]
    Attempt,
    /// Read the key's TTL again, without an attempt.
    CheckTtl,
}

impl Waiter {
    /// Resets the state for a new request, reusing its buffers.
    pub(super) fn begin(&mut self, is_queued: bool) {
        self.availability.reset();
        self.conflicts.copy_from(&Conflicts::default());
        (self.is_queued, self.is_listening) = (is_queued, false);
        (self.holder_departed, self.owns_marker) = (false, false);
        (self.recheck, self.free_at, self.misses, self.streak) =
            (Duration::ZERO, None, 0, HandoffStreak::NONE);
    }

    /// Returns `true` if several holders block the request, so that one of them can make room
    /// without the key being deleted.
    pub(super) fn is_blocked_by_group(&self, kind: LockKind) -> bool {
        matches!(kind, LockKind::AnySlot | LockKind::Permit)
            || kind == LockKind::Shared && !self.conflicts.is_empty()
    }

    /// Returns `true` if notifications are not enough for this waiter.
    ///
    /// A reservation must be renewed by attempts, and expires without a notification. Servers also
    /// do not notify a connection of its own changes, such as another local permit's release.
    pub(super) fn must_poll(&self, kind: LockKind) -> bool {
        kind == LockKind::Permit || kind != LockKind::MultiResource && !self.conflicts.is_empty()
    }

    /// Returns `true` if the nodes reserve the lock for this waiter: it is a writer blocked by
    /// readers, or the longest waiter for a permit.
    pub(super) fn has_reservation(&self, kind: LockKind) -> bool {
        matches!(kind, LockKind::WriteIntent | LockKind::Permit) && !self.conflicts.is_empty()
    }

    /// Returns the keys to watch on `node`: the one it refused, or all of them for a slot request.
    pub(super) fn contended_keys<'a>(
        &self,
        request: &'a Request,
        node: NodeId,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let count = if request.kind() == LockKind::AnySlot { usize::MAX } else { 1 };
        request.kind().split(request.key()).skip(self.conflicts.key_index(node)).take(count)
    }

    /// Returns the longest random delay between a notification and the attempt that follows it.
    ///
    /// Waiters that are notified together would otherwise split the votes repeatedly. The delay is
    /// zero at first and grows fourfold with each miss. It returns to zero periodically, so that
    /// newcomers do not always win. It stays short for a waiter whose turn is next.
    pub(super) fn max_jitter(&self, request: &Request) -> Duration {
        let round_trip = request.elapsed().clamp(JITTER_MIN, JITTER_MAX);
        let has_permit_reserved = request.kind() == LockKind::Permit && !self.conflicts.is_empty();
        match self.misses % JITTER_CYCLE {
            0 => Duration::ZERO,
            _ if self.owns_marker || has_permit_reserved => round_trip,
            misses => round_trip * (1 << (2 * misses.min(3))),
        }
    }
}

/// The bounds on the round-trip time from which jitter is derived.
const JITTER_MIN: Duration = Duration::from_micros(100);
const JITTER_MAX: Duration = Duration::from_millis(10);

/// The number of misses after which jitter returns to zero.
///
/// Of a hundred waiters, about twelve then race at once: few enough for one to win a quorum.
const JITTER_CYCLE: u32 = 8;
