//! The guard for a lock held through a [`Locker`](crate::Locker).

mod reduced;

use std::{fmt, sync::Arc, time::Duration};

use super::{extend::Extend, lost::LostSignal, release::Release};
use crate::{
    driver::clock,
    error::{Attempt, ExtendError, InvalidRequest, LostReason, ReleaseError},
    redlock::{engine::Grant, util::ids::LeaseId, wire::kind::Kind},
    service::{Asker, Granted, Handle, Held, Message, Promise},
    telemetry::Step,
    types::{fencing::FencingToken, token::Token, ttl::Ttl},
};

/// A guard for a lock held through a [`Locker`](crate::Locker). Dropping it releases the lock.
///
/// The guard can be sent and shared between threads and tasks.
///
/// Dropping it either hands the lock to the next waiter on the same locker or queues the release.
/// The drop never panics and is safe during unwinding. It does not block, unless the guard is the
/// locker's [last handle](crate::Locker#shutdown). To find out whether the release succeeded, call
/// [`release`](Self::release) instead.
///
/// If the process is killed, the lock's keys remain until their TTL expires. To pass the lock to
/// another process without releasing it, use [`into_token`](Self::into_token).
///
/// # Limitations
///
/// [`is_valid`](Self::is_valid) only checks the local clock at the moment of the call. The lock can
/// expire unnoticed if the holder is paused after the check. A server can also lose the key early,
/// if its wall clock is set forward or it restarts. Use a [`FencingToken`] to protect a store from
/// stale holders.
#[doc(alias = "Lease")]
#[must_use = "if unused the lock is released immediately"]
#[clippy::has_significant_drop]
pub struct LockGuard {
    handle: Arc<Handle>,
    lease: LeaseId,
    kind: Kind,
    slot: Option<usize>,
    /// The resources that are still locked after `release_one`. Only its list of names is used.
    /// `None` if no resource has been released separately.
    left: Option<Arc<Held>>,
    token: Token,
    fencing_token: Option<FencingToken>,
    attempt: Attempt,
    held: Arc<Held>,
    at_least: Ttl,
    released: bool,
}

impl LockGuard {
    pub(super) fn new(handle: Arc<Handle>, granted: Granted) -> Self {
        let Granted { grant, held } = granted;
        let Grant { lease, kind, slot, token, fencing_token, attempt, .. } = grant;
        let (left, at_least, released) = (None, Ttl::NONE, false);
        Self {
            handle,
            lease,
            kind,
            slot,
            left,
            token,
            fencing_token,
            attempt,
            held,
            at_least,
            released,
        }
    }

    /// Returns how much longer the lock can be relied on.
    ///
    /// The validity is `ttl - elapsed - drift`, or zero if the lock has expired or been lost. Each
    /// call computes it from the local clock, without contacting the nodes.
    #[doc(alias = "remaining")]
    pub fn validity(&self) -> Duration {
        self.held.validity()
    }

    /// Returns `true` if the lock has any [`validity`](Self::validity) left at this moment.
    #[doc(alias("is_held", "is_locked"))]
    pub fn is_valid(&self) -> bool {
        !self.validity().is_zero()
    }

    /// Returns a signal that fires when the lock is lost.
    pub fn lost_signal(&self) -> LostSignal {
        LostSignal::new(self.held.clone())
    }

    /// Resets the lock to expire `ttl` from now, and returns the new validity.
    ///
    /// The TTL replaces the remaining time, so a short `ttl` can shorten the lock. Extensions of
    /// one lock run one at a time, including those made by [`KeepAlive`](crate::KeepAlive). If the
    /// lock is kept alive, later automatic extensions use this TTL.
    ///
    /// An extension does not revive a lock, because another client may have held it in the
    /// meantime. Only nodes that still hold the lock count, and nothing is sent once the validity
    /// has ended.
    ///
    /// # Errors
    ///
    /// - [`ExtendError::NoQuorum`] if too few nodes replied. The lock keeps its validity, or the
    ///   shorter validity that `ttl` implies. The error reports how long you have to retry.
    /// - [`ExtendError::Lost`] or [`ExtendError::Expired`] if the lock is no longer held.
    /// - [`ExtendError::InvalidRequest`] if `ttl` is out of range.
    /// - [`ExtendError::Closed`] if the locker is closed.
    ///
    /// A failed extension never releases the lock.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout or the
    /// remaining validity.
    #[doc(alias("renew", "refresh"))]
    pub fn extend(&self, ttl: Duration) -> Result<Duration, ExtendError> {
        self.begin_extension(ttl, false, Asker::Thread).wait()
    }

