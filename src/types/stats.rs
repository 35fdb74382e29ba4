//! Counters and histograms that describe a locker's activity.

use std::{fmt, sync::Arc, time::Duration};

#[cfg(feature = "serde")]
use super::serialize;
use crate::error::{LostReason, NodeError, Vote};

/// A snapshot of a [`Locker`](crate::Locker)'s activity since it connected.
///
/// Returned by [`Locker::stats`](crate::Locker::stats). Counters never decrease, except `cached`.
///
/// With the `serde` feature, durations are serialized as seconds in fields whose names end in
/// `_secs`, and errors are serialized as their messages. A histogram is a list of its non-empty
/// buckets, such as `[{"below_secs": 0.000128, "count": 6}]`.
#[doc(alias("metrics", "counters"))]
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Stats {
    /// The number of acquisition attempts started. A request that waits can make many attempts.
    pub attempts: u64,
    /// The number of locks granted to callers.
    pub acquired: u64,
    /// The number of attempts that failed because the resource was already locked. This includes a
    /// last attempt on a busy lock that the request's deadline cut short.
    pub contended: u64,
    /// The number of attempts that failed because too many nodes had errors, did not reply or were
    /// quarantined after a restart.
    pub no_quorum: u64,
    /// The number of attempts that reached a quorum too late to leave enough validity, or after the
    /// request's deadline.
    pub expired: u64,
    /// The number of requests that were cancelled before they completed.
    pub cancelled: u64,
    /// The number of requests that reached their deadline without acquiring the lock.
    pub timed_out: u64,
    /// The number of attempts that waiters made because the lock appeared to be free, for example
    /// after a notification, a known expiry or a reconnect.
    #[doc(alias = "notified_attempts")]
    pub told: u64,
    /// The number of times that a waiting request asked the nodes about its lock again without
    /// attempting to acquire it, for example after an extension or a long time without
    /// notifications.
    #[doc(alias = "ttl_checks")]
    pub looks: u64,
    /// The number of requests that joined a [wait queue](crate::Builder::wait_queue) on the nodes.
    pub queued: u64,
    /// The number of locks that the wait queues granted directly, without an acquire command.
    pub queue_grants: u64,
    /// The number of successful extensions, including those by keep-alive.
    pub extended: u64,
    /// The number of extensions that were started and failed.
    pub not_extended: u64,
    /// The number of locks that were lost while held, or were released after a signal with
    /// [`LostReason::NotExtended`] or [`LostReason::Closed`].
    pub lost: u64,
    /// The number of releases, whether or not the nodes confirmed them. This includes releases of
    /// locks that were already lost, and of single resources of a multi-resource lock.
    pub released: u64,
    /// The number of released locks that were handed to a waiter on the same locker without
    /// contacting the nodes. Each such handoff also increments both `released` and `acquired`.
    #[doc(alias = "handoffs")]
    pub handed_over: u64,
    /// The number of locks that came from the [lease cache](crate::Builder::lease_cache). Each also
    /// increments `acquired`.
    pub cache_hits: u64,
    /// The number of idle leases that the cache released because another client wanted the lock.
    pub cache_recalls: u64,
    /// The number of locks that the locker currently holds without a guard.
    pub cached: u64,
    /// The number of replies that arrived after their operation had already ended.
    pub abandoned_replies: u64,
    /// The number of connections closed because a reply was malformed or unexpected.
    pub protocol_errors: u64,
    /// The number of attempts on a semaphore that found a holder with a different number of
    /// permits. See [`Attempt::permit_mismatch`](crate::Attempt::permit_mismatch).
    pub permit_mismatches: u64,
    /// The time from requesting each lock to acquiring it.
    pub waits: Histogram,
    /// The time from joining a wait queue on the nodes to acquiring the lock, for each request that
    /// did both.
    pub queue_waits: Histogram,
    /// How long each lock was held. The time runs from the start of the successful attempt, or from
    /// the moment when another holder on the same locker handed the lock over. It ends when the
    /// lock is released, lost or detached from its guard.
    pub holds: Histogram,
    /// The statistics of each node, in the configured order.
    pub nodes: Vec<NodeStats>,
}

