//! A lease whose token is offered to the nodes' wait queues instead of being sent in an acquire.
//!
//! The lease is [`Phase::Offered`] until a quorum has granted the token. It then continues as if an
//! acquire had won that quorum. [`Offering`] decides which grants count.

use std::time::Duration;

use super::{Lease, Phase};
use crate::{
    error::Vote,
    redlock::{
        kind::semaphore::Listing,
        quorum::Quorum,
        request::Request,
        rules::Offering,
        settings::Settings,
        util::{NodeId, NodeSet, RequestId},
        wire::queue::{Granted, Offer, Ticket},
    },
    types::{Time, valid_until},
};

/// The state of a lease whose token was offered.
#[derive(Debug)]
pub(super) struct Offered {
    ticket: Ticket,
    offering: Offering,
    /// The nodes that have replied that they store the offer. Only they can publish a grant. A node
    /// that has become a replica would otherwise relay the grant of its master as a second vote.
    acknowledged: NodeSet,
}

/// The way in which a node has reported its grant of an offer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Via {
    Reply,
    Notice,
}

impl Lease {
    /// Turns a lease that has just [begun](Self::begin) into an offer by the waiter with `ticket`.
    pub fn begin_offer(&mut self, now: Time, request: RequestId, ticket: Ticket) {
        self.phase = Phase::Offered { request };
        let offering = Offering::new(now);
        let acknowledged = NodeSet::default();
        self.offered = Some(Box::new(Offered { ticket, offering, acknowledged }));
    }

    /// Makes `request` responsible for an offer that no quorum has granted.
    pub fn pass_offer(&mut self, request: RequestId) {
        self.phase = Phase::Offered { request };
    }

    /// Returns `true` if the token was offered to the wait queue, in whatever phase the lease is
    /// now.
    pub fn is_offer(&self) -> bool {
        self.offering().is_some()
    }

    /// Returns the ticket of the waiter that offered the token.
    pub fn ticket(&self) -> Option<Ticket> {
        self.offered.as_ref().map(|offer| offer.ticket)
    }

    pub fn offering(&self) -> Option<&Offering> {
        self.offered.as_ref().map(|offer| &offer.offering)
    }

    /// Starts the next round of this lease's offer.
    pub fn refresh_offer(&mut self, now: Time) {
        offered(&mut self.offered).offering.refresh(now);
    }

    /// Returns the current round of the offer for `node`, and records that it is sent there. The
    /// node may grant it for `fresh_for` after receiving it.
    pub fn send_offer(&mut self, node: NodeId, fresh_for: Duration, settings: &Settings) -> Offer {
        let offering = &mut offered(&mut self.offered).offering;
        let round = offering.round();
        let is_new = offering.send(node);
        self.nodes.set_reached(self.nodes.reached() | node.into());
        let fencing = self.fencing.get().filter(|fencing| fencing.is_on());
        Offer {
            token: *self.token(),
            round,
            ttl: self.ttl,
            fresh_for,
            fencing_block_len: fencing.map_or(0, |fencing| fencing.block_len()),
            counter_ttl: settings.counter_ttl,
            is_new,
        }
    }

    /// Records the reply of `node` that it stores the offer.
    pub fn offer_stored(&mut self, node: NodeId) {
        offered(&mut self.offered).acknowledged.insert(node);
    }

    /// Records that `node` does not store an offer of this lease.
    pub fn offer_not_stored(&mut self, node: NodeId) {
        if let Some(offer) = &mut self.offered {
            offer.offering.not_stored(node);
        }
    }

    /// Records that `node` has not run the current round of the offer.
    pub fn offer_not_run(&mut self, node: NodeId) {
        offered(&mut self.offered).offering.not_run(node);
    }

