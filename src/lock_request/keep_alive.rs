//! How a lock is kept alive.

use std::time::Duration;

use crate::{
    error::InvalidRequest,
    redlock::rules::keep_alive::Steps,
    types::{drift::Drift, ttl::Ttl},
};

/// Extension of a held lock by the locker itself, until it is released: for holders that cannot say how long
/// their work takes.
///
/// It hides a holder that hangs: [`at_most`](Self::at_most) bounds for how long. And it does not make a lock
/// hold as long as the process lives: nodes may be out of reach for longer than the validity, and then it is
/// lost, which its [`LostSignal`](crate::LostSignal) says.
///
/// A lock is kept with the ttl that its holder last asked for: after [`LockGuard::extend`](crate::LockGuard::extend)
/// that is the new one, longer or shorter, and the steps are in proportion.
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
/// let request = locker.lock("leader").ttl(Duration::from_secs(3));
/// let guard = request.keep_alive(KeepAlive::default()).try_acquire()?;
/// std::thread::sleep(Duration::from_secs(4));
/// assert!(guard.is_valid());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct KeepAlive {
    every: Option<Duration>,
    at_most: Option<Duration>,
}

impl KeepAlive {
    /// Extends in other steps than a third of the ttl, the default. They must be shorter than the validity;
    /// a third leaves time for several tries.
    pub const fn every(mut self, step: Duration) -> Self {
        self.every = Some(step);
        self
    }

    /// Keeps the lock for this long at the most, counted from when it was acquired. After that it expires. A longer
    /// ttl is cut to this from the start; an extension by the holder may go beyond it.
    pub const fn at_most(mut self, hold: Duration) -> Self {
        self.at_most = Some(hold);
        self
    }

    pub(crate) fn parse(self, ttl: Ttl, drift: Drift) -> Result<Steps, InvalidRequest> {
        let every = self.every.unwrap_or_else(|| ttl.duration() / 3);
        if every.is_zero() || every >= ttl.validity(drift) {
            return Err(InvalidRequest::KeepAlive(every));
        }
        let ttl = match self.at_most {
            Some(hold) if hold < ttl.duration() => Ttl::parse(hold, drift)?,
            _ => ttl,
        };
        Ok(Steps { ttl, every, at_most: self.at_most })
    }
}
