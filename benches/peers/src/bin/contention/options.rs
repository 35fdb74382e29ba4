//! The command-line arguments.

use crate::{
    Result,
    cell::Cell,
    contender::Contender,
    support::arguments::{list, time},
};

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
        let mut cells: Vec<_> = known.iter().map(|entry| entry.1).collect();
        let mut contenders = Contender::ALL.map(|(_, contender)| contender).into();
        let mut seconds = None;
        for argument in arguments {
            match argument.split_once('=') {
                Some(("cells", names)) => cells = list(names, &known)?,
                Some(("contenders", names)) => contenders = list(names, &Contender::ALL)?,
                Some(("seconds", text)) => seconds = Some(time(text)?),
                _ => {
                    let expected = "cells=, contenders= or seconds=";
                    return Err(format!("unknown argument {argument}; expected {expected}").into());
                }
            }
        }
        let runs = if seconds.is_some() { 1 } else { 3 };
        let bursts = if cells.iter().any(Option::is_none) { runs } else { 0 };
        let timed = |cell: Cell| Cell { time: seconds.unwrap_or(cell.time), ..cell };
        Ok(Self { cells: cells.into_iter().flatten().map(timed).collect(), bursts, contenders })
    }
}
