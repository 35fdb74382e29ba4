//! The errors of the individual operations: connect, acquire, extend, release and close.

use std::{error::Error, fmt, io, sync::Arc, time::Duration};

use super::{
    attempt::{ALREADY_LOCKED, Attempt, Ending, Vote},
    config::ConfigError,
    node::NodeError,
    request::InvalidRequest,
};

/// The error returned when a lock cannot be acquired.
///
/// The nodes' votes determine why an attempt failed. If more than `N - quorum` nodes failed, the
/// error is [`NoQuorum`](Self::NoQuorum). If enough nodes worked but too few granted the lock, it
/// is [`Contended`](Self::Contended). If a quorum granted the lock too late, it is
/// [`Expired`](Self::Expired). A request that waits retries after these failures, and normally
/// fails with [`DeadlineExceeded`](Self::DeadlineExceeded) instead.
///
/// To tell a busy lock from an outage, whether or not the request waited, use
/// [`is_contended`](Self::is_contended) and [`is_unavailable`](Self::is_unavailable).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AcquireError {
    /// The locker is closed.
    Closed,
    /// The request got no quorum because other clients hold the resource or are trying to acquire
    /// it. Enough nodes were working for a quorum to be possible.
    ///
    /// One attempt cannot tell a holder from other data under the resource's key. A request that
    /// waits can, if that key has no expiry.
    #[doc(alias("WouldBlock", "Busy"))]
    Contended(Box<Attempt>),
    /// The request's timeout or deadline passed. Exactly one of [`is_contended`](Self::is_contended)
    /// and [`is_unavailable`](Self::is_unavailable) returns `true`.
    ///
    /// Contains the latest votes that show the cause. A request that waits in a queue may time out
    /// without any attempt. The value is then `None`, or a record whose votes are
    /// [pending](Vote::Pending) if the message has more to say than that the lock was busy.
    #[doc(alias("Timeout", "TimedOut"))]
    DeadlineExceeded(Option<Box<Attempt>>),
    /// A quorum granted the lock too late, or the caller [took it](crate::Acquire#late-polling) too
    /// late. It had no validity left, or less than the [minimum](crate::LockRequest::min_validity).
    Expired(Box<Attempt>),
    /// The request is invalid. Nothing was sent.
    InvalidRequest(InvalidRequest),
    /// Too many nodes failed or did not reply, so no quorum was possible.
    NoQuorum(Box<Attempt>),
    /// Too few nodes hold the lock that [`adopt`](crate::LockRequest::adopt) tried to take over,
    /// for example because it has expired or been released. Another client may hold it now, which
    /// [`Builder::status`](crate::Builder::status) can show.
    NotHeld(Box<Attempt>),
    /// The candidate has [resigned](crate::Leader::resign) from its election.
    Resigned,
}

impl AcquireError {
    /// Returns the nodes' votes that explain the error, if there are any.
    pub fn attempt(&self) -> Option<&Attempt> {
        match self {
            Self::Contended(attempt)
            | Self::Expired(attempt)
            | Self::NoQuorum(attempt)
            | Self::NotHeld(attempt) => Some(attempt),
            Self::DeadlineExceeded(attempt) => attempt.as_deref(),
            Self::Closed | Self::InvalidRequest(_) | Self::Resigned => None,
        }
    }

    /// Returns `true` if the request failed because the resource was already locked, or promised to
    /// an earlier waiter.
    ///
    /// This covers [`Contended`](Self::Contended), and a timeout on a lock that was busy while a
    /// quorum of nodes was working.
    #[doc(alias = "is_busy")]
    pub fn is_contended(&self) -> bool {
        match self {
            Self::Contended(_) | Self::DeadlineExceeded(None) => true,
            Self::DeadlineExceeded(Some(attempt)) => attempt.is_contended(),
            _ => false,
        }
    }

