//! What an engine is told once.

use std::{sync::Arc, time::Duration};

use crate::{
    config::RestartGuard,
    types::{drift::Drift, ttl::Ttl},
};

#[derive(Debug)]
pub struct Settings {
    pub names: Arc<[Box<str>]>,
    pub key_prefix: Box<[u8]>,
    /// What stands behind the token in each key: at most 64 bytes.
    pub label: Box<str>,
    pub connect_timeout: Duration,
    pub drift: Drift,
    /// How long nodes that promised to tell of a lock are trusted at first.
    pub recheck: Duration,
    /// How long fencing counters stay.
    pub counter_ttl: Duration,
    /// How often a lock may go from one holder here to the next before others have their chance. 0: each asks the nodes.
    pub hand_overs: u32,
    pub restart_guard: RestartGuard,
    /// For how long clients may use a node's master at most when another server has taken its place.
    pub left_within: Duration,
    /// No lock lives longer than this, here or elsewhere, as far as is known now.
    pub ttl_longest: Ttl,
    /// Whether extensions put locks back on nodes that lost them.
    pub repair: bool,
    pub room: Room,
}

/// How much may be unanswered by a node before it is to be sent more.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    /// For each millisecond that nodes are given to answer. By default a dozen commands, which a server does that has a
    /// tenth of a core.
    pub bytes_per_ms: u64,
    /// For little time, and enough to keep a server busy that is near.
    pub bytes_min: u64,
    /// Enough to keep one busy that is not. Below what an outbox takes, or commands would be refused.
    pub bytes_max: u64,
}

impl Default for Room {
    fn default() -> Self {
        Self { bytes_per_ms: 1280, bytes_min: 1 << 14, bytes_max: 1 << 19 }
    }
}