/// One node's connection status and vote counts. The counts cover the attempts to acquire a lock
/// that have succeeded or failed.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct NodeStats {
    /// The node's configured address, without credentials.
    pub name: Box<str>,
    /// The address of the last known master, if this is a Sentinel node.
    pub master: Option<Box<str>>,
    /// A warning if the sentinel addresses in the node's URL do not match the actual sentinels. For
    /// example, two addresses may lead to the same sentinel. With such a URL, a minority of the
    /// sentinels can determine which master the locker uses. To fix this, list each sentinel once,
    /// by its own address.
    pub sentinel_warning: Option<Box<str>>,
    /// Whether the connection to the node is ready for commands.
    pub ready: bool,
    /// Whether the server has reported its run ID or uptime. If the server denies `INFO`, the
    /// locker cannot detect a restart, or that two nodes are the same server.
    pub identified: bool,
    /// Whether the server evicts keys when its memory is full, which can delete a held lock. This
    /// is the case unless `maxmemory` is 0 or `maxmemory-policy` is `noeviction`. The value is
    /// also `false` if the policy cannot be read.
    pub evicts: bool,
    /// Whether the node notifies waiters when a lock's key changes. This is `false` if the node is
    /// not connected, if tracking is disabled or unsupported, or if the node has repeatedly failed
    /// to send a notification. If too few nodes send notifications, waiters poll according to
    /// [`Builder::retry`](crate::Builder::retry).
    #[doc(alias("sends_notifications", "tracking"))]
    pub tells: bool,
    /// The number of restarts, replacements and failovers of the node's servers that this locker
    /// has observed.
    pub restarts: u64,
    /// How much longer the node is barred from voting on new locks after a restart or failover.
    /// `None` if the node is not in this quarantine. See [`RestartGuard`](crate::RestartGuard).
    #[doc(alias = "quarantine_remaining")]
    #[cfg_attr(
        feature = "serde",
        serde(rename = "stays_away_secs", serialize_with = "serialize::secs")
    )]
    pub stays_away: Option<Duration>,
    /// The number of attempts that the node granted.
    pub granted: u64,
    /// The number of attempts that the node refused.
    pub refused: u64,
    /// The number of attempts that succeeded or failed without waiting for this node's reply.
    pub not_waited_for: u64,
    /// The number of attempts to which the node replied with an error.
    pub errors: u64,
    /// The number of attempts to which the node replied too late or not at all.
    pub unanswered: u64,
    /// The number of attempts that were not sent to the node.
    pub not_sent: u64,
    /// The number of releases that found a key that is not a lock, such as a Redis list. The locker
    /// never deletes such a key, so the resource cannot be locked on this node while the key
    /// exists. [`Builder::status`](crate::Builder::status) shows which nodes have the key.
    pub not_locks: u64,
    /// The number of commands in which the wait queue's script has failed, for example because the
    /// memory was full. Locks stay safe, but waiters may be served late or out of order.
    pub queue_errors: u64,
    /// The reason why changed TLS certificate files could not be loaded, if any. The previous
    /// certificates remain in use.
    pub stale_certificates: Option<Arc<str>>,
    /// The node's error if it rejected the credentials from [`Locker::set_credentials`]. The
    /// connection keeps its previous login for as long as the server allows.
    ///
    /// [`Locker::set_credentials`]: crate::Locker::set_credentials
    pub login_error: Option<NodeError>,
    /// The ACL rules that the locker's user was found to lack on this node, such as `+time`. The
    /// list may be incomplete, because the locker does not test every permission. `docs/acl.md`
    /// lists the effect of each missing rule.
    #[doc(alias("missing_permissions", "acl"))]
    pub missing_rights: Vec<Box<str>>,
    /// The error that ended the node's most recent failed connection, if any.
    pub last_error: Option<NodeError>,
    /// `true` if the time of the node's failover is unknown, so that its quarantine began when a
    /// client arrived a moment ago.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) is_dated_on_arrival: bool,
    /// `true` if the node is in a start-up quarantine that counts from a promotion.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) is_newly_promoted: bool,
}

/// A histogram of durations, with bucket bounds that double from one microsecond upwards.
#[derive(Clone, Copy, Eq, PartialEq)]
pub struct Histogram {
    /// Bucket `i` counts the durations below 2^i µs that do not fit an earlier bucket. The last
    /// bucket also counts all longer durations.
    buckets: [u64; Self::BUCKETS],
}

