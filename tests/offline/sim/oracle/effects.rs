//! Checks on what a command has done to the holders on a node.

use quorlock::internal::script::Script;

use super::Check;
use crate::sim::{
    link::{Said, Sent},
    model::command::Command as Parsed,
    node::Holder,
    wire::Command,
    world::World,
};

impl World {
    /// Checks the effects of a command that a node has run. `before` and `after` are the node's
    /// holders, apart from those that a release lets in.
    pub fn check_command(
        &mut self,
        l: usize,
        sent: Sent,
        call: &Parsed,
        said: Said,
        before: &[Holder],
        after: &[Holder],
    ) {
        let Some(token) = sent.command.token() else {
            return;
        };
        let (n, t) = (self.links[l].node, sent.token);
        let bit = 1 << n;
        self.tally.repairs += u64::from(matches!(said, Said::Repaired(_)));
        let has = |holders: &[Holder]| holders.iter().any(|holder| holder.token == token);
        let facts = &mut self.oracle.tokens[t];
        if let Command::Run { script: Script::Release, .. } = sent.command {
            facts.let_go |= bit;
            if has_minimum_hold(call) {
                facts.kept |= bit;
                facts.min_hold |= if facts.release_written != 0 { bit } else { 0 };
            }
        } else if has(after) && !has(before) {
            facts.rewritten |= if matches!(said, Said::Repaired(_)) { bit } else { 0 };
            self.comes_to(l, t);
            if let Parsed::Extend { .. } = call {
                self.violated(Check::Extension, format!("n{n}: t{t} comes back to life"));
            }
        } else if facts.min_hold & bit != 0
            && before.iter().any(|it| it.token == token && !goes_on(it, after))
        {
            self.violated(Check::Support, format!("n{n}: the minimum hold of t{t} is cut short"));
        }
        let is_acquire = matches!(said, Said::Granted(_) | Said::Counted(..) | Said::Refused(_));
        if is_acquire && self.oracle.tokens[t].not_sent & bit != 0 {
            self.violated(
                Check::Credit,
                format!("n{n} runs an acquire that was said to be unsent"),
            );
        }
        if let Command::Run { script: Script::Release, .. } = sent.command
            && after.iter().any(|new| !before.iter().any(|old| old.token == new.token))
        {
            self.violated(Check::Credit, format!("n{n}: a release conceals its grant"));
        }
        if after != before {
            self.check_others(l, sent, token, before, after);
            self.check_all_support();
        }
    }

    /// Records that token `t` has been added to the node of link `l`.
    fn comes_to(&mut self, l: usize, t: usize) {
        let n = self.links[l].node;
        let (bit, link) = (1 << n, &self.links[l]);
        let late = !link.client_open || self.has_passed_on(link.client, t);
        let facts = &mut self.oracle.tokens[t];
        facts.granted |= bit;
        facts.let_go &= !bit;
        facts.late |= if late { bit } else { 0 };
        self.tally.late_sets += u64::from(late);
        self.tally.heirs_votes += u64::from(self.nodes[n].is_heir && !self.is_at_former);
    }

    /// Checks that a command neither removed nor shortened another holder's entry, and that no
    /// entry outlives the longest TTL.
    fn check_others(
        &mut self,
        l: usize,
        sent: Sent,
        token: u128,
        before: &[Holder],
        after: &[Holder],
    ) {
        let n = self.links[l].node;
        let ended = before.iter().find(|holder| holder.token != token && !goes_on(holder, after));
        if let Some(ended) = ended {
            let t = self.oracle.find(ended.token);
            self.violated(Check::ForeignDelete, format!("n{n}: {:?} ends t{t}", sent.command));
        }
        let last = self.nodes[n].now_ms(self.now) + self.plan.ttls_ms[2];
        if let Some(Holder { ends_ms, .. }) = after.iter().find(|holder| holder.ends_ms > last) {
            self.violated(Check::Leftover, format!("n{n}: a key is to live until {ends_ms} ms"));
        }
    }

    /// Checks that every held lock still has a quorum, after a change on a node.
    pub fn check_all_support(&mut self) {
        let held = self.clients.iter().flat_map(|client| &client.holds);
        let held: Vec<_> = held.map(|hold| hold.token).collect();
        held.into_iter().for_each(|t| self.check_support(t));
    }

    /// Checks that node `n` has no holders after all clients have released their locks. Orphaned
    /// tokens, late grants and keys that a release did not delete are exempt.
    pub fn check_holders(&mut self, n: usize) {
        for holder in self.nodes[n].holders(self.now) {
            let t = self.oracle.find(holder.token);
            let token = &self.oracle.tokens[t];
            let is_orphan = token.orphan || token.parts_orphaned & (1 << holder.key) != 0;
            if !is_orphan && (token.late | token.kept) & (1 << n) == 0 {
                self.violated(Check::Leftover, format!("t{t} is not released on n{n}"));
            }
        }
    }
}

/// Returns `true` if `holder` is among the holders `after` a command, and ends no sooner.
pub(super) fn goes_on(holder: &Holder, after: &[Holder]) -> bool {
    let is_same = |other: &&Holder| (other.token, other.key) == (holder.token, holder.key);
    after.iter().find(is_same).is_some_and(|other| other.ends_ms >= holder.ends_ms)
}

/// Returns `true` if a release only shortens the TTL.
fn has_minimum_hold(release: &Parsed) -> bool {
    match release {
        Parsed::ScriptCall(call) => call.rest.first().is_some_and(|ttl_ms| *ttl_ms > 0),
        _ => matches!(release, Parsed::Release { stay_ms: Some(1..), .. }),
    }
}
