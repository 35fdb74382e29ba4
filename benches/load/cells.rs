//! The configurations that must keep the laws: a pairwise covering of five dimensions.
//!
//! A cell's name lists its lock kind, node type, callers, names and event. For example,
//! `plain-three-10x50-one-stall` has 10 lockers with 50 tasks each, which all request one name.
//! Lockers have default settings.
//!
//! To add a node type or an event, add its variant and use it in [`CELLS`]. [`check_coverage`] then
//! lists the pairs that still need a cell.

use std::{collections::BTreeSet, time::Duration};

use self::Names::{New, One};
use crate::{
    Result,
    event::Event::{self, Calm, Failover, Hold, Stall},
    generator::workload::{
        Lock::{self, Batch, Fenced, Multi, Order, Permits, Plain, Readers, Slots},
        Workload,
    },
    nodes::Nodes::{self, Cluster, Endpoint, Single, Three},
    phase,
};

/// The cells. Most use one name, because only those have contention.
pub const CELLS: &[Cell] = &[
    Cell::new(Plain, Single, (1, 500), New, Hold),
    Cell::new(Plain, Three, (10, 50), One, Stall),
    Cell::new(Plain, Cluster, (200, 1), One, Calm),
    Cell::new(Fenced, Single, (10, 50), New, Calm),
    Cell::new(Fenced, Three, (200, 1), One, Hold),
    Cell::new(Fenced, Cluster, (1, 500), One, Stall),
    Cell::new(Readers, Single, (10, 50), One, Hold),
    Cell::new(Readers, Three, (200, 1), One, Stall),
    Cell::new(Readers, Cluster, (1, 500), New, Calm),
    Cell::new(Permits, Single, (200, 1), One, Calm),
    Cell::new(Permits, Three, (10, 50), One, Hold),
    Cell::new(Permits, Cluster, (1, 500), New, Stall),
    Cell::new(Slots, Single, (1, 500), One, Stall),
    Cell::new(Slots, Three, (200, 1), New, Calm),
    Cell::new(Slots, Three, (200, 1), One, Calm),
    Cell::new(Slots, Cluster, (10, 50), One, Hold),
    Cell::new(Multi, Single, (200, 1), One, Stall),
    Cell::new(Multi, Three, (1, 500), One, Calm),
    Cell::new(Multi, Cluster, (10, 50), New, Hold),
];

/// The cells with a failover: one for each shape of callers. They are not part of the covering,
/// because each waits for a quarantine, and an undisturbed endpoint differs little from `Single`.
pub const CELLS_FAILOVER: &[Cell] = &[
    Cell::new(Plain, Endpoint, (200, 1), One, Failover),
    Cell::new(Fenced, Endpoint, (1, 500), New, Failover),
    Cell::new(Permits, Endpoint, (10, 50), One, Failover),
];

/// The cell with large `lock_all` requests. It is not part of the covering, which has small ones.
pub const CELLS_BATCH: &[Cell] = &[Cell::new(Batch, Three, (24, 1), One, Calm)];

/// The cells for `--test`: each lock kind and event, with few callers.
pub const CELLS_TEST: &[Cell] = &[
    Cell::new(Plain, Three, (2, 5), One, Stall),
    Cell::new(Fenced, Single, (2, 5), New, Calm),
    Cell::new(Fenced, Endpoint, (2, 5), One, Failover),
    Cell::new(Readers, Single, (2, 5), One, Hold),
    Cell::new(Permits, Single, (2, 5), One, Calm),
    Cell::new(Slots, Single, (2, 5), One, Hold),
    Cell::new(Multi, Single, (2, 5), One, Calm),
    Cell::new(Batch, Single, (2, 1), One, Calm),
];

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Names {
    One,
    /// A new name for each request.
    New,
}

pub struct Cell {
    lock: Lock,
    pub nodes: Nodes,
    /// The number of lockers, and of tasks in each.
    callers: (usize, usize),
    names: Names,
    pub event: Event,
}

impl Cell {
    pub fn name(&self) -> String {
        self.values().join("-")
    }

    /// Returns the time to reserve for the cell's required samples.
    pub fn time(&self) -> Duration {
        // A cluster takes longer to start, and so do 200 lockers.
        let extras = u64::from(matches!(self.nodes, Cluster)) + u64::from(self.callers.0 >= 200);
        Duration::from_secs(17 + 5 * extras) + self.event.arrival_gap()
    }

    /// Returns the cell's workload. A full lock allows a few hundred grants per second: enough
    /// samples for a short window, and few enough for servers that share two cores.
    pub fn workload(&self) -> Workload {
        let (places, hold) = match self.lock {
            Plain | Fenced | Multi | Batch | Order => (1, 0.005),
            Readers => (u32::MAX, 0.05),
            Permits => (32, 0.1),
            Slots => (16, 0.05),
        };
        let (lockers, tasks_each) = self.callers;
        Workload {
            lock: self.lock,
            places,
            lockers,
            tasks: lockers * tasks_each,
            has_new_names: self.names == New,
            hold: phase(if self.names == New { 0.02 } else { hold }),
            spread: 0.5,
            writer_pause: if self.lock == Readers { phase(0.3) } else { Duration::ZERO },
            timeout: None,
        }
    }

    const fn new(
        lock: Lock,
        nodes: Nodes,
        callers: (usize, usize),
        names: Names,
        event: Event,
    ) -> Self {
        Self { lock, nodes, callers, names, event }
    }

    /// Returns the name of the cell's value in each dimension.
    fn values(&self) -> Vec<String> {
        let Self { lock, nodes, callers: (lockers, tasks), names, event } = self;
        let values = format!("{lock:?} {nodes:?} {lockers}x{tasks} {names:?} {event:?}");
        values.split(' ').map(str::to_lowercase).collect()
    }
}

/// Fails unless every two values of different dimensions occur together in a cell.
pub fn check_coverage() -> Result<()> {
    let cells: Vec<_> = CELLS.iter().map(Cell::values).collect();
    let values: BTreeSet<_> = cells.iter().flat_map(|cell| cell.iter().enumerate()).collect();
    let mut missing = Vec::new();
    for &(dimension, first) in &values {
        for &(_, second) in values.iter().filter(|(other, _)| *other > dimension) {
            if !cells.iter().any(|cell| cell.contains(first) && cell.contains(second)) {
                missing.push(format!("{first}-{second}"));
            }
        }
    }
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("no cell has {}", missing.join(", ")).into())
    }
}
