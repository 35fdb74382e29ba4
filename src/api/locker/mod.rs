//! The thread-safe [`Locker`], with its guard and futures.
//!
//! These types are a front end: they send messages to the event loop in `crate::io::service` and wait
//! for the results.

mod budget;
mod connect;
mod futures;
mod guard;
mod inquiry;
mod lost;
mod request;
mod wanted;

use std::{fmt, future::Future, sync::Arc, time::Duration};

pub(crate) use self::connect::Connecting;
pub use self::{
    futures::{Acquire, Extend, Release},
    guard::LockGuard,
    lost::{Lost, LostSignal},
    wanted::{Wanted, WantedSignal},
};
use crate::{
    api::request::LockRequest,
    config::{Builder, Config, Credentials},
    error::{AcquireError, CloseError, ConfigError, ConnectError},
    io::service::{Flushed, Handle, Message, PendingFlush, WaitFor},
    redlock::kind::LockKind,
    types::{Resource, Stats},
};

/// A thread-safe client for distributed locks on N independent Redis or Valkey masters.
///
/// A `Locker` can be used from any thread and from tasks on any executor. Cloning it is cheap and
/// returns another handle to the same locker.
///
/// The locker uses one connection per node and one background thread, regardless of the number of
/// callers and locks. Sentinel and cluster nodes need more connections, and Sentinel nodes also
/// need threads of their own. A blocking call performs the I/O on the calling thread unless another
/// thread is already doing so. Concurrent requests are batched into one write per node.
///
/// For more throughput than one group of servers provides, use
/// [`ShardedLocker`](crate::ShardedLocker).
///
/// After a `fork`, the child's copy of the locker is closed: acquiring fails, its guards are invalid,
/// and dropping them does nothing.
///
/// # Shutdown
///
/// The locker closes when its last clone and its last guard have been dropped. Requests, leaders
/// and most futures also keep it open. The final drop **blocks** until the connected nodes have
/// replied to all pending releases, which normally takes one round trip. It waits for at most
/// [`Builder::linger`] (100 ms by default), plus 100 ms if the machine is too busy to run the
/// background thread. In an async task, the drop blocks the executor for that time. To avoid this,
/// [`close`](Self::close) the locker from a context that may block, or set the linger to zero.
///
/// A locker in a `static` is never dropped. It is [flushed](Self::flush) instead, with the same time
/// limit, when the main thread ends after using it, or when the last thread that has used it ends. A
/// thread uses a locker by creating it or by releasing one of its guards. The main thread ends when
/// it returns from `main` or calls [`exit`](std::process::exit), on a platform that runs
/// thread-local destructors at exit, such as Linux with glibc. **On Windows there is no such
/// flush**, so call it yourself before `main` returns.
///
/// Two kinds of exit run no code of this crate, so call `flush` before them. Otherwise cached and
/// recently dropped locks can stay locked until their TTL expires:
///
/// - A thread other than the main one calls `exit`, as a Ctrl-C handler may.
/// - The main thread has not used the locker, and has not joined every thread that has. The end of a
///   [`scope`](std::thread::scope) does not wait for a thread's destructors, but `join` does.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use quorlock::Locker;
///
/// let locker = Locker::connect(urls)?;
/// let workers: Vec<_> = (0..4)
///     .map(|i| {
///         let locker = locker.clone();
///         std::thread::spawn(move || {
///             let guard = locker.lock(format!("orders/{i}")).try_acquire()?;
///             guard.release()?;
///             Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
///         })
///     })
///     .collect();
/// for worker in workers {
///     assert!(worker.join().unwrap().is_ok());
/// }
/// locker.close(Duration::from_secs(1))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("Redlock", "LockManager", "Client"))]
#[derive(Clone)]
pub struct Locker {
    handle: Arc<Handle>,
}

impl Locker {
    /// Connects to the nodes at `urls` with default settings.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Builder::connect`].
    ///
    /// # Blocking
    ///
    /// Blocks until a quorum of nodes is ready, like [`Builder::connect`].
    pub fn connect(urls: impl IntoIterator<Item: AsRef<str>>) -> Result<Self, ConnectError> {
        Builder::new().nodes(urls).connect()
    }

