//! How long a lock stays in one process, from holder to holder, while others may wait for it elsewhere.
//!
//! Nobody tells a process of those. So after a few hand-overs it gives the lock back, and leaves it to them for a moment.
//! That costs more than many a holder takes: where nobody else takes the lock in that moment, the next series may be twice
//! as long, up to a bound in time.

use std::time::Duration;

use crate::types::{time::Time, ttl::Ttl};

/// What a lock has behind it in this process.
#[derive(Clone, Copy, Debug)]
pub struct Series {
    /// When the attempt began that took it from the nodes.
    began: Time,
    hand_overs: u32,
    /// How often in a row it was left to others and nobody took it.
    left: u32,
}

impl Series {
    /// Nothing yet.
    pub const NONE: Self = Self { began: Time::from_nanos(0), hand_overs: 0, left: 0 };

    /// An attempt begins.
    pub fn begin(self, now: Time) -> Self {
        if self.hand_overs == 0 { Self { began: now, ..self } } else { self }
    }

    /// Whether the lock may have one more holder here before it is the others' turn: after `most` hand-overs it is, and
    /// after one ttl in any case.
    pub fn goes_on(self, now: Time, ttl: Ttl, most: u32) -> bool {
        let length = now.since(self.began);
        let more = most.saturating_mul(1 << self.left.min(u32::BITS - 1));
        let is_short = self.hand_overs < most || self.hand_overs < more && length < LEFT_MAX;
        is_short && length <= ttl.duration()
    }

    /// Whether the lock was taken from others, who have had their turn, and had no holder here since but this one.
    pub fn is_first(self) -> bool {
        (self.hand_overs, self.left) == (0, 0)
    }

    /// With one more holder.
    pub fn next(self) -> Self {
        Self { hand_overs: self.hand_overs.saturating_add(1), ..self }
    }

    /// The lock is left to others. If one of them takes it, whoever comes next here begins with [`NONE`](Self::NONE).
    pub fn leave(self) -> Self {
        Self { left: self.left.saturating_add(1), ..Self::NONE }
    }
}

/// Ten times what it takes to leave a lock to others, and as long as they may pause between two attempts anyway.
const LEFT_MAX: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::drift::Drift;

    /// How many holders have the lock in a row, if each has it for so long.
    fn holders(series: Series, each: Duration) -> usize {
        let ttl = Ttl::parse(Duration::from_secs(10), Drift::default()).unwrap();
        let mut now = Time::from_nanos(7);
        let first = series.begin(now);
        let next = |series: &Series| {
            now = now.after(each);
            series.goes_on(now, ttl, 7).then(|| series.next())
        };
        std::iter::successors(Some(first), next).count()
    }

    #[test]
    fn others_have_their_turn_after_a_few_holders_or_one_ttl() {
        for (millis, count) in [(0, 8), (1_000, 8), (3_000, 4), (11_000, 1)] {
            assert_eq!(holders(Series::NONE, Duration::from_millis(millis)), count, "{millis} ms");
        }
    }

    #[test]
    fn and_later_where_nobody_took_it() {
        let left = |times| (0..times).fold(Series::NONE, |series, _| series.leave());
        for (times, millis, count) in
            [(1, 0, 15), (2, 0, 29), (40, 1, 50), (40, 10, 8), (40, 3_000, 4)]
        {
            let each = Duration::from_millis(millis);
            assert_eq!(holders(left(times), each), count, "{times} times, {millis} ms");
        }
    }
}
