//! Fault injection between lockers and a set of real servers.

use std::{io, ops::Deref};

use super::proxy::{Fault, Proxy};

/// A set of proxies, one in front of each node, that inject network faults.
///
/// A `Network` dereferences to a slice of [`Proxy`], so indexing selects a single node.
///
/// # Examples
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
    /// Starts a proxy in front of each of the given node URLs. No fault is active initially.
    ///
    /// # Errors
    ///
    /// See [`Proxy::start`].
    pub fn before(urls: impl IntoIterator<Item: AsRef<str>>) -> io::Result<Self> {
        let proxies = urls.into_iter().map(Proxy::start).collect::<io::Result<_>>()?;
        Ok(Self { proxies })
    }

    /// Returns the URLs that lockers should use instead of the nodes' own, in the same order.
    pub fn urls(&self) -> Vec<String> {
        self.iter().map(Proxy::url).collect()
    }

    /// Injects `fault` into the connections to all nodes, replacing any previous fault.
    ///
    /// # Errors
    ///
    /// See [`Proxy::cause`].
    #[doc(alias = "inject")]
    pub fn cause(&self, fault: Fault) -> io::Result<()> {
        self.iter().try_for_each(|proxy| proxy.cause(fault))
    }

    /// Removes the faults from all proxies and delivers any data that they held back.
    ///
    /// # Errors
    ///
    /// See [`Proxy::cause`].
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
