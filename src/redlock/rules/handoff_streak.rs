//! The limit on consecutive handoffs of a lock between holders in one process.
//!
//! A process cannot see the waiters in other processes. After a few handoffs it therefore yields:
//! it releases the lock on the nodes and pauses briefly, so that those waiters can acquire it. The
//! pause is longer than many critical sections, so each time no other process takes the lock, the
//! next streak may be twice as long, up to a time limit.

use std::time::Duration;

use crate::types::{Time, Ttl};

/// The recent history of a lock that passes from holder to holder within this process.
#[derive(Clone, Copy, Debug, Default)]
pub struct HandoffStreak {
    /// Start of the attempt that acquired the lock from the nodes and began this streak.
    began: Time,
    /// Number of handoffs in this streak.
    handoffs: u32,
    /// Number of consecutive times that this process yielded the lock and no other process took it.
    unused_yields: u32,
}

impl HandoffStreak {
    /// An empty history, with no handoffs and no yields.
    pub const NONE: Self = Self { began: Time::from_nanos(0), handoffs: 0, unused_yields: 0 };

    /// Records that an attempt starts at `now`. This starts the streak's clock, unless the streak
    /// already has handoffs.
    pub fn begin(self, now: Time) -> Self {
        if self.handoffs == 0 { Self { began: now, ..self } } else { self }
    }

    /// Returns `true` if the lock may pass to one more holder in this process before it is yielded.
    ///
    /// A streak allows `limit` handoffs. The limit doubles with each yield that no other process
    /// used, but the extra handoffs must occur within `EXTENDED_STREAK_MAX` of the streak's
    /// start. Every streak ends after one `ttl`.
    pub fn may_continue(self, now: Time, ttl: Ttl, limit: u32) -> bool {
        let length = now.since(self.began);
        let extended_limit = limit.saturating_mul(1 << self.unused_yields.min(u32::BITS - 1));
        let is_within_limit =
            self.handoffs < limit || self.handoffs < extended_limit && length < EXTENDED_STREAK_MAX;
        is_within_limit && length <= ttl.duration()
    }

    /// Returns `true` if the current holder is the first in this process since other processes had
    /// the lock, so that there has been no handoff and no unused yield.
    pub fn is_first(self) -> bool {
        (self.handoffs, self.unused_yields) == (0, 0)
    }

    /// Returns the streak after one more handoff.
    pub fn next(self) -> Self {
        Self { handoffs: self.handoffs.saturating_add(1), ..self }
    }

    /// Returns the state after yielding the lock, assuming that no other process takes it. If one
    /// does, the caller must start again from [`NONE`](Self::NONE).
    pub fn after_yield(self) -> Self {
        Self { unused_yields: self.unused_yields.saturating_add(1), ..Self::NONE }
    }
}

/// Time limit for a streak that exceeds the configured number of handoffs.
///
/// This is ten times the pause of a yield, and no longer than other waiters may back off between
/// two attempts anyway.
const EXTENDED_STREAK_MAX: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Drift;

    /// Returns the number of consecutive holders in a streak if each keeps the lock for `each`.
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
