//! The table that compares quorlock's results with its targets.

use crate::{cell::Cell, contender::Contender, crowd::Crowd, workload::Outcome};

pub const COLUMNS: [&str; 4] = ["quorlock's design targets", "ratio", "target", "met"];

#[derive(Default)]
pub struct Results {
    pub cells: Vec<(Cell, Vec<(Contender, Outcome)>)>,
    /// The results with few and with many lockers.
    pub crowds: Option<[Crowd; 2]>,
}

#[derive(Clone, Copy)]
enum Figure {
    P99Wait,
    LocksPerSecond,
}

/// The limits on the ratio of a figure to that of the ideal queue.
const TARGETS: [(Figure, Cell, Contender, f64); 5] = [
    (Figure::P99Wait, Cell::HalfLoad, Contender::PLAIN, 1.5),
    (Figure::P99Wait, Cell::Saturated(8), Contender::PLAIN, 1.25),
    (Figure::P99Wait, Cell::Saturated(32), Contender::PLAIN, 1.25),
    (Figure::LocksPerSecond, Cell::Saturated(32), Contender::PLAIN, 0.95),
    (Figure::P99Wait, Cell::Saturated(8), Contender::CONFIRMED, 2.0),
];
/// The factor by which two stopped nodes may worsen a figure.
const STOPPED_LIMIT: f64 = 1.3;
/// The factor by which many lockers may increase the commands per node and handoff.
const CROWD_LIMIT: f64 = 1.5;

/// Returns a row for each target whose inputs were measured.
pub fn rows(results: &Results) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (figure, cell, contender, limit) in TARGETS {
        if let Some(ratio) = results.ratio(figure, cell, contender, Contender::Ideal) {
            let title = format!("{}: quorlock/ideal", title(figure, cell, contender));
            rows.push(match figure {
                Figure::P99Wait => at_most(title, ratio, limit),
                Figure::LocksPerSecond => row(title, ratio, format!("≥{limit}"), ratio >= limit),
            });
        }
    }
    for (figure, cell, healthy, _) in TARGETS {
        if let Some(ratio) = results.ratio(figure, cell, healthy.with_stopped_nodes(), healthy) {
            let (order, ratio) = match figure {
                Figure::P99Wait => ("stopped/healthy", ratio),
                Figure::LocksPerSecond => ("healthy/stopped", ratio.recip()),
            };
            let title = format!("{}: {order}", title(figure, cell, healthy));
            rows.push(at_most(title, ratio, STOPPED_LIMIT));
        }
    }
    if let Some([few, many]) = &results.crowds {
        let title = format!("commands: {}/{} lockers", many.lockers, few.lockers);
        rows.push(at_most(title, many.commands / few.commands, CROWD_LIMIT));
    }
    rows
}

impl Results {
    fn ratio(&self, figure: Figure, cell: Cell, of: Contender, to: Contender) -> Option<f64> {
        let (_, outcomes) = self.cells.iter().find(|entry| entry.0 == cell)?;
        let value = |contender| {
            let (_, outcome) = outcomes.iter().find(|entry| entry.0 == contender)?;
            Some(match figure {
                Figure::P99Wait => outcome.waits.p99().as_secs_f64(),
                Figure::LocksPerSecond => outcome.locks_per_second,
            })
        };
        Some(value(of)? / value(to)?)
    }
}

fn title(figure: Figure, cell: Cell, contender: Contender) -> String {
    let figure = match figure {
        Figure::P99Wait => "p99 wait",
        Figure::LocksPerSecond => "locks/s",
    };
    let fencing = if contender == Contender::CONFIRMED { " with `Confirmed`" } else { "" };
    format!("{figure}{fencing}, {}", cell.title())
}

fn at_most(title: String, ratio: f64, limit: f64) -> Vec<String> {
    row(title, ratio, format!("≤{limit}"), ratio <= limit)
}

fn row(title: String, ratio: f64, target: String, is_met: bool) -> Vec<String> {
    vec![title, format!("{ratio:.2}"), target, if is_met { "yes" } else { "no" }.into()]
}
