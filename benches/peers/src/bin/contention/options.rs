//! The command-line arguments.

use std::time::Duration;

use crate::{Result, cell::Cell, contender::Contender, network::Topology};

pub struct Options {
    pub cells: Vec<Cell>,
    pub contenders: Vec<Contender>,
    /// The measured time per cell and contender.
    pub time: Duration,
    pub topology: Topology,
}

impl Options {
    pub fn parse(arguments: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = Self {
            cells: Cell::ALL.map(|(_, cell)| cell).into(),
            contenders: Contender::ALL.map(|(_, contender)| contender).into(),
            time: Duration::from_secs(12),
            topology: Topology::Zones,
        };
        for argument in arguments {
            match argument.split_once('=') {
                Some(("cells", names)) => options.cells = list(names, &Cell::ALL)?,
                Some(("contenders", names)) => options.contenders = list(names, &Contender::ALL)?,
                Some(("seconds", seconds)) => options.time = time(seconds)?,
                Some(("topology", name)) => options.topology = named(name, &Topology::ALL)?,
                _ => {
                    let expected = "cells=, contenders=, seconds= or topology=";
                    return Err(format!("unknown argument {argument}; expected {expected}").into());
                }
            }
        }
        Ok(options)
    }
}

fn time(seconds: &str) -> Result<Duration> {
    let time = seconds.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Ok(time.filter(|time| !time.is_zero()).ok_or("seconds= must be a positive number")?)
}

fn list<T: Copy>(names: &str, known: &[(&str, T)]) -> Result<Vec<T>> {
    names.split(',').map(|name| named(name, known)).collect()
}

fn named<T: Copy>(name: &str, known: &[(&str, T)]) -> Result<T> {
    known.iter().find(|entry| entry.0 == name).map(|entry| entry.1).ok_or_else(|| {
        let names: Vec<_> = known.iter().map(|entry| entry.0).collect();
        format!("unknown name '{name}'; expected one of {}", names.join(", ")).into()
    })
}