impl Histogram {
    /// The number of buckets. The last bounded bucket ends at 2^39 µs, which is about six days.
    const BUCKETS: usize = 41;

    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns an upper bound for the quantile `share`, accurate to a factor of two.
    ///
    /// For example, `quantile(0.5)` is the median and `quantile(1.0)` is the maximum. Returns zero
    /// if the histogram is empty.
    #[doc(alias = "percentile")]
    pub fn quantile(&self, share: f64) -> Duration {
        let total = self.count();
        let mut seen = 0;
        for (count, upper) in self.non_empty_buckets() {
            seen += count;
            if ratio(seen, total) >= share.clamp(0.0, 1.0) {
                return upper;
            }
        }
        Duration::ZERO
    }

    /// Returns each bucket's count and exclusive upper bound, in ascending order.
    ///
    /// The last bucket also counts all durations above its bound.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, Duration)> + '_ {
        (0..).zip(&self.buckets).map(|(power, count)| (*count, Duration::from_micros(1 << power)))
    }

    fn non_empty_buckets(&self) -> impl Iterator<Item = (u64, Duration)> {
        self.buckets().filter(|(count, _)| *count > 0)
    }

    pub(crate) fn add(&mut self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let bits = usize::try_from(u64::BITS - micros.leading_zeros()).unwrap_or(0);
        self.buckets[bits.min(Self::BUCKETS - 1)] += 1;
    }

    fn merge(&mut self, other: &Self) {
        for (count, more) in self.buckets.iter_mut().zip(other.buckets) {
            *count += more;
        }
    }
}

impl Stats {
    pub(crate) fn new(names: &Arc<[Box<str>]>) -> Self {
        let node = |name: &str| NodeStats { name: name.into(), ..NodeStats::default() };
        Self { nodes: names.iter().map(|name| node(name)).collect(), ..Self::default() }
    }

    /// Adds the counters and histograms of `other` to those of `self`, and appends the per-node
    /// statistics of `other`.
    pub(crate) fn add(&mut self, other: Self) {
        self.attempts += other.attempts;
        self.acquired += other.acquired;
        self.contended += other.contended;
        self.no_quorum += other.no_quorum;
        self.expired += other.expired;
        self.cancelled += other.cancelled;
        self.timed_out += other.timed_out;
        self.told += other.told;
        self.looks += other.looks;
        self.queued += other.queued;
        self.queue_grants += other.queue_grants;
        self.extended += other.extended;
        self.not_extended += other.not_extended;
        self.lost += other.lost;
        self.released += other.released;
        self.handed_over += other.handed_over;
        self.cache_hits += other.cache_hits;
        self.cache_recalls += other.cache_recalls;
        self.cached += other.cached;
        self.abandoned_replies += other.abandoned_replies;
        self.protocol_errors += other.protocol_errors;
        self.permit_mismatches += other.permit_mismatches;
        self.waits.merge(&other.waits);
        self.queue_waits.merge(&other.queue_waits);
        self.holds.merge(&other.holds);
        self.nodes.extend(other.nodes);
    }

    /// Increments the `lost` counter for a lock that has ended, unless the holder released it.
    pub(crate) fn record_loss(&mut self, reason: LostReason) {
        if reason != LostReason::Released {
            self.lost += 1;
        }
    }
}

impl NodeStats {
    /// Increments the counter for this kind of vote.
    pub(crate) fn record_vote(&mut self, vote: &Vote) {
        let counter = match vote {
            Vote::Failed(_) => &mut self.errors,
            Vote::Granted => &mut self.granted,
            Vote::NotSent(_) => &mut self.not_sent,
            Vote::Pending => &mut self.not_waited_for,
            Vote::Refused => &mut self.refused,
            Vote::Unknown(_) => &mut self.unanswered,
        };
        *counter += 1;
    }
}

#[allow(clippy::as_conversions, clippy::cast_precision_loss)] // f64 suffices for a ratio
fn ratio(part: u64, total: u64) -> f64 {
    part as f64 / total as f64
}

