//! The loads under which the contenders are compared.

use std::time::Duration;

use quorlock::testing::random::Random;

use crate::{
    contender::{Contender, Contender::*, IDLE},
    network::Topology,
};

/// The share of a client's requests that are for its own keys under sticky routing, in percent.
pub const AFFINITY: u32 = 99;

/// A load and its contenders, which make one table.
#[derive(Clone, Copy)]
pub struct Cell {
    /// The name on the command line.
    pub name: &'static str,
    pub title: &'static str,
    pub contenders: &'static [Contender],
    pub topology: Topology,
    pub clients: usize,
    /// The number of threads of each client.
    pub workers: usize,
    pub keys: usize,
    /// Whether each client owns a share of the keys, and mostly requests those.
    pub is_sticky: bool,
    pub hold: Duration,
    /// The mean time between a worker's release and its next acquire.
    pub pause: Duration,
    /// The time before each turn, in which clients load scripts and the queues fill.
    pub warm_up: Duration,
    /// The measured time per contender. It gives the slowest one enough samples for a p99.
    pub time: Duration,
}

impl Cell {
    pub const ALL: [Self; 6] =
        [Self::HALF, Self::SATURATED, Self::KEYS, Self::ZONES, Self::RANDOM, Self::STICKY];

    /// Clients that use about half of the ideal queue's capacity.
    pub const HALF: Self = Self {
        name: "half",
        title: "half load",
        contenders: &[Ideal, Postgres, Etcd, Rslock, Plain, Single, Fenced, Confirmed, Stopped],
        topology: Topology::Uniform,
        clients: 16,
        workers: 1,
        keys: 1,
        is_sticky: false,
        hold: Duration::from_millis(2),
        pause: Duration::from_millis(130),
        warm_up: Duration::from_millis(500),
        time: Duration::from_secs(18),
    };

    pub const SATURATED: Self = Self {
        name: "32",
        title: "saturated",
        clients: 32,
        pause: Duration::ZERO,
        time: Duration::from_secs(9),
        ..Self::HALF
    };

    /// Few enough keys that the most popular ones usually have waiters.
    pub const KEYS: Self = Self {
        name: "keys",
        title: "many keys",
        contenders: &[Ideal, Postgres, Etcd, Rslock, Plain, Fenced],
        clients: 6,
        workers: 4,
        keys: 60,
        hold: Duration::from_millis(1),
        pause: Duration::from_millis(8),
        time: Duration::from_millis(4500),
        ..Self::HALF
    };

    pub const ZONES: Self = Self {
        name: "zones",
        title: "three zones",
        contenders: &[Ideal, Postgres, Plain, Fenced],
        topology: Topology::Zones,
        ..Self::HALF
    };

    pub const RANDOM: Self = Self {
        name: "random",
        title: "random routing",
        contenders: &[Plain, Cached],
        keys: 600,
        // The cache empties between turns. Until its first leases end, it sends too few releases.
        warm_up: IDLE.saturating_mul(2),
        ..Self::KEYS
    };

    pub const STICKY: Self =
        Self { name: "sticky", title: "sticky routing", is_sticky: true, ..Self::RANDOM };

    /// Returns the key that `client` requests in place of the drawn `key`.
    pub fn route(&self, client: usize, key: usize, random: &mut Random) -> usize {
        if !self.is_sticky {
            return key;
        }
        let is_own = random.permille(AFFINITY * 10);
        let offset = if is_own { 0 } else { random.between(1, self.clients as u64 - 1) as usize };
        key - key % self.clients + (client + offset) % self.clients
    }
}
