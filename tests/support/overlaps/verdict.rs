//! Judges the record of a scene.

use std::{fmt, time::Duration};

use super::{
    act::{Act, Event},
    play::Record,
    scene::{Scene, Snapshot},
    workers::Work,
};
use crate::scenes::kind::{Kind, PLACES};

pub(super) enum Failure {
    /// More work ran at once than the lock allows, from this time on.
    Overlap(Duration),
    /// The rival never got the lock, and this was its last error.
    Starved(String),
    /// Slow work was told to stop, although nothing had happened.
    Interrupted,
    /// This key existed after the last guard was dropped.
    Residue(String),
}

pub(super) fn judge(act: &Act, scene: &Scene, record: &Record) -> Vec<Failure> {
    let mut failures = Vec::from_iter(find_overlap(scene.kind, record));
    if let Err(error) = &record.rival {
        failures.push(Failure::Starved(error.clone()));
    }
    if act.event == Event::SlowWork && record.holders.iter().any(|work| work.loss.is_some()) {
        failures.push(Failure::Interrupted);
    }
    failures.extend(find_residue(scene, record));
    failures
}

/// Looks for an overlap at the start of each work, because one can begin only then.
fn find_overlap(kind: Kind, record: &Record) -> Option<Failure> {
    let holders = record.holders.iter().map(|work| (work, kind == Kind::Write));
    let rival = record.rival.iter().map(|work| (work, kind == Kind::Read));
    let works: Vec<(&Work, bool)> = holders.chain(rival).collect();
    let limit = if kind == Kind::Permit { PLACES as usize } else { 1 };
    for (work, _) in &works {
        let time = work.period.start;
        let mut running = works.clone();
        running.retain(|(other, _)| other.slot == work.slot && other.period.contains(&time));
        if running.len() > limit && !running.iter().all(|(_, is_reader)| *is_reader) {
            return Some(Failure::Overlap(time));
        }
    }
    None
}

/// Looks for a key that has come back, or that has stayed although its holder could release it.
fn find_residue(scene: &Scene, record: &Record) -> Option<Failure> {
    for looks in record.residue.windows(2) {
        if let Some(key) = looks[1].difference(&looks[0]).next() {
            return Some(Failure::Residue(key.clone()));
        }
    }
    let is_left_to_expire = scene.snapshot == Some(Snapshot::Predecessors)
        || scene.close_timeout.is_some_and(|timeout| timeout < scene.stop_time);
    if is_left_to_expire {
        return None;
    }
    let key = record.residue.last()?.first()?;
    Some(Failure::Residue(key.clone()))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Overlap(at) => write!(f, "work overlaps at {at:.3?}"),
            Self::Starved(error) => write!(f, "the rival never got the lock: {error}"),
            Self::Interrupted => write!(f, "slow work was told to stop"),
            Self::Residue(key) => write!(f, "{key} exists after the last guard was dropped"),
        }
    }
}