    /// Records that `node` has granted the offer of `round`, with its fencing counter at `count`.
    /// Returns `false` if the grant does not count.
    pub fn record_offer_grant(
        &mut self,
        node: NodeId,
        Granted { round, count, .. }: Granted,
        via: Via,
    ) -> bool {
        let is_fenced = self.is_fenced();
        let offer = offered(&mut self.offered);
        // A repair in flight could recreate the key after the node has begun to vote. A node that has
        // refused an extension can join the lock only through a repair.
        let counts = (via == Via::Reply || offer.acknowledged.contains(node))
            && !(self.nodes.repairing() | self.nodes.refused()).contains(node)
            && (count > 0) == is_fenced
            && offer.offering.grant(node, round);
        if counts {
            self.record_count(node, self.acquire_verb(), 0, count);
            self.record_acquire(node, Vote::Granted);
        }
        counts
    }

    /// Applies a semaphore's admission rule to a `grant` that counts, as to the reply to an acquire.
    ///
    /// A grant does not name the other holders, so only the confirmation round can count them. A
    /// single node has counted them itself.
    pub fn record_offered_permit(
        &mut self,
        now: Time,
        node: NodeId,
        grant: Granted,
        quorum: Quorum,
        settings: &Settings,
    ) {
        let started = self.offering().and_then(Offering::started);
        if let Some(started) = started
            && self.kind().has_admission_rule()
        {
            let until = valid_until(started, self.ttl_of(0), settings.drift);
            self.kind.admission().record_entry(now, node, until);
            if !grant.has_rivals || settings.names.len() == 1 {
                self.record_holders(node, Listing::default(), quorum);
            }
        }
    }

    /// Returns the number of other holders on each node, if the lock is a permit whose confirmation
    /// has found all `limit` permits taken.
    pub fn full_lists(&mut self, limit: u32) -> Vec<(NodeId, usize)> {
        match self.kind().has_admission_rule() {
            true => self.kind.admission().full_lists(limit).collect(),
            false => Vec::new(),
        }
    }

    /// Moves an offer that a quorum has granted to [`Phase::Acquiring`], where it is settled like
    /// an acquire. Returns `false` if no quorum has granted it.
    ///
    /// `round_trip` is how long the nodes take to reply.
    pub fn accept_offer(
        &mut self,
        now: Time,
        id: RequestId,
        request: &Request,
        round_trip: Duration,
        quorum: Quorum,
        settings: &Settings,
    ) -> bool {
        let offering = self.offering().filter(|offering| quorum.is_met_by(offering.granted()));
        let Some(started) = offering.and_then(Offering::started) else {
            return false;
        };
        self.phase = Phase::Acquiring { request: id };
        self.valid_until = valid_until(started, self.ttl, settings.drift);
        self.acquire.reschedule(started, request.attempt_deadline(now));
        self.hold.begin(now);
        self.begin_hold(now, request.spec(), settings.drift);
        self.hold.set_round_trip(round_trip);
        if let Some(schedule) = self.schedule_mut() {
            schedule.extended(started);
            // The remaining grants are probably on their way.
            self.repairs.force().delay();
        }
        true
    }

    /// Counts the validity from the oldest round of the offer that a node has granted. A late grant
    /// can name an earlier round than the first quorum did, and its key then expires sooner.
    pub(super) fn backdate_to_oldest_grant(&mut self) {
        let Some(oldest) = self.offering().and_then(Offering::started) else {
            return;
        };
        self.valid_until = self.valid_until.before(self.acquire.started().since(oldest));
        self.acquire.reschedule(oldest, self.acquire.deadline());
        if let Some(schedule) = self.schedule_mut() {
            schedule.extended(oldest);
        }
    }

    /// Returns `true` if `node` has yet to reply to the acquire. A node owes no reply to an offer.
    pub(super) fn awaits_acquire(&self, node: NodeId) -> bool {
        self.acquire.is_pending(node) && !self.is_offer()
    }
}

fn offered(state: &mut Option<Box<Offered>>) -> &mut Offered {
    state.as_mut().expect("the token was offered")
}
