//! The minimum hold times that this client has used, by key.
//!
//! A node that restarts may forget a lock that was released with a minimum hold time. That time is
//! often far longer than any TTL, so it lengthens the node's quarantine only for the lock's keys.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    redlock::util::names,
    types::{Drift, Time, Ttl, max_lifetime},
};

/// The minimum hold times of one or more keys, merged so that they cover each of them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MinHold {
    /// The time of the first release with a minimum hold time.
    pub(super) since: Time,
    /// The longest minimum hold time.
    pub(super) ttl: Ttl,
    /// The time by which all of this client's holds have ended.
    ends: Time,
}

impl MinHold {
    fn merge(self, other: Self) -> Self {
        Self {
            since: self.since.min(other.since),
            ttl: self.ttl.max(other.ttl),
            ends: self.ends.max(other.ends),
        }
    }
}

/// A record of the minimum hold times of a bounded number of keys.
///
/// A key stays after its hold has ended, because other clients probably hold it for as long.
#[derive(Debug, Default)]
pub struct MinHolds {
    /// The holds by the hash of their key. A collision can only lengthen a quarantine.
    by_key: BTreeMap<u64, MinHold>,
    /// The end of each hold in `by_key`, with its hash. The earliest is evicted first.
    by_end: BTreeSet<(Time, u64)>,
    /// The holds that were evicted before they ended. Until they end, they apply to every key.
    evicted: Option<MinHold>,
}

impl MinHolds {
    /// Records that `key` is released at `now`, and stays on the nodes for up to `ttl`.
    pub fn record(&mut self, now: Time, key: &[u8], ttl: Ttl, drift: Drift) {
        let hash = names::hash(key);
        let mut hold = MinHold { since: now, ttl, ends: now.after(max_lifetime(ttl, drift)) };
        if let Some(earlier) = self.by_key.get(&hash) {
            self.by_end.remove(&(earlier.ends, hash));
            hold = hold.merge(*earlier);
        }
        self.by_key.insert(hash, hold);
        self.by_end.insert((hold.ends, hash));
        if self.by_key.len() > KEYS_MAX {
            let first = self.by_end.pop_first().and_then(|(_, hash)| self.by_key.remove(&hash));
            let running = self.evicted.into_iter().chain(first).filter(|hold| now < hold.ends);
            self.evicted = running.reduce(MinHold::merge);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns the minimum hold time that applies to a lock on `keys`, if any.
    pub fn of<'a>(&self, now: Time, keys: impl IntoIterator<Item = &'a [u8]>) -> Option<MinHold> {
        if self.is_empty() {
            return None;
        }
        let own = keys.into_iter().filter_map(|key| self.by_key.get(&names::hash(key)).copied());
        own.chain(self.evicted.filter(|hold| now < hold.ends)).reduce(MinHold::merge)
    }
}

/// The number of keys that are remembered, which takes less than 2 MiB.
const KEYS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::rules::test_time::{at, secs};

    /// Records a hold of `ttl` seconds at second `now` for each of the numbered `keys`.
    fn record(holds: &mut MinHolds, now: u64, keys: std::ops::Range<usize>, ttl: u64) {
        for key in keys {
            holds.record(at(now), &key.to_le_bytes(), Ttl::round_up(secs(ttl)), Drift::default());
        }
    }

    fn seconds(holds: &MinHolds, now: u64, key: usize) -> Option<u64> {
        holds.of(at(now), [&key.to_le_bytes()[..]]).map(|hold| hold.ttl.duration().as_secs())
    }

    #[test]
    fn full_record_forgets_ended_holds_and_applies_running_ones_to_every_key() {
        let (mut holds, other) = (MinHolds::default(), usize::MAX);
        record(&mut holds, 0, 0..1, 3600);
        record(&mut holds, 0, 0..KEYS_MAX, 60);
        record(&mut holds, 100, KEYS_MAX..2 * KEYS_MAX - 1, 50);
        let keys = [0, 1, KEYS_MAX, other];
        assert_eq!(keys.map(|key| seconds(&holds, 100, key)), [Some(3600), None, Some(50), None]);

        record(&mut holds, 110, 1..2, 50);
        assert_eq!((holds.by_key.len(), holds.by_end.len()), (KEYS_MAX, KEYS_MAX));
        assert_eq!([150, 151].map(|now| seconds(&holds, now, other)), [Some(50), None]);
    }
}
