//! Parsers for the values of `name=value` arguments.

use std::time::Duration;

type Result<T> = std::result::Result<T, String>;

/// The arguments `cells=`, `contenders=` and `seconds=`. A list that is not given has all values.
pub struct Selection<Cell, Contender> {
    pub cells: Vec<Cell>,
    pub contenders: Vec<Contender>,
    pub time: Option<Duration>,
}

impl<Cell: Copy, Contender: Copy> Selection<Cell, Contender> {
    pub fn parse(
        arguments: impl Iterator<Item = String>,
        cells: &[(&str, Cell)],
        contenders: &[(&str, Contender)],
    ) -> Result<Self> {
        let mut selection = Self {
            cells: cells.iter().map(|entry| entry.1).collect(),
            contenders: contenders.iter().map(|entry| entry.1).collect(),
            time: None,
        };
        for argument in arguments {
            match argument.split_once('=') {
                Some(("cells", names)) => selection.cells = list(names, cells)?,
                Some(("contenders", names)) => selection.contenders = list(names, contenders)?,
                Some(("seconds", text)) => selection.time = Some(time(text)?),
                _ => {
                    let expected = "cells=, contenders= or seconds=";
                    return Err(format!("unknown argument {argument}; expected {expected}"));
                }
            }
        }
        Ok(selection)
    }
}

/// Parses a positive number of seconds.
pub fn time(seconds: &str) -> Result<Duration> {
    let time = seconds.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Ok(time.filter(|time| !time.is_zero()).ok_or("seconds= must be a positive number")?)
}

/// Looks up each of the comma-separated `names`.
pub fn list<T: Copy>(names: &str, known: &[(&str, T)]) -> Result<Vec<T>> {
    names.split(',').map(|name| named(name, known)).collect()
}

/// Looks up one name.
pub fn named<T: Copy>(name: &str, known: &[(&str, T)]) -> Result<T> {
    known.iter().find(|entry| entry.0 == name).map(|entry| entry.1).ok_or_else(|| {
        let names: Vec<_> = known.iter().map(|entry| entry.0).collect();
        format!("unknown name '{name}'; expected one of {}", names.join(", "))
    })
}
