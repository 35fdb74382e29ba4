//! The limit on consecutive handoffs of a lock between holders in one process.
//!
//! A process cannot see the waiters in other processes. After a few handoffs it therefore yields:
//! it releases the lock on the nodes and pauses briefly, so that those waiters can acquire it. The
//! pause is longer than many critical sections, so each time no other process takes the lock, the
//! next streak may be twice as long, up to a time limit.

use std::time::Duration;

use crate::types::{Time, Ttl};

/// Counters that stop one process from keeping a lock to itself.
///
/// A handoff passes the lock from one holder to the next within this process. After too many
/// handoffs in a row, the process must pause so that other processes can take the lock.
#[derive(Clone, Copy, Debug, Default)]
pub struct HandoffStreak {
    /// Start of the attempt that acquired the lock from the nodes, before it began to pass between
    /// holders in this process.
    began: Time,
    /// Number of times in a row that the lock has passed to another holder in this process.
    handoffs: u32,
    /// Number of consecutive times that this process released the lock and paused for other
    /// processes, but none of them took it.
    unused_yields: u32,
}

impl HandoffStreak {
    /// The initial value: this process has neither passed the lock between its own holders nor
    /// paused for other processes.
    pub const NONE: Self = Self { began: Time::from_nanos(0), handoffs: 0, unused_yields: 0 };

    /// Records that an attempt to acquire the lock starts at `now`. This restarts the clock that
    /// limits how long the lock may pass between holders in this process. Does nothing if the lock
    /// has already passed between them.
    pub fn begin(self, now: Time) -> Self {
        if self.handoffs == 0 { Self { began: now, ..self } } else { self }
    }

    /// Returns `true` if the lock may be handed to one more holder in this process. Otherwise the
    /// process must pause, so that other processes can take the lock.
    ///
    /// Up to `limit` handoffs in a row are allowed. That number doubles after each pause in which
    /// no other process takes the lock. Two time limits also apply, both counted from the acquire
    /// that began this run of handoffs:
    ///
    /// - Handoffs beyond `limit` must occur within `EXTENDED_STREAK_MAX`.
    /// - All handoffs must occur within one `ttl`.
    pub fn may_continue(self, now: Time, ttl: Ttl, limit: u32) -> bool {
        let length = now.since(self.began);
        let extended_limit = limit.saturating_mul(1 << self.unused_yields.min(u32::BITS - 1));
        let is_within_limit =
            self.handoffs < limit || self.handoffs < extended_limit && length < EXTENDED_STREAK_MAX;
        is_within_limit && length <= ttl.duration()
    }

    /// Returns `true` if nothing has been counted yet: no handoff between holders in this process,
    /// and no pause for other processes. This is the case after another process has had the lock.
    pub fn is_first(self) -> bool {
        (self.handoffs, self.unused_yields) == (0, 0)
    }

    /// Returns a copy that counts one more handoff between holders in this process.
    pub fn next(self) -> Self {
        Self { handoffs: self.handoffs.saturating_add(1), ..self }
    }

    /// Returns a copy with the handoff count reset and one more pause counted. In a pause, this
    /// process releases the lock and waits so that other processes can take it.
    ///
    /// The result assumes that none of them takes the lock. If one does, the caller must start
    /// again from [`NONE`](Self::NONE).
    pub fn after_yield(self) -> Self {
        Self { unused_yields: self.unused_yields.saturating_add(1), ..Self::NONE }
    }
}

/// The time limit for a run of handoffs between holders in this process. It applies only once the
/// run exceeds the configured number of handoffs.
///
/// After a run, this process pauses so that other processes can take the lock. On a fast network,
/// the limit is ten times the longest such pause. The limit also does not exceed the default
/// backoff between two attempts of a waiter in another process.
const EXTENDED_STREAK_MAX: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Drift;

    /// Returns how many holders in this process get the lock in a row before other processes get a
    /// chance, if every holder keeps it for `each`.
    fn holders(streak: HandoffStreak, each: Duration) -> usize {
        let ttl = Ttl::parse(Duration::from_secs(10), Drift::default()).unwrap();
        let mut now = Time::from_nanos(7);
        let first = streak.begin(now);
        let next = |streak: &HandoffStreak| {
            now = now.after(each);
            streak.may_continue(now, ttl, 7).then(|| streak.next())
        };
        std::iter::successors(Some(first), next).count()
    }

    #[test]
    fn streak_ends_after_the_handoff_limit_or_one_ttl() {
        for (millis, count) in [(0, 8), (1_000, 8), (3_000, 4), (11_000, 1)] {
            assert_eq!(
                holders(HandoffStreak::NONE, Duration::from_millis(millis)),
                count,
                "{millis} ms"
            );
        }
    }

    #[test]
    fn streak_grows_after_unused_yields() {
        let after_yields =
            |times| (0..times).fold(HandoffStreak::NONE, |streak, _| streak.after_yield());
        for (times, millis, count) in
            [(1, 0, 15), (2, 0, 29), (40, 1, 50), (40, 10, 8), (40, 3_000, 4)]
        {
            let each = Duration::from_millis(millis);
            assert_eq!(holders(after_yields(times), each), count, "{times} times, {millis} ms");
        }
    }
}
