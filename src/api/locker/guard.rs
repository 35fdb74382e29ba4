//! The guard for a lock held through a [`Locker`](crate::Locker).

use std::{fmt, future::Future, mem, sync::Arc, time::Duration};

use super::{
    futures::{Extend, Release},
    lost::LostSignal,
    wanted::WantedSignal,
};
use crate::{
    api::request::GuardState,
    callbacks,
    error::{Attempt, ExtendError, InvalidRequest, LostReason, ReleaseError},
    io::{
        driver::clock,
        service::{self, CallerKind, Granted, Handle, Held, Message, MinHoldResult, Promise},
    },
    redlock::kind::LockKind,
    telemetry::OperationSpan,
    types::{FencingToken, Token, Ttl},
};

/// A guard for a lock held through a [`Locker`](crate::Locker). Dropping it releases the lock.
///
/// The locker [extends](crate::KeepAlive) the lock for as long as the guard exists. If the lock is
/// lost or cannot be extended, its [signal](Self::lost_signal) tells the work to stop. The guard then
/// keeps others out until it is dropped or its last validity ends, so drop it once the work has
/// stopped. [`run`](Self::run) and [`run_blocking`](Self::run_blocking) do all of that.
///
/// The guard can be sent and shared between threads and tasks.
///
/// Dropping it either hands the lock to the next waiter on the same locker or queues the release.
/// The drop never panics and is safe during unwinding. It does not block, unless the guard is the
/// last reference to the locker, which then [shuts down](crate::Locker#shutdown). To find out
/// whether the release succeeded, call [`release`](Self::release) instead.
///
/// If the process is killed, the lock's keys remain until their TTL expires. To pass the lock to
/// another process without releasing it, use [`into_token`](Self::into_token).
///
/// # Limitations
///
/// [`is_valid`](Self::is_valid) only checks the local clock at the moment of the call. The lock can
/// expire unnoticed if the holder is paused after the check, or a server's wall clock is set
/// forward. Use a [`FencingToken`] to protect a store from stale holders.
#[doc(alias = "Lease")]
#[must_use = "if unused the lock is released immediately"]
#[clippy::has_significant_drop]
pub struct LockGuard {
    handle: Arc<Handle>,
    state: GuardState,
    /// The names of the resources that are still locked after `release_one`, or `None` if no
    /// resource has been released separately. Only the names in this value are used.
    remaining: Option<Arc<Held>>,
    held: Arc<Held>,
}

impl LockGuard {
    /// Creates the guard for a grant. If the event loop has already given up the lock, the guard is
    /// invalid and releases nothing.
    pub(super) fn new(handle: Arc<Handle>, granted: Granted) -> Self {
        let Granted { grant, held } = granted;
        let mut state = GuardState::new(grant);
        if !held.take() {
            state.released = true;
            held.end(LostReason::Expired);
        }
        Self { handle, state, remaining: None, held }
    }

    /// Returns how much longer the lock can be relied on.
    ///
    /// The validity is `ttl - elapsed - drift`, or zero if the lock has expired or been lost, and
    /// in a forked child. Each call computes it from the local clock, without contacting the nodes.
    #[doc(alias = "remaining")]
    pub fn validity(&self) -> Duration {
        if self.held.is_inherited() { Duration::ZERO } else { self.held.validity() }
    }

    /// Returns `true` if the lock has any [`validity`](Self::validity) left at this moment.
    #[doc(alias("is_held", "is_locked"))]
    pub fn is_valid(&self) -> bool {
        !self.validity().is_zero()
    }

    /// Returns a signal that fires when the lock is lost or about to end.
    pub fn lost_signal(&self) -> LostSignal {
        LostSignal::new(self.held.clone())
    }

    pub(crate) fn held(&self) -> &Arc<Held> {
        &self.held
    }

