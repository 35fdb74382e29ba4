//! Utilities for testing code that uses locks: in-process nodes, real servers and fault injection.
//!
//! For unit tests, a [`Cluster`] simulates the nodes inside the test process. Set its [`Outcome`]
//! to control how lock requests end:
//!
//! ```
//! use quorlock::{AcquireError, Locker, testing::{Cluster, Outcome}};
//!
//! let cluster = Cluster::new(3);
//! let locker = Locker::connect(cluster.urls())?;
//! let guard = locker.lock("orders/42").try_acquire()?;
//! locker.lose("orders/42");
//! assert!(guard.lost_signal().is_lost());
//!
//! cluster.set(Outcome::Contended);
//! assert!(matches!(locker.lock("orders/7").try_acquire(), Err(AcquireError::Contended(_))));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! See `examples/tested_service.rs` for a service with such tests. In an unoptimized build these
//! tests are CPU-bound. They run about four times as fast with `opt-level = 1` under
//! `[profile.dev.package.quorlock]` in your `Cargo.toml`.
//!
//! # Real servers
//!
//! [`Servers`] starts `redis-server` or `valkey-server` processes and stops them when it is
//! dropped. **It exists only on Unix**, like [`Server`]. On Windows, use a [`Cluster`], or a
//! [`Network`] in front of your own servers. These methods simulate failures:
//!
//! | Failure | Method |
//! | --- | --- |
//! | A held lock is lost immediately | [`Locker::lose`](crate::Locker::lose) |
//! | A lock's key disappears | [`Servers::take_away`] |
//! | Connections are cut, delayed, unresponsive or refused | [`Network::cause`] |
//! | A server hangs and recovers | [`Server::pause`], [`Server::resume`] |
//! | A server crashes | [`Server::kill`] |
//! | Servers restart, with or without their data | [`Servers::restart`] |
//!
//! ```
//! use std::time::Duration;
//! use quorlock::{Builder, testing::Servers};
//!
//! let mut servers = Servers::start(3)?;
//! let builder = Builder::new().nodes(servers.tcp_urls()).connect_timeout(Duration::from_secs(10));
//! let locker = builder.node_timeout(Duration::from_secs(2)).connect()?;
//! servers[0].pause()?;
//! assert!(locker.lock("r").try_acquire().is_ok());
//! servers[1].pause()?;
//! assert!(locker.lock("r").try_acquire().is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Each server has its own temporary directory, a Unix socket in that directory, and a free
//! loopback port. A supervisor shell kills the server and removes the directory when the test
//! process exits, even if it crashes or is killed.

#[cfg(unix)]
mod answer;
#[cfg(feature = "testing")]
mod cluster;
#[cfg(feature = "testing")]
mod network;
#[cfg(feature = "testing")]
mod outcome;
#[cfg(unix)]
mod process;
#[cfg(unix)]
mod server;
#[cfg(unix)]
mod servers;

// These modules are public only for this crate's own tests, benchmarks and fuzz targets.
#[cfg(all(feature = "testing", feature = "internals"))]
#[doc(hidden)]
pub mod memory;
#[cfg(all(feature = "testing", not(feature = "internals")))]
mod memory;
#[cfg(all(feature = "testing", feature = "internals"))]
#[doc(hidden)]
pub mod proxy;
#[cfg(all(feature = "testing", not(feature = "internals")))]
mod proxy;
#[cfg(feature = "internals")]
#[doc(hidden)]
pub mod random;

use std::sync::{Mutex, MutexGuard, PoisonError};

#[cfg(unix)]
pub use self::{
    answer::Answer,
    server::{Data, Server, ServerBuilder},
    servers::Servers,
};
#[cfg(feature = "testing")]
pub use self::{
    cluster::{Cluster, Node},
    network::Network,
    outcome::Outcome,
    proxy::{Fault, Proxy},
};

/// The URL parameter that skips the wait for a new server.
const NO_WAIT: &str = "startup_quarantine=false";

/// Locks `mutex`, even if a thread has panicked while holding it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
