//! The record of one attempt, with the vote of each node.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use super::{Votes, node::NodeError};
use crate::text::quoted;

/// The resource that was already locked on each refusing node, as `(node index, resource name)`.
type ContendedResources = Arc<Vec<(usize, Box<[u8]>)>>;

/// The record of one attempt to acquire, extend or release a lock, with each node's [`Vote`].
///
/// Its `Display` output summarizes the votes on one line and includes the error of each failed
/// node.
#[derive(Clone)]
pub struct Attempt {
    pub(crate) elapsed: Duration,
    pub(crate) ending: Ending,
    /// The node names for display. The name of a Sentinel node ends in ` (master HOST:PORT)`.
    pub(crate) names: Arc<[Box<str>]>,
    pub(crate) number: u32,
    pub(crate) permit_mismatch: Option<u16>,
    /// For a multi-resource lock, the resource that caused each node's refusal.
    pub(crate) taken: Option<ContendedResources>,
    pub(crate) votes: Votes,
}

/// The cause of a failed attempt, if its votes do not show it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Ending {
    /// The votes show the outcome.
    Voted,
    /// The nodes have refused, and the same locker has a guard for one of the resources.
    OwnLock(OwnGuard),
    /// None of this many permits was free, and the same locker has a guard for one of them.
    OwnPermit(u8, OwnGuard),
    /// None of this many slots was free, and the same locker has a guard for one of them.
    OwnSlot(u8, OwnGuard),
    /// None of this many permits was free. A quorum may still have listed the client as a candidate.
    NoPermit(u8),
    /// None of this many slots was free.
    NoSlot(u8),
    /// A node lists this many readers, and admits no more.
    TooManyReaders(u8),
    /// The nodes have refused because of a key without an expiry, which is no lock.
    OtherData,
    /// The request's deadline passed before the nodes had used up their time to reply.
    CutShort,
    /// A node is quarantined for this many milliseconds after its restart or failover.
    /// `ttl_min_secs` is the shortest TTL to advise, if a failover would end shorter locks.
    Quarantined { cause: QuarantineCause, millis: u32, ttl_min_secs: Option<u8> },
}

/// The state of a guard that has kept a request of its own locker waiting.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OwnGuard {
    Valid,
    /// The guard has lost its lock, and keeps others out while it exists.
    Lost,
    /// The guard was valid during the request, and has expired without a release.
    Expired,
}

impl OwnGuard {
    /// Describes a pool of `limit` permits or slots, called `items`, of which this guard has one.
    fn describe_pool(self, items: &str, limit: u8) -> String {
        let share = match self {
            Self::Valid => "holds at least one",
            Self::Lost => "keeps one for a lost guard until that is dropped",
            Self::Expired => "held one until its guard expired",
        };
        format!(
            "all {items} are taken (the limit is {limit}); this locker {share}, and {NOT_REENTRANT}"
        )
    }
}

/// The source of the time that a quarantine must outlast.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum QuarantineCause {
    Ttl,
    TtlMax,
    Extension,
    MinHold,
    /// The server is new to the locker, and has just started.
    Start,
    /// The server is new to the locker, and may have been promoted a moment ago.
    Promotion,
    /// A waiter has seen the lock before the restart.
    ForgottenLock,
}

impl QuarantineCause {
    /// Names this cause of a quarantine of `millis` milliseconds, and its remedy.
    fn describe(self, millis: u32, ttl_min_secs: Option<u8>) -> String {
        let units = [(3_600_000, "h"), (60_000, "m"), (1000, "s")];
        let (unit, name) =
            units.into_iter().find(|(it, _)| millis.is_multiple_of(*it)).unwrap_or((1, "ms"));
        let time = format!("{}{name}", millis / unit);
        let shorter = "use a shorter TTL with keep-alive";
        let (cause, remedy) = match self {
            Self::Ttl => (format!("a TTL of {time}"), shorter),
            Self::TtlMax => (format!("ttl_max, {time}"), "lower ttl_max on all clients"),
            Self::Extension => (format!("an extension for {time}"), shorter),
            Self::MinHold => return format!("a minimum hold of {time} on this resource"),
            Self::Start => return "any locks from before the server's start: wait for it".into(),
            Self::Promotion => {
                return "any locks from before the server's promotion: wait for it".into();
            }
            Self::ForgottenLock => {
                return "the lock that was seen before: wait for its expiry or release".into();
            }
        };
        match ttl_min_secs {
            None => format!("{cause}: wait for it, or {remedy}"),
            Some(min) if millis <= u32::from(min) * 1000 => format!("{cause}: wait for it"),
            Some(min) => format!(
                "{cause}: wait for it, or {remedy}; held locks need a TTL of at least {min}s to \
                 survive a failover"
            ),
        }
    }
}

