//! Records what `status` shows about a lock with a label: its age, and whether it was released.
//!
//! The age is a date inside the token. That costs no command, and older clients see an ordinary
//! token. Locks without a label record nothing.

use crate::{
    redlock::{
        engine::Engine,
        kind::Sharing,
        util::{LeaseId, NodeSet, RequestId},
    },
    types::{Time, Token},
};

impl Engine {
    /// Returns the token for a new attempt or offer of request `id`.
    #[inline]
    pub(in crate::redlock::engine) fn new_token(&mut self, now: Time, id: RequestId) -> Token {
        let request = &self.requests[id];
        let token = self.groups.token_for(request, &self.leases, self.random.token());
        // A reader's entry has the time of its grant. A permit's has the start of its wait.
        if self.settings.label.is_empty() || request.kind().sharing() == Sharing::Readers {
            return token;
        }
        self.nodes.date(now).map_or(token, |date| token.with_date(date))
    }

    /// Returns `true` if request `id` has an offer without a grant, whose date is too old for a lock
    /// that begins now.
    pub(in crate::redlock::engine) fn has_outdated_offer(&self, now: Time, id: RequestId) -> bool {
        let Some(offer) = self.requests[id].offer() else {
            return false;
        };
        let lease = &self.leases[offer];
        let Some(offered) = lease.token().date() else {
            return false;
        };
        lease.offering().is_some_and(|offering| offering.granted().is_empty())
            && self
                .nodes
                .date(now)
                .is_some_and(|date| date.saturating_sub(offered) >= OFFER_AGE_MAX_SECS)
    }

    /// Writes the hold records of the lock `id` to `nodes`, if its release leaves it there.
    #[inline]
    pub(in crate::redlock::engine) fn send_hold_records(
        &mut self,
        now: Time,
        id: LeaseId,
        nodes: NodeSet,
    ) {
        if self.settings.label.is_empty() || !self.leases[id].has_min_hold(now) {
            return;
        }
        let lease = &self.leases[id];
        let rest = lease.keep_for(now);
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in nodes {
            for key in lease.keys() {
                self.nodes[node].write_hold_record(now, key, lease.token(), rest, overdue);
            }
        }
    }
}

/// The age at which a waiter replaces its token, which costs one command on each node. The age of
/// a lock can include that much of its wait.
const OFFER_AGE_MAX_SECS: u32 = 10;
