//! A way to real nodes on which things go wrong when a test wants it.

use std::{io, ops::Deref};

use super::proxy::{Fault, Proxy};

/// A [`Proxy`] before each node. Derefs to a slice of them.
///
/// ```
/// use std::time::Duration;
/// use quorlock::{AcquireError, Locker, testing::{Fault, Network, Servers}};
///
/// let servers = Servers::start(3)?;
/// let network = Network::before(servers.tcp_urls())?;
/// let builder = Locker::builder().nodes(network.urls()).connect_timeout(Duration::from_secs(10));
/// let locker = builder.node_timeout(Duration::from_secs(2)).connect()?;
///
/// network[0].cause(Fault::Silence)?;
/// assert!(locker.lock("r").try_acquire().is_ok());
/// network.cause(Fault::Refuse)?;
/// assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::NoQuorum(_))));
/// network.heal()?;
/// assert!(locker.lock("r").acquire().is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Network {
    proxies: Vec<Proxy>,
}

impl Network {
    /// To the nodes at these URLs, with no faults yet.
    ///
    /// # Errors
    ///
    /// As [`Proxy::start`].
    pub fn before(urls: impl IntoIterator<Item: AsRef<str>>) -> io::Result<Self> {
        let proxies = urls.into_iter().map(Proxy::start).collect::<io::Result<_>>()?;
        Ok(Self { proxies })
    }

    /// Where lockers are to connect in place of the nodes, in order.
    pub fn urls(&self) -> Vec<String> {
        self.iter().map(Proxy::url).collect()
    }

    /// From now on this happens to all connections, in place of what was before.
    ///
    /// # Errors
    ///
    /// As [`Proxy::cause`].
    pub fn cause(&self, fault: Fault) -> io::Result<()> {
        self.iter().try_for_each(|proxy| proxy.cause(fault))
    }

    /// From now on all passes, and so does what was held up.
    ///
    /// # Errors
    ///
    /// As [`Proxy::cause`].
    pub fn heal(&self) -> io::Result<()> {
        self.iter().try_for_each(Proxy::heal)
    }
}

impl Deref for Network {
    type Target = [Proxy];

    fn deref(&self) -> &[Proxy] {
        &self.proxies
    }
}
