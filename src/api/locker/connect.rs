//! Creating a [`Locker`] and waiting for a quorum of its nodes to connect.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use super::Locker;
use crate::{
    config::{Builder, Config},
    error::ConnectError,
    io::{
        driver::{
            clock,
            connect::{ConnectResult, QuorumWait, driver, no_quorum},
        },
        service::{Completion, Handle, Message, Promise},
    },
    telemetry::OperationSpan,
    types::Time,
};

/// # Connecting
impl Builder {
    /// Connects to the nodes and returns a [`Locker`].
    ///
    /// This starts the locker's background thread. Nodes that are not ready when this method
    /// returns are connected in the background.
    ///
    /// # Errors
    ///
    /// - [`ConnectError::Config`] if the configuration is invalid. No connection is made.
    /// - [`ConnectError::NoQuorum`], with each node's error, if too few nodes became ready.
    /// - [`ConnectError::Io`] if the event loop or its thread cannot be created.
    ///
    /// # Blocking
    ///
    /// Blocks until a quorum of nodes is ready. If that took 10 ms, for example, it then waits up
    /// to another 10 ms for the remaining nodes. The total is limited by the
    /// [connect timeout](Self::connect_timeout). Fails early if
    /// [permanent errors](crate::NodeError::is_permanent), such as rejected credentials, rule out a
    /// quorum.
    ///
    /// If a server has [just started](crate::RestartGuard::AfterStart), this also waits until it may
    /// grant locks: for at most 2 s if no other machine can use it, and otherwise for about one TTL.
    pub fn connect(self) -> Result<Locker, ConnectError> {
        let (locker, connecting) = Locker::begin_connect(self.parse()?)?;
        connecting.wait().map(|()| locker)
    }

    /// Starts connecting to the nodes, and returns a future that yields the [`Locker`].
    ///
    /// This is the async version of [`connect`](Self::connect) and works on any executor.
    /// Connecting starts immediately, before the future is polled. With the `tokio` feature, the
    /// runtime that polls the future does the locker's I/O, as `Builder::runtime` describes.
    ///
    /// # Blocking
    ///
    /// The call itself blocks while it reads TLS certificate files, for at most the connect
    /// timeout.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes all connections.
    pub fn connect_async(
        self,
    ) -> impl Future<Output = Result<Locker, ConnectError>> + Send + 'static {
        let started = self.parse().map_err(ConnectError::from).and_then(Locker::begin_connect);
        async {
            let (locker, connecting) = started?;
            connecting.await.map(|()| locker)
        }
    }

    /// Returns a [`Locker`] that connects to the nodes in the background.
    ///
    /// Use this for a service that must start even if the nodes are down. An acquisition that
    /// begins before a quorum is connected waits within its own timeout, and reports each node's
    /// error if it fails. To wait for the nodes without acquiring a lock, call [`Locker::ready`].
    ///
    /// # Errors
    ///
    /// - [`ConnectError::Config`] if the configuration is invalid.
    /// - [`ConnectError::Io`] if the event loop or its thread cannot be created.
    ///
    /// # Blocking
    ///
    /// Blocks while it reads TLS certificate files, for at most the connect timeout. It never waits
    /// for a node.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    ///
    /// let locker = quorlock::Locker::builder().nodes(urls).connect_lazily()?;
    /// // Do other startup work here, and then wait for the nodes.
    /// locker.ready(Duration::from_secs(30))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn connect_lazily(self) -> Result<Locker, ConnectError> {
        Locker::open(self.parse()?)
    }
}

impl Locker {
    /// Waits until a quorum of nodes is connected.
    ///
    /// Returns immediately if a quorum is already connected. Within `timeout`, it also waits for
    /// servers that have [just started](crate::RestartGuard::AfterStart).
    ///
    /// # Errors
    ///
    /// Returns [`ConnectError::NoQuorum`], with each node's error, after `timeout`, or earlier if
    /// [permanent errors](crate::NodeError::is_permanent) rule out a quorum. The locker keeps
    /// trying to connect. Returns [`ConnectError::Closed`] if the locker is closed.
    ///
    /// # Blocking
    ///
    /// Blocks for at most `timeout`.
    pub fn ready(&self, timeout: Duration) -> Result<(), ConnectError> {
        self.begin_ready(timeout).wait()
    }

