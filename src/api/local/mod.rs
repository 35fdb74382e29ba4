//! The single-threaded [`LocalLocker`], which runs the event loop on the caller's thread.

mod guard;
mod inquiry;
mod request;

use std::{cell::RefCell, fmt, mem, rc::Rc, time::Duration};

pub use self::guard::LocalGuard;
use crate::{
    api::request::LockRequest,
    config::{Builder, Config, Credentials, Upkeep},
    error::{ConfigError, ConnectError},
    io::driver::{Driver, clock, connect},
    redlock::engine::ReleaseWait,
    telemetry::OperationSpan,
    types::Resource,
};

/// A single-threaded client whose locks are fixed leases.
///
/// **A `LocalLocker` has no thread, so it neither extends nor watches its locks.** Each expires with
/// its TTL unless you call [`LocalGuard::extend`], even while its guard exists. Each request
/// therefore needs a TTL, [its own](LockRequest::ttl) or the [builder's](Builder::ttl). Most programs
/// should use a [`Locker`](crate::Locker).
///
/// It performs its I/O on the calling thread, so it has the lowest latency. It uses one connection
/// per node, or more for a Sentinel or cluster node, and can hold any number of locks. Neither the
/// locker nor its guards can be sent to another thread.
///
/// The locker makes progress only during method calls. Between calls, it does not read, write or
/// reconnect. Short-lived helper threads handle blocking work, namely DNS lookups and reading
/// password and certificate files. Each Sentinel node also has a permanent thread that queries its
/// sentinels.
///
/// If the network loses the release of a dropped guard, the next call makes TCP resend it. Without
/// one, that takes about 200 ms. [`LocalGuard::release`] recovers within milliseconds.
///
/// After a `fork`, the child's copy of the locker is closed: acquiring fails, its guards are invalid,
/// and dropping them does nothing.
///
/// # Shutdown
///
/// The locker closes when its last clone and its last guard have been dropped. That final drop
/// blocks until the connected nodes have replied to all pending releases, for at most
/// [`Builder::linger`]. It waits because a server may discard commands that it has not read when
/// the connection closes.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use quorlock::LocalLocker;
///
/// let locker = LocalLocker::builder().nodes(urls).ttl(Duration::from_mins(1)).connect_local()?;
/// let guard = locker.lock("orders/42").try_acquire()?;
/// assert!(guard.is_valid());
///
/// // A second request fails while the lock is held.
/// let error = locker.lock("orders/42").try_acquire().unwrap_err();
/// assert!(error.is_contended());
///
/// guard.release()?;
/// assert!(locker.lock("orders/42").try_acquire().is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct LocalLocker {
    shared: Rc<Shared>,
}

impl LocalLocker {
    /// Connects to the nodes at `urls` with default settings.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Builder::connect_local`].
    ///
    /// # Blocking
    ///
    /// Blocks until a quorum of nodes is ready, like [`Builder::connect_local`].
    pub fn connect(urls: impl IntoIterator<Item: AsRef<str>>) -> Result<Self, ConnectError> {
        Builder::new().nodes(urls).connect_local()
    }

