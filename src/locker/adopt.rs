//! Locks that another process took, and whose token it has given away: taken over, or released.

use super::{Locker, acquire::Acquire, guard::LockGuard, release::Release};
use crate::{
    error::{AcquireError, ReleaseError},
    lock_request::LockRequest,
    service::{Asker, Held, Message, Promise},
    telemetry::Step,
    types::{token::Token, ttl::Ttl},
};

impl LockRequest<'_, Locker> {
    /// Takes over the lock with this token, which another process took and [left](LockGuard::into_token), in one round trip:
    /// where it is still held, it is from now on for this request's ttl. The guard is like any other.
    ///
    /// Only the token is needed, whatever [label](crate::Builder::label) either process has. The
    /// request must be for the same kind of lock, and the previous holder must have given up its
    /// guard. The [fencing token](crate::FencingToken) is not recovered, so pass it on separately.
    ///
    /// A permit takes a second round trip if the semaphore has other holders. Give the semaphore's
    /// true number of permits: with a lower one, adoption succeeds only if some node lists all of
    /// the holders.
    ///
    /// # Errors
    ///
    /// [`NotHeld`](AcquireError::NotHeld) if a quorum does not have it (any more), [`NoQuorum`](AcquireError::NoQuorum) and
    /// [`Expired`](AcquireError::Expired), each with what every node said, and
    /// [`InvalidRequest`](AcquireError::InvalidRequest) before anything was sent. Nothing is released then: it can be tried
    /// again. Nodes that had the lock may have it for the new ttl.
    ///
    /// # Blocking
    ///
    /// For one round trip to the fastest quorum, at most for the node timeout.
    pub fn adopt(self, token: &Token) -> Result<LockGuard, AcquireError> {
        self.begin_adoption(token, Asker::Thread).wait()
    }

    /// As [`adopt`](Self::adopt), as a future.
    ///
    /// # Cancel safety
    ///
    /// Dropping it leaves the lock with its token, for what it was extended by at the most.
    pub fn adopt_async(self, token: &Token) -> Acquire {
        self.begin_adoption(token, Asker::Task)
    }

    /// Releases the lock with this token, whoever took it, on every node. Of the request nothing else counts but for what it is: one
    /// that is [shared](Self::shared) releases whatever the token has there, also a permit, and one for several resources all of
    /// them.
    ///
    /// # Errors
    ///
    /// As [`LockGuard::release`].
    ///
    /// # Blocking
    ///
    /// For one round trip to the fastest quorum, at most for the node timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Locker, ReleaseError};
    ///
    /// let locker = Locker::connect(urls)?;
    /// let token = locker.lock("import").try_acquire()?.into_token();
    /// locker.lock("import").release(&token)?;
    /// let again = locker.lock("import").release(&token);
    /// assert!(matches!(again, Err(ReleaseError::NotHeld(_))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn release(self, token: &Token) -> Result<(), ReleaseError> {
        self.begin_release(token, Asker::Thread).wait()
    }

    /// As [`release`](Self::release), as a future.
    ///
    /// # Cancel safety
    ///
    /// Dropping it takes nothing back: the lock is released all the same.
    pub fn release_async(self, token: &Token) -> Release {
        self.begin_release(token, Asker::Task)
    }

    fn begin_adoption(&self, token: &Token, by: Asker) -> Acquire {
        let handle = &self.locker.handle;
        Acquire::start(handle, self.adoption(handle.config(), token), by)
    }

    fn begin_release(&self, token: &Token, by: Asker) -> Release {
        let held = Held::elsewhere(self.resource.as_ref());
        let handle = &self.locker.handle;
        let kind = self.released_as();
        let step = Step::release(&handle.config().naming, kind.first(held.resource()));
        let message = Message::Release {
            lease: None,
            kind,
            names: held.clone(),
            token: *token,
            at_least: Ttl::NONE,
            answer: Some(Promise::to(&held)),
        };
        handle.ask(message, held.released(), by);
        Release::new(handle.clone(), held, step)
    }
}
