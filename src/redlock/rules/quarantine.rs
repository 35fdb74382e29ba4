//! The length of the quarantine for a node that may have lost locks in a restart or failover.

use std::time::Duration;

use super::{
    KeyTtl,
    restart::{Restarts, STALE_MASTER_WINDOW},
};
use crate::{
    error::{NodeError, QuarantineCause},
    types::{Drift, Time, Ttl, max_lifetime},
};

/// The parameters that determine the length of a node's quarantine. The quarantine must outlast
/// every lock that the node may have lost.
#[derive(Clone, Copy, Debug)]
pub struct QuarantinePolicy {
    /// The longest TTL that any client is assumed to use: the configured maximum, or the longest
    /// ordinary TTL with which this client has requested a lock.
    pub longest_ttl: Ttl,
    /// The locker's default TTL. A start-up quarantine covers it, because a caller waits for the
    /// end of that quarantine before its first request.
    pub default_ttl: Ttl,
    /// The longest TTLs to which this client has extended locks.
    pub extended_ttls: ExtendedTtls,
    /// The longer times that this client has used for the keys in question.
    pub key_ttl: KeyTtl,
    pub drift: Drift,
    /// The longest time for which clients may keep using a master after a failover has replaced it.
    pub stale_master_window: Duration,
    /// Whether more than one node is configured.
    pub has_other_nodes: bool,
}

impl Default for QuarantinePolicy {
    /// Returns the policy to use until the actual TTLs and settings are known.
    fn default() -> Self {
        Self {
            longest_ttl: Ttl::ZERO,
            default_ttl: Ttl::ZERO,
            extended_ttls: ExtendedTtls::default(),
            key_ttl: KeyTtl::default(),
            drift: Drift::default(),
            stale_master_window: STALE_MASTER_WINDOW,
            has_other_nodes: true,
        }
    }
}

impl QuarantinePolicy {
    /// Returns the time left in the node's quarantine, or `None` if it is not quarantined.
    #[inline]
    pub fn quarantine_remaining(&self, now: Time, restarts: &Restarts) -> Option<Duration> {
        restarts.may_be_quarantined(now).then(|| self.remaining(now, restarts))?
    }

    /// Returns an error if the node has failed over too recently for its vote to count. This
    /// applies to votes on an extension and on the confirmation round.
    ///
    /// The new master's copy of this client's key may be stale. For example:
    ///
    /// 1. The key expires on the old master.
    /// 2. Another client, which still uses the old master, is granted the lock there.
    /// 3. That client combines the grant with another node's vote, and can rely on it for as long
    ///    as any lock lives.
    ///
    /// The new master's vote is therefore rejected until all such locks have expired.
    ///
    /// If only one node is configured, this client's lock has already ended in step 1. The vote is
    /// then rejected only while clients may still use the old master.
    pub fn failover_error(&self, now: Time, restarts: &Restarts) -> Option<NodeError> {
        if !restarts.fails_over() || restarts.is_starting() {
            return None;
        }
        let stays_away = match self.has_other_nodes {
            true => self.remaining(now, restarts)?,
            false => self.outlast(now, restarts, Ttl::ZERO)?,
        };
        Some(NodeError::Restarted { stays_away })
    }

    /// Returns the time that determines the length of the node's quarantine, and its source.
    pub(crate) fn cause(&self, now: Time, restarts: &Restarts) -> (QuarantineCause, Ttl) {
        let (cause, ttl) = self.longest_lost(now, restarts);
        match self.key_ttl.min_hold {
            Some(hold) if self.own_hold(now, restarts) > self.outlast(now, restarts, ttl) => {
                (QuarantineCause::MinHold, hold.own.longest)
            }
            _ => (cause, ttl),
        }
    }

    /// Returns the time until every lock that the node may have lost has ended, if any remains.
    fn remaining(&self, now: Time, restarts: &Restarts) -> Option<Duration> {
        let (_, ttl) = self.longest_lost(now, restarts);
        self.outlast(now, restarts, ttl).max(self.own_hold(now, restarts))
    }

    /// Returns the longest TTL of a lock that the node may have lost, and its source.
    fn longest_lost(&self, now: Time, restarts: &Restarts) -> (QuarantineCause, Ttl) {
        let requested =
            self.key_ttl.requested.map_or(self.longest_ttl, |it| it.max(self.longest_ttl));
        let extended = self
            .extended_ttls
            .0
            .into_iter()
            .flatten()
            .map(|used| (QuarantineCause::Extension, used));
        let held = self.key_ttl.min_hold.map(|it| (QuarantineCause::MinHold, (it.since, it.ttl)));
        let least = if restarts.is_starting() { self.default_ttl } else { Ttl::ZERO };
        let mut longest = (QuarantineCause::Ttl, requested.max(least));
        for (cause, (since, ttl)) in extended.chain(held) {
            if ttl > longest.1 && self.may_be_lost(now, restarts, since) {
                longest = (cause, ttl);
            }
        }
        longest
    }

    /// Returns the rest of this client's own minimum hold, if the node may have lost it.
    fn own_hold(&self, now: Time, restarts: &Restarts) -> Option<Duration> {
        let own = self.key_ttl.min_hold?.own;
        if own.ends <= now || !self.may_be_lost(now, restarts, own.since) {
            return None;
        }
        Some(self.outlast(now, restarts, own.longest)?.min(own.ends.since(now)))
    }

    /// Returns `true` if the node may have lost what was written at `time`.
    fn may_be_lost(&self, now: Time, restarts: &Restarts, time: Time) -> bool {
        restarts.has_started_within(now, now.since(time) + self.window(restarts) + TICK)
    }

    /// Returns the time until all locks with `ttl` from the node's previous server have expired.
    fn outlast(&self, now: Time, restarts: &Restarts, ttl: Ttl) -> Option<Duration> {
        let ttl = Ttl::round_up(ttl.duration() + self.window(restarts));
        restarts.quarantine_remaining(now, max_lifetime(ttl, self.drift))
    }

    /// Returns for how long the node's previous server can go on granting locks. After a failover,
    /// it can until the last client has switched.
    fn window(&self, restarts: &Restarts) -> Duration {
        if restarts.fails_over() { self.stale_master_window } else { Duration::ZERO }
    }
}

/// The interval of the queries to a quarantined server that a caller waits for. A server that stops
/// when idle would otherwise restart before the end of each quarantine.
pub(crate) const CONTACT_INTERVAL: Duration = Duration::from_secs(1);

/// One clock tick. It is added in a comparison so that a restart at the same instant as an
/// extension is treated as happening after the extension.
const TICK: Duration = Duration::from_nanos(1);

/// The longest TTLs to which this client has extended locks, each with the time of its first use.
///
/// These TTLs can lengthen a quarantine. A TTL matters only if it was in use before the restart.
/// For example, an extension to one hour after the restart does not lengthen the quarantine.
///
/// Old records are merged, which can only make a quarantine longer.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExtendedTtls([Option<(Time, Ttl)>; 4]);

impl ExtendedTtls {
    /// Records that the TTL of a held lock is set to `ttl` at `now`.
    pub fn record(&mut self, now: Time, ttl: Ttl) {
        let [first, second, third, longest] = self.0;
        if longest.is_none_or(|(_, longest)| ttl > longest) {
            // Merging the two oldest records can only make a quarantine longer.
            let merged = match (first, second) {
                (Some((since, _)), Some((_, ttl))) => Some((since, ttl)),
                _ => second,
            };
            self.0 = [merged, third, longest, Some((now, ttl))];
        }
    }
}