    /// Starts to watch for the [deletion](crate::manual::lock_types#losing-a-lock) of the lock now.
    /// Every lock is otherwise watched once it has been held for 0.1 s.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(1)?;
    /// # let locker = quorlock::Locker::connect(servers.patient_urls())?;
    /// use quorlock::LostReason;
    ///
    /// let guard = locker.lock("index").acquire()?;
    /// guard.watch_deletion();
    ///
    /// servers[0].command(&["FLUSHALL"])?;
    /// assert_eq!(guard.lost_signal().wait(), LostReason::Refused);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn watch_deletion(&self) {
        self.handle.send(Message::WatchDeletion { lease: self.state.lease });
    }

    /// Returns a call of [`watch_deletion`](Self::watch_deletion) that does not borrow the guard.
    pub(crate) fn deferred_watch(&self) -> impl FnOnce() + use<> {
        let handle = self.handle.clone();
        let lease = self.state.lease;
        move || handle.send(Message::WatchDeletion { lease })
    }

    /// Starts to watch the lock, and returns a signal that fires when another request waits for it.
    ///
    /// A long job can use the signal to yield early. It covers the waiters of this locker and those
    /// in the [wait queue](crate::Builder::wait_queue), but not tries or other libraries. A waiter
    /// that is already there is reported one round trip after the first call. The signal also fires
    /// when the locker begins to [close](crate::Locker::close).
    ///
    /// Each watching guard sends every node three commands per resource. It repeats them after each
    /// change of the lock, at most 100 times a second. Any holder's acquire, extension or release
    /// is such a change, so watching is expensive for a lock with many readers or permits. A guard
    /// reads a node that cannot [notify](crate::Builder::tracking) four times a second.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let one = Locker::connect(&urls)?;
    /// let other = Locker::connect(&urls)?;
    /// let guard = one.lock("index").acquire()?;
    /// let waiter = std::thread::spawn(move || other.lock("index").acquire().is_ok());
    ///
    /// let wanted = guard.wanted();
    /// while guard.is_valid() && !wanted.is_wanted() {
    ///     // Do one batch of the work.
    /// }
    /// drop(guard);
    /// assert!(waiter.join().unwrap());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wanted(&self) -> WantedSignal {
        if self.held.begin_watch() {
            self.handle.send(Message::Watch { lease: self.state.lease });
        }
        WantedSignal::new(self.held.clone())
    }

    /// Resets the lock to expire `ttl` from now, and returns the new validity.
    ///
    /// The TTL replaces the remaining time, so a short `ttl` can shorten the lock. Extensions of
    /// one lock run one at a time, including those made by [`KeepAlive`](crate::KeepAlive). If the
    /// lock is kept alive and this extension succeeds, later automatic extensions use this TTL.
    ///
    /// An extension does not revive a lock, because another client may have held it in the
    /// meantime. Only nodes that still hold the lock count towards the quorum, and nothing is sent
    /// once the validity has ended.
    ///
    /// # Errors
    ///
    /// - [`ExtendError::NoQuorum`] if too few nodes confirmed the extension. The lock keeps its
    ///   validity, or the shorter validity that `ttl` implies. The error reports how long you have
    ///   to retry.
    /// - [`ExtendError::Lost`] or [`ExtendError::Expired`] if the lock is no longer held.
    /// - [`ExtendError::InvalidRequest`] if `ttl` is out of range.
    /// - [`ExtendError::Closed`] if the locker is closed.
    ///
    /// A failed extension never releases the lock.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout or the
    /// remaining validity. The extension first waits for any earlier extension of this lock, and
    /// for any backlog of unanswered commands to shrink. Shortening the lock takes a second round
    /// trip, with its own node timeout. If that fails, the nodes keep the longer TTL until the
    /// release.
    #[doc(alias("renew", "refresh"))]
    pub fn extend(&self, ttl: Duration) -> Result<Duration, ExtendError> {
        self.begin_extension(ttl, false, CallerKind::Blocking).wait()
    }

    /// Starts extending the lock, and returns a future for the new validity.
    ///
    /// This is the async version of [`extend`](Self::extend).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel the extension, which may still take effect.
    pub fn extend_async(&self, ttl: Duration) -> Extend {
        self.begin_extension(ttl, false, CallerKind::Task)
    }

    /// Returns the time since the last successful extension, or `None` if there has been none.
    ///
    /// Automatic extensions by [`KeepAlive`](crate::KeepAlive) are included. This method does not
    /// contact the nodes.
    pub fn extended_ago(&self) -> Option<Duration> {
        self.held.extensions().granted_at.map(|at| clock::now().since(at))
    }

    /// Returns the nodes' votes on the latest failed extension. Returns `None` if there is no such
    /// record, or if a later extension has succeeded.
    ///
    /// An extension that fails with [`ExtendError::Expired`] records no votes. The record remains
    /// available after the lock is lost. This does not contact the nodes.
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
    /// let guard = locker.lock("report").try_acquire()?;
    /// // A health check. Keep-alive extends the lock at least three times per TTL.
    /// assert!(guard.extended_ago().is_none_or(|ago| ago < Duration::from_secs(8)));
    /// if let Some(attempt) = guard.failed_extension() {
    ///     eprintln!("valid for another {:?}: {attempt}", guard.validity());
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn failed_extension(&self) -> Option<Attempt> {
        self.held.extensions().failed.map(|attempt| *attempt)
    }

    /// Keeps the resource locked for at least `hold`, measured from the acquisition, even if the
    /// guard is released or dropped earlier.
    ///
    /// Use this for a scheduled job that must run once per tick on machines whose clocks differ.
    ///
    /// The call makes the keys last until the end of `hold`, so the minimum also applies if the
    /// process exits or crashes without a release. An early release sets the keys to expire then
    /// instead of deleting them, and does not wait for that. This method does not extend the guard's
    /// validity, and has no effect on a lock that was lost. [`into_token`](Self::into_token) discards
    /// the minimum, and so does a [`run`](Self::run) that has to cancel its work.
    ///
    /// If this locker has two guards with the same token, the first release ends both. Without a
    /// minimum, it deletes the keys. Otherwise the longer minimum applies once both guards are
    /// released. After a release by token, the minimum applies to the resources that are left.
    ///
    /// If a node restarts later, this locker [quarantines](crate::RestartGuard) it until the hold
    /// ends, but only for this resource or group of slots. Without
    /// [`ttl_max`](crate::Builder::ttl_max), up to 24 h of `hold` also count as a TTL of that
    /// resource. A locker keeps track of 16,384 resources. If more are held this way at once, it
    /// can forget the holds that end first.
    ///
    /// Each call replaces the previous value. Pass zero to cancel the minimum, for example so that
    /// another client can retry a failed job.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest::AtLeast`] if `hold` exceeds 31 days. It is no error if the nodes do
    /// not reply, because later extensions and the release send the minimum again.
    ///
    /// # Blocking
    ///
    /// Blocks until the locker has sent the minimum, which typically takes microseconds. It waits for
    /// no reply, so it suits async code. [`Locker::flush`](crate::Locker::flush) waits for the nodes.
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
        let min_hold = self.handle.config().parse_at_least(hold)?;
        self.write_min_hold(min_hold);
        Ok(())
    }

    /// Sets the minimum hold for a release that follows at once, and so sends it anyway.
    #[cfg(feature = "cli")]
    pub(crate) fn at_least_on_release(&mut self, hold: Duration) -> Result<(), InvalidRequest> {
        self.state.min_hold = self.handle.config().parse_at_least(hold)?;
        Ok(())
    }

    /// Releases the lock and waits for a quorum to confirm it.
    ///
    /// To wait for the remaining nodes too, call [`Locker::flush`](crate::Locker::flush). The
    /// release is sent even if the lock has expired. This is safe, because it only deletes keys
    /// that still contain this guard's token.
    ///
    /// If another request on the same locker is waiting, the lock may be
    /// [handed](crate::Builder::hand_overs) to it directly.
    /// This method then returns `Ok` immediately, as it does if the lock stays in the
    /// [lease cache](crate::Builder::lease_cache).
    ///
    /// # Errors
    ///
    /// - [`ReleaseError::NotHeld`] if the key had already expired or been deleted on a quorum of
    ///   nodes.
    /// - [`ReleaseError::NoQuorum`] if too few nodes confirmed the release. Queued releases are
    ///   still sent, and any keys that they do not reach expire with their TTL.
    /// - [`ReleaseError::Closed`] if the locker's event loop has failed, or in a forked child.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout. If the nodes
    /// have a backlog of unanswered commands, the release is first queued until that backlog
    /// shrinks.
    #[doc(alias = "unlock")]
    pub fn release(self) -> Result<(), ReleaseError> {
        self.begin_release(CallerKind::Blocking).wait()
    }

    /// Starts releasing the lock, and returns a future for the result.
    ///
    /// This is the async version of [`release`](Self::release).
    ///
    /// # Cancel safety
    ///
    /// The release is sent even if the future is dropped or never polled.
    pub fn release_async(self) -> Release {
        self.begin_release(CallerKind::Task)
    }

    /// Consumes the guard without releasing the lock, and returns the lock token.
    ///
    /// Another process can use the token to take over the lock with
    /// [`adopt`](crate::LockRequest::adopt). This locker stops keeping the lock alive, so the lock
    /// expires with its TTL unless it is adopted.
    ///
    /// The token can be adopted at once, because no command in flight can shorten the new holder's
    /// lock. A slow node can still grant the lock, and keeps it for its TTL if the new holder has
    /// already released it. [`Locker::flush`](crate::Locker::flush) waits for such a grant, and so
    /// does dropping the last reference to the locker.
    ///
    /// If you have just shortened the lock, call `flush` first. A slow minority of the nodes
    /// otherwise keeps the longer TTL.
    ///
    /// If this guard has learned that the nodes [lost](LostReason::Refused) the lock, this releases
    /// the keys that were written back and returns [`Token::NONE`]. Any other token may belong to
    /// a lost lock too, which only the adoption shows.
    ///
    /// # Blocking
    ///
    /// Blocks only for a reader that [shares an entry](crate::manual::lock_types#many-readers),
    /// which needs one round trip to get an entry that outlasts this process. It gives up on silent
    /// nodes after about a second or the node timeout, whichever is longer, and does not wait
    /// inside a waker or a tracing subscriber. The locker then writes the entry in the background.
    /// Discarding a [minimum hold](Self::at_least) that outlasts the validity takes a round trip too.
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
    /// let guard = first.lock("import").ttl(Duration::from_secs(60)).try_acquire()?;
    /// let text = guard.into_token().to_string();
    ///
    /// // In another process, which has received `text`:
    /// let token: Token = text.parse()?;
    /// let second = Locker::connect(&urls)?;
    /// let guard = second.lock("import").ttl(Duration::from_secs(60)).adopt(&token)?;
    /// assert!(guard.validity() > Duration::from_secs(50));
    /// guard.release()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("detach", "forget", "leak"))]
    pub fn into_token(mut self) -> Token {
        // No adopter could take over the keys that were written back, so they are released.
        if matches!(self.held.news().end, Some(LostReason::Forced | LostReason::Refused)) {
            return Token::NONE;
        }
        // Only the lock's holder can lower its expiry, so that must be done before it detaches.
        if let Some(result) = self.write_min_hold(None) {
            result.wait();
        }
        if self.state.is_member && !callbacks::is_running() {
            self.separate();
        } else {
            self.reveal_token();
        }
        self.state.released = true;
        self.held.end(LostReason::Released);
        self.handle.send(Message::Detach { lease: self.state.lease });
        self.state.token
    }

    /// Returns the name of the locked resource.
    ///
    /// For a [multi-resource lock](crate::Locker::lock_all), this is the first name in sorted
    /// order.
    pub fn resource(&self) -> &[u8] {
        self.state.kind.first(self.names())
    }

    /// Returns the names of all resources that this guard holds.
    pub fn resources(&self) -> impl Iterator<Item = &[u8]> {
        self.state.kind.split(self.names())
    }

    /// Returns the random token that identifies this lock on the nodes.
    ///
    /// For an exclusive lock, the value of each key is the token followed by the
    /// [label](crate::Builder::label). To pass the lock to another process, use
    /// [`into_token`](Self::into_token).
    ///
    /// A copy of the token cannot affect a later guard. After this call, the lock is therefore
    /// neither [handed over](crate::Builder::hand_overs) nor [cached](crate::Builder::lease_cache),
    /// and the next request needs a round trip. The guard's `Debug` output identifies the lock in a
    /// log without that cost.
    ///
    /// A reader that [shares an entry](crate::manual::lock_types#many-readers) gets its own in the
    /// background, even beyond the limit of 100 entries. An adoption or release with the token
    /// waits a third of a second for that entry, and reports `NotHeld` if this locker has not
    /// reached the nodes by then. Retry that call, or set `hand_overs(0)`.
    ///
    /// If more than one reader in 16 calls this method or `into_token`, the locker stops sharing
    /// entries, and the limit of 100 applies to its readers.
    pub fn token(&self) -> &Token {
        self.reveal_token();
        &self.state.token
    }

    /// Returns the zero-based number of the lock that a [`Locker::slots`](crate::Locker::slots)
    /// request acquired, or `None` for any other kind of request.
    pub fn slot(&self) -> Option<usize> {
        self.state.slot.map(usize::from)
    }

    /// Returns the lock's fencing token, if the request enabled
    /// [fencing](crate::LockRequest::fencing).
    ///
    /// Extending the lock does not change the fencing token. An adopted lock has none.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.state.fencing_token
    }

    /// Returns the votes and the duration of the attempt that acquired the lock.
    ///
    /// A node that had not replied when the quorum was reached appears as
    /// [`Vote::Pending`](crate::Vote::Pending). If the lock was [handed
    /// over](crate::Builder::hand_overs), the votes are those on the original acquisition.
    pub fn attempt(&self) -> &Attempt {
        &self.state.attempt
    }

    /// Returns the votes received so far for the acquisition and for the latest extension, if any.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub fn votes(&self) -> Option<(Attempt, Option<Attempt>)> {
        let (promise, completion) = Promise::new();
        self.handle.send(Message::Votes { lease: self.state.lease, answer: promise });
        completion.wait()
    }

    /// Converts an exclusive lock into a [shared](crate::LockRequest::shared) lock that expires
    /// `ttl` from now, and returns the new validity.
    ///
    /// Other readers can then acquire the lock, and no writer can acquire it in between. There is
    /// no matching upgrade, because two readers that both waited to upgrade would deadlock. To
    /// write again, release the lock, acquire it exclusively and read again. If all writers use
    /// fencing and the new token is the reader's plus one, no writer came in between.
    ///
    /// After this call, treat the guard as a read lock even if the nodes did not confirm the
    /// downgrade. The guard keeps the writer's fencing token, which is lower than those of all
    /// later readers.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`extend`](Self::extend), and [`InvalidRequest::NotShared`] for a
    /// semaphore permit or a multi-resource lock. If the ACL user lacks the permissions for shared
    /// locks, [`ExtendError::NoQuorum`] names the missing permissions and the lock stays exclusive.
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
        self.state.downgrade()?;
        self.begin_extension(ttl, true, CallerKind::Blocking).wait()
    }

    /// Starts converting an exclusive lock into a shared lock, and returns a future for the new
    /// validity.
    ///
    /// This is the async version of [`downgrade`](Self::downgrade).
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest::NotShared`] immediately for a semaphore permit or a multi-resource
    /// lock. The future yields all other errors.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel the downgrade. Treat the guard as a read lock.
    pub fn downgrade_async(&mut self, ttl: Duration) -> Result<Extend, ExtendError> {
        self.state.downgrade()?;
        Ok(self.begin_extension(ttl, true, CallerKind::Task))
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
        let remaining = self.state.kind.remove_resource(self.names(), resource);
        self.remaining = Some(Held::untracked(&remaining.ok_or(InvalidRequest::NotOneOfSeveral)?));
        let GuardState { lease, token, min_hold, .. } = self.state;
        let resource = resource.into();
        self.handle.send(Message::ReleaseOne { lease, resource, token, min_hold });
        Ok(())
    }

    /// Runs `work` while the lock is held, and then releases the lock.
    ///
    /// This method waits for the release, but one that the nodes do not confirm is no error: the keys
    /// then expire.
    ///
    /// If the [`LostSignal`] fires first, `work` is cancelled and this method returns at once. A step
    /// that the work has already sent, such as a query, goes on. The locker therefore keeps the key
    /// for the [stop time](crate::manual::lock_types#time-to-stop), and releases it then.
    ///
    /// # Errors
    ///
    /// Returns the [`LostReason`] if the signal fires before the work finishes, or if the release
    /// finds the lock gone. The `work` future is dropped, possibly after it has done part of its job. If it
    /// has finished, its output is dropped. Use [fencing](crate::LockRequest::fencing) to reject
    /// such late writes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `work` or its output, and then releases the lock at once.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect_async(urls).await?;
    /// let pages = locker.lock("report").await?.run(async { 6 * 7 }).await?;
    /// assert_eq!(pages, 42);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("with_lock", "using"))]
    pub fn run<T>(
        self,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, LostReason>> {
        // An `async fn` that is never polled would drop the guard before the work.
        let in_drop_order = (work, self);
        async move {
            let (work, guard) = { in_drop_order };
            let output = guard.lost_signal().run(work).await?;
            confirm(output, &guard.release_async().await)
        }
    }

    /// Calls `work` while the lock is held, and then releases the lock.
    ///
    /// This is the blocking version of [`run`](Self::run). A closure cannot be cancelled, so `work`
    /// must check the [`LostSignal`] that it receives and stop once that fires. Even a lost lock keeps
    /// others out until `work` returns, unless it is a fixed lease or was released by force.
    ///
    /// The signal can fire while the lock is still valid, and work that returns in that time keeps its
    /// result. If the work can stop halfway, let its return value say so.
    ///
    /// # Errors
    ///
    /// Returns the [`LostReason`] if the lock ends before `work` returns, or if the release finds it
    /// gone. The closure's return value is then dropped.
    ///
    /// # Blocking
    ///
    /// Blocks until `work` returns, and then like [`release`](Self::release).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
    /// let guard = locker.lock("report").acquire()?;
    /// let pages = guard.run_blocking(|lost| (0..42).take_while(|_| !lost.is_lost()).count())?;
    /// assert_eq!(pages, 42);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn run_blocking<T>(self, work: impl FnOnce(LostSignal) -> T) -> Result<T, LostReason> {
        let output = self.attend(|| work(self.lost_signal()));
        let end = self.held.news().end;
        let released = self.release();
        match end {
            Some(reason) => Err(reason),
            None => confirm(output, &released),
        }
    }

    /// Calls `work`, and keeps others out until it ends, even if the lock is lost.
    pub(crate) fn attend<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Ends the attendance, also after a panic. A term's guard can outlive its work.
        struct Attendance<'a>(&'a Held);

        impl Drop for Attendance<'_> {
            fn drop(&mut self) {
                self.0.set_attended(false);
            }
        }

        if self.held.is_inherited() {
            return work();
        }
        let _attendance = Attendance(&self.held);
        if self.held.set_attended(true) {
            self.handle.send(Message::Attend { lease: self.state.lease });
        }
        work()
    }

    /// Replaces the minimum hold, and sends it to the nodes. Returns their result, if the caller may
    /// wait for one.
    fn write_min_hold(&mut self, min_hold: Option<Ttl>) -> Option<MinHoldResult> {
        if mem::replace(&mut self.state.min_hold, min_hold) == min_hold {
            return None;
        }
        self.handle.flush_at_exit();
        let message = |sent| Message::MinHold { lease: self.state.lease, min_hold, sent };
        if callbacks::is_running() {
            self.handle.send(message(Promise::new().0));
            return None;
        }
        self.handle.call(message)
    }

    /// Makes the token safe to use elsewhere, without waiting for the nodes.
    fn reveal_token(&self) {
        if self.state.kind == LockKind::Shared && !self.held.is_token_known() {
            let lease = self.state.lease;
            if self.state.is_member {
                self.handle.flush_at_exit();
                let (promise, completion) = Promise::new();
                let message = Message::RevealToken { lease, answer: Some(promise) };
                self.handle.request(message, &completion, CallerKind::Task);
            } else {
                self.handle.send(Message::RevealToken { lease, answer: None });
            }
        }
        self.held.set_token_known();
    }

    /// Waits until a reader that shares an entry has its own. If this gives up, the engine goes on
    /// trying.
    fn separate(&self) {
        let message = |it| Message::RevealToken { lease: self.state.lease, answer: Some(it) };
        let until = clock::now().after(RECONNECT_TIME);
        while matches!(self.handle.call(message), Some(Err(ExtendError::NoQuorum { .. })))
            && clock::now() < until
        {
            std::thread::sleep(RECONNECT_TIME / 10);
        }
    }

    /// Submits an extension to the event loop. If `downgrade` is set, the lock also becomes shared.
    fn begin_extension(&self, ttl: Duration, downgrade: bool, caller: CallerKind) -> Extend {
        let (promise, completion) = Promise::new();
        let config = self.handle.config();
        let step = OperationSpan::extend(&config.naming, self.resource());
        match config.parse_ttl(ttl) {
            Ok(ttl) => {
                let node_timeout = config.node_timeout_for(ttl.duration());
                let lease = self.state.lease;
                let message =
                    Message::Extend { lease, ttl, node_timeout, downgrade, answer: promise };
                self.handle.request(message, &completion, caller);
            }
            Err(invalid) => promise.complete(Err(ExtendError::InvalidRequest(invalid))),
        }
        Extend { held: self.held.clone(), completion, step }
    }

    fn begin_release(mut self, caller: CallerKind) -> Release {
        let step = OperationSpan::release(&self.handle.config().naming, self.resource());
        let message = self.mark_released(true);
        self.handle.request(message, self.held.released(), caller);
        Release { _handle: self.handle.clone(), held: self.held.clone(), step }
    }

    /// Returns the name of the locked resource, or the encoded list of names if there are several.
    fn names(&self) -> &[u8] {
        self.remaining.as_ref().unwrap_or(&self.held).resource()
    }

    /// Marks the lock as released, which fires its `LostSignal`. Returns the message that makes the
    /// event loop release the lock on the nodes. If `is_awaited` is `true`, the event loop reports
    /// the result of that release.
    fn mark_released(&mut self, is_awaited: bool) -> Message {
        self.handle.flush_at_exit();
        self.state.released = true;
        let stopped_by = self.held.end(LostReason::Released);
        let lease = Some(self.state.lease);
        let answer = is_awaited.then(|| Promise::with_target(&self.held));
        let names = self.remaining.take().unwrap_or_else(|| self.held.clone());
        let GuardState { kind, token, min_hold, .. } = self.state;
        // A job that was cancelled must be free to run again.
        let min_hold = min_hold.filter(|_| stopped_by.is_none());
        let is_token_known = self.held.is_token_known();
        Message::Release(service::Release {
            lease,
            kind,
            names,
            token,
            is_token_known,
            min_hold,
            stopped_by,
            answer,
        })
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        if !self.state.released && !self.handle.is_inherited() {
            let _step = OperationSpan::release(&self.handle.config().naming, self.resource());
            let message = self.mark_released(false);
            self.handle.send_unchecked(message);
        }
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.debug("LockGuard", self.validity(), f)
    }
}

/// Returns the `output` of a guard's work, unless its release has found that the lock was lost.
fn confirm<T>(output: T, released: &Result<(), ReleaseError>) -> Result<T, LostReason> {
    match released {
        Err(ReleaseError::NotHeld(_)) => Err(LostReason::Refused),
        _ => Ok(output),
    }
}

/// How long a reader that needs its own entry waits for disconnected nodes.
const RECONNECT_TIME: Duration = Duration::from_millis(250);
