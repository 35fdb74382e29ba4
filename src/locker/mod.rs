//! A locker for a whole service: any number of threads and tasks over one connection to each node.

mod acquire;
mod adopt;
mod connect;
mod connecting;
mod extend;
mod guard;
mod lost;
mod release;
mod request;
mod run;

use std::{fmt, future::Future, sync::Arc, time::Duration};

pub(crate) use self::connecting::Connecting;
pub use self::{
    acquire::Acquire,
    extend::Extend,
    guard::LockGuard,
    lost::{Lost, LostSignal},
    release::Release,
};
use crate::{
    config::{Builder, Config, Credentials},
    error::{CloseError, ConfigError, ConnectError},
    lock_request::LockRequest,
    service::{Asker, Flushing, Handle, Message, Promise, WaitFor},
    types::{resource::Resource, stats::Stats},
};

/// Locks over N independent masters for a whole service: cloned and shared at will, used from threads and from
/// tasks of any executor.
///
/// One connection to each node and one thread, however many callers and locks there are. A blocking call drives the
/// sockets itself if nobody else does. What callers want while somebody does leaves together: one write to each node.
///
/// A thread that needs no other can have less latency from a [`LocalLocker`](crate::LocalLocker), and more locks
/// per second than one group of servers can give are for a [`ShardedLocker`](crate::ShardedLocker).
///
/// Clones are the same locker. After a `fork` the child's copies are closed: its acquires fail, and its drops do
/// nothing.
///
/// # The end
///
/// When the last clone and the last guard are dropped, the locker is closed. That drop alone **blocks**: until
/// the nodes that are connected have answered the releases, which takes a round trip, at most for
/// [`Builder::linger`] (100 ms), and for another 100 ms where the machine is too busy to run the locker's thread.
/// In an async task it holds up the executor as long: [`close`](Self::close) the locker where blocking is
/// allowed, or set a linger of zero.
///
/// A locker in a `static` is never dropped. If the main thread has connected it, that thread waits in the same way
/// when it returns from `main` or calls [`exit`](std::process::exit), on systems that then drop its thread-local
/// variables, as Linux with glibc does. Anywhere else call [`flush`](Self::flush) before, or what was dropped last
/// may stay locked for its ttl.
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
#[derive(Clone)]
pub struct Locker {
    handle: Arc<Handle>,
}

impl Locker {
    /// Connects to the nodes with default settings. See [`Builder::connect`].
    ///
    /// # Errors
    ///
    /// As [`Builder::connect`].
    ///
    /// # Blocking
    ///
    /// As [`Builder::connect`].
    pub fn connect(urls: impl IntoIterator<Item: AsRef<str>>) -> Result<Self, ConnectError> {
        Builder::new().nodes(urls).connect()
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
    /// [guard](crate::LockGuard::release_one).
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
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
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
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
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
    /// free will do. The guard says [which](crate::LockGuard::slot) it is.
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

    /// Closes the locker, and with it all its clones: whatever is held is lost and released, whatever is waited for
    /// fails. Waits until every release was answered by every node it went to. Whoever releases a guard meanwhile is
    /// still told what the nodes say.
    ///
    /// If a connection was idle and stays silent for half of `timeout` and for the node timeout,
    /// its releases are resent on a new connection. [`flush`](Self::flush) does the same, and so
    /// does dropping the locker, within [`Builder::linger`].
    ///
    /// # Errors
    ///
    /// [`CloseError`] says how many releases are not confirmed after `timeout`. They were sent, or are gone
    /// with their connections; the keys' ttl ends them.
    ///
    /// # Blocking
    ///
    /// Until then, at most for `timeout`.
    pub fn close(self, timeout: Duration) -> Result<(), CloseError> {
        self.end_close(&self.begin_close(timeout))
    }

    /// As [`close`](Self::close), for a task of any executor. It is under way from the moment it was made.
    ///
    /// # Cancel safety
    ///
    /// Dropping it stops the waiting alone: the locker is closed all the same.
    pub fn close_async(
        self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), CloseError>> + Send + 'static {
        let closing = self.begin_close(timeout);
        async move {
            let unconfirmed = closing.await;
            drop(self);
            closed(unconfirmed)
        }
    }

