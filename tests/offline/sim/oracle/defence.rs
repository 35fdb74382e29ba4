//! Checks on the keys that a client writes back: when it may do so, and what they count for.

use super::Check;
use crate::sim::{
    link::{Link, Said},
    world::World,
};

impl World {
    /// Checks that a repair of token `t` on link `l` precedes its release on any node, and the end
    /// of its guard's last validity or prolonged defence.
    pub(super) fn check_write_back(&mut self, l: usize, t: usize) {
        let Link { client: c, excused, .. } = self.links[l];
        if excused {
            return; // A full socket may have delayed the command.
        }
        if self.oracle.tokens[t].release_written_at.is_some_and(|at| at < self.now) {
            return self.violated(Check::Defence, format!("c{c} writes the released t{t} back"));
        }
        let Some(&hold) = self.clients[c].holds.iter().find(|hold| hold.token == t) else {
            return;
        };
        self.tally.write_backs += u64::from(hold.lost);
        if self.now >= hold.stops_by.max(hold.work.defended_until) {
            self.violated(Check::Defence, format!("c{c} writes t{t} back after its last validity"));
        }
    }

    /// Records whether a reply of node `n` can count towards an extension.
    pub(super) fn note_extension_vote(&mut self, n: usize, said: Said) {
        let bit = 1 << n;
        match said {
            Said::Repaired(t) => {
                let token = &mut self.oracle.tokens[t];
                token.unproven |= token.rewritten & bit;
                token.rewritten &= !bit;
            }
            Said::Extended(t) | Said::Stamped(t) => {
                let token = &mut self.oracle.tokens[t];
                token.extension_votes |= bit & !token.unproven;
            }
            _ => {}
        }
    }

    /// Checks that a successful extension of token `t` has a quorum without the keys that were
    /// written back since the previous one. Another client may have held those nodes meanwhile.
    pub fn check_extension_votes(&mut self, t: usize) {
        let quorum = self.quorum();
        let token = &mut self.oracle.tokens[t];
        let votes = std::mem::take(&mut token.extension_votes);
        let unproven = std::mem::take(&mut token.unproven);
        if unproven != 0 && votes.count_ones() < quorum && !token.shares_entry {
            let what = format!("t{t} is extended by {votes:#b} and the written-back {unproven:#b}");
            self.violated(Check::Defence, what);
        }
    }
}
