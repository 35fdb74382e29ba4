//! Counts the scenes of a run and their failures, overall and for each value of each dimension.

use std::{collections::BTreeMap, fmt};

use super::{act::Act, scene::Scene, verdict::Failure};
use crate::scenes::label;

#[derive(Default)]
pub(super) struct Report {
    /// The additional plays of scenes that a stall has disturbed.
    pub(super) repeats: usize,
    total: Counts,
    by_value: BTreeMap<String, Counts>,
}

#[derive(Default)]
struct Counts {
    scenes: usize,
    overlapping: usize,
    /// The scenes that failed without an overlap.
    otherwise_wrong: usize,
}

impl Report {
    pub(super) fn add(&mut self, act: &Act, scene: &Scene, failures: &[Failure]) {
        self.total.add(failures);
        let of_act = [label(act.event), label(act.nodes), label(act.address)];
        for value in of_act.into_iter().chain([label(scene.kind), label(scene.rival)]) {
            self.by_value.entry(value).or_default().add(failures);
        }
    }

    pub(super) fn has_failures(&self) -> bool {
        self.total.overlapping + self.total.otherwise_wrong > 0
    }

    /// Returns a line with the counts of each value.
    pub(super) fn table(&self) -> String {
        self.by_value.iter().map(|(value, counts)| format!("{value:24}{counts}\n")).collect()
    }
}

impl Counts {
    fn add(&mut self, failures: &[Failure]) {
        self.scenes += 1;
        if failures.iter().any(|failure| matches!(failure, Failure::Overlap(_))) {
            self.overlapping += 1;
        } else if !failures.is_empty() {
            self.otherwise_wrong += 1;
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, with {} repeats", self.total, self.repeats)
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scenes, overlapping, otherwise_wrong } = self;
        write!(f, "{overlapping} of {scenes} scenes overlap, {otherwise_wrong} others are wrong")
    }
}
