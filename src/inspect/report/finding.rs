//! The findings of a health check, each with a machine-readable kind and human-readable text.

/// A problem or remark in a [`Report`](crate::Report).
#[derive(Clone, Debug, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Finding {
    /// The severity of the finding.
    pub severity: Severity,
    /// The machine-readable category of the finding.
    pub kind: FindingKind,
    /// The names of the affected nodes. Empty if the finding concerns the set of nodes as a whole,
    /// or the local machine.
    pub nodes: Vec<Box<str>>,
    /// A description of what was observed.
    pub what: Box<str>,
    /// The consequence for locks.
    pub means: Box<str>,
    /// The suggested fix.
    pub remedy: Box<str>,
}

/// Creates a finding with an empty node list, which the caller fills in.
pub(super) fn finding(
    severity: Severity,
    kind: FindingKind,
    what: impl Into<Box<str>>,
    means: &str,
    remedy: impl Into<Box<str>>,
) -> Finding {
    let what = what.into();
    let remedy = remedy.into();
    Finding { severity, kind, nodes: Vec::new(), what, means: means.into(), remedy }
}

/// The severity of a [`Finding`]. More severe values sort first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Severity {
    /// A node cannot vote, or two clients could hold the same lock.
    Fault,
    /// Locks are at risk, or a node is temporarily barred from voting after a restart or failover.
    Warning,
    /// Information that requires no action.
    Remark,
}

/// The category of a [`Finding`].
///
/// A report sorts findings of equal severity in the order of these variants.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum FindingKind {
    /// One address leads to several servers, for example through a load balancer.
    SeveralServers,
    /// Two nodes are the same server, or replicate the same data.
    SameServer,
    /// A node is one of several masters of a Redis Cluster but is not configured as a cluster, or
    /// the cluster is unhealthy or has exactly two masters.
    Cluster,
    /// A node is a replica instead of a master.
    Replica,
    /// A node's host name cannot be resolved.
    UnknownHost,
    /// A node's sentinels do not report a master.
    Sentinels,
    /// Reading a node's password file or certificate files timed out.
    UnreadFiles,
    /// A node does not accept connections or does not reply.
    Unreachable,
    /// A node closes plain-text connections, so it probably requires TLS.
    WantsTls,
    /// The TLS handshake with a node failed.
    Tls,
    /// Authentication failed because the user or password is wrong or missing, or the password file
    /// cannot be read.
    Login,
    /// The ACL user lacks permissions that some or all lock operations need.
    #[doc(alias("permissions", "acl"))]
    Rights,
    /// A node rejects all locks, or one feature such as fencing, for a reason that no other kind
    /// covers.
    Refuses,
    /// A node restarted or failed over recently, and may have lost locks that are still held.
    #[doc(alias("restarted", "quarantine"))]
    Young,
    /// A node's round-trip time reaches or exceeds the node timeout, or the check ran out of time.
    Slow,
    /// A node evicts keys when its memory is full, has evicted some, or does not report its policy.
    Eviction,
    /// A node that does not evict keys is close to its `maxmemory` limit.
    Memory,
    /// The clock of a node or of the local machine differs from the others by more than a second.
    Clock,
    /// A node's TLS certificate expires soon.
    Certificate,
    /// A node can lose locks in a failover, and the [`RestartGuard`](crate::RestartGuard) is off or
    /// cannot detect or date the failover. The new master can then vote while those locks are still
    /// held.
    Failover,
    /// A node requires a replica for writes (`min-replicas-to-write`) but has at most one. A
    /// failover promotes that replica, and the node then cannot vote until another one is attached.
    LoneReplica,
    /// A node can lose locks in a restart because of its persistence settings.
    NoPersistence,
    /// The number of nodes is even, so the last node adds no fault tolerance. For example, three
    /// nodes and four nodes both tolerate one failure.
    EvenNodes,
    /// The addresses in a Sentinel URL do not correspond one to one with the actual sentinels, for
    /// example because of a load balancer. Also reported if this cannot be verified.
    SentinelAddresses,
    /// Waiters are not woken by pub/sub on a node, because of its server, a proxy, a cluster's ACL or
    /// the `tracking` setting. A lock then takes longer to reach the next waiter. Missing
    /// permissions are reported as [`Rights`](Self::Rights) instead.
    SlowHandoff,
    /// A node runs other commands in the middle of a script, or does so unless it was started with
    /// an option that clients cannot read.
    ScriptAtomicity,
    /// The [lease cache](crate::Builder::lease_cache) is enabled, but a node cannot report waiters, or
    /// another setting turns the cache off.
    NoLeaseCache,
    /// The only node is a Sentinel service or a cluster, and the TTL is too short for a kept-alive
    /// lock to survive a planned failover.
    ShortTtl,
    /// A node's uptime cannot be that of its process, so a new client cannot detect its restart.
    FalseUptime,
}
