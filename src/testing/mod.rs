//! What a service needs to test how it uses locks: nodes without servers, real servers, and what can go wrong with either.
//!
//! In a unit test a [`Cluster`] stands for the nodes. It is in the test's own process, and its [`Outcome`] says what becomes of
//! locks:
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
//! `examples/tested_service.rs` has a service with such tests. In a build without optimization most of their time goes into
//! computing; `opt-level = 1` for this crate alone, under `[profile.dev.package.quorlock]` in your `Cargo.toml`, makes that a
//! quarter.
//!
//! # Real servers
//!
//! [`Servers`] are started on demand and never left behind. What goes wrong with them has a name each:
//!
//! | what | how |
//! | --- | --- |
//! | a lock is lost now | [`Locker::lose`](crate::Locker::lose) |
//! | a lock's key is gone | [`Servers::take_away`] |
//! | connections are cut, slow, silent or refused | [`Network::cause`] |
//! | a server hangs, and goes on | [`Server::pause`], [`Server::resume`] |
//! | a server dies | [`Server::kill`] |
//! | servers are restarted, with their data or without | [`Servers::restart`] |
//!
//! ```
//! use std::time::Duration;
//! use quorlock::{Builder, testing::Servers};
//!
//! let mut servers = Servers::start(3)?;
//! let builder = Builder::new().nodes(servers.tcp_urls()).connect_timeout(Duration::from_secs(10));
//! let locker = builder.node_timeout(Duration::from_secs(2)).connect_local()?;
//! servers[0].pause()?;
//! assert!(locker.lock("r").try_acquire().is_ok());
//! servers[1].pause()?;
//! assert!(locker.lock("r").try_acquire().is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Each server has a directory of its own, a Unix socket in it, and a free port on loopback. It runs under a
//! shell that waits for a pipe from this process to close: when the process ends, in whatever way, the server
//! is killed and its directory removed.

mod answer;
mod builder;
mod cluster;
#[doc(hidden)]
pub mod model;
mod network;
mod place;
mod process;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod random;
mod server;
mod servers;

pub use self::{
    answer::Answer,
    builder::ServerBuilder,
    cluster::{Cluster, Node, Outcome},
    network::Network,
    proxy::{Fault, Proxy},
    server::{Data, Server},
    servers::Servers,
};
