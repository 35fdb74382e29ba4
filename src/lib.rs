//! Distributed locks on Redis or Valkey, in one network round trip.
//!
//! One *node* is enough to start. A node is a single server, a Sentinel service or a Redis Cluster
//! (see [`NodeConfig`]). To keep locking while one fails, use three or five independent nodes.
//!
//! quorlock implements the [Redlock algorithm]. To acquire a lock, it writes
//! `SET key token NX PX ttl` to all N nodes before it reads any reply. The attempt succeeds as soon
//! as a *quorum* of N/2+1 nodes has granted the lock, and fails as soon as a quorum is impossible.
//! A dead, silent or slow minority does not change the outcome, and delays only contended attempts
//! and [`Fencing::Confirmed`].
//!
//! [Waiters take turns](manual::waiting). They queue on the nodes in order of arrival, and are
//! notified when the lock is free.
//!
//! A lock lasts as long as its guard. If the holder crashes, the lock expires after its *TTL*, 15 s
//! by default. A holder that is cut off is [told to stop](manual::lock_types#time-to-stop) before
//! then. If a server [loses the lock](manual::lock_types#losing-a-lock), the holder is told too, and
//! keeps others out until it has stopped.
//!
//! # Examples
//!
//! ```
//! # let servers = quorlock::testing::Servers::start(3)?;
//! # let urls = servers.patient_urls();
//! use quorlock::Locker;
//!
//! let locker = Locker::connect(urls)?; // "redis://10.0.0.1", "redis://10.0.0.2", …
//! let guard = locker.lock("orders/42").acquire()?;
//!
//! // Releases the lock afterwards, and fails if it was lost meanwhile.
//! let shipped = guard.run_blocking(|lost| (0..3).take_while(|_| !lost.is_lost()).count())?;
//! assert_eq!(shipped, 3);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Async code awaits the same request. The futures work on any executor:
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let servers = quorlock::testing::Servers::start(1)?;
//! # let url = servers.patient_urls().remove(0);
//! use quorlock::Locker;
//!
//! let locker = Locker::connect_async([url]).await?; // "redis://127.0.0.1:6379"
//! let guard = locker.lock("orders/42").await?;
//!
//! // `run` cancels the work if the lock is lost, and releases the lock afterwards.
//! let total = guard.run(async { 40 + 2 }).await?;
//! assert_eq!(total, 42);
//! # Ok(())
//! # }
//! ```
//!
//! The holder may rely on the lock for its *validity*, which is the TTL minus the elapsed time and
//! an allowance for [clock drift](Drift). The locker [renews it](KeepAlive) in the background. A
//! failed operation reports the vote of each node in an [`Attempt`].
//!
//! # Choosing a locker
//!
//! - [`Locker`] suits most programs. It is shared between threads and tasks, and offers both
//!   blocking methods and futures.
//! - [`ShardedLocker`] spreads resources over several groups of nodes for higher throughput.
//!
//! Besides exclusive locks, each locker provides [shared (read) locks](LockRequest::shared),
//! [semaphores](Locker::semaphore), [numbered slots](Locker::slots), [multi-resource
//! locks](Locker::lock_all) and [leader election](Leader).
//!
//! # Limitations
//!
//! These limits apply to every lock that expires:
//!
//! - A holder can be paused past the lock's validity without noticing, for example by a suspended
//!   machine, a page fault or `SIGSTOP`. Checking [`is_valid`](LockGuard::is_valid) just before a
//!   write does not prevent this (Kleppmann, "How to do distributed locking", 2016). Protect such
//!   writes with a [`FencingToken`].
//! - Servers expire keys by their wall clock. Setting a server's clock forward frees its locks
//!   early.
//! - A holder needs time to restore a key that a server has lost. Another client can take the lock
//!   within a round trip of a flush or an eviction, or after one in the hold's first 0.1 s. It can
//!   also do so if the holder cannot reach a restarted server before its
//!   [quarantine](RestartGuard) ends.
//!
//! Within these limits, a lock is safe if clock rates differ by no more than the [drift
//! allowance](Drift), the nodes are independent masters, and all clients use the same nodes.
//!
//! # Further reading
//!
//! - [`manual::faq`] answers common questions about drops, retries, lost locks and the number of
//!   nodes.
//! - [`manual::lock_types`], [`manual::fencing`], [`manual::waiting`], [`manual::lease_cache`],
//!   [`manual::leader_election`] and [`manual::testing`] each explain one topic.
//! - [`manual::howto`] has recipes for scheduled jobs, cache fills, several permits and shutdown.
//! - [`manual::guarantees`] states each guarantee and its assumptions.
//! - [`manual::defaults`] describes the configuration: node URLs, files and every setting.
//!
//! Paths such as `docs/operating.md` name the pages on deployment and operation. They are in the
//! repository and in the crate's source package.
//!
//! [Redlock algorithm]: https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/
//!
#![doc = include_str!("manual/features.md")]
// Reject doctests that drop a guard by accident.
#![doc(test(attr(allow(unused), deny(unused_must_use))))]
#![forbid(unsafe_code)]
// Items that `internal` re-exports are `pub`, and are unreachable without that module.
#![cfg_attr(not(feature = "internals"), allow(unreachable_pub))]
#![cfg_attr(docsrs, feature(doc_cfg))] // show required features on docs.rs

