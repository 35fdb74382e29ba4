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
    /// Text that describes the holder, stored after the lock token in each key's value. At most 64
    /// bytes.
    pub label: Box<str>,
    pub connect_timeout: Duration,
    pub drift: Drift,
    /// The initial interval at which a waiting request asks the nodes again, in case a
    /// notification was missed.
    pub recheck: Duration,
    /// How long a fencing counter lives after its last increment.
    pub counter_ttl: Duration,
    /// The maximum number of consecutive handoffs of a lock. After that it goes back to the nodes.
    /// With zero, each holder acquires it from the nodes.
    pub max_handoffs: u32,
    pub restart_guard: RestartGuard,
    /// The longest time for which clients may still use a node's old master after a failover.
    pub failover_window: Duration,
    /// The initial estimate of the longest TTL that any client uses, if one is configured. The
    /// engine raises the estimate if its own callers use longer TTLs.
    ///
    /// The estimate determines the length of a restarted node's quarantine.
    pub longest_ttl: Option<Ttl>,
    /// The longest requested TTL that raises that estimate. A longer one lengthens a quarantine
    /// only for its own keys.
    pub ordinary_ttl_max: Ttl,
    /// `true` if held locks are repaired.
    pub repair: bool,
    /// `true` if waiting requests use the wait queues on the nodes.
    pub wait_queue: bool,
    pub send_window: SendWindow,
}

/// The flow-control limit: how many bytes of commands may be unanswered on one node before it
/// counts as full. The engine postpones new commands while full nodes prevent a quorum.
#[derive(Clone, Copy, Debug)]
pub struct SendWindow {
    /// How many bytes of commands may be unanswered on a node, per millisecond of node timeout. The
    /// default is about twelve commands. A server with a tenth of a CPU core handles that many in a
    /// millisecond.
    pub bytes_per_ms: u64,
    /// The smallest size of the window, in bytes of unanswered commands. It applies if the node
    /// timeout is short. This many bytes are enough to keep a nearby server busy.
    pub bytes_min: u64,
    /// The largest size of the window, in bytes of unanswered commands. This many bytes are enough
    /// to keep a distant server busy. The value must stay below the capacity of a node's write
    /// buffer, because a full buffer rejects commands.
    pub bytes_max: u64,
}

impl Default for SendWindow {
    fn default() -> Self {
        Self { bytes_per_ms: 1280, bytes_min: 20 << 10, bytes_max: 1 << 19 }
    }
}