    /// Starts extending the lock, and returns a future for the new validity.
    ///
    /// This is the async version of [`extend`](Self::extend).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel the extension, which may still take effect.
    pub fn extend_async(&self, ttl: Duration) -> Extend {
        self.begin_extension(ttl, false, Asker::Task)
    }

    /// Returns the time since the last successful extension, or `None` if there has been none.
    ///
    /// Extensions by [`KeepAlive`](crate::KeepAlive) count too. This does not contact the nodes.
    pub fn extended_ago(&self) -> Option<Duration> {
        self.held.extensions().granted_at.map(|at| clock::now().since(at))
    }

    /// Returns the nodes' votes on the latest extension, if that extension failed.
    ///
    /// The record remains available after the lock is lost. This does not contact the nodes.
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
    /// let guard = locker.lock("report").keep_alive(KeepAlive::default()).try_acquire()?;
    /// // For a health check: extended each third of the ttl, and valid for another two.
    /// assert!(guard.extended_ago().is_none_or(|ago| ago < Duration::from_secs(5)));
    /// if let Some(attempt) = guard.failed_extension() {
    ///     eprintln!("valid for another {:?}: {attempt}", guard.validity());
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn failed_extension(&self) -> Option<Attempt> {
        self.held.extensions().failed.map(|attempt| *attempt)
    }

    /// Keeps the resource locked until `hold` after its acquisition, even if the guard is released
    /// or dropped earlier.
    ///
    /// Use this for a scheduled job that must run once per tick on machines whose clocks differ.
    ///
    /// Releasing the guard then leaves the keys to expire at that time. The release does not wait
    /// for the expiry, and the process may exit. This method does not extend the lock while it is
    /// held, and has no effect on a lock that was lost. Closing the locker while the guard is alive
    /// frees the lock immediately.
    ///
    /// Each call replaces the previous value. Pass zero to cancel the minimum, for example so that
    /// another client can retry a failed job.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest::AtLeast`] if `hold` exceeds 24 hours or
    /// [`Builder::ttl_max`](crate::Builder::ttl_max).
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
    /// let mut guard = locker.lock("report").try_acquire()?;
    /// guard.at_least(Duration::from_secs(30))?;
    /// drop(guard);
    /// assert!(locker.lock("report").try_acquire().unwrap_err().is_contended());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("min_hold", "lock_at_least_for"))]
    pub fn at_least(&mut self, hold: Duration) -> Result<(), InvalidRequest> {
        self.at_least = self.handle.config().parse_at_least(hold)?;
        Ok(())
    }

    /// Releases the lock and waits for a quorum to confirm it.
    ///
    /// To wait for the remaining nodes too, call [`Locker::flush`](crate::Locker::flush). The
    /// release is sent even if the lock has expired. This is safe, because it only deletes keys
    /// that still contain this guard's token.
    ///
    /// If another request on the same locker is waiting, the lock may be handed to it directly.
    /// This method then returns `Ok` immediately. See
    /// [`Builder::hand_overs`](crate::Builder::hand_overs).
    ///
    /// # Errors
    ///
    /// - [`ReleaseError::NotHeld`] if the lock had already expired or been deleted.
    /// - [`ReleaseError::NoQuorum`] if too few nodes replied. Queued releases are still sent, and
    ///   any keys that they do not reach expire with their TTL.
    /// - [`ReleaseError::Closed`] if the locker is closed.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout.
    #[doc(alias = "unlock")]
    pub fn release(self) -> Result<(), ReleaseError> {
        self.begin_release(Asker::Thread).wait()
    }

    /// Starts releasing the lock, and returns a future for the result.
    ///
    /// This is the async version of [`release`](Self::release).
    ///
    /// # Cancel safety
    ///
    /// The release is sent even if the future is dropped or never polled.
    pub fn release_async(self) -> Release {
        self.begin_release(Asker::Task)
    }

    /// Detaches the guard without releasing the lock, and returns the lock's token.
    ///
    /// Another process can use the token to [adopt](crate::LockRequest::adopt) the lock. This
    /// locker stops keeping the lock alive, so the lock expires with its TTL unless it is adopted.
    ///
    /// This method returns immediately, and commands already in flight still take effect. A slow
    /// node can still grant the lock, and a pending extension can still set its TTL, even if that
    /// overwrites a longer TTL set by the adopter. [`Locker::flush`](crate::Locker::flush) waits
    /// for both kinds of command, and so does dropping the locker's last handle.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::{Locker, Token};
    ///
    /// let first = Locker::connect(&urls)?;
    /// let text = first.lock("import").ttl(Duration::from_secs(60)).try_acquire()?.into_token().to_string();
    ///
    /// // In another process, which was given the text:
    /// let token: Token = text.parse()?;
    /// let second = Locker::connect(&urls)?;
    /// let guard = second.lock("import").ttl(Duration::from_secs(60)).adopt(&token)?;
    /// assert!(guard.validity() > Duration::from_secs(50));
    /// guard.release()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("detach", "forget", "leak"))]
    pub fn into_token(mut self) -> Token {
        self.released = true;
        self.held.end(LostReason::Released);
        self.handle.send(Message::Leave { lease: self.lease });
        self.token
    }

