//! The three laws that every cell must keep.
//!
//! A result near its limit is measured further while the cell has time left, whether it passes or
//! fails. The verdict uses all samples, so repetition does not favour a pass.

mod allowances;
mod collapse;
pub mod recovery;
mod regression;

use std::time::Instant;

use crate::{Result, cells::Cell, event::Event, nodes::Deployment, phase, table::Row};

/// Measures a cell on servers of its own. No optional sample starts after `deadline`.
pub fn check(cell: &Cell, deadline: Instant, row: &mut Row) -> Result<()> {
    let (mut nodes, workload) = (Deployment::start(cell.nodes)?, cell.workload());
    // Reserve time for one more round, and for the required parts of the other laws.
    let reserve = phase(19.0) + cell.event.arrival_gap();
    let peak = collapse::check(workload, &nodes, deadline - reserve, row)?;
    let recovered = recovery::check(workload, &mut nodes, cell.event, peak / 2.0, row);
    row.record(recovered);
    if matches!(cell.event, Event::Failover) {
        // Both versions need servers with the same history, and a failover leaves its marker.
        nodes = Deployment::start(cell.nodes)?;
    }
    regression::check(cell, [nodes, Deployment::start(cell.nodes)?], peak / 2.0, deadline, row)
}

fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}