    /// Returns `true` if the request failed because too few nodes could vote in time. The resource
    /// may be free.
    ///
    /// This covers [`NoQuorum`](Self::NoQuorum), and every timeout that is not
    /// [contended](Self::is_contended): the nodes were down, quarantined or overloaded, the
    /// timeout was [too short](Attempt::is_cut_short) for them to reply, or the resource's key has
    /// no expiry and so holds other data.
    /// [`attempt`](Self::attempt) has each node's outcome.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::builder().node("unix:/no/such/socket").connect_lazily()?;
    /// let error = locker.lock("r").timeout(Duration::from_millis(50)).acquire().unwrap_err();
    /// assert!(error.is_unavailable() && !error.is_contended());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("is_outage", "is_no_quorum"))]
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::NoQuorum(_) | Self::DeadlineExceeded(_)) && !self.is_contended()
    }
}

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Contended(attempt) => write!(f, "contended: {}: {attempt}", attempt.contention()),
            Self::DeadlineExceeded(None) => write!(f, "timed out: {ALREADY_LOCKED}"),
            Self::DeadlineExceeded(Some(attempt)) if attempt.is_unvoted_contention() => {
                write!(f, "timed out: {}", attempt.contention())
            }
            Self::DeadlineExceeded(Some(attempt)) => {
                let cause = match attempt {
                    _ if attempt.is_contended() => &attempt.contention(),
                    _ if attempt.ending == Ending::OtherData => OTHER_DATA,
                    _ if attempt.is_cut_short() => "the nodes had too little time to reply",
                    _ if attempt.granted() >= attempt.quorum() => TOO_LATE,
                    _ => "no quorum",
                };
                // The duration of one attempt would be mistaken for that of the wait.
                let votes = attempt.without_elapsed();
                write!(f, "timed out: {cause}: {votes}{}", attempt.timeout_hint())
            }
            Self::Expired(attempt) => write!(f, "expired: {TOO_LATE}: {attempt}"),
            Self::InvalidRequest(invalid) => invalid.fmt(f),
            Self::NoQuorum(attempt) => write!(f, "no quorum: {attempt}{}", attempt.timeout_hint()),
            Self::NotHeld(attempt) => write!(f, "no longer held by this token: {attempt}"),
            Self::Resigned => f.write_str("the candidate has resigned"),
        }
    }
}

const OTHER_DATA: &str = "the key never expires, so it holds other data and not a lock; \
    use another name or a key prefix";

const TOO_LATE: &str =
    "the lock reached its caller too late to leave enough validity; raise the ttl";

impl Error for AcquireError {}

impl From<AcquireError> for io::Error {
    fn from(error: AcquireError) -> Self {
        let kind = match error {
            AcquireError::Closed | AcquireError::Resigned => io::ErrorKind::BrokenPipe,
            AcquireError::Contended(_) => io::ErrorKind::WouldBlock,
            AcquireError::DeadlineExceeded(_) | AcquireError::Expired(_) => io::ErrorKind::TimedOut,
            AcquireError::InvalidRequest(_) => io::ErrorKind::InvalidInput,
            AcquireError::NoQuorum(_) => io::ErrorKind::NotConnected,
            AcquireError::NotHeld(_) => io::ErrorKind::NotFound,
        };
        Self::new(kind, error)
    }
}

/// The error returned when a lock cannot be extended.
///
/// A failed extension never releases the lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ExtendError {
    /// The locker is closed.
    Closed,
    /// The lock's validity ended before or during the extension, or the lock was already lost.
    Expired,
    /// The request is invalid. Nothing was sent.
    InvalidRequest(InvalidRequest),
    /// A quorum of nodes reported that it does not hold the lock. The lock is lost, regardless of
    /// its remaining validity.
    Lost(Box<Attempt>),
    /// Too few nodes confirmed the extension. The lock remains valid for `validity`, and you can
    /// retry within that time.
    NoQuorum {
        /// The nodes' votes.
        attempt: Box<Attempt>,
        /// The lock's remaining validity when the caller received this error.
        validity: Duration,
    },
}

impl ExtendError {
    /// Returns the nodes' votes if the error is [`Lost`](Self::Lost) or
    /// [`NoQuorum`](Self::NoQuorum).
    pub fn attempt(&self) -> Option<&Attempt> {
        match self {
            Self::Lost(attempt) | Self::NoQuorum { attempt, .. } => Some(attempt),
            Self::Closed | Self::Expired | Self::InvalidRequest(_) => None,
        }
    }

    /// Returns why the lock is lost, if this error means that it has expired or that the nodes no
    /// longer hold it. Returns `None` for other errors.
    pub(crate) fn lost_reason(&self) -> Option<LostReason> {
        match self {
            Self::Expired => Some(LostReason::Expired),
            Self::Lost(_) => Some(LostReason::Refused),
            Self::Closed | Self::InvalidRequest(_) | Self::NoQuorum { .. } => None,
        }
    }
}

impl fmt::Display for ExtendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Expired => f.write_str("too late to extend: the lock has expired or was lost"),
            Self::InvalidRequest(invalid) => invalid.fmt(f),
            Self::Lost(attempt) => {
                write!(f, "lost: a quorum of nodes no longer holds the lock: {attempt}")
            }
            Self::NoQuorum { attempt, validity } => {
                write!(
                    f,
                    "no quorum, still valid for {validity:.1?}: {attempt}{}",
                    attempt.timeout_hint()
                )
            }
        }
    }
}

impl Error for ExtendError {}

/// The error returned when a quorum of nodes does not confirm the release of a lock.
///
/// In every case, any remaining keys expire with their TTL.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The locker is closed.
    Closed,
    /// Too few nodes confirmed the release, for example because they did not reply.
    NoQuorum(Box<Attempt>),
    /// A quorum of nodes reported that it no longer held the lock, which had already expired or
    /// been deleted.
    NotHeld(Box<Attempt>),
    /// The request to [release by token](crate::LockRequest::release) is invalid. Nothing was sent.
    InvalidRequest(Box<InvalidRequest>),
}