    /// Returns the name of the locked resource.
    ///
    /// For a [multi-resource lock](crate::Locker::lock_all), this is the first name in sorted
    /// order.
    pub fn resource(&self) -> &[u8] {
        self.kind.first(self.names())
    }

    /// Returns the names of all resources that this guard holds.
    pub fn resources(&self) -> impl Iterator<Item = &[u8]> {
        self.kind.each(self.names())
    }

    /// Returns the random token that identifies this lock on the nodes.
    ///
    /// The value of each key is the token followed by the [label](crate::Builder::label). If the
    /// lock is [handed over](crate::Builder::hand_overs) within a locker, consecutive guards have
    /// the same token.
    pub fn token(&self) -> &Token {
        &self.token
    }

    /// Returns the zero-based slot number if the lock came from
    /// [`Locker::slots`](crate::Locker::slots), and `None` otherwise.
    pub fn slot(&self) -> Option<usize> {
        self.slot
    }

    /// Returns the lock's fencing token, if the request enabled
    /// [fencing](crate::LockRequest::fencing).
    ///
    /// Extending the lock does not change the fencing token.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.fencing_token
    }

    /// Returns the votes and the duration of the attempt that acquired the lock.
    ///
    /// A node that had not replied when the quorum was reached appears as
    /// [`Vote::Pending`](crate::Vote::Pending).
    pub fn attempt(&self) -> &Attempt {
        &self.attempt
    }

    /// Returns the votes received so far for the acquisition and for the latest extension, if any.
    #[doc(hidden)]
    pub fn votes(&self) -> Option<(Attempt, Option<Attempt>)> {
        let (promise, answer) = Promise::new();
        self.handle.send(Message::Votes { lease: self.lease, answer: promise });
        answer.wait()
    }
}

impl LockGuard {
    fn begin_extension(&self, ttl: Duration, shares: bool, by: Asker) -> Extend {
        let (promise, answer) = Promise::new();
        let config = self.handle.config();
        let step = Step::extend(&config.naming, self.resource());
        match config.parse_ttl(ttl) {
            Ok(ttl) => {
                let node_timeout = config.node_timeout_for(ttl.duration());
                let lease = self.lease;
                let message = Message::Extend { lease, ttl, node_timeout, shares, answer: promise };
                self.handle.ask(message, &answer, by);
            }
            Err(invalid) => promise.complete(Err(ExtendError::InvalidRequest(invalid))),
        }
        Extend::new(self.held.clone(), answer, step)
    }

    fn begin_release(mut self, by: Asker) -> Release {
        let step = Step::release(&self.handle.config().naming, self.resource());
        let message = self.let_go(true);
        self.handle.ask(message, self.held.released(), by);
        Release::new(self.handle.clone(), self.held.clone(), step)
    }

    /// Returns the name of the locked resource, or the encoded list of names if there are several.
    fn names(&self) -> &[u8] {
        self.left.as_ref().unwrap_or(&self.held).resource()
    }

    /// Marks the lock as released, which fires its lost signal, and returns the message that
    /// releases it on the nodes. If `is_awaited` is `true`, the message requests a result.
    fn let_go(&mut self, is_awaited: bool) -> Message {
        self.released = true;
        self.held.end(LostReason::Released);
        let (lease, answer) = (Some(self.lease), is_awaited.then(|| Promise::to(&self.held)));
        let names = self.left.take().unwrap_or_else(|| self.held.clone());
        let &mut Self { kind, token, at_least, .. } = self;
        Message::Release { lease, kind, names, token, at_least, answer }
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        if !self.released && !self.handle.is_foreign() {
            let _step = Step::release(&self.handle.config().naming, self.resource());
            let message = self.let_go(false);
            self.handle.send(message);
        }
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("token", &self.token)
            .field("fencing_token", &self.fencing_token)
            .field("validity", &self.validity())
            .field("attempt", &self.attempt)
            .finish()
    }
}