#[cfg(not(any(unix, windows)))]
compile_error!("quorlock supports only Unix and Windows");
#[cfg(all(windows, feature = "cli"))]
compile_error!("the quorlock command needs Unix; on Windows, disable the `cli` feature or use WSL");

mod api;
mod callbacks;
#[cfg(all(unix, feature = "cli"))]
#[doc(hidden)]
pub mod cli;
mod config;
mod error;
mod inspect;
mod io;
pub mod manual;
#[doc(hidden)]
mod redlock;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
// `quorlock demo` starts real servers.
#[cfg(all(feature = "cli", not(feature = "testing")))]
#[expect(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "the demo uses only a part of this API"
)]
mod testing;
mod text;
mod types;

/// Internals exported for this crate's tests, benchmarks and fuzz targets. Not a stable API.
#[cfg(feature = "internals")]
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "tls")]
    pub use crate::io::driver::CertificateReading;
    pub use crate::{
        config::{Credentials, Secret},
        io::driver::{IoCounts, clock},
        redlock::{
            cluster,
            connection::{LateHandshake, Need, redial, session},
            engine,
            kind::{self, script, semaphore},
            lease, quorum, request,
            rules::{
                fence, flush, handoff_streak, keep_alive, key_ttls, master, offer, quarantine,
                restart, stop, tie, watch,
            },
            util::{hash_slot, ids, names, nodes, random, slab, timers},
            wire::{
                KeyStart, acl, ballot, batch, command, compare_commands, failover, flush_marker,
                handshake, notification, occupants, queue, resp, server_error, snapshot, uptime,
            },
        },
        telemetry::Nodes,
        types::{time, token, ttl},
    };

    pub fn printable(text: &[u8]) -> String {
        crate::text::printable(text)
    }
}

pub use api::leader::{Leader, Term};
pub use api::local::{LocalGuard, LocalLocker};
pub use api::locker::{
    Acquire, Extend, LockGuard, Locker, Lost, LostSignal, Release, Wanted, WantedSignal,
};
pub use api::request::LockRequest;
pub use api::sharded::{ShardedBuilder, ShardedLocker};
#[cfg(feature = "serde")]
pub use config::Settings;
#[cfg(feature = "tls")]
pub use config::Tls;
pub use config::{
    Builder, FileKind, KeepAlive, NodeConfig, ParseDurationError, RestartGuard, RetryPolicy,
    parse_duration,
};
pub use error::{
    AcquireError, Attempt, CloseError, ConfigError, ConnectError, Error, ExtendError,
    InvalidRequest, LostReason, NodeError, ProtocolError, ReleaseError, Vote,
};
pub use inspect::report::{Finding, FindingKind, Report, Severity};
pub use inspect::status::{Locks, NodeStatus, Watch};
pub use types::stats::{Histogram, NodeStats, Stats};
pub use types::{
    drift::Drift,
    fencing::{Fencing, FencingToken},
    key_state::{Holder, KeyState},
    lock_state::LockState,
    node_report::{Clock, Encryption, NodeReport, Reached},
    resource::Resource,
    token::Token,
    waiter::{WaitMode, Waiter},
};
