//! The table of results, and each row's verdict.

use crate::{
    Result,
    support::{
        is_test,
        report::{NO_FIGURE, Section},
    },
};

/// The columns with the laws' figures. The values are indices into [`HEADINGS`].
#[derive(Clone, Copy)]
pub enum Column {
    Peak = 1,
    Overload,
    Backlog,
    Errors,
    Cpu,
    Bytes,
}

const HEADINGS: [&str; 8] =
    ["load", "peak/s", "overload", "backlog", "errors", "CPU (µs)", "bytes left", "result"];

/// The columns that BENCHMARKS.md omits, because they only help to diagnose a failed check.
const UNPUBLISHED: [usize; 2] = [Column::Backlog as usize, Column::Bytes as usize];

const METHOD: &str = "\
Lockers have default settings, and `benches/load/cells.rs` sets the hold times. A load's name has \
five parts:

- **Lock kind.** `multi` locks four resources at once, and `batch` locks 200.
- **Nodes.** An `endpoint` is a primary and a replica behind a relay.
- **Callers.** `10x50` is 10 lockers with 50 tasks each.
- **Names.** Requests share `one` name, or each uses a `new` one.
- **Event.** `hold` blocks the lock for 1 s, and `stall` pauses all servers for 0.8 s. A \
`failover` includes its quarantine, but requests arrive only in its first 0.8 s.

Each load must pass three checks:

1. **No collapse.** Overload is the rate with all tasks busy, over the peak rate of three numbers of \
callers. It must be at least 0.8.
2. **Recovery.** Requests arrive at random times, at half the peak rate. The backlog 3 s after the \
event must not exceed the arrivals of 0.1 s, and ten tries of unrelated locks must then succeed. \
Errors are the failed acquires in this phase, which the callers repeat.
3. **No regression.** The CPU time of all servers per grant, and the bytes of the remaining keys, must \
be at most 1.25 times those of the baseline, release 0.1.10, unless the result names an intended \
factor. The versions take turns at half the peak rate, at \
most 2,000/s. Parentheses give the median CPU ratio of 5 to 21 rounds.";

/// The steal time from which a row counts as disturbed. It comes in bursts, so a low mean can hide
/// the loss of most of one window.
const PERCENT_STOLEN_MIN: u64 = 3;

pub struct Row {
    /// The text of each column except the result.
    columns: Vec<String>,
    /// The figures of targets, notes, and the summaries of errors.
    details: Vec<String>,
    broken: Vec<&'static str>,
    pub has_error: bool,
    pub percent_stolen: u64,
}

impl Row {
    pub fn new(name: &str) -> Self {
        let mut columns = vec![name.to_owned()];
        columns.resize(HEADINGS.len() - 1, NO_FIGURE.into());
        Self {
            columns,
            details: Vec::new(),
            broken: Vec::new(),
            has_error: false,
            percent_stolen: 0,
        }
    }

    pub fn set(&mut self, column: Column, text: String) {
        self.columns[column as usize] = text;
    }

    /// Adds `text` to the row's result.
    pub fn note(&mut self, text: String) {
        self.details.push(text);
    }

    /// Fails the row for `reason` unless the requirement is met. `--test` ignores requirements.
    pub fn require(&mut self, is_met: bool, reason: &'static str) {
        if !is_met && !is_test() && !self.broken.contains(&reason) {
            self.broken.push(reason);
        }
    }

    pub fn at_least(&mut self, figure: &str, value: f64, limit: f64) {
        self.details.push(format!("{figure} {} (≥{})", rounded(value), rounded(limit)));
        self.require(value >= limit, "target");
    }

    pub fn at_most(&mut self, figure: &str, value: f64, limit: f64) {
        self.details.push(format!("{figure} {} (≤{})", rounded(value), rounded(limit)));
        self.require(value <= limit, "target");
    }

    /// Fails the row and prints the error, if a measurement could not be completed.
    pub fn record(&mut self, result: Result<()>) {
        if let Err(error) = result {
            eprintln!("{}: {error}", self.columns[0]);
            let message = error.to_string();
            self.details.extend(message.split(':').next().map(str::to_owned));
            self.has_error = true;
        }
    }

    pub fn has_failed(&self) -> bool {
        self.has_error || !self.broken.is_empty()
    }

    /// Returns `true` if steal time can explain the row's failure. It never excuses an error.
    pub fn is_doubtful(&self) -> bool {
        !self.has_error && self.has_failed() && self.percent_stolen >= PERCENT_STOLEN_MIN
    }

    /// Returns the text of each column.
    pub fn texts(&self) -> Vec<String> {
        let verdict = if self.has_failed() { "FAILED" } else { "ok" };
        let verdict = format!("{verdict} {}", self.broken.join(", ")).trim_end().to_owned();
        let mut result = [&[verdict][..], &self.details].concat().join("; ");
        if self.percent_stolen >= PERCENT_STOLEN_MIN {
            result += &format!("; {} % steal", self.percent_stolen);
        }
        [&self.columns[..], &[result]].concat()
    }
}

/// Prints the tables. A complete run also prints the method, and saves it with the cells for
/// BENCHMARKS.md. The targets are internal, so they are not saved.
pub fn print(targets: &[Row], cells: &[Row], is_complete: bool) -> Result<()> {
    let rows: Vec<_> = targets.iter().chain(cells).map(Row::texts).collect();
    Section::default().table(&HEADINGS, &rows);
    if !is_complete {
        return Ok(());
    }
    let mut section = Section::new("load", "Load check");
    section.paragraph(METHOD);
    let rows: Vec<_> = cells.iter().map(|row| published(row.texts())).collect();
    section.table(&published(HEADINGS), &rows);
    section.finish()
}

fn published<T>(columns: impl IntoIterator<Item = T>) -> Vec<T> {
    let columns = columns.into_iter().enumerate();
    columns.filter(|(index, _)| !UNPUBLISHED.contains(index)).map(|(_, text)| text).collect()
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}
