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

/// The state of one waiting lock request: what it has learned from refused attempts, and what it
/// plans to do next.
#[derive(Debug, Default)]
pub(super) struct Waiter {
    /// `true` if the request is in the local queue for its key.
    pub(super) is_queued: bool,
    /// The action to take when the request's timer fires.
    pub(super) next: Action,
    /// `true` if a notification or reply about the key may change the request's next action or its
    /// time.
    pub(super) is_listening: bool,
    pub(super) availability: Availability,
    /// The reasons that nodes gave for refusing the latest attempt, such as that readers hold the
    /// key.
    pub(super) conflicts: Conflicts,
    /// `true` if a reader, permit holder or slot holder may have released its lock since this
    /// request's latest attempt began.
    pub(super) holder_departed: bool,
    /// The time of the next attempt if the waiter cannot rely on notifications.
    pub(super) poll_at: Time,
    /// The time of the next TTL check if the waiter can rely on notifications.
    pub(super) recheck_at: Time,
    /// The current interval between TTL checks.
    pub(super) recheck: Duration,
    /// The time at which the key may be free on a quorum. Set only if the next attempt was
    /// scheduled because of that time.
    pub(super) free_at: Option<Time>,
    /// The number of consecutive attempts that failed although the key seemed to be free on a
    /// quorum.
    pub(super) misses: u32,
    /// `true` if, on some node, this waiter was the first to set the contention marker: the key
    /// that tells the holding process that another process is waiting.
    pub(super) owns_marker: bool,
    /// The history of consecutive handoffs within this process that the lock inherits if the next
    /// attempt succeeds.
    pub(super) streak: HandoffStreak,
}

/// The action that a request takes when its timer fires between attempts.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Action {
    #[default]
    Attempt,
    /// Read the key's TTL again, without trying to acquire the lock. A request for a read lock,
    /// permit or slot makes an attempt instead.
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

    /// Returns `true` if the request waits for a place among several holders (slots, permits or
    /// readers), or is a reader that a waiting writer keeps out. A change can then make room
    /// without the awaited keys being deleted.
    pub(super) fn is_blocked_by_group(&self, kind: LockKind) -> bool {
        matches!(kind, LockKind::AnySlot | LockKind::Permit)
            || kind == LockKind::Shared && !self.conflicts.is_empty()
    }

    /// Returns `true` if this waiter must retry periodically, even if the nodes notify it of
    /// changes to the key.
    ///
    /// A reservation, by which the nodes keep newcomers out for a waiter, must be renewed by
    /// attempts and expires without a notification. Servers also do not notify a connection of its
    /// own changes, such as the release of another permit in this process.
    pub(super) fn must_poll(&self, kind: LockKind) -> bool {
        kind == LockKind::Permit || kind != LockKind::MultiResource && !self.conflicts.is_empty()
    }

    /// Returns `true` if some node's latest refusal showed that this waiter may have newcomers kept
    /// out (a reservation). That is the case for a writer that is blocked by readers, and for the
    /// client that has waited longest for a semaphore permit.
    pub(super) fn has_reservation(&self, kind: LockKind) -> bool {
        matches!(kind, LockKind::WriteIntent | LockKind::Permit) && !self.conflicts.is_empty()
    }

    /// Returns the keys whose changes the request should watch on `node`: the key that made the
    /// node refuse, or all keys if the request is for any one of several slots.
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
    /// Without it, waiters that are notified together would split the votes repeatedly. The delay
    /// is zero at first and grows fourfold, up to a limit, with each attempt that fails although
    /// the key seemed free. It returns to zero periodically, so that newcomers do not always win.
    /// It stays short for a waiter that is due to get the lock next.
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

/// The bounds on the measured round-trip time from which the random delay before a retry is
/// derived.
const JITTER_MIN: Duration = Duration::from_micros(100);
const JITTER_MAX: Duration = Duration::from_millis(10);

/// The number of consecutive lost races for a freed lock after which a waiter's random retry delay
/// returns to zero.
///
/// Of a hundred waiters, about twelve then retry without delay, which is few enough for one of them
/// to win a quorum.
const JITTER_CYCLE: u32 = 8;
