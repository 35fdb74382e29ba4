//! Judges the record of a scene.

use std::fmt;

use super::{
    PERIOD,
    record::Record,
    scene::{Event, Scene, Setup},
};
use crate::overlaps::scene::Rival;

pub(super) enum Failure {
    /// This many guards were lost before the event.
    LostWhileCalm(usize),
    /// No guard was lost, so the scene has checked nothing.
    Harmless,
    /// The control lost so many guards that no result could exceed the limit.
    Ruinous,
    /// The rival got this many locks while their guards existed.
    Overlap(Rival, usize),
    /// The rival got no lock after the guards were dropped, and this was its last error.
    Starved(Rival, String),
    /// This many keys were not written back.
    Missing(usize),
    /// The servers ran more commands than this.
    Commands(f64),
    /// More guards were lost than this.
    Losses(usize),
}

/// The traffic during a fault, as a multiple of that of a calm period.
const TRAFFIC_FACTOR: f64 = 3.0;
/// The commands that the loss of all keys may cost for each lock: the reads that find the key absent,
/// the scripts that write it back with the commands in them, and a new watch.
const COMMANDS_PER_LOCK: f64 = 20.0;
/// The losses with write-backs, as a multiple of those without. On a busy machine, two plays without
/// write-backs differ by up to a third, because buffers count as used memory. The rest is for the
/// first write-backs, from which a locker learns that the server evicts.
const LOSS_FACTOR: f64 = 1.5;

/// Judges `record`. `control` is that of the same scene without write-backs.
pub(super) fn judge(scene: Scene, record: &Record, control: Option<&Record>) -> Vec<Failure> {
    let mut failures = Vec::new();
    if record.lost_while_calm > 0 {
        failures.push(Failure::LostWhileCalm(record.lost_while_calm));
    }
    // Holders that are cut off learn of their loss only after the scene.
    if record.lost == 0 && scene.setup != Setup::Proxied {
        failures.push(Failure::Harmless);
    }
    for (rival, names) in &record.rivals.taken {
        failures.push(Failure::Overlap(*rival, names.len()));
    }
    for (rival, error) in &record.rivals.starved {
        failures.push(Failure::Starved(*rival, error.clone()));
    }
    if record.missing > 0 {
        failures.push(Failure::Missing(record.missing));
    }
    let limit = commands_max(scene, record);
    if record.commands.total() > limit {
        failures.push(Failure::Commands(limit));
    }
    if let Some(control) = control {
        let limit = (LOSS_FACTOR * control.lost as f64) as usize;
        if limit >= scene.guards() {
            failures.push(Failure::Ruinous);
        } else if record.lost > limit {
            failures.push(Failure::Losses(limit));
        }
    }
    failures
}

fn commands_max(scene: Scene, record: &Record) -> f64 {
    let calm = record.calm_commands.total() * record.held.div_duration_f64(PERIOD);
    let once = match scene.event {
        Event::Flush | Event::Restart | Event::Exhaustion => scene.guards(),
        Event::Delete | Event::Eviction => 0,
    };
    TRAFFIC_FACTOR * calm + COMMANDS_PER_LOCK * once as f64
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LostWhileCalm(count) => write!(f, "{count} locks were lost before the event"),
            Self::Harmless => write!(f, "no holder noticed the event"),
            Self::Ruinous => write!(f, "the event costs nearly all locks without write-backs"),
            Self::Overlap(rival, count) => write!(f, "Rival::{rival:?} got {count} held locks"),
            Self::Starved(rival, error) => write!(f, "Rival::{rival:?} got no free lock: {error}"),
            Self::Missing(count) => write!(f, "{count} keys were not written back"),
            Self::Commands(limit) => write!(f, "a server ran more than {limit:.0} commands"),
            Self::Losses(limit) => write!(f, "more than {limit} locks were lost"),
        }
    }
}