    /// Returns a [`Builder`] for configuring a locker. Finish it with [`Builder::connect_local`].
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Creates a request for an exclusive lock on `resource`.
    ///
    /// The resource name can be any sequence of 1 to 4096 bytes that does not end in a [reserved
    /// suffix](crate::InvalidRequest::ResourceReserved). Nothing is sent until you call one of the
    /// request's acquire methods.
    pub fn lock<'a>(&self, resource: impl Into<Resource<'a>>) -> LockRequest<'a, Self> {
        LockRequest::new(self.clone(), resource.into())
    }

    /// Creates a request that locks 1 to 256 resources together.
    ///
    /// The request acquires all of the resources or none, in one step on each node, and returns a
    /// single guard. See [`Locker::lock_all`](crate::Locker::lock_all) for details.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::builder().nodes(urls).ttl(Duration::from_mins(1)).connect_local()?;
    /// let both = locker.lock_all(["accounts/1", "accounts/2"]).try_acquire()?;
    /// assert!(locker.lock("accounts/2").try_acquire().unwrap_err().is_contended());
    /// both.release()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn lock_all<'n>(
        &self,
        resources: impl IntoIterator<Item: Into<Resource<'n>>>,
    ) -> LockRequest<'static, Self> {
        LockRequest::multi_resource(self.clone(), resources)
    }

    /// Creates a request for one permit of the semaphore `name`.
    ///
    /// At most `permits` guards, 1 to 100, can hold the semaphore at once. See
    /// [`Locker::semaphore`](crate::Locker::semaphore) for details, and for how to change the number.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::builder().nodes(urls).ttl(Duration::from_mins(1)).connect_local()?;
    /// let one = locker.semaphore("mailer", 2).try_acquire()?;
    /// let other = locker.semaphore("mailer", 2).try_acquire()?;
    /// assert!(locker.semaphore("mailer", 2).try_acquire().unwrap_err().is_contended());
    /// # drop((one, other));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn semaphore<'a>(
        &self,
        name: impl Into<Resource<'a>>,
        permits: u32,
    ) -> LockRequest<'a, Self> {
        LockRequest::permit(self.clone(), name.into(), permits)
    }

    /// Creates a request for any one lock (a *slot*) out of a group of `slots` numbered locks.
    ///
    /// There can be 1 to 16 slots. [`LocalGuard::slot`] returns the number of the slot that was
    /// acquired. See [`Locker::slots`](crate::Locker::slots) for details.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::builder().nodes(urls).ttl(Duration::from_mins(1)).connect_local()?;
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

    /// Waits for the nodes to acknowledge pending releases, and returns the number of releases that
    /// remain unacknowledged.
    ///
    /// Releasing or dropping a guard does not wait for the slowest nodes, which is normally
    /// harmless because the commands still reach them. Call this method if the process is about to
    /// exit without dropping the locker.
    ///
    /// A release that is [confirmed](crate::Locker::close) does not count if only failed nodes have
    /// yet to acknowledge it.
    ///
    /// # Blocking
    ///
    /// Blocks until a quorum and every other working node have acknowledged each release, for at
    /// most `timeout`. A failed minority of the nodes does not use up the timeout.
    pub fn flush(&self, timeout: Duration) -> usize {
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_inherited() {
            return 0;
        }
        driver.resume();
        let deadline = clock::now().after(timeout);
        driver.expedite_releases(clock::now(), deadline);
        let mut wait = ReleaseWait::new(clock::now(), deadline, driver.engine());
        loop {
            let now = clock::now();
            match wait.poll(now, driver.engine()) {
                None => return wait.pending(now, driver.engine()),
                due => driver.run_once(due),
            }
        }
    }

    /// Replaces the user name and password for all nodes.
    ///
    /// Open connections reauthenticate, and no lock is lost. This method does not wait for the
    /// nodes; later calls read their replies. See
    /// [`Locker::set_credentials`](crate::Locker::set_credentials) for details.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Setting`] if the password is empty.
    pub fn set_credentials(
        &self,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        self.apply_credentials(None, &Credentials::parse(user.into(), password.into())?);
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
        self.apply_credentials(Some(self.shared.config.node_index(node)?), &credentials);
        Ok(())
    }

    /// Sets the credentials of the node with index `node`, or of all nodes if it is `None`.
    fn apply_credentials(&self, node: Option<usize>, credentials: &Credentials) {
        let mut driver = self.shared.driver.borrow_mut();
        if !driver.is_inherited() {
            driver.set_credentials(node, credentials);
            driver.flush();
        }
    }

    /// Returns the number of I/O system calls made so far.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub fn io_counts(&self) -> crate::io::driver::IoCounts {
        self.shared.driver.borrow().counts()
    }

    /// Turns nudges on or off, and waits for the unanswered ones.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub fn set_nudges(&self, is_enabled: bool) {
        let mut driver = self.shared.driver.borrow_mut();
        for node in driver.engine().node_ids() {
            driver.engine().nodes_mut()[node].set_nudges(is_enabled);
        }
        drop(driver);
        self.await_nudges();
    }

    /// Waits for the replies to all nudges, so that a test can place a fault at the byte offset of
    /// the next command or reply.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub fn await_nudges(&self) {
        let mut driver = self.shared.driver.borrow_mut();
        for node in driver.engine().node_ids() {
            while driver.engine().nodes()[node].has_unanswered_nudge() {
                driver.run_once(None);
            }
        }
    }

    /// Returns the number of replies that arrived after their operation had ended, and the number
    /// of connections closed because of an unexpected reply.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub fn reply_counts(&self) -> (u64, u64) {
        let mut driver = self.shared.driver.borrow_mut();
        let counts = driver.engine().counts();
        (counts.abandoned_replies, counts.protocol_errors)
    }
}

