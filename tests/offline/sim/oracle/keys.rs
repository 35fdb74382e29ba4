//! Checks on the nodes' keys: a quorum supports every held lock, and no key is left behind.

use super::{Check, Token};
use crate::sim::{
    client::Hold,
    node::{Holder, Node},
    world::World,
};

impl World {
    /// Checks that a quorum of nodes keeps the key of token `t` until its holder's validity and
    /// written minimum hold end.
    pub fn check_support(&mut self, t: usize) {
        let token = &self.oracle.tokens[t];
        let held = |hold: &&Hold| hold.token == t && hold.is_believed(self.now);
        let Some(hold) = self.clients[token.client].holds.iter().find(held) else {
            return;
        };
        let end = hold.end.max(hold.work.min_hold_end);
        if token.deleted {
            return;
        }
        let is_kept = |node: &Node, t: usize| {
            node.keeps_until(self.now, self.oracle.tokens[t].id, hold.lock.keys) >= Some(end)
        };
        let count = |t| self.nodes.iter().filter(|node| is_kept(node, t)).count();
        let keeps = self.entries_of(t).map(count).max().unwrap_or(0);
        if (keeps as u32) < self.quorum() {
            let what = format!("t{t} is believed until {end}, and only {keeps} nodes keep it");
            self.violated(Check::Support, what);
        }
    }

    /// Returns `true` if nothing prevents a prompt repair on node `n`: the node runs, no other
    /// holder has the key, and the link is fast, intact and the same as at the acquire.
    pub fn can_be_put_back(&self, c: usize, n: usize, hold: Hold) -> bool {
        let there = self.nodes[n].holder(self.now, hold.lock.first());
        let Some(l) = self.clients[c].links[n] else {
            return false;
        };
        self.nodes[n].runs(self.now)
            && there.is_none_or(|there| there.token == self.oracle.tokens[hold.token].id)
            && self.oracle.tokens[hold.token].links[n] == Some(l)
            && self.links[l].passes_all_by(self.now + 4 * self.plan.latency)
    }

    /// Checks that no release is pending or was omitted, after all clients have released their
    /// locks.
    pub fn check_let_go(&mut self) {
        for c in 0..self.plan.clients {
            let releasing = self.clients[c].engine.leases().releasing();
            if releasing > 0 {
                self.violated(Check::Leftover, format!("c{c} still owes {releasing} releases"));
            }
            if self.clients[c].engine.leases().is_spreading() {
                self.violated(Check::Leftover, format!("c{c} spreads a lock but holds none"));
            }
        }
        for n in 0..self.plan.nodes {
            self.check_holders(n);
            self.check_no_entries(n);
        }
        let kept =
            |token: &Token| !token.orphan && token.granted & !token.late & !token.let_go != 0;
        if let Some(t) = self.oracle.tokens.iter().position(kept) {
            let token = &self.oracle.tokens[t];
            let nodes = token.granted & !token.late & !token.let_go;
            let what = format!("t{t} of c{} is not released on nodes {nodes:#b}", token.client);
            self.violated(Check::Leftover, what);
        }
    }

    pub fn check_no_keys(&mut self, when: &str) {
        for n in 0..self.plan.nodes {
            self.expire(n);
            if let Some(Holder { token, .. }) = self.nodes[n].holders(self.now).first() {
                let what = format!("n{n} has t{} {when}", self.oracle.find(*token));
                self.violated(Check::Leftover, what);
            }
        }
    }
}
