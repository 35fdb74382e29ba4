
use std::time::Duration;

use super::LockGuard;
use crate::{
    error::{ExtendError, InvalidRequest},
    locker::extend::Extend,
    redlock::wire::kind::Kind,
    service::{Asker, Held, Message},
};

impl LockGuard {
    /// Converts an exclusive lock into a [shared](crate::LockRequest::shared) lock that expires
    /// `ttl` from now, and returns the new validity.
    ///
    /// Other readers can then acquire the lock, and no writer can acquire it in between. There is
    /// no matching upgrade, because two readers that both waited to upgrade would deadlock. To
    /// write again, release the lock and request a new one.
    ///
    /// After this call, treat the guard as a read lock even if the nodes did not confirm the
    /// downgrade. The guard keeps the writer's fencing token, which is lower than those of all
    /// later readers.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`extend`](Self::extend), and [`InvalidRequest::NotShared`] for a
    /// permit or a multi-resource lock. If the ACL user lacks the permissions for shared locks,
    /// [`ExtendError::NoQuorum`] names them and the lock stays exclusive.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip, like [`extend`](Self::extend).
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

    /// Starts converting an exclusive lock into a shared lock, and returns a future for the new
    /// validity.
    ///
    /// This is the async version of [`downgrade`](Self::downgrade).
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest::NotShared`] immediately for a permit or a multi-resource lock. The
    /// future yields all other errors.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel the downgrade. Treat the guard as a read lock.
    pub fn downgrade_async(&mut self, ttl: Duration) -> Result<Extend, ExtendError> {
        self.begin_downgrade(ttl, Asker::Task)
    }

    /// Releases one resource of a [multi-resource lock](crate::Locker::lock_all) and keeps the
    /// others.
    ///
    /// This method does not wait for the nodes to reply.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest::NotOneOfSeveral`] if `resource` is not part of the lock, or is its
    /// only remaining resource.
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
