//! Distributed locks over N independent Redis or Valkey masters, in one network round trip.
//!
//! This is the [Redlock algorithm](https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/).
//! An acquire writes `SET key token NX PX ttl` to all N nodes first and only then reads replies; it is settled
//! as soon as N/2+1 nodes have granted it, or as soon as that has become impossible. One dead, silent or slow
//! node changes neither the outcome nor the latency of a round that a majority answers. With N = 1 it is the
//! plain single-instance lock.
//!
//! ```
//! # let servers = quorlock::testing::Servers::start(3)?;
//! # let urls = servers.patient_urls();
//! use std::time::Duration;
//! use quorlock::Locker;
//!
//! let locker = Locker::connect(urls)?; // "redis://10.0.0.1", "redis://10.0.0.2", …
//! let guard = locker
//!     .lock("orders/42")
//!     .ttl(Duration::from_secs(10))
//!     .timeout(Duration::from_secs(2))
//!     .acquire()?;
//! assert!(guard.validity() > Duration::from_secs(9));
//!
//! guard.extend(Duration::from_secs(20))?; // from now, not added
//! assert!(guard.validity() > Duration::from_secs(19));
//!
//! guard.release()?; // or drop it, which does not wait
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! What waits has a future beside it, for any executor: [`acquire_async`](LockRequest::acquire_async) and so on. A thread that
//! does all of its locking alone has the least latency from a [`LocalLocker`].
//!
//! # What no lock of this kind can promise
//!
//! - A holder that is paused past its validity (a suspended machine, a page fault, `SIGSTOP`) does not know
//!   it. Checking [`is_valid`](LocalGuard::is_valid) just before the write does not close the gap (Kleppmann,
//!   "How to do distributed locking", 2016).
//! - Servers expire keys by their wall clock. Whoever sets a server's clock forward frees its locks early.
//! - A restarted server may have forgotten its keys, and then grants them again.
//!
//! Within these limits it is safe as long as clocks run at the same rate to within the
//! [drift allowance](Drift), nodes are independent masters, and all clients are given the same nodes.
//!
//! # Where to read on
//!
//! - [`manual::faq`]: what a drop does, what happens when a node is down or a process is paused, how many nodes to take, and what
//!   else somebody new asks.
//! - [`manual::howto`]: jobs on many hosts, SQL, readers and writers, permits, several resources, shutting down, tasks, tests.
//! - [`manual::guarantees`]: what is promised under which assumption.
//! - [`manual::defaults`]: every setting, and what it buys.
//!
//! Every outcome says what each node said: see [`Attempt`].
//!
#![doc = include_str!("manual/features.md")]
// An example must not drop a guard by accident.
#![doc(test(attr(allow(unused), deny(unused_must_use))))]
#![forbid(unsafe_code)]
// Items that `internal` re-exports are `pub`, and are unreachable without that module.
#![cfg_attr(not(feature = "internals"), allow(unreachable_pub))]
#![cfg_attr(docsrs, feature(doc_cfg))] // on docs.rs each item says which feature it takes

#[cfg(not(unix))]
compile_error!("quorlock is for Unix systems");

mod callbacks;
mod config;
mod driver;
mod error;
mod leader;
mod local;
mod lock_request;
mod locker;
pub mod manual;
#[doc(hidden)]
mod redlock;
mod report;
mod service;
mod sharded;
mod status;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
mod types;

/// Internals exported for this crate's tests, benchmarks and fuzz targets. Not a stable API.
#[cfg(feature = "internals")]
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        config::{Credentials, Secret},
        driver::{IoCounts, clock},
        redlock::{
            cluster,
            connection::session,
            engine,
            kind::{self, script, semaphore},
            lease, request,
            rules::{
                fence, handoff_streak, keep_alive, master, quarantine, quorum, restart,
            },
            util::{hash_slot, ids, names, nodes, random, sha1, slab, timers},
            wire::{
                acl, ballot, command, compare_commands, contention_marker, failover, handshake,
                notification, resp, server_error,
            },
        },
        telemetry::Nodes,
        types::{time, token, ttl},
    };
}

#[cfg(feature = "serde")]
pub use config::Settings;
#[cfg(feature = "tls")]
pub use config::Tls;
pub use config::{Builder, NodeConfig, RestartGuard, RetryPolicy};
pub use error::{
    AcquireError, Attempt, CloseError, ConfigError, ConnectError, ExtendError, InvalidRequest,
    LostReason, NodeError, ProtocolError, ReleaseError, Vote,
};
pub use leader::{Leader, Term};
pub use local::{LocalGuard, LocalLocker};
pub use lock_request::{KeepAlive, LockRequest};
pub use locker::{Acquire, Extend, LockGuard, Locker, Lost, LostSignal, Release};
pub use report::{Finding, FindingKind, Report, Severity};
pub use sharded::{ShardedBuilder, ShardedLocker};
pub use status::{Locks, NodeStatus, Watch};
pub use types::stats::{Histogram, NodeStats, Stats};
pub use types::{
    drift::Drift,
    fencing::{Fencing, FencingToken},
    key_state::{Holder, KeyState},
    node_report::{Clock, Encryption, NodeReport, Reached},
    resource::Resource,
    token::Token,
};
