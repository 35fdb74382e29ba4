//! Counts the verdicts of a run, and finds the kinds of wait that it has hardly checked.

use std::{collections::BTreeMap, fmt};

use super::{
    kind::Kind,
    scene::{DELAYS, FAULTS, Fault, HOLDERS, LINES, NODES, Scene, TRAFFIC, Wait},
    verdict::Verdict,
};

/// The results of a run.
#[derive(Debug, Default)]
pub struct Report {
    pub scenes: usize,
    pub waits: usize,
    /// The waits that have broken a promise.
    pub wrong: usize,
    /// The waits that a stall has disturbed in each play, or whose lock was freed too late.
    pub unchecked: usize,
    /// The additional plays of scenes that a stall has disturbed.
    pub repeats: usize,
    /// The number of checked waits with each value of each dimension.
    checked: BTreeMap<String, usize>,
}

/// Each value must occur in one of this many waits. The rarest is drawn for about one in nine, so
/// chance does not push it below this even in a short run.
const WAITS_PER_CHECK: usize = 40;
/// The most waits of a run that may be unchecked. A locker that starves healthy locks makes about
/// ten waits of a short run late, so it fails even on a machine that stalls all the time. A long
/// run is for an idle machine, and gets no more.
const UNCHECKED_MAX: usize = 3;
const FIRST_CONNECT: &str = "a fault during the first connect";

impl Report {
    pub(super) fn add(&mut self, scene: &Scene, verdicts: &[Verdict], repeats: usize) {
        self.scenes += 1;
        self.repeats += repeats;
        for (wait, verdict) in scene.waits.iter().zip(verdicts) {
            self.waits += 1;
            match verdict {
                Verdict::Kept => self.count_checked(scene, wait),
                Verdict::Unchecked | Verdict::Disturbed(_) => self.unchecked += 1,
                Verdict::Wrong(_) => {
                    self.wrong += 1;
                    self.count_checked(scene, wait);
                }
            }
        }
    }

    /// Fails if too few waits were checked, overall or with some value.
    pub(super) fn check_coverage(&self) -> Result<(), String> {
        if self.unchecked > UNCHECKED_MAX {
            return Err("too many waits were unchecked; is the machine busy?".to_owned());
        }
        match &self.rare_values()[..] {
            [] => Ok(()),
            values => Err(format!("too few waits were checked with {}", values.join(", "))),
        }
    }

    /// Returns the values that too few checked waits had.
    fn rare_values(&self) -> Vec<String> {
        let mut values = vec![FIRST_CONNECT.to_owned()];
        values.extend(NODES.map(label));
        values.extend(FAULTS.map(label));
        values.extend(DELAYS.map(label));
        values.extend(TRAFFIC.map(label));
        values.extend(Kind::ALL.map(label));
        values.extend(HOLDERS.map(label));
        values.extend(LINES.map(label));
        values.sort();
        values.dedup();
        let count_min = self.waits.div_ceil(WAITS_PER_CHECK);
        values.retain(|value| self.checked.get(value).is_none_or(|count| *count < count_min));
        values
    }

    fn count_checked(&mut self, scene: &Scene, wait: &Wait) {
        let mut values = vec![label(scene.fault), label(scene.delay), label(scene.traffic)];
        values.extend([label(wait.kind), label(wait.holder), label(wait.line)]);
        if scene.fault != Fault::None {
            values.push(label(scene.nodes));
        }
        if scene.connects_in_fault {
            values.push(FIRST_CONNECT.to_owned());
        }
        for value in values {
            *self.checked.entry(value).or_default() += 1;
        }
    }
}

/// Returns the name of `value` with that of its dimension, as in `Fault::Stall`.
pub(crate) fn label<T: fmt::Debug>(value: T) -> String {
    let path = std::any::type_name::<T>();
    let dimension = path.rsplit("::").next().unwrap_or(path);
    format!("{dimension}::{value:?}")
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scenes, waits, wrong, unchecked, repeats, .. } = self;
        write!(f, "{wrong} of {waits} waits wrong, {unchecked} unchecked, ")?;
        write!(f, "in {scenes} scenes and {repeats} repeats")
    }
}
