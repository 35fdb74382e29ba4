//! A set of test servers.

use std::{
    io,
    ops::{Deref, DerefMut},
};

use super::{
    NO_WAIT,
    server::{Data, Server, ServerBuilder},
};

/// A set of `redis-server` or `valkey-server` processes for tests.
///
/// `Servers` dereferences to a slice of [`Server`]. Dropping it kills all of them.
#[derive(Debug)]
pub struct Servers {
    servers: Vec<Server>,
}

impl Servers {
    /// Starts `count` servers with default options and no persistence.
    ///
    /// # Errors
    ///
    /// See [`ServerBuilder::start`].
    pub fn start(count: usize) -> io::Result<Self> {
        Self::start_each(count, Server::builder())
    }

    /// Starts `count` servers with the options of `builder`.
    ///
    /// # Errors
    ///
    /// See [`ServerBuilder::start`].
    pub fn start_each(count: usize, builder: ServerBuilder) -> io::Result<Self> {
        let servers = (0..count).map(|_| builder.clone().start()).collect::<io::Result<_>>()?;
        Ok(Self { servers })
    }

    /// Restarts all servers, one after another.
    ///
    /// # Errors
    ///
    /// See [`Server::restart`].
    pub fn restart(&mut self, data: Data) -> io::Result<()> {
        self.iter_mut().try_for_each(|server| server.restart(data))
    }

    /// Deletes a key on all servers. See [`Server::take_away`].
    ///
    /// The holder then [loses the lock](crate::manual::lock_types#losing-a-lock). Another client can
    /// acquire it once that guard is dropped.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorlock::{Locker, LostReason, testing::Servers};
    ///
    /// let servers = Servers::start(3)?;
    /// let locker = Locker::connect(servers.patient_urls())?;
    /// let request = locker.lock("r").ttl(Duration::from_secs(6));
    /// let guard = request.try_acquire()?;
    /// servers.take_away("r")?;
    /// assert_eq!(guard.lost_signal().wait(), LostReason::Refused);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Server::command`].
    pub fn take_away(&self, key: &str) -> io::Result<()> {
        self.iter().try_for_each(|server| server.take_away(key))
    }

    /// Returns the TCP URLs of all servers, in order.
    ///
    /// Each has the parameter `startup_quarantine=false`, which skips the
    /// [wait for a new server](crate::RestartGuard::AfterStart). Append other parameters with `&`.
    /// For another Redis client, use [`Server::tcp_url`].
    pub fn tcp_urls(&self) -> Vec<String> {
        self.iter().map(|server| format!("{}?{NO_WAIT}", server.tcp_url())).collect()
    }

    /// Returns the [TCP URLs](Self::tcp_urls) with a node timeout and a connect timeout of 10 s.
    ///
    /// Use these in tests that are not about timeouts. By default a node has at most 50 ms to reply
    /// to an acquire, which a server on a busy CI machine can exceed.
    pub fn patient_urls(&self) -> Vec<String> {
        let patient = |url| format!("{url}?connect_timeout=10s&node_timeout=10s&{NO_WAIT}");
        self.iter().map(Server::tcp_url).map(patient).collect()
    }

    /// Returns the Unix socket URLs of all servers, in order, with the same parameter as
    /// [`tcp_urls`](Self::tcp_urls).
    pub fn unix_urls(&self) -> Vec<String> {
        self.iter().map(|server| format!("{}?{NO_WAIT}", server.unix_url())).collect()
    }
}

impl Deref for Servers {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.servers
    }
}

impl DerefMut for Servers {
    fn deref_mut(&mut self) -> &mut [Server] {
        &mut self.servers
    }
}