    /// Waits until every release so far was answered by every node it went to, and returns how many are not: guards
    /// that were dropped, also by other threads, and acquires that were cancelled. The locker goes on.
    ///
    /// Call this before the process ends where the locker is not dropped, as in a `static`. Returns 0 once the locker
    /// is closed: it was [`close`](Self::close) that said what was left.
    ///
    /// # Blocking
    ///
    /// Until then, at most for `timeout`.
    pub fn flush(&self, timeout: Duration) -> usize {
        self.end_flush(&self.begin_flush(timeout))
    }

    /// As [`flush`](Self::flush), for a task of any executor. It counts what was released before it was made.
    ///
    /// # Cancel safety
    ///
    /// Dropping it changes nothing.
    pub fn flush_async(&self, timeout: Duration) -> impl Future<Output = usize> + Send + use<> {
        let (locker, flushing) = (self.clone(), self.begin_flush(timeout));
        async move {
            let unconfirmed = flushing.await;
            drop(locker);
            unconfirmed.unwrap_or(0)
        }
    }

    /// Logs in to all nodes as somebody else, or with another password; an empty `user` is the default one.
    ///
    /// Returns at once. Connections that are open log in again behind what they were sent, and new ones with these. No
    /// lock is lost to it: where the server refuses them, a connection goes on as it was for as long as the server lets
    /// it, and [`NodeStats::login_error`](crate::NodeStats::login_error) says so.
    ///
    /// They count in place of what the nodes' URLs or a [password file](Builder::password_file) say.
    ///
    /// Give these after the server knows them, and take the old ones from it when all lockers have new ones: a Redis user
    /// may have two passwords at a time.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Setting`] if the password is empty.
    pub fn set_credentials(
        &self,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        let credentials = Credentials::parse(user.into(), password.into())?;
        self.handle.set_credentials(None, credentials);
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
        let node = self.handle.config().place_of(node)?;
        self.handle.set_credentials(Some(node), credentials);
        Ok(())
    }

    /// What the locker has done so far. `None` once it is closed.
    ///
    /// # Blocking
    ///
    /// Until whoever drives it has a moment: microseconds.
    pub fn stats(&self) -> Option<Stats> {
        let (promise, answer) = Promise::new();
        self.handle.ask(Message::Stats { answer: promise }, &answer, Asker::Thread);
        answer.wait()
    }

    /// For your tests: whoever holds the lock on this resource by this locker has lost it when this returns, as if a
    /// majority of nodes had said that somebody else has it. Says whether anybody did.
    ///
    /// The nodes are not asked. They have the lock until its guard is dropped, or its ttl is over.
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
    ///
    /// # Blocking
    ///
    /// As [`stats`](Self::stats).
    #[cfg(feature = "testing")]
    pub fn lose<'a>(&self, resource: impl Into<Resource<'a>>) -> bool {
        let (promise, answer) = Promise::new();
        let resource = resource.into().as_ref().into();
        self.handle.ask(Message::Lose { resource, answer: promise }, &answer, Asker::Thread);
        answer.wait().unwrap_or(false)
    }

    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub fn panic_in_driver(&self) {
        // To which there is no answer.
        let (_promise, answer) = Promise::<()>::new();
        self.handle.ask(Message::Panic, &answer, Asker::Thread);
    }
}

impl Locker {
    /// Its configuration, with the credentials of now.
    pub(crate) fn config(&self) -> Config {
        self.handle.config_of_now()
    }

    /// The first half of [`close`](Self::close), for a caller who closes several at a time.
    pub(crate) fn begin_close(&self, timeout: Duration) -> Flushing {
        self.handle.begin_flush(true, WaitFor::All, timeout)
    }

    /// The other half.
    pub(crate) fn end_close(&self, closing: &Flushing) -> Result<(), CloseError> {
        closed(self.handle.end_flush(closing))
    }

    /// As [`begin_close`](Self::begin_close), for [`flush`](Self::flush).
    pub(crate) fn begin_flush(&self, timeout: Duration) -> Flushing {
        self.handle.begin_flush(false, WaitFor::All, timeout)
    }

    pub(crate) fn end_flush(&self, flushing: &Flushing) -> usize {
        self.handle.end_flush(flushing).unwrap_or(0)
    }
}

fn closed(unconfirmed: Option<usize>) -> Result<(), CloseError> {
    match unconfirmed {
        Some(0) => Ok(()),
        Some(releases) => Err(CloseError::Unconfirmed { releases }),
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