    /// Starts connecting to the nodes at `urls` with default settings, and returns a future that
    /// yields the locker. See [`Builder::connect_async`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes all connections.
    pub fn connect_async(
        urls: impl IntoIterator<Item: AsRef<str>>,
    ) -> impl Future<Output = Result<Self, ConnectError>> + Send + 'static {
        Builder::new().nodes(urls).connect_async()
    }

    /// Returns a [`Builder`] for configuring a locker.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Creates a request for an exclusive lock on `resource`.
    ///
    /// The resource name can be any sequence of 1 to 4096 bytes that does not end in a [reserved
    /// suffix](crate::InvalidRequest::ResourceReserved). Nothing is sent until you await the
    /// request or call one of its acquire methods.
    #[doc(alias = "mutex")]
    pub fn lock<'a>(&self, resource: impl Into<Resource<'a>>) -> LockRequest<'a, Self> {
        LockRequest::new(self.clone(), resource.into())
    }

    /// Creates a request that locks 1 to 256 resources together.
    ///
    /// The request acquires all of the resources or none, in one step on each node, and returns a
    /// single guard. Each resource is locked exclusively, as by [`lock`](Self::lock), and can be
    /// released early with [`LockGuard::release_one`].
    ///
    /// The request waits in the [queue](crate::Builder::wait_queue) of each resource with the same
    /// rank, so the order of the resources does not matter and overlapping requests cannot deadlock.
    /// A resource on which its turn has come stays reserved while it waits for the others, but for
    /// at most one TTL at a time.
    ///
    /// The whole lock is lost if an extension finds that one resource is lost on a majority of
    /// nodes. With [fencing](crate::LockRequest::fencing), the guard has one fencing token. In
    /// `Confirmed` mode, it is higher than every earlier fencing token of any of the resources.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
    /// let both = locker.lock_all(["accounts/1", "accounts/2"]).try_acquire()?;
    /// assert!(locker.lock("accounts/2").try_acquire().unwrap_err().is_contended());
    /// both.release()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("multi_lock", "lock_many"))]
    pub fn lock_all<'n>(
        &self,
        resources: impl IntoIterator<Item: Into<Resource<'n>>>,
    ) -> LockRequest<'static, Self> {
        LockRequest::multi_resource(self.clone(), resources)
    }

    /// Creates a request for one permit of the semaphore `name`.
    ///
    /// At most `permits` guards, 1 to 100, can hold the semaphore at once. An exclusive
    /// [`lock`](Self::lock) on `name` excludes all permit holders.
    ///
    /// To change the number, deploy the new one under the same name. A request adds a holder only
    /// while there are fewer than its own number, and held permits stay valid. The holders therefore
    /// never exceed the larger number. A request that finds a holder with another number [reports
    /// it](crate::Attempt::permit_mismatch).
    ///
    /// Acquiring takes one round trip if no other client holds or wants a permit, and usually two
    /// otherwise. A semaphore tolerates as many failed nodes as a lock does. Waiters get free permits
    /// in [order of arrival](crate::Builder::wait_queue).
    ///
    /// Permits have no fencing tokens, because several holders are valid at once. If you need them,
    /// use [`slots`](Self::slots).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
    /// let one = locker.semaphore("mailer", 2).try_acquire()?;
    /// let other = locker.semaphore("mailer", 2).try_acquire()?;
    /// assert!(locker.semaphore("mailer", 2).try_acquire().unwrap_err().is_contended());
    /// # drop((one, other));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "permit")]
    pub fn semaphore<'a>(
        &self,
        name: impl Into<Resource<'a>>,
        permits: u32,
    ) -> LockRequest<'a, Self> {
        LockRequest::permit(self.clone(), name.into(), permits)
    }

    /// Creates a request for any one of `slots` numbered locks, which are called slots.
    ///
    /// There can be 1 to 16 slots. Each is an ordinary exclusive lock, named `name:0`, `name:1` and
    /// so on. [`LockGuard::slot`] returns the number of the slot that was acquired.
    ///
    /// To change the number of slots, deploy the new one under the same name. Held slots stay valid,
    /// and a request takes only a slot below its own number.
    ///
    /// Unlike a [semaphore](Self::semaphore) permit, a slot can have a [fencing
    /// token](crate::LockRequest::fencing), and other clients can lock it by name. A request
    /// starts with a random slot. If that is taken, finding a free one takes up to two more round
    /// trips, unless another client takes that one first.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
    /// let one = locker.slots("gpu", 2).try_acquire()?;
    /// let other = locker.slots("gpu", 2).try_acquire()?;
    /// assert_eq!(one.slot().zip(other.slot()).map(|(one, other)| one + other), Some(1));
    /// assert!(locker.slots("gpu", 2).try_acquire().unwrap_err().is_contended());
    /// # drop((one, other));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn slots<'n>(
        &self,
        name: impl Into<Resource<'n>>,
        slots: u32,
    ) -> LockRequest<'static, Self> {
        LockRequest::slots(self.clone(), &name.into(), slots)
    }

    /// Closes the locker and all its clones, and waits for their work to finish.
    ///
    /// Pending and new requests fail, each [`Leader`](crate::Leader) resigns, and each guard's
    /// [`WantedSignal`] fires. The locks are still extended. A guard that remains gets its
    /// [`LostSignal`] one [stop time](crate::manual::lock_types#time-to-stop) before `timeout`, but
    /// not in the first half of it. Work that finishes keeps its result. Drop your own guards and
    /// terms before this call, or it waits for the whole timeout.
    ///
    /// A release is confirmed once a quorum of nodes is known not to have the lock, or the lock's
    /// TTL has passed since the release. The other nodes are waited for while they work. One that
    /// refuses connections is skipped, and so is one that stays silent for another `timeout / 8`.
    /// That time is at most two connect timeouts, but at least 100 ms and the node timeout.
    ///
    /// A connection may have died unnoticed while it was idle. If such a connection does not reply
    /// in time, its releases are normally resent on a new connection. The time allowed is the
    /// longer of `timeout / 2` and the node timeout. [`flush`](Self::flush) does the same. So does
    /// dropping the locker, with [`Builder::linger`] in place of `timeout`.
    ///
    /// # Errors
    ///
    /// - [`CloseError::InUse`] if guards remain after `timeout`, or after their locks have expired.
    ///   Each keeps its lock, and releases it when it is dropped. Call `close` again to wait for that.
    /// - [`CloseError::Unconfirmed`] if some releases are still unconfirmed after `timeout`. They
    ///   may or may not have reached the nodes. Any remaining keys expire with their TTL.
    /// - [`CloseError::Closed`] if the locker was already closed or its event loop has failed.
    ///
    /// # Blocking
    ///
    /// Blocks until all guards are gone, and a quorum and every other working node have acknowledged
    /// each release, for at most `timeout`. A failed minority of the nodes does not use up the
    /// timeout.
    #[doc(alias = "shutdown")]
    pub fn close(self, timeout: Duration) -> Result<(), CloseError> {
        self.end_close(&self.begin_close(timeout))
    }

    /// Closes the locker, and returns a future that waits for the releases to be confirmed.
    ///
    /// This is the async version of [`close`](Self::close). Closing starts immediately, before the
    /// future is polled.
    ///
    /// # Cancel safety
    ///
    /// The locker still closes if the future is dropped. If the future is the last reference to the
    /// locker, that drop [can block](Locker#shutdown).
    pub fn close_async(
        self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), CloseError>> + Send + 'static {
        let closing = self.begin_close(timeout);
        async move {
            let flushed = closing.await;
            drop(self);
            close_result(flushed)
        }
    }

    /// Waits for the nodes to acknowledge pending releases, and returns the number of releases that
    /// remain unacknowledged.
    ///
    /// This covers all releases so far, including those of guards dropped on other threads and of
    /// cancelled acquisitions. It also empties the [lease cache](Builder::lease_cache), and waits
    /// for the nodes to apply a minimum hold or a shorter TTL to a held lock. The locker stays open.
    ///
    /// Call this before the process exits if the locker is never dropped, for example because it is
    /// in a `static`. Returns 0 if the locker is closed, because [`close`](Self::close) has already
    /// reported the unconfirmed releases.
    ///
    /// A release that is [confirmed](Self::close) does not count if only failed nodes have yet to
    /// acknowledge it. The locker still sends it to them if they return.
    ///
    /// # Blocking
    ///
    /// Blocks until a quorum and every other working node have acknowledged each release, for at
    /// most `timeout`. A failed minority of the nodes does not use up the timeout.
    pub fn flush(&self, timeout: Duration) -> usize {
        self.end_flush(&self.begin_flush(timeout))
    }

    /// Returns a future that waits for the nodes to acknowledge pending releases, and yields the
    /// number of releases that remain unacknowledged.
    ///
    /// This is the async version of [`flush`](Self::flush). It covers the releases that were
    /// started before this call.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on the releases.
    pub fn flush_async(&self, timeout: Duration) -> impl Future<Output = usize> + Send + use<> {
        let locker = self.clone();
        let flushing = self.begin_flush(timeout);
        async move {
            let flushed = flushing.await;
            drop(locker);
            flushed.map_or(0, |flushed| flushed.releases)
        }
    }

    /// Replaces the user name and password for all nodes.
    ///
    /// An empty `user` selects the default user. The new credentials override those from the node
    /// URLs and from a [password file](Builder::password_file).
    ///
    /// This method returns immediately, and no lock is lost. Open connections reauthenticate after
    /// the commands already sent, and new connections use the new credentials. If a server rejects
    /// them, its open connection keeps the previous login for as long as the server allows, and
    /// [`NodeStats::login_error`](crate::NodeStats::login_error) reports the error.
    ///
    /// A Redis user can have several passwords at once. To rotate one, add the new password on the
    /// servers, call this method on every locker, and then remove the old password.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Setting`] if the password is empty.
    #[doc(alias("auth", "rotate_password"))]
    pub fn set_credentials(
        &self,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        let credentials = Credentials::parse(user.into(), password.into())?;
        self.handle.set_credentials(None, credentials);
        Ok(())
    }

    /// Replaces the user name and password for the node with the given
    /// [name](crate::NodeConfig::name).
    ///
    /// See [`set_credentials`](Self::set_credentials) for details.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Setting`] if the password is empty or no node has that name.
    pub fn set_node_credentials(
        &self,
        node: &str,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        let credentials = Credentials::parse(user.into(), password.into())?;
        let node = self.handle.config().node_index(node)?;
        self.handle.set_credentials(Some(node), credentials);
        Ok(())
    }

    /// Returns a snapshot of the locker's statistics, or `None` if the locker is closed.
    ///
    /// # Blocking
    ///
    /// Blocks until the event loop handles the request, which typically takes microseconds.
    pub fn stats(&self) -> Option<Stats> {
        self.handle.call(|answer| Message::Stats { answer })
    }

    /// Simulates the loss of this locker's lock on `resource`, for use in tests.
    ///
    /// When this method returns, the guard is lost, as if a majority of nodes had reported another
    /// holder. Returns `true` if this locker held the lock.
    ///
    /// The nodes keep the keys until the guard is dropped or the TTL expires.
    ///
    /// # Blocking
    ///
    /// Blocks until the event loop handles the request, which typically takes microseconds.
    ///
    /// # Examples
    ///
    /// ```
    /// use quorlock::{Locker, LostReason, testing::Cluster};
    ///
    /// let cluster = Cluster::new(3);
    /// let locker = Locker::connect(cluster.urls())?;
    /// let guard = locker.lock("orders/42").try_acquire()?;
    /// assert!(locker.lose("orders/42"));
    /// assert_eq!(guard.lost_signal().reason(), Some(LostReason::Refused));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg(feature = "testing")]
    pub fn lose<'a>(&self, resource: impl Into<Resource<'a>>) -> bool {
        let resource = resource.into().as_ref().into();
        self.handle.call(|answer| Message::ForceLoss { resource, answer }).unwrap_or(false)
    }

    /// Makes the event loop panic, to test that the panic is contained.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub fn panic_in_driver(&self) {
        use crate::io::service::{CallerKind, Completion};

        // This completion is never done, because the message has no result.
        self.handle.request(Message::Panic, &Completion::<()>::default(), CallerKind::Blocking);
    }

    /// Returns the longest outage or failover after which a lock with this `ttl` and `keep_alive` has
    /// a validity of `reserve` left. It is for the advice of `quorlock run`.
    #[cfg(feature = "cli")]
    pub(crate) fn tolerated_outage(
        &self,
        ttl: Duration,
        keep_alive: crate::KeepAlive,
        reserve: Duration,
    ) -> Duration {
        crate::api::request::tolerated_outage(ttl, keep_alive, reserve, self.handle.config())
    }

    /// Tells the holder with `token` that its lock on `resource` is about to be released by force.
    /// It has `ttl` to notice.
    #[cfg(feature = "cli")]
    pub(crate) fn record_force(&self, resource: &[u8], token: crate::Token, ttl: Duration) {
        self.handle.send(Message::RecordForce { resource: resource.into(), token, ttl });
    }

    /// Returns `true` if this locker was inherited across `fork`.
    pub(crate) fn is_inherited(&self) -> bool {
        self.handle.is_inherited()
    }

    /// Returns the locker's configuration, including any credentials set since it connected.
    pub(crate) fn config(&self) -> Config {
        self.handle.current_config()
    }

    /// Returns the error with which the first waiter for `resource` would time out now.
    pub(crate) fn explain_wait(&self, kind: LockKind, resource: &[u8]) -> Option<AcquireError> {
        self.handle.call(|answer| Message::ExplainWait {
            kind,
            resource: resource.into(),
            answer,
        })?
    }

    /// Starts closing the locker without waiting, so that a caller can close several lockers
    /// concurrently. Pass the result to [`end_close`](Self::end_close).
    pub(crate) fn begin_close(&self, timeout: Duration) -> PendingFlush {
        self.handle.begin_flush(true, WaitFor::Quorum, timeout)
    }

    /// Blocks until a close started by [`begin_close`](Self::begin_close) finishes or times out.
    pub(crate) fn end_close(&self, closing: &PendingFlush) -> Result<(), CloseError> {
        close_result(self.handle.end_flush(closing))
    }

    /// Starts a flush, which is a wait for the nodes to acknowledge pending releases, but does not
    /// block. Pass the result to [`end_flush`](Self::end_flush).
    pub(crate) fn begin_flush(&self, timeout: Duration) -> PendingFlush {
        self.handle.begin_flush(false, WaitFor::Quorum, timeout)
    }

    /// Blocks until a flush started by [`begin_flush`](Self::begin_flush) finishes or times out.
    /// Returns the number of releases that the nodes have not acknowledged, or 0 if the locker is
    /// closed.
    pub(crate) fn end_flush(&self, flushing: &PendingFlush) -> usize {
        self.handle.end_flush(flushing).map_or(0, |flushed| flushed.releases)
    }
}

/// Converts the result of a closing flush into that of `close`. `None` means that the locker was
/// already closed.
fn close_result(flushed: Option<Flushed>) -> Result<(), CloseError> {
    match flushed {
        Some(Flushed { guards: 0, releases: 0 }) => Ok(()),
        Some(Flushed { guards: 0, releases }) => Err(CloseError::Unconfirmed { releases }),
        Some(Flushed { guards, .. }) => Err(CloseError::InUse { guards }),
        None => Err(CloseError::Closed),
    }
}

impl fmt::Debug for Locker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.handle.config().nodes.iter();
        let names: Vec<_> = nodes.map(|node| node.name()).collect();
        f.debug_struct("Locker").field("nodes", &names).finish()
    }
}
