//! Facts collected from one node. The `report` module derives findings from them.

use std::time::Duration;

#[cfg(feature = "serde")]
use super::serialize;
use crate::error::NodeError;

/// The configuration and health of one node, as part of a [`Report`](crate::Report).
///
/// A field is `None` if the node did not provide the value. Managed servers often deny some of the
/// necessary commands.
///
/// With the `serde` feature, durations are serialized as seconds in fields whose names end in
/// `_secs`, and errors are serialized as their messages.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct NodeReport {
    /// The node's configured address, without credentials.
    pub name: Box<str>,
    /// The address of the master that was queried, if the node is a Sentinel service or a cluster.
    pub master: Option<Box<str>>,
    /// Whether the node can currently vote on a new lock.
    pub has_vote: bool,
    /// The last connection stage that succeeded.
    pub reached: Reached,
    /// The error that prevents the node from voting, if any.
    pub error: Option<NodeError>,
    /// How much longer the node is barred from voting on new locks after a restart or failover.
    /// `None` if the node is not in this quarantine. See [`RestartGuard`](crate::RestartGuard).
    #[doc(alias = "quarantine_remaining")]
    #[cfg_attr(
        feature = "serde",
        serde(rename = "stays_away_secs", serialize_with = "serialize::secs")
    )]
    pub stays_away: Option<Duration>,
    /// The median time of up to ten round trips.
    #[doc(alias("latency", "rtt"))]
    #[cfg_attr(
        feature = "serde",
        serde(rename = "round_trip_secs", serialize_with = "serialize::secs")
    )]
    pub round_trip: Option<Duration>,
    /// The TLS details, if the connection is encrypted.
    pub tls: Option<Encryption>,
    /// The server's name and version, such as `redis 7.0.15`.
    pub server: Option<Box<str>>,
    /// The replication role that the server reports, such as `master`.
    pub role: Option<Box<str>>,
    /// Whether the server runs in cluster mode.
    pub cluster: Option<bool>,
    /// The time since the server started.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "uptime_secs", serialize_with = "serialize::secs")
    )]
    pub uptime: Option<Duration>,
    /// The run IDs seen at this node's address. There is normally one. There are two if two
    /// connections to the address reached different server processes.
    pub run_ids: Vec<Box<str>>,
    /// The replication ID, which a master shares with the servers that replicate it.
    pub replication_id: Option<Box<str>>,
    /// The number of connected replicas.
    pub replicas: Option<u64>,
    /// Whether the server accepts writes only while it has replicas (`min-replicas-to-write`).
    pub needs_replicas: Option<bool>,
    /// The offset of the server's clock from the local clock.
    pub clock: Option<Clock>,
    /// Whether the append-only file is enabled.
    pub append_only: Option<bool>,
    /// The `appendfsync` policy of the append-only file: `always`, `everysec` or `no`.
    pub appendfsync: Option<Box<str>>,
    /// The server's memory usage in bytes.
    pub memory_bytes: Option<u64>,
    /// The memory limit in bytes (`maxmemory`). Zero means no limit.
    pub memory_bytes_max: Option<u64>,
    /// The policy for evicting keys at the memory limit (`maxmemory-policy`).
    pub eviction_policy: Option<Box<str>>,
    /// Whether the server lets this client run Lua scripts.
    pub scripts: Option<bool>,
    /// Whether a test saw another client change a key in the middle of a script, which allows two
    /// holders. The test is a race, so `false` does not prove that scripts are atomic. `None` if
    /// the test failed or was not needed, as for a direct connection to Redis 6 or later.
    #[doc(alias = "atomic")]
    pub interleaves_scripts: Option<bool>,
    /// Whether the server can notify waiters when a lock's key changes (`CLIENT TRACKING`). `None`
    /// if unknown, or if [`Builder::tracking`](crate::Builder::tracking) is disabled.
    #[doc(alias("sends_notifications", "tracking"))]
    pub tells: Option<bool>,
    /// Whether the server can hand a lock to the next waiter by pub/sub, which is the fastest way.
    /// That needs a direct RESP3 connection, [`Builder::tracking`](crate::Builder::tracking) and
    /// ACL permissions, and is not used in cluster mode. `None` if unknown, or if
    /// [`Builder::wait_queue`](crate::Builder::wait_queue) is disabled.
    #[doc(alias = "pubsub")]
    pub fast_handoff: Option<bool>,
    /// The permissions that the ACL user lacks, out of those that lock operations can use. Each is
    /// in `ACL SETUSER` syntax.
    #[doc(alias("missing_permissions", "acl"))]
    pub missing_rights: Vec<Box<str>>,
    /// The features that failed when the check tried them, each with its first error.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) failures: Vec<(LockFeature, NodeError)>,
    /// Whether the time ran out before every feature was tried.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) is_trial_late: bool,
    /// Whether a locker has recorded that the server's uptime stands still.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) has_stuck_uptime: bool,
    /// The Unix time at which the uptime was read, by this machine's clock.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) read_at: Option<Duration>,
    /// The number of keys that the server reports to have evicted.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) evicted_keys: u64,
    /// Whether the server is known to have `no-appendfsync-on-rewrite yes`.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) skips_sync_in_rewrite: bool,
    /// The number of masters that store the node's keys, or zero if it is unknown.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) masters: usize,
    /// Whether the server is a promoted replica on which the failover marker cannot be used.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) has_undated_promotion: bool,
    /// Whether neither `INFO` nor a plain node's marker would show a promotion to a new client.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) hides_promotions: bool,
    /// The age of a cluster master's failover marker, if that shows no failover, restart or flush.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) first_marker_age: Option<Duration>,
    /// The fencing counters in the node's database. They are sampled only if memory is nearly full.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) counters: Option<Counters>,
}

impl NodeReport {
    /// Returns `true` if the server uses at least nine tenths of its memory limit.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let memory = self.memory_bytes.zip(self.memory_bytes_max);
        memory.is_some_and(|(used, max)| max > 0 && used >= max - max / 10)
    }
}

/// An estimate of the number and total size of a server's fencing counters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counters {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

/// A feature that can fail on a node whose plain locks work.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum LockFeature {
    Fencing,
    MultiResource,
    Queue,
    Semaphore,
    Shared,
    Slots,
}

/// The last stage that succeeded while connecting to a node.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Reached {
    /// No address was found, for example because the DNS lookup failed.
    #[default]
    Nothing,
    /// The address is known, but no connection was established.
    Address,
    /// The socket connected, but the TLS handshake did not complete.
    Port,
    /// The connection is established, including TLS if configured, but the server did not reply.
    Channel,
    /// The server replied.
    Server,
}

/// The TLS version and server certificate of a connection.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Encryption {
    /// The protocol version, such as `TLSv1.3`.
    pub version: Box<str>,
    /// The issuer of the node's certificate.
    pub issuer: Box<str>,
    /// The time until the certificate expires.
    #[cfg_attr(feature = "serde", serde(rename = "left_secs", serialize_with = "serialize::secs"))]
    pub left: Duration,
    /// The total length of the certificate's validity period.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "lifetime_secs", serialize_with = "serialize::secs")
    )]
    pub lifetime: Duration,
}

/// The offset of a node's wall clock from the local wall clock.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Clock {
    /// The number of seconds by which the node's clock is ahead. Negative if it is behind.
    pub ahead_secs: f64,
    /// The maximum error of `ahead_secs`, which is half the round-trip time in seconds.
    pub uncertainty_secs: f64,
}
