//! From a configuration to a [`Locker`], which connects by itself, and waiting for its nodes.

use std::{future::Future, time::Duration};

use super::{Locker, connecting::Connecting};
use crate::{
    config::{Builder, Config},
    driver::{clock, connect::driver},
    error::ConnectError,
    service::{Handle, flush_at_exit},
};

impl Builder {
    /// Connects to the nodes, and starts the locker's thread.
    ///
    /// # Errors
    ///
    /// [`ConnectError::Config`] before any node is connected to, [`ConnectError::NoQuorum`] with each node's reason.
    ///
    /// # Blocking
    ///
    /// Until a quorum of nodes is ready, and as long again for the others; at most for the connect timeout, and less
    /// where too many nodes need a person's help (refused credentials, for one). Nodes that are not ready then are
    /// connected to as they come.
    pub fn connect(self) -> Result<Locker, ConnectError> {
        let (locker, connecting) = Locker::begin_connect(self.parse()?)?;
        connecting.wait().map(|()| locker)
    }

    /// As [`connect`](Self::connect), for a task of any executor. It is under way from the moment it was made.
    ///
    /// # Blocking
    ///
    /// The call itself, until files with certificates are read, at most for the connect timeout.
    ///
    /// # Cancel safety
    ///
    /// Dropping it closes all connections.
    pub fn connect_async(
        self,
    ) -> impl Future<Output = Result<Locker, ConnectError>> + Send + 'static {
        let begun = self.parse().map_err(ConnectError::from).and_then(Locker::begin_connect);
        async {
            let (locker, connecting) = begun?;
            connecting.await.map(|()| locker)
        }
    }

    /// Starts the locker's thread, which connects to the nodes as they come: for a service that is to start whether or
    /// not they are up.
    ///
    /// An acquire before there is a quorum waits for that within its own timeout, and then says of each node what kept
    /// it. [`Locker::ready`] waits for the nodes alone.
    ///
    /// # Errors
    ///
    /// [`ConnectError::Config`], or [`ConnectError::Io`] if the system refuses what the thread needs.
    ///
    /// # Blocking
    ///
    /// Until files with certificates are read, at most for the connect timeout. Never for a node.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    ///
    /// let locker = quorlock::Locker::builder().nodes(urls).connect_lazily()?;
    /// // Whatever else the service has to do before it needs a lock.
    /// locker.ready(Duration::from_secs(30))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn connect_lazily(self) -> Result<Locker, ConnectError> {
        Locker::open(self.parse()?)
    }
}

impl Locker {
    /// Waits until a quorum of nodes is connected, which it is at once where there is one.
    ///
    /// # Errors
    ///
    /// [`ConnectError::NoQuorum`] with each node's reason: after `timeout`, or at once where too many nodes need a
    /// person's help. The locker goes on trying.
    ///
    /// # Blocking
    ///
    /// Until then, at most for `timeout`.
    pub fn ready(&self, timeout: Duration) -> Result<(), ConnectError> {
        self.begin_ready(timeout).wait()
    }

    /// As [`ready`](Self::ready), for a task of any executor.
    ///
    /// # Cancel safety
    ///
    /// Dropping it changes nothing.
    pub fn ready_async(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ConnectError>> + Send + use<> {
        self.begin_ready(timeout)
    }

    /// Has it connect in the background.
    pub(crate) fn open(config: Config) -> Result<Self, ConnectError> {
        let (driver, _) = driver(&config, clock::now())?;
        let handle =
            Handle::start(config, driver).map_err(|error| ConnectError::Io(error.into()))?;
        flush_at_exit(&handle);
        Ok(Self { handle })
    }

    /// The same for whoever wants nothing of it before it is connected.
    pub(crate) fn begin_connect(config: Config) -> Result<(Self, Connecting), ConnectError> {
        let (started, timeout) = (clock::now(), config.connect_timeout());
        let locker = Self::open(config)?;
        // Certificates may have taken some of it.
        let timeout = timeout.saturating_sub(clock::now().since(started));
        let connecting = Connecting::begin(&locker.handle, timeout, timeout);
        Ok((locker, connecting))
    }

    pub(crate) fn begin_ready(&self, timeout: Duration) -> Connecting {
        Connecting::begin(&self.handle, timeout, Duration::ZERO)
    }
}