impl Builder {
    /// Connects to the nodes and returns a [`LocalLocker`] for use on the current thread.
    ///
    /// Nodes that are not ready when this method returns are connected during later calls on the
    /// locker.
    ///
    /// # Errors
    ///
    /// - [`ConnectError::Config`] if the configuration is invalid. No connection is made.
    /// - [`ConnectError::NoQuorum`], with each node's error, if too few nodes became ready.
    /// - [`ConnectError::Io`] if the event loop cannot be created.
    ///
    /// # Blocking
    ///
    /// Blocks until a quorum of nodes is ready, and then waits a little for the remaining nodes. If
    /// the quorum took 10 ms, they get at most another 10 ms. The total is limited by the
    /// [connect timeout](Self::connect_timeout).
    ///
    /// Fails early if [permanent errors](crate::NodeError::is_permanent), such as rejected
    /// credentials, rule out a quorum. A node that refuses the connection is retried, because it
    /// may be starting up.
    pub fn connect_local(self) -> Result<LocalLocker, ConnectError> {
        let config = self.parse()?;
        if let Upkeep::Requested(_) = config.keep_alive {
            let reason = "a LocalLocker cannot extend locks by itself; use a Locker";
            return Err(ConfigError::setting("keep_alive", reason.into()).into());
        }
        let config = config.without_keep_alive();
        let mut step = OperationSpan::connect();
        let connected = connect::quorum(&config);
        step.end(&connected);
        let driver = Rc::new(RefCell::new(connected?));
        let buffers = RefCell::default();
        Ok(LocalLocker { shared: Rc::new(Shared { config, driver, buffers }) })
    }
}

impl fmt::Debug for LocalLocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.shared.config.nodes.iter().map(|node| node.name()).collect();
        f.debug_struct("LocalLocker").field("nodes", &names).finish()
    }
}

/// The state that a [`LocalLocker`] shares with its clones and guards. Dropping this state waits up
/// to [`Builder::linger`] for the nodes to acknowledge pending releases.
struct Shared {
    config: Config,
    /// Has no other owner. The `Rc` lets a forked child leak the driver.
    driver: Rc<RefCell<Driver>>,
    /// Pool of buffers for the guards' resource names, so that acquiring a lock does not allocate.
    buffers: RefCell<Vec<Vec<u8>>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        let mut driver = self.driver.borrow_mut();
        if driver.is_inherited() {
            driver.close_inherited_sockets();
            // A child inherits no kqueue, so the poll descriptors' numbers may belong to other
            // files by now. The telemetry belongs to the parent, and a tracing subscriber's mutex
            // may have been locked at the time of the fork.
            return mem::forget(self.driver.clone());
        }
        if driver.engine().has_pending_release() {
            driver.resume();
            // Closing a socket with unread input resets it, and the server would drop the release.
            driver.run_once(Some(clock::now()));
        }
        let deadline = clock::now().after(self.config.linger);
        driver.expedite_releases(clock::now(), deadline);
        while driver.engine().has_pending_release() && clock::now() < deadline {
            driver.run_once(Some(deadline));
        }
    }
}
