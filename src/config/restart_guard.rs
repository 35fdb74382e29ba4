//! The policy for restarted nodes. `redlock/rules/restart.rs` implements it.

/// The policy for a node that has restarted and may have lost its locks.
///
/// A server that restarts without its keys can grant a lock that another client still holds. The
/// [Redlock
/// specification](https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/)
/// therefore requires such a server to stay unavailable until all earlier locks have expired. The
/// restart guard enforces this in the client by *quarantining* the node: it does not vote on new
/// locks until its uptime exceeds the [longest TTL](crate::Builder::ttl_max). Locks that the node
/// holds are still extended and released. A request's unusually long TTL, or a [minimum hold
/// time](crate::LockGuard::at_least), lengthens the quarantine only for its own resource.
///
/// A node that fails over loses the locks that were not replicated. On a plain node, every policy
/// treats a promotion like a restart without persistence.
///
/// A Sentinel or cluster node is quarantined for five seconds longer after a failover. During that
/// quarantine, its votes on extensions may be ignored too. Every policy except `Off` quarantines
/// such a node, even if the locker has never connected to it before.
///
/// A failover that lost nothing is quarantined too, because a client cannot prove that nothing was
/// lost. Replication IDs and offsets show what the new master has received, but not what the old
/// one has granted to other clients since. `docs/operating.md` lists ways to shorten the pause.
///
/// The locker reads the uptime from `INFO server` each time it connects. If the ACL user may not
/// run that command, a standalone node is trusted and
/// [`NodeStats::identified`](crate::NodeStats::identified) is `false`.
///
/// Every policy except `Off` also [pauses a flushed node](crate::manual::lock_types#losing-a-lock).
///
/// The default is [`AfterStart`](Self::AfterStart).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use quorlock::{Builder, RestartGuard};
///
/// // A new server grants nothing for five minutes, however its holders fare.
/// let builder = Builder::new()
///     .restart_guard(RestartGuard::Always)
///     .ttl_max(Duration::from_secs(300));
/// # let _ = builder;
/// assert_eq!(RestartGuard::default(), RestartGuard::AfterStart);
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
#[doc(alias = "quarantine")]
pub enum RestartGuard {
    /// Lets a restarted node vote immediately. This is safe only if a server either keeps its keys
    /// across a restart or stays down for the longest TTL.
    Off,
    /// Quarantines a node if this locker observes its restart. The node then does not vote on new
    /// locks until the longest TTL has elapsed.
    ///
    /// Newly started servers can be used immediately, which suits tests. A restart before the
    /// locker's first connection to the node goes unnoticed.
    AfterChange,
    /// Quarantines every node that started recently, even on the locker's first connection to it.
    /// The node does not vote on new locks until its uptime exceeds the longest TTL.
    ///
    /// If all nodes start at the same time, no lock is granted until the longest TTL has elapsed.
    Always,
    /// Keeps recently started nodes from voting, like [`Always`](Self::Always), but exempts
    /// standalone nodes with an append-only file. Those are trusted to keep their locks across a
    /// restart.
    ///
    /// This is safe only with `appendfsync always` and `no-appendfsync-on-rewrite no`. Otherwise a
    /// machine failure can lose locks. With `everysec`, so can a killed server process, which
    /// delays its writes during a sync.
    ///
    /// The file must also survive the restart. A container without a volume has none, and neither
    /// has the restart that first enables `appendonly`.
    TrustPersisted,
    /// Acts like [`AfterChange`](Self::AfterChange), and also quarantines a server that started or
    /// was promoted shortly before the locker first connected to it.
    ///
    /// That quarantine lasts for the longest TTL, but at most until 30 s after the start. If
    /// the server shows that [no other machine can use it](crate::manual::defaults#restart-guard),
    /// it lasts for up to about 2 s, so that holders can write back.
    /// [`connect`](crate::Builder::connect) waits for its end.
    ///
    /// It does not apply to a node whose URL has `startup_quarantine=false`, or to a service whose
    /// uptime is missing or stands still.
    #[default]
    AfterStart,
}

impl RestartGuard {
    /// Returns this policy for a node whose URL has `startup_quarantine=false`.
    pub(crate) fn without_startup(self) -> Self {
        if self == Self::AfterStart { Self::AfterChange } else { self }
    }
}