impl Default for Histogram {
    fn default() -> Self {
        Self { buckets: [0; Self::BUCKETS] }
    }
}

impl fmt::Debug for Histogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.non_empty_buckets().map(|(count, below)| (below, count)))
            .finish()
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Histogram {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(serde::Serialize)]
        struct Bucket {
            below_secs: f64,
            count: u64,
        }
        let bucket =
            |(count, below): (u64, Duration)| Bucket { below_secs: below.as_secs_f64(), count };
        serializer.collect_seq(self.non_empty_buckets().map(bucket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "serde")]
    #[test]
    fn serializes_durations_as_seconds_and_errors_as_text() {
        let mut stats = Stats::new(&["a:1".into()].into());
        stats.waits.add(Duration::from_micros(300));
        stats.nodes[0].stays_away = Some(Duration::from_millis(1500));
        stats.nodes[0].last_error = Some(NodeError::Closed);
        stats.nodes[0].stale_certificates = Some("ca.pem is gone".into());
        let stats = serde_json::to_value(stats).unwrap();
        let node = &stats["nodes"][0];
        assert_eq!(stats["waits"], serde_json::json!([{"below_secs": 0.000_512, "count": 1}]));
        assert_eq!((&node["name"], &node["stays_away_secs"]), (&"a:1".into(), &1.5.into()));
        assert_eq!(node["last_error"], "the node closed the connection");
        assert_eq!(node["stale_certificates"], "ca.pem is gone");
        assert_eq!((&node["login_error"], &stats["lost"]), (&().into(), &0.into()));
    }

    #[test]
    fn add_sums_counters_and_appends_nodes() {
        let stats = |scale: u64, name: &str| {
            let mut waits = Histogram::default();
            waits.add(Duration::from_micros(scale));
            let mut holds = waits;
            holds.add(Duration::from_micros(scale));
            let nodes = vec![NodeStats { name: name.into(), ..NodeStats::default() }];
            // List every field, so that a new one cannot be forgotten in `Stats::add`.
            Stats {
                attempts: scale,
                acquired: 2 * scale,
                contended: 3 * scale,
                no_quorum: 4 * scale,
                expired: 5 * scale,
                cancelled: 6 * scale,
                timed_out: 12 * scale,
                told: 13 * scale,
                looks: 14 * scale,
                queued: 18 * scale,
                queue_grants: 19 * scale,
                extended: 7 * scale,
                not_extended: 8 * scale,
                lost: 9 * scale,
                released: 10 * scale,
                handed_over: 15 * scale,
                cache_hits: 20 * scale,
                cache_recalls: 21 * scale,
                cached: 22 * scale,
                abandoned_replies: 11 * scale,
                protocol_errors: 12 * scale,
                permit_mismatches: 17 * scale,
                waits,
                queue_waits: waits,
                holds,
                nodes,
            }
        };
        let mut sum = Stats::default();
        sum.add(stats(100, "a"));
        sum.add(stats(1, "b"));
        let mut expected = stats(101, "a");
        expected.nodes.extend(stats(0, "b").nodes);
        expected.waits = sum.waits;
        expected.queue_waits = sum.waits;
        expected.holds = sum.holds;
        assert_eq!(format!("{sum:?}"), format!("{expected:?}"));
        assert_eq!((sum.waits.count(), sum.holds.count()), (2, 4));
        assert_eq!(sum.waits.quantile(0.5), Duration::from_micros(2));
        assert_eq!(sum.waits.quantile(1.0), Duration::from_micros(128));
    }

    #[test]
    fn quantiles_are_bucket_upper_bounds() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile(0.5), Duration::ZERO);
        for micros in [0, 1, 3, 100, 100, 100, 100, 100, 100, 5000] {
            histogram.add(Duration::from_micros(micros));
        }
        assert_eq!(histogram.count(), 10);
        assert_eq!(histogram.quantile(0.0), Duration::from_micros(1));
        assert_eq!(histogram.quantile(0.3), Duration::from_micros(4));
        assert_eq!(histogram.quantile(0.5), Duration::from_micros(128));
        assert_eq!(histogram.quantile(1.0), Duration::from_micros(8192));
        histogram.add(Duration::MAX);
        assert_eq!(histogram.count(), 11);
    }
}
