//! What can be said of nodes: a name for programs, and words for people.

/// Something that is wrong with nodes, or worth knowing.
#[derive(Clone, Debug, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// Its name.
    pub kind: FindingKind,
    /// The nodes that it is true of, by their addresses. None if it is of all together, or of this machine.
    pub nodes: Vec<Box<str>>,
    /// What is so.
    pub what: Box<str>,
    /// What that means for locks.
    pub means: Box<str>,
    /// What to do about it.
    pub remedy: Box<str>,
}

/// Of which node it is true is said by whoever asks.
pub(super) fn finding(
    severity: Severity,
    kind: FindingKind,
    what: impl Into<Box<str>>,
    means: &str,
    remedy: impl Into<Box<str>>,
) -> Finding {
    let (what, remedy) = (what.into(), remedy.into());
    Finding { severity, kind, nodes: Vec::new(), what, means: means.into(), remedy }
}

/// How bad a finding is. The worst comes first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Severity {
    /// A node has no vote, or two may hold one lock.
    Fault,
    /// Locks work now, and something may change that.
    Warning,
    /// Nothing is wrong.
    Remark,
}

/// The names of findings. Of two that are equally bad, the first comes first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum FindingKind {
    /// An address leads to several servers.
    SeveralServers,
    /// Two addresses lead to one server, or to two that copy each other.
    SameServer,
    /// A node is one of several masters of a cluster, or the cluster is not well.
    Cluster,
    /// A node is another's replica.
    Replica,
    /// A name cannot be looked up.
    UnknownHost,
    /// A node's sentinels name no master.
    Sentinels,
    /// Files with a node's password or certificates are not read in time.
    UnreadFiles,
    /// There is no connection, or no answer.
    Unreachable,
    /// A port hangs up on clear text.
    WantsTls,
    /// TLS does not come about.
    Tls,
    /// A user or a password is wrong or missing.
    Login,
    /// The user may not do what locks take, or not all.
    Rights,
    /// A node takes no locks, for a reason of its own.
    Refuses,
    /// A node was restarted, and may have forgotten locks that are still held.
    Young,
    /// A node takes longer to answer than it is given.
    Slow,
    /// A node throws keys away when its memory is full.
    Eviction,
    /// A node's memory is nearly full.
    Memory,
    /// A clock is wrong.
    Clock,
    /// A certificate ends soon.
    Certificate,
    /// A node forgets locks when it fails over.
    Failover,
    /// A node has no vote after a failover, until another server copies it.
    LoneReplica,
    /// A node forgets locks when it is restarted.
    NoPersistence,
    /// The number of nodes is even.
    EvenNodes,
    /// A node's URL does not list each sentinel once by its own address, or this cannot be verified.
    SentinelAddresses,
}