impl Attempt {
    /// Returns the time from the start of the attempt until a vote or a timeout decided it.
    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Returns the number of this attempt within its acquire request, starting at 1. For an
    /// extension or a release, the number is always 1.
    ///
    /// Returns 0 if the lock was [handed over](crate::Builder::hand_overs) by another guard of the
    /// same locker, without contacting the nodes. This record then describes the attempt that
    /// originally acquired the lock. The number is also 0 if the request timed out before it could
    /// make an attempt of its own.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns each node's name and vote, in the configured order.
    ///
    /// The name is the node's configured address without credentials.
    pub fn votes(&self) -> impl ExactSizeIterator<Item = (&str, &Vote)> {
        self.names.iter().map(|name| without_master(name)).zip(self.votes.iter())
    }

    /// Returns each node that refused a [multi-resource lock](crate::Locker::lock_all), with the
    /// first resource that was already locked there.
    ///
    /// The iterator is empty for other kinds of lock.
    pub fn taken(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let taken = self.taken.iter().flat_map(|taken| taken.iter());
        taken.map(|(node, resource)| (without_master(&self.names[*node]), &**resource))
    }

    /// Returns another client's number of permits, if this attempt on a
    /// [semaphore](crate::Locker::semaphore) found a holder that uses a different number.
    ///
    /// This is expected while the number is being changed. The semaphore can then have as many
    /// holders as the larger number allows. The mismatch is reported whether or not the attempt
    /// succeeded. [`Stats::permit_mismatches`] also counts the earlier attempts of a request that
    /// waits.
    ///
    /// [`Stats::permit_mismatches`]: crate::Stats::permit_mismatches
    pub fn permit_mismatch(&self) -> Option<u32> {
        self.permit_mismatch.map(u32::from)
    }

    /// Returns `true` if the request's timeout ended this attempt before the nodes could decide it.
    ///
    /// The nodes may be healthy, but further away than the timeout allows for.
    pub fn is_cut_short(&self) -> bool {
        self.ending == Ending::CutShort
    }

    /// Returns the number of nodes that granted the request.
    pub fn granted(&self) -> usize {
        self.count(|vote| matches!(vote, Vote::Granted))
    }

    /// Returns the number of nodes that refused the request.
    pub fn refused(&self) -> usize {
        self.count(|vote| matches!(vote, Vote::Refused))
    }

    /// Returns the number of nodes whose vote is an [error](Vote::error), for example because they
    /// timed out or are quarantined after a restart.
    pub fn failed(&self) -> usize {
        self.count(|vote| vote.error().is_some())
    }

    /// Returns the number of grants needed, which is `N / 2 + 1` for N configured nodes.
    pub fn quorum(&self) -> usize {
        self.votes.len() / 2 + 1
    }

    /// Returns the number of nodes with a [permanent](NodeError::is_permanent) error.
    pub(crate) fn permanently_failed(&self) -> usize {
        self.count(|vote| vote.error().is_some_and(NodeError::is_permanent))
    }

    /// Returns `true` if the failed nodes alone prevent a quorum.
    pub(crate) fn lacks_quorum(&self) -> bool {
        self.failed() > self.votes.len() - self.quorum()
    }

    /// Returns `true` if the attempt failed because of other clients, and not because of the nodes.
    pub(crate) fn is_contended(&self) -> bool {
        let is_refused = self.refused() > 0 && self.granted() < self.quorum();
        self.has_met_limit()
            || matches!(self.ending, Ending::OwnLock(_))
            || is_refused && !self.lacks_quorum() && self.ending != Ending::OtherData
    }

    /// Returns `true` if the record only names the cause of contention, and no node has voted.
    pub(super) fn is_unvoted_contention(&self) -> bool {
        self.is_contended() && self.votes.iter().all(|vote| matches!(vote, Vote::Pending))
    }

    /// Returns `true` if the lock has as many holders as it admits.
    pub(crate) fn has_met_limit(&self) -> bool {
        matches!(
            self.ending,
            Ending::NoPermit(_)
                | Ending::NoSlot(_)
                | Ending::OwnPermit(..)
                | Ending::OwnSlot(..)
                | Ending::TooManyReaders(_)
        )
    }

