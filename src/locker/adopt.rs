
use super::{Locker, acquire::Acquire, guard::LockGuard, release::Release};
use crate::{
    error::{AcquireError, ReleaseError},
    lock_request::LockRequest,
    service::{Asker, Held, Message, Promise},
    telemetry::Step,
    types::{token::Token, ttl::Ttl},
};

impl LockRequest<'_, Locker> {
    /// Takes over a lock that another process acquired and [detached](LockGuard::into_token).
    ///
    /// If the lock with this `token` is still held, its TTL is reset to this request's TTL in one
    /// round trip, and an ordinary guard is returned.
    ///
    /// Only the token has to match; the processes may have different
    /// [labels](crate::Builder::label). The request must be for the same kind of lock, and the
    /// previous holder must have given up its guard. The [fencing token](crate::FencingToken) is
    /// not recovered, so pass it on separately.
    ///
    /// A permit takes a second round trip if the semaphore has other holders. Give the semaphore's
    /// true number of permits: with a lower one, adoption succeeds only if some node lists all of
    /// the holders.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::NotHeld`] if the token does not hold the lock on a quorum of nodes.
    /// - [`AcquireError::NoQuorum`] if too few nodes replied.
    /// - [`AcquireError::Expired`] if the quorum came too late to leave enough validity.
    /// - [`AcquireError::InvalidRequest`] if the request is invalid. Nothing is sent.
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// A failed adoption releases nothing and can be retried. Nodes that held the lock may already
    /// have applied the new TTL.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout.
    #[doc(alias("from_token", "attach"))]
    pub fn adopt(self, token: &Token) -> Result<LockGuard, AcquireError> {
        self.begin_adoption(token, Asker::Thread).wait()
    }

    /// Starts taking over the lock with this `token`, and returns a future for its guard.
    ///
    /// This is the async version of [`adopt`](Self::adopt).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not release the lock, which can still be adopted with the same
    /// token. The new TTL may already have been applied.
    pub fn adopt_async(self, token: &Token) -> Acquire {
        self.begin_adoption(token, Asker::Task)
    }

    /// Releases the lock with this `token` on every node, even if another process acquired it.
    ///
    /// Only the request's resources and lock kind matter; options such as the TTL are ignored. A
    /// [shared](Self::shared) request releases whatever the token holds on the resource, including
    /// a permit. A multi-resource request releases all of its resources.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`LockGuard::release`].
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout.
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

    /// Starts releasing the lock with this `token`, and returns a future for the result.
    ///
    /// This is the async version of [`release`](Self::release).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel the release.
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
