//! Checks on readers that share an entry.
//!
//! The oracle does not know the engine's groups. It accepts any entry of the reader's client whose
//! token no caller has seen.

use super::Check;
use crate::sim::{link::Said, world::World};

impl World {
    /// Returns token `t`, and the tokens whose entries its holder may share.
    pub(super) fn entries_of(&self, t: usize) -> impl Iterator<Item = usize> {
        let (tokens, token) = (&self.oracle.tokens, &self.oracle.tokens[t]);
        let candidates = 0..if token.shares_entry { tokens.len() } else { 0 };
        let hosts = candidates.filter(move |other| {
            let other = &tokens[*other];
            (other.client, other.holders, other.orphan) == (token.client, 0, false)
                && other.heard_granted.count_ones() >= self.quorum()
        });
        std::iter::once(t).chain(hosts)
    }

    /// Returns `true` if the entry on which the holder of `t` relies was written back as lost.
    pub(super) fn has_lost_mark(&self, t: usize) -> bool {
        let tokens = &self.oracle.tokens;
        let mut hosts = self.entries_of(t).skip(1).peekable();
        // A reader that has separated has its own entry without having sent an acquire.
        let copies = tokens[t].granted_on.iter().flatten().count();
        let has_own_entry = tokens[t].written != 0 || copies >= self.quorum() as usize;
        if !has_own_entry && hosts.peek().is_some() {
            return hosts.all(|host| tokens[host].is_marked);
        }
        tokens[t].is_marked
    }

    /// Checks that the reader `t` joins an entry that is not released, if sharing is on.
    pub(super) fn check_member(&mut self, c: usize, t: usize) {
        let token = &mut self.oracle.tokens[t];
        (token.client, token.shares_entry) = (c, true);
        self.tally.members += 1;
        let is_held = |host: usize| self.oracle.tokens[host].release_written == 0;
        if self.oracle.tokens[t].written != 0 {
            self.violated(Check::Token, format!("c{c} reveals t{t}, which readers share"));
        } else if self.plan.hand_overs == 0 || !self.entries_of(t).skip(1).any(is_held) {
            self.violated(Check::Reuse, format!("c{c} has no entry that t{t} may share"));
        }
    }

    /// Checks that a member's release succeeds only if a quorum has confirmed one in its group that
    /// was written after the call. On a node that has lacked the script for that release, the
    /// release of an entry counts instead.
    pub(super) fn check_departure(&mut self, t: usize, is_ok: bool) {
        let (tokens, group_of) = (&self.oracle.tokens, |id: u128| id & u128::from(u64::MAX));
        let rounds = tokens.iter().filter(|it| {
            group_of(it.id) == group_of(tokens[t].id)
                && it.release_written_at.is_some_and(|at| at >= tokens[t].released_at)
        });
        let entries = rounds.clone().filter(|it| it.holders == 0);
        let entry_deleted = entries.fold(0, |nodes, it| nodes | it.heard_deleted);
        let mut confirmations =
            rounds.map(|it| it.heard_deleted | it.release_missed & entry_deleted);
        if is_ok && !confirmations.any(|nodes| nodes.count_ones() >= self.quorum()) {
            self.violated(Check::Credit, format!("no quorum has confirmed the release of t{t}"));
        }
    }

    /// Records what a reply of node `n` tells separating readers about their host's entry.
    pub(super) fn note_host_entry(&mut self, n: usize, said: Said) {
        match said {
            Said::Denied(t) => self.oracle.tokens[t].host_repaired &= !(1 << n),
            Said::Repaired(t) => {
                let members = self
                    .oracle
                    .tokens
                    .iter_mut()
                    .filter(|it| it.host == Some(t) && it.shares_entry);
                members.for_each(|member| member.host_repaired |= 1 << n);
            }
            _ => {}
        }
    }

    /// Records the result of a requested extension of token `t`. After a successful separation, the
    /// token's own entry must support the lock.
    pub fn check_separation(&mut self, t: usize, is_granted: bool) {
        let token = &mut self.oracle.tokens[t];
        let is_due = token.results_to_separation == 1;
        token.results_to_separation = token.results_to_separation.saturating_sub(1);
        if is_due && is_granted {
            token.shares_entry = false;
            self.tally.separations += 1;
            self.check_support(t);
        }
    }
}
