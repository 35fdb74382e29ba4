//! Guards that give up a part of what they hold: the right to write, or one of several resources.

use std::time::Duration;

use super::LockGuard;
use crate::{
    error::{ExtendError, InvalidRequest},
    locker::extend::Extend,
    redlock::wire::kind::Kind,
    service::{Asker, Held, Message},
};

impl LockGuard {
    /// Goes on for reading alone, with `ttl` from now, as if the lock had been asked for as [shared](crate::LockRequest::shared):
    /// others may read from then on, and nobody writes in between. There is no way back but to release the lock and ask again, as
    /// two who both waited for the other's end would wait for ever.
    ///
    /// Whatever this returns, its holder is one who reads. The fencing token is still that of the writer, below those of all
    /// who read from now on.
    ///
    /// # Errors
    ///
    /// As [`extend`](Self::extend), and [`InvalidRequest::NotShared`] for a permit and for a lock on several resources.
    /// If the ACL user lacks the permissions for shared locks, [`ExtendError::NoQuorum`] names them
    /// and the lock stays exclusive.
    ///
    /// # Blocking
    ///
    /// As [`extend`](Self::extend).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
    /// let mut writer = locker.lock("config").try_acquire()?;
    /// writer.downgrade(Duration::from_secs(10))?;
    /// let reader = locker.lock("config").shared().try_acquire()?;
    /// # drop((writer, reader));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn downgrade(&mut self, ttl: Duration) -> Result<Duration, ExtendError> {
        self.begin_downgrade(ttl, Asker::Thread)?.wait()
    }

    /// As [`downgrade`](Self::downgrade), as a future.
    ///
    /// # Errors
    ///
    /// [`InvalidRequest::NotShared`] at once; the others come by the future.
    ///
    /// # Cancel safety
    ///
    /// Dropping it takes nothing back: its holder is one who reads.
    pub fn downgrade_async(&mut self, ttl: Duration) -> Result<Extend, ExtendError> {
        self.begin_downgrade(ttl, Asker::Task)
    }

    /// Gives up one of [several](crate::Locker::lock_all) resources, and keeps the others. Returns at once, as a drop does.
    ///
    /// # Errors
    ///
    /// [`InvalidRequest::NotOneOfSeveral`] if the lock is on no other, or not on this one.
    pub fn release_one(&mut self, resource: impl AsRef<[u8]>) -> Result<(), InvalidRequest> {
        let resource = resource.as_ref();
        let left = self.kind.others(self.names(), resource);
        self.left = Some(Held::elsewhere(&left.ok_or(InvalidRequest::NotOneOfSeveral)?));
        let &mut Self { lease, token, at_least, .. } = self;
        let resource = resource.into();
        self.handle.send(Message::ReleaseOne { lease, resource, token, at_least });
        Ok(())
    }

    fn begin_downgrade(&mut self, ttl: Duration, by: Asker) -> Result<Extend, ExtendError> {
        if !self.kind.can_be_shared() {
            return Err(ExtendError::InvalidRequest(InvalidRequest::NotShared));
        }
        self.kind = Kind::Shared;
        Ok(self.begin_extension(ttl, true, by))
    }
}
