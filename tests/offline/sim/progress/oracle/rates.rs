//! Checks that the grant rate of a steady load returns to 90 % of its level before a disturbance.

use std::ops::Range;

use super::Check;
use crate::sim::progress::{plan::SECOND, process::Life, world::World};

#[derive(Default)]
pub struct Rates {
    /// The second period of measurement, which is known once the disturbance has ended.
    aftermath: Option<Range<u64>>,
    before: u64,
    after: u64,
    is_compared: bool,
}

impl Rates {
    pub fn is_compared(&self) -> bool {
        self.is_compared
    }
}

impl World {
    pub(super) fn count_grant(&mut self, c: usize) {
        let is_steady = self.callers[c].habit.rounds.is_none();
        let counts = |period: &Option<Range<u64>>| {
            u64::from(is_steady && period.as_ref().is_some_and(|it| it.contains(&self.now)))
        };
        let rates = &mut self.oracle.rates;
        rates.before += counts(&self.plan.baseline);
        rates.after += counts(&rates.aftermath);
    }

    pub(super) fn compare_rates(&mut self) {
        let Some(baseline) = self.plan.baseline.clone() else {
            return;
        };
        let Rates { ref aftermath, before, after, is_compared } = self.oracle.rates;
        match aftermath {
            None if !self.is_disturbed() => {
                // The load resumes within the idle bound, and contention is remembered for 1 s.
                let start = self.now + self.idle_bound(0, self.now) + SECOND;
                self.oracle.rates.aftermath = Some(start..start + baseline.end - baseline.start);
            }
            Some(aftermath) if aftermath.end <= self.now && !is_compared => {
                self.oracle.rates.is_compared = true;
                self.trace(|| format!("{before} locks before the disturbance, {after} after it"));
                if before == 0 || after * 10 < before * 9 {
                    let what = format!("{before} locks before a disturbance, {after} after it");
                    self.violated(Check::Recovery, what);
                }
            }
            _ => {}
        }
    }

    /// Returns `true` until the faults and the visiting callers are over and have left no lock.
    fn is_disturbed(&self) -> bool {
        let is_visiting = |c: usize| self.callers[c].habit.rounds.is_some() && !self.is_done(c);
        // A killed process can still take a lock with a command that is in flight.
        let is_sending = |life: &Life| match life {
            Life::Killed { at } => self.now <= at + self.oracle.round_trip,
            _ => false,
        };
        self.faults_left > 0
            || self.processes.iter().any(|process| is_sending(&process.life))
            || (0..self.callers.len()).any(is_visiting)
            || self.oracle.keys.iter().any(|key| key.stranded_until > self.now)
    }
}
