//! Settings for the automatic extension of a held lock.

use std::time::Duration;

use crate::{
    error::InvalidRequest,
    types::{Drift, Ttl},
};

/// Settings for extending a lock automatically until it is released.
///
/// By default, a [`Locker`](crate::Locker) extends each lock every third of its TTL, with no time
/// limit. To change that, pass this to [`Builder::keep_alive`](crate::Builder::keep_alive) or
/// [`LockRequest::keep_alive`](crate::LockRequest::keep_alive). Both types also have
/// `without_keep_alive`.
///
/// If the only node is a Sentinel service or a cluster, a lock survives a failover only with five
/// seconds of validity left. The default interval is then `(ttl - 5 s) / 3`, but at least a tenth
/// of the TTL. Use a TTL of 10 s or more there.
///
/// The extensions continue even if the code that holds the lock hangs. Use
/// [`at_most`](Self::at_most) to limit how long the lock is kept. A lock whose future is
/// [not polled](crate::Acquire#late-polling) has no guard, and is given up after its first TTL.
///
/// If the lock cannot be extended, for example because the nodes are unreachable, its
/// [`LostSignal`](crate::LostSignal) fires one [stop time](crate::manual::lock_types#time-to-stop)
/// before it expires.
///
/// Automatic extensions use the TTL that the holder requested last. After a successful
/// [`LockGuard::extend`](crate::LockGuard::extend), they use the new TTL, whether it is longer or
/// shorter, and the interval follows it.
///
/// # Examples
///
/// ```
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use std::time::Duration;
/// use quorlock::{KeepAlive, Locker};
///
/// let locker = Locker::connect(urls)?;
/// let request = locker.lock("report").ttl(Duration::from_secs(3));
/// let limit = KeepAlive::default().at_most(Duration::from_secs(600));
/// let guard = request.keep_alive(limit).try_acquire()?;
/// std::thread::sleep(Duration::from_secs(4));
/// assert!(guard.is_valid());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("watchdog", "heartbeat", "auto_renew"))]
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct KeepAlive {
    pub(crate) every: Option<Duration>,
    pub(crate) at_most: Option<Duration>,
    /// The validity that should still be left when an extension is due. Only the command sets it.
    pub(crate) reserve: Option<Duration>,
}

/// The choice of a builder or a request on automatic extensions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Upkeep {
    /// No choice was made. A request follows its locker, and a locker extends locks if it can.
    Default,
    Requested(KeepAlive),
    Off,
}

impl Upkeep {
    /// Returns the settings of the automatic extensions, if there are any.
    pub(crate) fn keep_alive(self) -> Option<KeepAlive> {
        match self {
            Self::Default => Some(KeepAlive::default()),
            Self::Requested(keep_alive) => Some(keep_alive),
            Self::Off => None,
        }
    }
}

impl KeepAlive {
    /// Sets the interval between extensions. The default is [usually](Self) a third of the TTL.
    ///
    /// The interval must be greater than zero and shorter than the lock's validity. The default
    /// leaves time to retry a failed extension several times. An interval above half the TTL
    /// shortens the holder's notice to half of the validity that remains after it.
    ///
    /// An extension can run early by 1/64 of the interval, or 8 ms if that is less, to share a
    /// command with the extensions of other locks.
    #[doc(alias = "interval")]
    pub const fn every(mut self, interval: Duration) -> Self {
        self.every = Some(interval);
        self
    }

    /// Limits how long the lock is kept alive, measured from its acquisition.
    ///
    /// The lock expires after `hold`, and its [signal](crate::LostSignal) fires one stop time
    /// earlier. If the requested TTL is longer than `hold`, the lock is acquired with a TTL of
    /// `hold` instead. An explicit [`extend`](crate::LockGuard::extend) can exceed the limit.
    ///
    /// A limit that is set on the [builder](crate::Builder::keep_alive) never shortens a request's
    /// own [`ttl`](crate::LockRequest::ttl), and does not apply to a [`Leader`](crate::Leader).
    #[doc(alias("max_hold", "lock_at_most_for"))]
    pub const fn at_most(mut self, hold: Duration) -> Self {
        self.at_most = Some(hold);
        self
    }

    /// Removes the limit.
    pub(crate) fn unlimited(self) -> Self {
        Self { at_most: None, ..self }
    }

    /// Raises a shorter limit to `hold`.
    pub(crate) fn allowing(self, hold: Duration) -> Self {
        Self { at_most: self.at_most.map(|limit| limit.max(hold)), ..self }
    }

    /// Validates the settings for a lock with this `ttl`, and returns the TTL to request and the
    /// interval between extensions.
    pub(crate) fn parse(self, ttl: Ttl, drift: Drift) -> Result<(Ttl, Duration), InvalidRequest> {
        // A large drift allowance can leave less validity than a third of the TTL.
        let default = || (ttl.duration() / 3).min(ttl.validity(drift) / 2);
        let interval = self.every.unwrap_or_else(default);
        if interval.is_zero() || interval >= ttl.validity(drift) {
            return Err(InvalidRequest::KeepAlive(interval));
        }
        let ttl = match self.at_most {
            Some(hold) if hold < ttl.duration() => Ttl::parse(hold, drift)?,
            _ => ttl,
        };
        Ok((ttl, interval))
    }
}
