//! A locker for one thread: the caller's thread drives the sockets.

mod guard;
mod request;
mod shared;

use std::{cell::RefCell, fmt, rc::Rc, time::Duration};

pub use self::guard::LocalGuard;
use self::shared::Shared;
use crate::{
    config::{Builder, Credentials},
    driver::{IoCounts, clock, connect},
    error::{ConfigError, ConnectError},
    lock_request::LockRequest,
    telemetry::Step,
    types::resource::Resource,
};

/// Locks over N independent masters, driven by the thread that uses them: the lowest latency there is, as
/// nothing is handed to another thread.
///
/// One connection to each node, however many locks are held. Any number of guards may be alive at a time.
/// Work is done only while a method is called: between calls nothing is read, written or reconnected. (A
/// short-lived thread looks up a node that is given by name, and reads passwords and certificates that are in files, as that
/// blocks; and one that stays asks the sentinels of a node, if it has any.)
///
/// It cannot be sent to another thread, and after a `fork` the child's copy is closed: its acquires fail, and its
/// guards' drops do nothing. Its guards keep it alive; dropping it closes nothing while there are
/// any. The last drop of them all waits until the nodes that are connected have answered the releases, at most for
/// [`Builder::linger`]: what a server has not read may be lost to it when the connection ends.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use quorlock::LocalLocker;
///
/// let locker = LocalLocker::connect(urls)?;
/// let guard = locker.lock("orders/42").ttl(Duration::from_secs(10)).try_acquire()?;
/// assert!(guard.is_valid());
///
/// // Nobody else gets it meanwhile, and we know who said so.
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
    /// Connects to the nodes with default settings. See [`Builder::connect_local`].
    ///
    /// # Errors
    ///
    /// As [`Builder::connect_local`].
    ///
    /// # Blocking
    ///
    /// As [`Builder::connect_local`].
    pub fn connect(urls: impl IntoIterator<Item: AsRef<str>>) -> Result<Self, ConnectError> {
        Builder::new().nodes(urls).connect_local()
    }

    /// A builder, for other than default settings.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// A request for the lock on `resource`: any bytes, 1 to 4096 of them.
    pub fn lock<'a>(&self, resource: impl Into<Resource<'a>>) -> LockRequest<'a, Self> {
        LockRequest::new(self.clone(), resource.into())
    }

    /// A request for the locks on all of these resources, 1 to 16 of them: it gets all or none, in one round trip and with one
    /// [guard](crate::LocalGuard::release_one).
    ///
    /// Nothing is held while it waits, so that nobody has to mind an order: two who want the same by turns never wait for each
    /// other. Each resource is locked as by [`lock`](Self::lock), for whoever wants it alone. But it takes a moment at which
    /// all are free, and keeps nobody from any of them before: where others always have one or another, or read, it waits in
    /// vain. The lock is lost as a whole, as soon as one of them is lost on a majority of nodes. With
    /// [fencing](crate::LockRequest::fencing) there is one number, above all that any of them had before.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::connect(urls)?;
    /// let both = locker.lock_all(["accounts/1", "accounts/2"]).try_acquire()?;
    /// assert!(locker.lock("accounts/2").try_acquire().unwrap_err().is_contended());
    /// both.release()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn lock_all<'n>(
        &self,
        resources: impl IntoIterator<Item: Into<Resource<'n>>>,
    ) -> LockRequest<'static, Self> {
        LockRequest::several(self.clone(), resources)
    }

    /// A request for one of so many permits, 1 to 100: at most so many holders have `name` at a time.
    ///
    /// All who ask must name the same number: of those who do not, each believes its own. To have fewer or more, take another
    /// name. Whoever locks `name` by [`lock`](Self::lock) has it alone.
    ///
    /// One round trip where nobody else has a permit or wants one, two where somebody does, and as many nodes may fail as with
    /// a lock. The next one is kept for who has waited for longest, and for up to 0.75 s after he has given up. There is no
    /// fencing token: several holders are right at once.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::connect(urls)?;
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

    /// A request for one of so many slots, 1 to 16: each is a lock of its own, on `name:0`, `name:1` and so on, and whichever is
    /// free will do. The guard says [which](crate::LocalGuard::slot) it is.
    ///
    /// As against a [semaphore](Self::semaphore) a slot can have a [fencing token](crate::LockRequest::fencing), and other clients can
    /// take a slot by its name. But each that is taken costs a round trip, as slots are tried one after another, from one that is
    /// drawn by lot. All who ask must name the same number.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::connect(urls)?;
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

    /// Waits until every release that is under way was answered by every node it went to, and returns how
    /// many are not.
    ///
    /// A guard that is released or dropped does not wait for the slowest nodes, and need not: what is sent
    /// arrives. Call this before the process ends without dropping the locker.
    ///
    /// # Blocking
    ///
    /// Until then, at most for `timeout`.
    pub fn flush(&self, timeout: Duration) -> usize {
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_foreign() {
            return 0;
        }
        driver.resume();
        let deadline = clock::now().after(timeout);
        driver.expedite_releases(clock::now(), deadline);
        while driver.engine().releasing() > 0 && clock::now() < deadline {
            driver.turn(Some(deadline));
        }
        driver.engine().releasing()
    }

    /// Logs in to all nodes as somebody else, or with another password, as
    /// [`Locker::set_credentials`](crate::Locker::set_credentials) does: on open connections too, and without losing a lock.
    ///
    /// It does not wait. What the nodes say to it is read by later calls.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Setting`] if the password is empty.
    pub fn set_credentials(
        &self,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        self.log_in(None, &Credentials::parse(user.into(), password.into())?);
        Ok(())
    }

    /// As [`set_credentials`](Self::set_credentials), for one node by its [name](crate::NodeConfig::name).
    ///
    /// # Errors
    ///
    /// [`ConfigError::Setting`] if the password is empty, or no node has this name.
    pub fn set_node_credentials(
        &self,
        node: &str,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        let credentials = Credentials::parse(user.into(), password.into())?;
        self.log_in(Some(self.shared.config.place_of(node)?), &credentials);
        Ok(())
    }

    fn log_in(&self, node: Option<usize>, credentials: &Credentials) {
        let mut driver = self.shared.driver.borrow_mut();
        if !driver.is_foreign() {
            driver.set_credentials(node, credentials);
            driver.flush();
        }
    }

    /// System calls so far, for tests and benchmarks.
    #[doc(hidden)]
    pub fn io_counts(&self) -> IoCounts {
        self.shared.driver.borrow().counts()
    }

    /// Replies that came too late for anybody, and connections closed for replies that fit nothing.
    #[doc(hidden)]
    pub fn reply_counts(&self) -> (u64, u64) {
        let mut driver = self.shared.driver.borrow_mut();
        let counts = driver.engine().counts();
        (counts.abandoned_replies, counts.protocol_errors)
    }
}

impl Builder {
    /// Connects to the nodes, for use by this thread.
    ///
    /// # Errors
    ///
    /// [`ConnectError::Config`] before any node is connected to, [`ConnectError::NoQuorum`] with each node's reason.
    ///
    /// # Blocking
    ///
    /// Until a quorum of nodes is ready, and as long again for the others, at most for the connect timeout.
    /// It ends at once where too many nodes need a person (refused credentials, for one); nodes that refuse
    /// connections may be starting, and are tried again. Nodes that are not ready then are connected to by
    /// later calls.
    pub fn connect_local(self) -> Result<LocalLocker, ConnectError> {
        let config = self.parse()?;
        let mut step = Step::connect();
        let connected = connect::quorum(&config);
        step.end(&connected);
        let (driver, names) = connected?;
        let driver = RefCell::new(driver);
        let buffers = RefCell::default();
        Ok(LocalLocker { shared: Rc::new(Shared { config, names, driver, buffers }) })
    }
}

impl fmt::Debug for LocalLocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalLocker").field("nodes", &self.shared.names).finish()
    }
}
