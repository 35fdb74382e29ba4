//! What happened in one scene, and its figures in words.

use std::{collections::BTreeSet, time::Duration};

use super::{PERIOD, census::Commands, rivals::Outcome, scene::Scene};

#[derive(Default)]
pub(super) struct Record {
    /// The commands for each server in the calm period.
    pub(super) calm_commands: Commands,
    /// The guards that were lost before the event.
    pub(super) lost_while_calm: usize,
    /// The longest stall of the machine in the calm period or at the start of the event.
    pub(super) stall: Duration,
    /// The time from the start of the event until the guards were dropped.
    pub(super) held: Duration,
    /// The commands for each server in that time.
    pub(super) commands: Commands,
    /// The guards that were lost by the end of that time.
    pub(super) lost: usize,
    /// The keys that were absent at the end of that time, if they could be written back.
    pub(super) missing: usize,
    /// The time from the start of the event until all keys were back, if they were.
    pub(super) back_after: Option<Duration>,
    pub(super) rivals: Outcome,
}

impl Record {
    pub(super) fn figures(&self, scene: Scene) -> String {
        let per_lock = |commands: &Commands| commands.total() / scene.guards() as f64;
        let taken: BTreeSet<_> = self.rivals.taken.values().flatten().collect();
        let mut text = format!("{} lost, {} taken", self.lost, taken.len());
        if let Some(time) = self.back_after {
            text += &format!(", all back after {time:.2?}");
        }
        text +=
            &format!("; {:.1} commands per lock in {:.2?}", per_lock(&self.commands), self.held);
        text + &format!(", and {:.1} in a calm {PERIOD:?}", per_lock(&self.calm_commands))
    }
}
