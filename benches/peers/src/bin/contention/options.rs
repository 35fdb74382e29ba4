//! The command-line arguments.

use crate::{Result, cell::Cell, contender::Contender, support::arguments::Selection};

pub struct Options {
    /// The selected cells, with their measured times.
    pub cells: Vec<Cell>,
    /// The number of bursts per contender, which is zero if that cell is not selected.
    pub bursts: usize,
    pub contenders: Vec<Contender>,
}

impl Options {
    pub fn parse(arguments: impl Iterator<Item = String>) -> Result<Self> {
        let known = Cell::ALL.map(|cell| (cell.name, Some(cell)));
        let known = [&known[..], &[("burst", None)]].concat();
        let Selection { cells, contenders, time: seconds } =
            Selection::parse(arguments, &known, &Contender::ALL)?;
        let runs = if seconds.is_some() { 1 } else { 3 };
        let bursts = if cells.iter().any(Option::is_none) { runs } else { 0 };
        let timed = |cell: Cell| Cell { time: seconds.unwrap_or(cell.time), ..cell };
        Ok(Self { cells: cells.into_iter().flatten().map(timed).collect(), bursts, contenders })
    }
}
