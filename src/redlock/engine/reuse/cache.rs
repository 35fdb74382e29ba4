//! The lease cache: its admission policy, its statistics and the lookup of idle leases.
//!
//! The cache stores no lease. An idle lease stays in the engine's slab, and is found by its watch.

use crate::{
    redlock::{
        engine::observe::watch::Watches,
        lease::Lease,
        rules::{CacheCredit, CachePauses},
        util::{LeaseTag, Slab},
        wait::Waiters,
    },
    types::{Stats, Time},
};

/// The history by which the cache decides which leases are worth keeping.
#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct Cache {
    credit: CacheCredit,
    pauses: CachePauses,
}

impl Cache {
    /// Returns `true` if `lease` may enter the cache, or stay in it.
    pub(in crate::redlock::engine) fn fits(&self, now: Time, lease: &Lease, stats: &Stats) -> bool {
        (lease.is_idle() || stats.cached < CACHED_MAX) && !self.pauses.contains(now, lease.key())
    }

    /// Returns `true` if recent hits justify the watch of another lease, and charges for it.
    pub(in crate::redlock::engine) fn admit(&mut self) -> bool {
        self.credit.admit()
    }

    pub(in crate::redlock::engine) fn record_hit(&mut self, stats: &mut Stats) {
        stats.cache_hits += 1;
        self.credit.hit();
    }

    pub(in crate::redlock::engine) fn record_recall(&mut self, stats: &mut Stats) {
        stats.cache_recalls += 1;
        self.credit.recall();
    }

    /// Records that the client that has recalled the lock `key` does not wait for it.
    pub(in crate::redlock::engine) fn record_try(&mut self, now: Time, key: &[u8]) {
        self.pauses.begin(now, key);
    }
}

/// A read-only view of the idle leases.
#[derive(Debug)]
pub(in crate::redlock::engine) struct IdleLeases<'a> {
    pub(in crate::redlock::engine) leases: &'a Slab<Lease, LeaseTag>,
    pub(in crate::redlock::engine) watches: &'a Watches,
    pub(in crate::redlock::engine) waiters: &'a Waiters,
}

impl IdleLeases<'_> {
    /// Returns `true` if the lock `key` is an idle lease that no request waits for.
    pub(in crate::redlock::engine) fn contains(&self, key: &[u8]) -> bool {
        let watchers = self.watches.watchers(self.leases, key);
        watchers.into_iter().map(|id| &self.leases[id]).any(|lease| {
            lease.is_idle() && lease.key() == key && self.waiters.next_for(lease).is_none()
        })
    }
}

/// The number of idle leases at which the cache takes no more.
const CACHED_MAX: u64 = 1024;
