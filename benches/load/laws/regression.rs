//! Law 3: node CPU per grant, and bytes left behind, are at most 1.25 times those of the
//! baseline, a fixed release that `scripts/load.sh` names. `allowances.rs` lists the exceptions.
//!
//! Each version has its own servers, which report their CPU time. The versions serve identical
//! arrivals in short turns of alternating order, so background load affects both equally.

use std::{ops::Range, thread::sleep, time::Instant};

use super::{allowances, median};
use crate::{
    Result,
    cells::Cell,
    generator::workload::Workload,
    nodes::Deployment,
    phase,
    process::{Generator, Version},
    support::{is_test, samples::micros, usage::server_cpu},
    table::{Column, Row},
};

const RATIO_MAX: f64 = 1.25;
/// The highest arrival rate. On busy cores, the cost depends on how commands happen to be batched.
const RATE_MAX: f64 = 2000.0;
/// The number of rounds. The fewest let the median ignore two disturbed rounds.
const ROUNDS: Range<usize> = 5..21;

/// One version's generator and servers.
struct Side {
    generator: Generator,
    nodes: Deployment,
    /// The microseconds of all servers per grant, in each turn.
    costs: Vec<f64>,
}

pub fn check(
    cell: &Cell,
    nodes: [Deployment; 2],
    rate: f64,
    deadline: Instant,
    row: &mut Row,
) -> Result<()> {
    let (workload, mut limit) = (cell.workload(), RATIO_MAX);
    if let Some((factor, reason)) = allowances::find(&cell.name()) {
        limit *= factor;
        row.note(format!("{factor}x CPU is intended: {reason}"));
    }
    let ([first, second], rate) = (nodes, rate.min(RATE_MAX));
    let mut current = Side::start(Version::Current, workload, first, rate)?;
    let mut release = Side::start(Version::Release, workload, second, rate)?;
    let mut ratios = Vec::new();
    for round in 0..if is_test() { 1 } else { ROUNDS.end } {
        if round >= ROUNDS.start && (is_clear(&ratios, limit) || Instant::now() > deadline) {
            break;
        }
        let mut sides = [&mut current, &mut release];
        sides.rotate_left(round % 2);
        for side in sides {
            let cost = side.turn(rate, round)?;
            side.costs.push(cost);
        }
        ratios.push(current.costs[round] / release.costs[round]);
    }
    let (cost, ratio) = (median(current.costs.iter().copied()), median(ratios));
    row.set(Column::Cpu, format!("{cost:.0} ({ratio:.2}x)"));
    row.require(ratio <= limit, "CPU");

    let (bytes, bytes_before) = (current.nodes.bytes()?, release.nodes.bytes()?);
    row.set(Column::Bytes, format!("{bytes:.0} ({bytes_before:.0})"));
    row.require(bytes <= RATIO_MAX * bytes_before, "bytes");
    Ok(())
}

/// Returns `true` if more ratios lie on one side of `limit` than chance explains. This is a sign
/// test at two standard deviations.
fn is_clear(ratios: &[f64], limit: f64) -> bool {
    let above = ratios.iter().filter(|ratio| **ratio > limit).count();
    above.abs_diff(ratios.len() - above).pow(2) >= 4 * ratios.len()
}

impl Side {
    /// Starts a generator, and lets it load its scripts in a turn that is not measured.
    fn start(version: Version, workload: Workload, nodes: Deployment, rate: f64) -> Result<Self> {
        let generator = Generator::start(version, workload, &nodes)?;
        let mut side = Self { generator, nodes, costs: Vec::new() };
        side.turn(rate, ROUNDS.end)?;
        Ok(side)
    }

    /// Serves one schedule of arrivals, and returns the servers' microseconds per grant.
    fn turn(&mut self, rate: f64, seed: usize) -> Result<f64> {
        let (grants, cpu) = (self.generator.counters()?.grants, server_cpu(&self.nodes.servers)?);
        let length = phase(0.45);
        self.generator.offer(rate, length, seed)?;
        sleep(length);
        self.generator.drain(phase(0.6))?;
        let grants = self.generator.counters()?.grants - grants;
        Ok(micros(server_cpu(&self.nodes.servers)? - cpu) / grants.max(1.0))
    }
}
