//! The cost of uncontended locks, compared with an earlier release.
//!
//! Each round starts three processes on the same nodes: the release, the working tree, and the
//! release again, which shows the noise. They take short turns in every order, so background load
//! affects all equally. Every round has new processes, because the memory layout and the placement
//! of threads can favour one process for as long as it lives.

mod probe;
mod spread;

use std::time::Duration;

use quorlock::testing::Servers;

use self::spread::median;
pub use self::{probe::Probe, spread::Spread};
use crate::{Result, network::NODES};

/// The variable with the commit of the release, if the script has built it.
const RELEASE: &str = "QUORLOCK_BENCH_RELEASE";
/// The orders in which the three processes take their turns within a round. No process has two
/// turns in a row, because the second would find its data in the processor's caches.
pub const ORDERS: [[usize; 3]; 6] =
    [[0, 1, 2], [1, 0, 2], [0, 2, 1], [2, 1, 0], [1, 2, 0], [2, 0, 1]];
/// The pairs in a turn that measures latency.
pub const PAIRS: usize = 100;
/// The length of a turn that measures throughput. Each task completes more than ten pairs in it.
pub const TURN: Duration = Duration::from_millis(50);
const TASKS: usize = 256;
/// The rounds for each second of the measured time. A round takes more than a second, because
/// differences of a few percent need more samples than the other cells do.
const ROUNDS_PER_SECOND: f64 = 3.0;

#[derive(Clone, Copy)]
pub enum Figure {
    LockerLatency,
    LocalLatency,
    Throughput,
}

impl Figure {
    const ALL: [Self; 3] = [Self::LockerLatency, Self::LocalLatency, Self::Throughput];

    pub fn title(self) -> String {
        match self {
            Self::LockerLatency => "µs per pair, `Locker`".into(),
            Self::LocalLatency => "µs per pair, `LocalLocker`".into(),
            Self::Throughput => format!("pairs/s, {TASKS} tasks"),
        }
    }

    fn request(self) -> String {
        match self {
            Self::LockerLatency => format!("locker {PAIRS}"),
            Self::LocalLatency => format!("local {PAIRS}"),
            Self::Throughput => format!("tasks {TASKS} {}", TURN.as_millis()),
        }
    }
}

pub struct Comparison {
    pub commit: String,
    pub rounds: usize,
    pub rows: Vec<Row>,
}

pub struct Row {
    pub figure: Figure,
    /// The median result of the release.
    pub earlier: f64,
    /// The median result of the working tree.
    pub current: f64,
    /// The working tree's result over that of the release in the same round.
    pub ratio: Spread,
    /// The same ratio for the release's second process.
    pub repeat: Spread,
}

/// Returns the commit of the release, if the script has built it.
pub fn commit() -> Option<String> {
    std::env::var(RELEASE).ok()
}

/// Returns `None` if the script has not built the release.
pub fn measure(time: Duration) -> Result<Option<Comparison>> {
    let Some(commit) = commit() else { return Ok(None) };
    let servers = Servers::start(NODES)?;
    let urls = servers.patient_urls();
    let earlier = format!("uncontended-{commit}");
    let rounds = (time.as_secs_f64() * ROUNDS_PER_SECOND).ceil() as usize;
    let mut results = Figure::ALL.map(|_| Vec::new());
    for _ in 0..rounds {
        let start = |program| Probe::start(program, &urls);
        let mut probes = [start(&earlier)?, start("uncontended")?, start(&earlier)?];
        for (figure, results) in Figure::ALL.into_iter().zip(&mut results) {
            results.push(take_turns(&mut probes, &figure.request())?);
        }
    }
    let rows = Figure::ALL.into_iter().zip(&results).map(|(figure, rounds)| row(figure, rounds));
    Ok(Some(Comparison { commit, rounds, rows: rows.collect() }))
}

/// Returns the median response of each process to `request`, after a turn to warm up.
fn take_turns(probes: &mut [Probe; 3], request: &str) -> Result<[f64; 3]> {
    probes.iter_mut().try_for_each(|probe| probe.ask(request).map(drop))?;
    let mut responses: [Vec<f64>; 3] = Default::default();
    for &index in ORDERS.as_flattened() {
        responses[index].push(probes[index].ask(request)?);
    }
    Ok(responses.map(median))
}

fn row(figure: Figure, rounds: &[[f64; 3]]) -> Row {
    let result = |index: usize| median(rounds.iter().map(|round| round[index]).collect());
    let ratio =
        |index: usize| Spread::of(rounds.iter().map(|round| round[index] / round[0]).collect());
    Row { figure, earlier: result(0), current: result(1), ratio: ratio(1), repeat: ratio(2) }
}
