//! The engine's configuration.

use std::{sync::Arc, time::Duration};

use crate::{
    config::RestartGuard,
    types::{Drift, Ttl},
};

/// The settings that apply to all requests and locks of one engine.
#[derive(Debug)]
pub struct Settings {
    /// The name of each node, as errors report it.
    pub names: Arc<[Box<str>]>,
    pub key_prefix: Box<[u8]>,
    /// Text stored after the token in each key. At most 64 bytes.
    pub label: Box<str>,
    pub connect_timeout: Duration,
    pub drift: Drift,
    /// How long a waiter first relies on notifications before it rechecks the key's TTL.
    pub recheck: Duration,
    /// How long a fencing counter lives after its last increment.
    pub counter_ttl: Duration,
    /// The number of consecutive local handoffs after which other processes get a chance to take
    /// the lock. Zero disables handoffs.
    pub max_handoffs: u32,
    pub restart_guard: RestartGuard,
    /// The longest time for which clients may still use a node's old master after a failover.
    pub failover_window: Duration,
    /// The longest TTL that any client is assumed to use. It sets the restart quarantine.
    pub longest_ttl: Ttl,
    /// `true` if held locks are restored on nodes that lack them.
    pub repair: bool,
    pub send_window: SendWindow,
}

/// The number of unanswered bytes per node above which new commands are deferred.
#[derive(Clone, Copy, Debug)]
pub struct SendWindow {
    /// Bytes allowed per millisecond of node timeout. The default is about twelve commands, which a
    /// server with a tenth of a core handles in that time.
    pub bytes_per_ms: u64,
    /// The smallest window, used for short timeouts. It keeps a nearby server busy.
    pub bytes_min: u64,
    /// The largest window. It keeps a distant server busy, and must stay below the capacity of a
    /// session's outbox, which rejects commands when it is full.
    pub bytes_max: u64,
}

impl Default for SendWindow {
    fn default() -> Self {
        Self { bytes_per_ms: 1280, bytes_min: 1 << 14, bytes_max: 1 << 19 }
    }
}