    /// Returns a future that waits until a quorum of nodes is connected.
    ///
    /// This is the async version of [`ready`](Self::ready). With the `tokio` feature, a locker that
    /// has no runtime yet uses the one that polls the future, as `Builder::runtime` describes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not stop the locker from connecting.
    pub fn ready_async(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ConnectError>> + Send + use<> {
        self.begin_ready(timeout)
    }

    /// Waits for the nodes as [`Builder::connect_async`] does, but for at most `limit`. It is for
    /// `quorlock run`, which keeps its locker if that fails.
    #[cfg(feature = "cli")]
    pub(crate) fn connect_within(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<(), ConnectError>> + use<> {
        let timeout = self.handle.config().connect_timeout().min(limit);
        Connecting::begin(&self.handle, timeout, timeout, limit, Duration::MAX)
    }

    /// Creates a locker and starts its background thread, without waiting for any node.
    pub(crate) fn open(config: Config) -> Result<Self, ConnectError> {
        let driver = driver(&config, clock::now())?;
        let handle =
            Handle::start(config, driver).map_err(|error| ConnectError::Io(error.into()))?;
        handle.flush_at_exit();
        Ok(Self { handle })
    }

    /// Creates a locker, and starts waiting for its nodes within the connect timeout.
    pub(crate) fn begin_connect(config: Config) -> Result<(Self, Connecting), ConnectError> {
        let started = clock::now();
        let timeout = config.connect_timeout();
        let locker = Self::open(config)?;
        // Reading the certificate files may have used part of the timeout.
        let timeout = timeout.saturating_sub(clock::now().since(started));
        let connecting =
            Connecting::begin(&locker.handle, timeout, timeout, timeout, Duration::MAX);
        Ok((locker, connecting))
    }

    /// Starts waiting up to `timeout` for a quorum of connected nodes.
    pub(crate) fn begin_ready(&self, timeout: Duration) -> Connecting {
        Connecting::begin(&self.handle, timeout, Duration::ZERO, timeout, timeout)
    }
}

/// A pending wait for a quorum of connected nodes, which can be awaited or blocked on.
#[derive(Debug)]
pub(crate) struct Connecting {
    /// Keeps the locker open during the wait.
    #[cfg_attr(not(all(feature = "tokio", panic = "unwind")), allow(dead_code))]
    handle: Arc<Handle>,
    started: Time,
    timeout: Duration,
    completion: Arc<Completion<ConnectResult>>,
    step: OperationSpan,
}

impl Connecting {
    /// Starts waiting up to `timeout` for a quorum. Once a quorum is connected, the wait continues
    /// for at most `straggler_timeout` so that the remaining nodes can connect too. The caller
    /// may repeat the wait until `limit` has passed. Start-up quarantines prolong the wait until
    /// `startup_limit` has passed.
    fn begin(
        handle: &Arc<Handle>,
        timeout: Duration,
        straggler_timeout: Duration,
        limit: Duration,
        startup_limit: Duration,
    ) -> Self {
        let step = OperationSpan::connect();
        let (promise, completion) = Promise::new();
        let started = clock::now();
        let mut quorum = QuorumWait::new(started, timeout, straggler_timeout);
        quorum.gives_up_at = started.after(limit);
        quorum.startup_deadline = started.after(startup_limit);
        handle.send(Message::AwaitQuorum { quorum, answer: promise });
        Self { handle: handle.clone(), started, timeout, completion, step }
    }

    pub(crate) fn wait(mut self) -> Result<(), ConnectError> {
        let result = self.completion.wait();
        self.finish(result)
    }

    /// Ends the telemetry span and returns the outcome of the wait. A `result` of `None` means that
    /// the locker is closed.
    fn finish(&mut self, result: Option<ConnectResult>) -> Result<(), ConnectError> {
        let error = |votes| no_quorum(self.started, self.timeout, votes);
        let result = result.map_or(Err(ConnectError::Closed), |connected| connected.map_err(error));
        self.step.end(&result);
        result
    }
}

impl Future for Connecting {
    type Output = Result<(), ConnectError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // A runtime without I/O would end a process whose panics cannot be caught.
        #[cfg(all(feature = "tokio", panic = "unwind"))]
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            self.handle.choose_runtime(&runtime);
        }
        self.completion.poll(context).map(|result| self.finish(result))
    }
}
