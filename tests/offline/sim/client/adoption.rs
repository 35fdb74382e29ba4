//! Passes locks from one client to another, as `into_token` and `adopt` do.

use quorlock::internal::{kind::LockKind, request::Spec};

use super::{Hold, Lock};
use crate::sim::{
    schedule::Mode,
    world::{World, trace},
};

impl World {
    /// Occasionally detaches a lock of client `c` and has some client adopt it. Returns `true` if
    /// so.
    pub(super) fn hand_on(&mut self, c: usize) -> bool {
        let Some(&hold) = self.clients[c].holds.first().filter(|_| self.rng.permille(100)) else {
            return false;
        };
        if self.separate(c, 0) {
            return true;
        }
        let Some(to) = self.recipient(c) else {
            return false;
        };
        trace!(self, "c{c} passes t{} to c{to}", hold.token);
        self.clients[c].holds.swap_remove(0);
        let now = self.clients[c].time(self.now);
        self.clients[c].engine.detach(now, hold.lease);
        self.carry(c);
        self.oracle.tokens[hold.token].orphan = true;
        // The oracle cannot tell two leases of one client apart, so such a client flushes first.
        let engine = &self.clients[c].engine;
        if to != c || engine.leases().pending_nodes(hold.lease).is_empty() && !engine.is_sending() {
            self.adopt(to, hold);
        }
        true
    }

    /// Draws the client that gets a token from client `c`, or `None` if that client is suspended.
    pub(super) fn recipient(&mut self, c: usize) -> Option<usize> {
        let to = match self.plan.mode {
            Mode::Deleted => c,
            _ => self.rng.below(self.plan.clients as u64) as usize,
        };
        (!self.clients[to].sleeps(self.now)).then_some(to)
    }

    pub(super) fn adopt(&mut self, to: usize, hold: Hold) {
        self.record_adoption(hold.token, to);
        self.oracle.tokens[hold.token].may_be_late = may_be_late(hold.lock.kind, hold.own_token);
        let kind = if hold.lock.kind.is_plain() { LockKind::Exclusive } else { hold.lock.kind };
        let (lock, resource, ttl) = (Lock { kind, ..hold.lock }, hold.lock.names(), self.ttl());
        let care = self.care(ttl);
        let spec = self.spec(lock, &resource, ttl, care);
        // An adopter need not know the number of permits.
        let max_holders = if self.rng.coin() { spec.max_holders } else { spec.max_holders.min(1) };
        self.submit(to, lock, Spec { token: Some(hold.own_token), max_holders, ..spec });
    }
}

/// Returns `true` if an adoption of `token` asks again, because the token's entry can be late.
pub(super) fn may_be_late(kind: LockKind, token: quorlock::Token) -> bool {
    kind == LockKind::Shared && token.as_str().ends_with("5a7e")
}
