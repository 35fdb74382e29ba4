//! Remembers locks that were just released while no local request was waiting.
//!
//! A caller that reacquires such a lock at once is ahead of the waiters in other processes, so its
//! request continues the lock's handoff streak.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use crate::{redlock::rules::HandoffStreak, types::Time};

/// A fixed-size cache of recent releases, indexed by key hash.
///
/// It detects a process that keeps reacquiring a lock ahead of the waiters in other processes.
/// Colliding keys evict each other, which can cost another process a chance at the lock but never
/// affects safety.
#[derive(Debug)]
pub(super) struct RecentReleases([RecentRelease; CAPACITY]);

/// A record of this process's latest release of one lock. A release is recorded only if no request
/// in this process was waiting for the lock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentRelease {
    key_hash: u64,
    pub(super) at: Time,
    pub(super) streak: HandoffStreak,
    /// How long the nodes took to grant the lock.
    pub(super) round_trip: Duration,
    /// `true` if a node has reported that another process waits for the lock, and this process has
    /// not yet paused to let it in.
    pub(super) is_contended: bool,
}

impl RecentReleases {
    /// Returns the entry for `key_hash`, however old it is. If there is none, creates a blank one,
    /// which may evict the entry of another key.
    pub(super) fn entry(&mut self, key_hash: u64) -> &mut RecentRelease {
        let [low, ..] = key_hash.to_le_bytes();
        let entry = &mut self.0[usize::from(low) % CAPACITY];
        if entry.key_hash != key_hash {
            *entry = RecentRelease { key_hash, ..RecentRelease::default() };
        }
        entry
    }
}

impl Default for RecentReleases {
    fn default() -> Self {
        Self([RecentRelease::default(); CAPACITY])
    }
}

/// Hashes a key, so that it can be remembered without an allocation.
pub(super) fn hash_key(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// The maximum number of recent releases that are remembered. A process normally reacquires fewer
/// distinct locks than this in a loop.
const CAPACITY: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contention_is_remembered_per_lock_until_evicted() {
        let mut recent = RecentReleases::default();
        recent.entry(1).is_contended = true;
        assert!(!recent.entry(2).is_contended);
        assert!(recent.entry(1).is_contended);
        assert!(!recent.entry(1 + 256).is_contended, "evicts the first entry");
        assert!(!recent.entry(1).is_contended);
    }
}
