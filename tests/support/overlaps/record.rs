//! What happened in one scene, and its timeline in words.

use std::{collections::BTreeSet, fmt, ops::Range, time::Duration};

use super::{calls::Call, workers::Work};

pub(super) struct Record {
    pub(super) event: Range<Duration>,
    /// The calls of `close`, or the forced release.
    pub(super) calls: Vec<Call>,
    pub(super) holders: Vec<Work>,
    /// The rival's work, or its last error.
    pub(super) rival: Result<Work, String>,
    /// The lock's keys that existed at each look after the last guard was dropped.
    pub(super) residue: Vec<BTreeSet<String>>,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  event: {:.3?}", self.event)?;
        for Call { period, result } in &self.calls {
            writeln!(f, "  call: {period:.3?} returns {result:?}")?;
        }
        let holders = self.holders.iter().map(|work| ("holder", work));
        for (role, work) in holders.chain(self.rival.iter().map(|work| ("rival", work))) {
            write!(f, "  {role} works: {:.3?}", work.period)?;
            if let Some(slot) = work.slot {
                write!(f, " in slot {slot}")?;
            }
            if let Some((at, reason)) = &work.loss {
                write!(f, ", told to stop at {at:.3?}: {reason}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
