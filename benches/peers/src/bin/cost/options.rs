//! The command-line arguments.

use std::time::Duration;

use crate::{Result, cell::Cell, contender::Contender, standby, support::arguments::Selection};

const STANDBY: &str = "standby";

pub struct Options {
    /// The selected cells, with their measured times.
    pub cells: Vec<Cell>,
    /// The measured time of the standbys, if they are selected.
    pub standby_time: Option<Duration>,
    pub contenders: Vec<Contender>,
}

impl Options {
    pub fn parse(arguments: impl Iterator<Item = String>) -> Result<Self> {
        let mut known = Cell::ALL.map(|cell| (cell.name, cell.name)).to_vec();
        known.push((STANDBY, STANDBY));
        let Selection { cells: selected, contenders, time: seconds } =
            Selection::parse(arguments, &known, &Contender::ALL)?;
        let mut cells = Vec::new();
        for cell in Cell::ALL {
            if selected.contains(&cell.name) {
                cells.push(Cell { time: seconds.unwrap_or(cell.time), ..cell });
            }
        }
        let standby_time = selected.contains(&STANDBY).then(|| seconds.unwrap_or(standby::TIME));
        Ok(Self { cells, standby_time, contenders })
    }
}
