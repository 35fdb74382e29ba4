//! Checks on offers, on the grants that the wait queues make, and on the entries left in them.

use quorlock::internal::queue::Ticket;

use super::{Check, effects::goes_on};
use crate::sim::{
    link::Link,
    node::{Holder, KEYS_MAX},
    world::{World, trace},
};

impl World {
    /// Checks an offer of token `t` that a client has written to link `l`.
    pub(super) fn check_offer(&mut self, l: usize, t: usize, key: u8) {
        let Link { client: c, node: n, .. } = self.links[l];
        let (bit, token) = (1 << n, &mut self.oracle.tokens[t]);
        let is_refresh = token.offered & bit != 0;
        token.offered |= bit;
        if token.release_written & bit != 0 {
            self.violated(Check::Token, format!("c{c} offers t{t}, which it has released"));
        } else if !is_refresh {
            self.check_claim(c, t, key, bit);
        }
    }

    /// Checks that a call of the queue script on node `n` has left the holders `before` it alone.
    /// `after` omits those that it has announced, so there must be no others.
    pub fn check_queue_call(&mut self, n: usize, before: &[Holder], after: &[Holder]) {
        if !before.iter().all(|old| goes_on(old, after)) {
            self.violated(Check::ForeignDelete, format!("n{n}: the queue ends a holder's lock"));
        } else if after.len() != before.len() {
            self.violated(Check::Credit, format!("n{n}: the queue conceals its grant"));
        }
    }

    /// Checks that the queue of node `n` has `admitted` as many holders as it has announced `grants`.
    pub fn check_admitted(&mut self, n: usize, admitted: &[Holder], grants: usize) {
        if admitted.len() != grants {
            self.violated(Check::Credit, format!("n{n}: the queue misreports its grant"));
        }
        let last = self.nodes[n].now_ms(self.now) + self.plan.ttls_ms[2];
        if admitted.iter().any(|holder| holder.ends_ms > last) {
            self.violated(Check::Leftover, format!("n{n}: the queue grants too long a TTL"));
        }
    }

    /// Records that the queue of node `n` has granted token `t`, and checks that it has not done so
    /// before.
    pub fn check_queue_grant(&mut self, n: usize, t: usize) {
        trace!(self, "the queue of n{n} grants t{t}");
        let (bit, token) = (1 << n, &mut self.oracle.tokens[t]);
        let is_repeated = token.admitted & bit != 0;
        // The client need not release such a key unless it reads the notice.
        let is_late = token.let_go & bit != 0;
        token.admitted |= bit;
        token.granted |= bit;
        token.let_go &= !bit;
        token.late |= if is_late { bit } else { 0 };
        self.tally.queue_grants += 1;
        self.tally.queue_grants_late += u64::from(is_late);
        self.tally.heirs_votes += u64::from(self.nodes[n].is_heir && !self.is_at_former);
        if is_repeated {
            self.violated(Check::Token, format!("the queue of n{n} grants t{t} a second time"));
        }
    }

    /// Checks that no queue has an entry, after all clients have ended their requests. An entry is
    /// exempt if a fault may have stopped its removal.
    pub(super) fn check_no_entries(&mut self, n: usize) {
        let queues = (0..KEYS_MAX as u8).filter_map(|key| self.nodes[n].queue(key));
        let mut tickets = queues.flat_map(|queue| queue.entries).map(|entry| entry.ticket);
        if let Some(ticket) = tickets.find(|ticket| !self.may_be_left(n, *ticket)) {
            self.violated(Check::Leftover, format!("{ticket} is still in a queue of n{n}"));
        }
    }

    /// Returns `true` if a link that carried `ticket` to node `n` has closed or failed a queue
    /// call.
    fn may_be_left(&self, n: usize, ticket: Ticket) -> bool {
        self.links[..self.links_used].iter().any(|link| {
            link.node == n
                && link.tickets.contains(&ticket)
                && (!link.client_open || link.has_queue_failed)
        })
    }
}
