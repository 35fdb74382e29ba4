//! Simulated callers that copy a guard's token, and release or adopt it without the guard.

use quorlock::internal::{engine::Reporting, lease::Ownership};

use super::Hold;
use crate::sim::{
    oracle::Check,
    world::{World, trace},
};

impl World {
    /// Occasionally keeps the token of `hold`, which client `c` is about to release.
    pub(super) fn keep_token(&mut self, c: usize, hold: Hold) {
        if self.plan.keeps_tokens && !self.calm && self.rng.coin() {
            trace!(self, "c{c} keeps t{}", hold.token);
            self.clients[c].engine.forbid_reuse(hold.lease);
            self.clients[c].old_holds.push(hold);
        }
    }

    /// Occasionally releases the token of an exclusive `hold` just before its guard is dropped.
    pub(super) fn release_by_token_first(&mut self, c: usize, hold: Hold, owner: Ownership<'_>) {
        if !self.plan.keeps_tokens || self.calm || !owner.kind.is_exclusive() || hold.token % 8 != 5
        {
            return;
        }
        trace!(self, "c{c} releases t{} by its token", hold.token);
        let now = self.clients[c].time(self.now);
        self.clients[c].engine.release_token(now, owner, Reporting::Unawaited);
        if self.clients[c].engine.valid_until(hold.lease) > now {
            self.violated(Check::Loss, format!("t{} is valid after its release", hold.token));
        }
    }

    /// Has some client release or adopt the latest token that client `c` has kept.
    pub(super) fn use_old_token(&mut self, c: usize) {
        let Some(&hold) = self.clients[c].old_holds.last() else {
            return;
        };
        let is_flushed = self.clients[c].engine.leases().releasing() == 0;
        let Some(to) = self.recipient(c).filter(|_| is_flushed) else {
            return;
        };
        self.clients[c].old_holds.pop();
        self.tally.old_tokens += 1;
        if self.rng.coin() {
            trace!(self, "c{to} adopts the old t{}", hold.token);
            self.oracle.tokens[hold.token].orphan = true;
            return self.adopt(to, hold);
        }
        trace!(self, "c{to} releases the old t{}", hold.token);
        let owner = Ownership {
            kind: hold.lock.kind,
            resource: &hold.lock.names(),
            token: hold.own_token,
            node_timeout: self.plan.node_timeout,
            min_hold: None,
        };
        let (now, engine) = (self.clients[to].time(self.now), &mut self.clients[to].engine);
        engine.release_token(now, owner, Reporting::Unawaited);
        self.carry(to);
    }
}
