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
    /// `true` if a notification or reply about the key may reschedule the request's timer or change
    /// `next`.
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
    /// The time at which the key may be free on a quorum, if the next attempt is timed to follow
    /// it. `None` if that attempt was scheduled for another reason, such as polling.
    pub(super) free_at: Option<Time>,
    /// The number of consecutive attempts that failed although the key seemed to be free on a
    /// quorum.
    pub(super) misses: u32,
    /// `true` if, on some node, this waiter was the first to set the contention marker: the key
    /// that tells the holding process that another process is waiting.
    pub(super) owns_marker: bool,
    /// The record of how the lock has recently passed between holders in this process. If the next
    /// attempt succeeds, the new lock continues this record.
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
        self.conflicts = Conflicts::default();
        (self.is_queued, self.is_listening) = (is_queued, false);
        (self.holder_departed, self.owns_marker) = (false, false);
        (self.recheck, self.free_at, self.misses, self.streak) =
            (Duration::ZERO, None, 0, HandoffStreak::NONE);
    }

    /// Returns `true` if room for the request can open up while keys that it waits for still exist.
    ///
    /// That is the case for a request for a slot or a permit. It is also the case for a reader that
    /// is kept out by the limit on readers or by a waiting writer.
    pub(super) fn is_blocked_by_group(&self, kind: LockKind) -> bool {
        matches!(kind, LockKind::AnySlot | LockKind::Permit) || kind == LockKind::Shared
    }

    /// Returns `true` if this waiter must retry periodically, even if the nodes notify it of
    /// changes to the key.
    ///
    /// One reason is reservations, which keep newcomers out while a client waits. That client must
    /// renew its reservation with further attempts, and a reservation expires without a
    /// notification. Another reason is that servers do not notify a connection of its own changes,
    /// such as the release of another permit in this process.
    pub(super) fn must_poll(&self, kind: LockKind) -> bool {
        matches!(kind, LockKind::Permit | LockKind::Shared)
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
    /// Without a delay, waiters that are notified together would split the votes repeatedly.
    ///
    /// The delay starts at zero. It grows fourfold, up to a limit, each time an attempt fails
    /// although the key seemed free. It returns to zero periodically, so that newcomers do not
    /// always win. A waiter that is due to get the lock next keeps a short delay.
    pub(super) fn max_jitter(&self, request: &Request) -> Duration {
        let round_trip = request.elapsed().clamp(JITTER_MIN, JITTER_MAX);
        match self.misses % JITTER_CYCLE {
            0 => Duration::ZERO,
            _ if self.owns_marker => round_trip,
            misses => round_trip * (1 << (2 * misses.min(3))),
        }
    }
}

/// The bounds to which the measured round-trip time is clamped. The clamped time sets the scale of
/// the random delay before a retry.
const JITTER_MIN: Duration = Duration::from_micros(100);
const JITTER_MAX: Duration = Duration::from_millis(10);

/// The length of the cycle of a waiter's random retry delay. The delay returns to zero after the
/// waiter has lost this many races in a row for a freed lock.
///
/// With a cycle of 8, about twelve of a hundred waiters retry without delay. That is few enough for
/// one of them to win a quorum.
const JITTER_CYCLE: u32 = 8;