    /// Describes what other clients were doing if the attempt [is contended](Self::is_contended).
    pub(crate) fn contention(&self) -> String {
        match self.ending {
            Ending::OwnLock(OwnGuard::Valid) => {
                format!("{ALREADY_LOCKED} by this locker, and {NOT_REENTRANT}")
            }
            Ending::OwnLock(OwnGuard::Lost) => {
                "a lost guard of this locker still keeps others out; drop it first".into()
            }
            Ending::OwnLock(OwnGuard::Expired) => format!(
                "the resource was locked by this locker until its guard expired, and \
                 {NOT_REENTRANT}"
            ),
            Ending::OwnPermit(limit, guard) => guard.describe_pool("permits", limit),
            Ending::OwnSlot(limit, guard) => guard.describe_pool("slots", limit),
            Ending::NoPermit(limit) => {
                format!("all permits are taken or requested by others (the limit is {limit})")
            }
            Ending::NoSlot(limit) => format!("all slots are taken (the limit is {limit})"),
            Ending::TooManyReaders(limit) => {
                format!("the resource has too many readers (the limit is {limit})")
            }
            Ending::Voted | Ending::OtherData | Ending::CutShort | Ending::Quarantined { .. } => {
                ALREADY_LOCKED.into()
            }
        }
    }

    /// Returns the advice to append to an error message if the attempt failed because nodes did not
    /// reply in time. Otherwise returns an empty string.
    pub(crate) fn timeout_hint(&self) -> &'static str {
        match self.count(|vote| matches!(vote, Vote::Unknown(NodeError::Timeout))) {
            _ if self.is_cut_short() => "; for slow or distant nodes, raise the timeout",
            0 => "",
            _ if self.is_contended() => "",
            _ => "; for slow or distant nodes, raise node_timeout",
        }
    }

    /// Returns a copy whose `Display` output omits the elapsed time.
    pub(super) fn without_elapsed(&self) -> Self {
        Self { elapsed: Duration::ZERO, ..self.clone() }
    }

    fn count(&self, predicate: impl Fn(&Vote) -> bool) -> usize {
        self.votes.iter().filter(|vote| predicate(vote)).count()
    }
}

impl fmt::Display for Attempt {
    /// Writes the vote counts, followed by each failed node and its error, on one line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} nodes granted", self.granted(), self.votes.len())?;
        if self.refused() > 0 {
            write!(f, ", {} refused", self.refused())?;
        }
        let taken: BTreeSet<_> = self.taken().map(|(_, resource)| resource).collect();
        for (index, resource) in taken.into_iter().enumerate() {
            let separator = if index == 0 { " for" } else { "," };
            write!(f, "{separator} {}", quoted(resource))?;
        }
        if self.failed() > 0 {
            write!(f, ", {} failed", self.failed())?;
        }
        write!(f, " (need {})", self.quorum())?;
        // An attempt that could not be sent has taken no time.
        if !self.elapsed.is_zero() {
            write!(f, " in {:.1?}", self.elapsed)?;
        }
        for (name, vote) in self.names.iter().zip(self.votes.iter()) {
            if vote.error().is_some() {
                write!(f, "; {name}: {vote:#}")?;
            }
        }
        if let Ending::Quarantined { cause, millis, ttl_min_secs } = self.ending {
            write!(f, "; the quarantine must outlast {}", cause.describe(millis, ttl_min_secs))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt")
            .field("number", &self.number)
            .field("elapsed", &self.elapsed)
            .field("votes", &self.votes().collect::<Vec<_>>())
            .finish()
    }
}

/// One node's outcome in an [`Attempt`].
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Vote {
    /// The node failed with an error, or its grant cannot count towards the quorum. The command may
    /// still have run.
    Failed(NodeError),
    /// The node granted the request.
    Granted,
    /// The command was not sent to the node.
    NotSent(NodeError),
    /// The attempt was decided before the node replied.
    Pending,
    /// The node refused. For an acquire, the resource is held by or reserved for other clients. For
    /// an extension or a release, the key does not contain this lock's token.
    Refused,
    /// The command was sent but no reply arrived, so it may or may not have run.
    Unknown(NodeError),
}

impl Vote {
    /// Returns the node's error, or `None` if the vote is granted, refused or pending.
    pub fn error(&self) -> Option<&NodeError> {
        match self {
            Self::Failed(error) | Self::NotSent(error) | Self::Unknown(error) => Some(error),
            Self::Granted | Self::Pending | Self::Refused => None,
        }
    }
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => error.fmt(f),
            Self::Granted => f.write_str("granted"),
            Self::NotSent(error) => {
                f.write_str("not sent: ")?;
                error.fmt(f)
            }
            Self::Pending => f.write_str("not waited for"),
            Self::Refused => f.write_str("refused"),
            Self::Unknown(NodeError::Timeout) => f.write_str("timed out after sending"),
            Self::Unknown(error) => {
                f.write_str("no reply after sending: ")?;
                error.fmt(f)
            }
        }
    }
}

/// The usual cause of contention.
pub(super) const ALREADY_LOCKED: &str = "the resource is already locked";

/// The hint for a caller that may be waiting for its own guard.
const NOT_REENTRANT: &str = "locks are not reentrant";

/// Strips the suffix ` (master HOST:PORT)` from the display name of a Sentinel node.
fn without_master(name: &str) -> &str {
    name.split_once(" (master ").map_or(name, |(name, _)| name)
}
