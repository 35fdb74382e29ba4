//! The limit on consecutive handoffs of a lock between holders in one process.
//!
//! A handoff contacts no node, so it passes over the waiters in other processes. After a few of
//! them the lock must go back to the nodes, whose wait queue decides who is next.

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

    /// Returns `true` if the lock may be handed to one more holder in this process. A streak ends
    /// after `limit` handoffs or one `ttl`.
    pub fn may_continue(self, now: Time, ttl: Ttl, limit: u32) -> bool {
        self.handoffs < limit && now.since(self.began) <= ttl.duration()
    }

    /// Returns a copy that counts one more handoff.
    pub fn next(self) -> Self {
        Self { handoffs: self.handoffs.saturating_add(1), ..self }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::Drift;

    #[test]
    fn streak_ends_after_the_handoff_limit_or_one_ttl() {
        let ttl = Ttl::parse(Duration::from_secs(10), Drift::default()).unwrap();
        for (millis, holders) in [(0, 8), (1_000, 8), (3_000, 4), (11_000, 1)] {
            let mut now = Time::from_nanos(7);
            let first = HandoffStreak::new(now);
            let next = |streak: &HandoffStreak| {
                now = now.after(Duration::from_millis(millis));
                streak.may_continue(now, ttl, 7).then(|| streak.next())
            };
            assert_eq!(std::iter::successors(Some(first), next).count(), holders, "{millis} ms");
        }
    }
}
