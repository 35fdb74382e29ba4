//! For how long a node is not relied on that may have forgotten locks.

use std::time::Duration;

use super::restart::{LEFT_WITHIN, Restarts};
use crate::{
    error::NodeError,
    types::{
        drift::Drift,
        time::Time,
        ttl::{Ttl, surely_over},
    },
};

/// How long locks may live that it has forgotten.
#[derive(Clone, Copy, Debug)]
pub struct Forgotten {
    /// Whoever has them, as far as is known now.
    pub longest: Ttl,
    pub prolonged: Prolonged,
    pub drift: Drift,
    /// For how long clients may use a node's master at most when another server has taken its place.
    pub left_within: Duration,
    pub has_other_nodes: bool,
}

impl Default for Forgotten {
    /// Where nobody has said anything of it.
    fn default() -> Self {
        let (longest, drift) = (Ttl::NONE, Drift::default());
        Self {
            longest,
            prolonged: Prolonged::default(),
            drift,
            left_within: LEFT_WITHIN,
            has_other_nodes: true,
        }
    }
}

impl Forgotten {
    /// For how long yet it is asked for no new lock.
    pub fn stays_away(&self, now: Time, restarts: &Restarts) -> Option<Duration> {
        self.until_over(now, restarts, true)
    }

    /// Why it does not count that it still holds a lock: the master before may have let it end, and have given it to
    /// somebody who has not left it yet. That one may rely on it, and on another node, for as long as any lock lives; but
    /// where there is no other node, our lock was over by then.
    pub fn doubted(&self, now: Time, restarts: &Restarts) -> Option<NodeError> {
        if !restarts.fails_over() {
            return None;
        }
        let stays_away = self.until_over(now, restarts, self.has_other_nodes)?;
        Some(NodeError::Restarted { stays_away })
    }

    fn until_over(&self, now: Time, restarts: &Restarts, outlasts_locks: bool) -> Option<Duration> {
        if !restarts.is_held_back() {
            return None;
        }
        // What the master before has granted by the time that everybody has left it lives as long as any lock.
        let left_within = if restarts.fails_over() { self.left_within } else { Duration::ZERO };
        let may_be_lost = |(since, _): &&(Time, Ttl)| {
            restarts.stays_away(now, now.since(*since) + left_within + TICK).is_some()
        };
        let prolonged = self.prolonged.0.iter().filter(may_be_lost).map(|(_, ttl)| *ttl);
        let longest =
            if outlasts_locks { prolonged.fold(self.longest, Ttl::max) } else { Ttl::NONE };
        let longest = Ttl::covering(longest.duration() + left_within);
        restarts.stays_away(now, surely_over(longest, self.drift))
    }
}

/// Makes a restart at the very instant of an extension count as after it.
const TICK: Duration = Duration::from_nanos(1);

/// The longest TTLs that extensions and minimum holds have set, each with its first use.
///
/// They prolong only the quarantine for later restarts, because an earlier one cannot have lost them.
#[derive(Clone, Copy, Debug)]
pub struct Prolonged([(Time, Ttl); 4]);

impl Prolonged {
    /// Records that a held lock is given `ttl` now.
    pub fn record(&mut self, now: Time, ttl: Ttl) {
        let [first, second, third, longest] = self.0;
        if ttl > longest.1 {
            // Merging the two oldest records can only make a quarantine longer.
            let since = if first.1 == Ttl::NONE { second.0 } else { first.0 };
            self.0 = [(since, second.1), third, longest, (now, ttl)];
        }
    }
}

impl Default for Prolonged {
    fn default() -> Self {
        Self([(Time::from_nanos(0), Ttl::NONE); 4])
    }
}
