//! The limit on consecutive handoffs of a lock.
//!
//! A handoff contacts no node, so it passes over the waiters in other processes. After a few of
//! them the lock must go back to the nodes, whose wait queue decides who is next.
//! The limit is lifted for a while if a watch shows that no other process waits.

use std::time::Duration;

use crate::types::{Time, Ttl};

/// The number and duration of the handoffs since a lock was acquired from the nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct HandoffStreak {
    began: Time,
    handoffs: u32,
}

impl HandoffStreak {
    /// Starts the streak of a lock that is acquired from the nodes at `now`.
    pub fn new(now: Time) -> Self {
        Self { began: now, handoffs: 0 }
    }

    /// Returns `true` if the lock may pass another process's waiter once more. That ends after
    /// `limit` handoffs, or when the wait far outweighs the `round_trip` that a handoff saves.
    pub fn is_within_limit(self, now: Time, limit: u32, round_trip: Duration) -> bool {
        self.handoffs < limit && self.age(now) <= (round_trip * ROUND_TRIPS).max(DURATION_MIN)
    }

    /// Returns the time at which the streak ends even if its limit is lifted.
    pub fn latest_end(self, ttl: Ttl) -> Time {
        self.began.after(ttl.duration())
    }

    /// Returns the time since the lock was acquired from the nodes.
    pub fn age(self, now: Time) -> Duration {
        now.since(self.began)
    }

    pub fn has_handoffs(self) -> bool {
        self.handoffs > 0
    }

    /// Returns a copy that counts one more handoff.
    pub fn next(self) -> Self {
        Self { handoffs: self.handoffs.saturating_add(1), ..self }
    }
}

/// The duration of a streak, in round trips.
const ROUND_TRIPS: u32 = 50;

/// The duration of a streak on nearby nodes.
const DURATION_MIN: Duration = Duration::from_millis(100);