impl fmt::Display for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::NoQuorum(attempt) => {
                write!(f, "release not confirmed: {attempt}{}", attempt.timeout_hint())
            }
            Self::NotHeld(attempt) => {
                write!(f, "the lock had expired or been deleted before its release: {attempt}")
            }
            Self::InvalidRequest(invalid) => invalid.fmt(f),
        }
    }
}

impl Error for ReleaseError {}

/// The reason why a lock's work must stop. Reported by a [`LostSignal`](crate::LostSignal).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum LostReason {
    /// The locker is [closing](crate::Locker::close), and the lock stays valid while its work stops.
    /// This is also the reason if the event loop has failed, and in a forked child.
    Closed,
    /// The lock's validity ended.
    Expired,
    /// An operator ran `quorlock release --force`. The guard keeps others out for the [stop
    /// time](crate::manual::lock_types#time-to-stop) only.
    ///
    /// A reader, a permit holder or a holder without notifications first finds its key gone. Its
    /// reason is [`Refused`](Self::Refused) for one round trip.
    Forced,
    /// The lock could not be extended, or has reached its [limit](crate::KeepAlive::at_most). It
    /// stays valid for the [stop time](crate::manual::lock_types#time-to-stop).
    NotExtended,
    /// A quorum of nodes reported that it does not hold the lock.
    Refused,
    /// This locker released the lock, the holder gave up its guard with
    /// [`into_token`](crate::LockGuard::into_token), or its [`Leader`](crate::Leader) resigned.
    Released,
}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "the locker was closed",
            Self::Expired => "the TTL ran out before the lock was extended or released",
            Self::Forced => "the lock was released by force",
            Self::NotExtended => "the lock could not be extended in time",
            Self::Refused => "the lock's key is gone or was replaced on a quorum of nodes",
            Self::Released => "the lock was released",
        })
    }
}

impl Error for LostReason {}

/// The error returned when a locker cannot be created or cannot connect to its nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ConnectError {
    /// The locker is closed, or its event loop has failed.
    Closed,
    /// The configuration is invalid. No connection was made.
    Config(ConfigError),
    /// A group of a [`ShardedLocker`](crate::ShardedLocker) failed to connect.
    Group {
        /// The group's name.
        group: Box<str>,
        /// The group's error.
        error: Box<Self>,
    },
    /// The event loop could not be set up.
    Io(Arc<io::Error>),
    /// Too few nodes became ready in time, or [permanent errors](crate::NodeError::is_permanent)
    /// rule out a quorum. Contains each node's outcome.
    NoQuorum(Box<Attempt>),
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Config(error) => error.fmt(f),
            Self::Group { group, error } => write!(f, "group {group:?}: {error}"),
            Self::Io(error) => write!(f, "the event loop could not be set up: {error}"),
            Self::NoQuorum(attempt) => {
                write!(
                    f,
                    "connected to {} of {} nodes (need {}) in {:.1?}",
                    attempt.granted(),
                    attempt.votes.len(),
                    attempt.quorum(),
                    attempt.elapsed
                )?;
                for (name, vote) in attempt.names.iter().zip(attempt.votes.iter()) {
                    if let Some(error) = vote.error() {
                        write!(f, "; {name}: {error:#}")?;
                    }
                }
                if attempt.votes.iter().any(|vote| matches!(vote, Vote::Failed(NodeError::Timeout)))
                {
                    f.write_str("; for slow or distant nodes, raise connect_timeout")?;
                }
                Ok(())
            }
        }
    }
}

impl Error for ConnectError {}

impl From<ConfigError> for ConnectError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

/// The error returned when a locker does not close cleanly.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum CloseError {
    /// The locker was already closed, or its event loop has failed.
    Closed,
    /// Some releases were not confirmed by a quorum of nodes in time. Those resources may stay
    /// locked until their TTL ends.
    Unconfirmed {
        /// The number of locks whose release no quorum has confirmed.
        releases: usize,
    },
    /// Some guards were not dropped in time. Each keeps its lock until it is dropped. If the process
    /// exits first, the keys expire with their TTL.
    InUse {
        /// The number of those guards.
        guards: usize,
    },
}

impl fmt::Display for CloseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Unconfirmed { releases } => write!(
                f,
                "no quorum confirmed {releases} release{}; the keys expire with their TTL",
                if *releases == 1 { "" } else { "s" }
            ),
            Self::InUse { guards } => write!(
                f,
                "{guards} guard{} not dropped in time; after an exit, the keys expire with their TTL",
                if *guards == 1 { " was" } else { "s were" }
            ),
        }
    }
}

impl Error for CloseError {}
