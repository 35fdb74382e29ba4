//! The loads under which the contenders are compared.

use std::time::Duration;

use quorlock::Fencing;

use crate::{locks::Kind, node::Layout};

/// A load, which makes one row of each table.
#[derive(Clone, Copy)]
pub struct Cell {
    /// The name on the command line.
    pub name: &'static str,
    pub layout: Layout,
    pub kind: Kind,
    pub clients: usize,
    /// The number of threads of each client.
    pub workers: usize,
    pub keys: usize,
    pub hold: Duration,
    /// The mean time between a worker's release and its next acquire.
    pub pause: Duration,
    /// The measured time per contender.
    pub time: Duration,
}

impl Cell {
    pub const ALL: [Self; 8] = [
        Self { name: "lock30", clients: 30, ..Self::LOCK },
        Self::LOCK,
        Self::KEYS,
        Self { name: "fenced", kind: Kind::Exclusive(Fencing::OneRoundTrip), ..Self::LOCK },
        Self::FEW_PERMITS,
        Self::MANY_PERMITS,
        Self { name: "slots", kind: Kind::Slots(10), ..Self::FEW_PERMITS },
        Self { name: "cluster", layout: Layout::Cluster, ..Self::LOCK },
    ];

    pub const LOCK: Self = Self {
        name: "lock",
        layout: Layout::Single,
        kind: Kind::PLAIN,
        clients: 50,
        workers: 1,
        keys: 1,
        hold: Duration::from_millis(2),
        pause: Duration::ZERO,
        time: Duration::from_millis(4500),
    };

    pub const KEYS: Self = Self {
        name: "keys",
        clients: 10,
        workers: 20,
        keys: 50,
        hold: Duration::from_millis(10),
        pause: Duration::from_millis(50),
        ..Self::LOCK
    };

    const FEW_PERMITS: Self = Self {
        name: "permits20",
        kind: Kind::Permits(20),
        clients: 10,
        workers: 20,
        hold: Duration::from_millis(20),
        ..Self::LOCK
    };

    const MANY_PERMITS: Self = Self {
        name: "permits50",
        kind: Kind::Permits(50),
        clients: 100,
        hold: Duration::from_millis(50),
        ..Self::LOCK
    };

    /// Returns the number of holders that one name admits.
    pub fn places(&self) -> usize {
        match self.kind {
            Kind::Exclusive(_) => 1,
            Kind::Permits(count) | Kind::Slots(count) => count as usize,
        }
    }
}
