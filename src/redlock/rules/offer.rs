//! The rules under which a grant from a node's wait queue counts as a vote.
//!
//! A waiter *offers* a lock token to the nodes. A node writes the token to the lock's key when the
//! waiter's turn comes, and reports that. Such a grant is an acquire that ran late, so the safety
//! argument of Redlock applies if four rules hold:
//!
//! 1. Validity counts from when the offer was sent, never from when the grant arrived. Each sending
//!    is a *round*, and a grant names the round that the node had received.
//! 2. A node grants a token at most once. It stores an offer only if that is marked as new, and the
//!    client marks it so only while it knows that the node has neither stored nor granted it.
//! 3. A granted node is never given back alone. The client releases the whole token and offers a
//!    new one, so a delayed release cannot delete a later grant.
//! 4. A node grants only an offer that it received recently. Otherwise a node that restarts from an
//!    old snapshot could grant the token again after its key had expired.
//!
//! This type keeps the first two. `tests/offline/queue_model` checks that each rule is needed.

use crate::{
    redlock::util::{NodeId, NodeSet},
    types::Time,
};

/// The client's record of one offered lock token.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Offering {
    round: u32,
    /// When the current round was sent.
    sent_at: Time,
    /// When the previous round was sent. A grant can cross a refresh on the network.
    previous_sent_at: Option<Time>,
    /// The nodes that may have stored or granted the token.
    stored: NodeSet,
    /// The nodes for which the latest sending was marked as new.
    sent_as_new: NodeSet,
    granted: NodeSet,
    /// The earliest sending that a counted grant names.
    started: Option<Time>,
}

impl Offering {
    /// Creates an offer whose first round is sent at `now`.
    pub fn new(now: Time) -> Self {
        Self { sent_at: now, ..Self::default() }
    }

    pub fn round(&self) -> u32 {
        self.round
    }

    /// Starts another round at `now`.
    pub fn refresh(&mut self, now: Time) {
        self.round += 1;
        self.previous_sent_at = Some(std::mem::replace(&mut self.sent_at, now));
    }

    /// Records that the current round is sent to `node`. Returns `true` if it may be marked as new.
    pub fn send(&mut self, node: NodeId) -> bool {
        let is_new = !self.stored.contains(node);
        self.stored.insert(node);
        if is_new {
            self.sent_as_new.insert(node);
        } else {
            self.sent_as_new.remove(node);
        }
        is_new
    }

    /// Records that `node` has replied to the current round without storing the offer.
    ///
    /// The connection must have been open since the offer was first sent on it. Otherwise a lost
    /// command could still store the offer.
    pub fn not_stored(&mut self, node: NodeId) {
        if !self.granted.contains(node) {
            self.stored.remove(node);
        }
    }

    /// Records that the latest sending has had no effect on `node`. Unless it was marked as new, the
    /// node may still store an earlier one.
    pub fn not_run(&mut self, node: NodeId) {
        if self.sent_as_new.contains(node) {
            self.not_stored(node);
        }
    }

    /// Records that `node` has granted the offer of `round`. Returns `false` if the grant must not
    /// count.
    pub fn grant(&mut self, node: NodeId, round: u32) -> bool {
        let sent_at = match self.round.checked_sub(round) {
            Some(0) => Some(self.sent_at),
            Some(1) => self.previous_sent_at,
            _ => None,
        };
        let Some(sent_at) = sent_at else {
            return false;
        };
        if !self.outstanding().contains(node) {
            return false;
        }
        self.granted.insert(node);
        self.started = Some(self.started.map_or(sent_at, |started| started.min(sent_at)));
        true
    }

    /// Returns the time from which the validity of the counted grants runs, if there are any.
    pub fn started(&self) -> Option<Time> {
        self.started
    }

    /// Returns the nodes whose grants count.
    pub fn granted(&self) -> NodeSet {
        self.granted
    }

    /// Returns the nodes that may still grant the token.
    pub fn outstanding(&self) -> NodeSet {
        self.stored.without(self.granted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::rules::test_time::at;

    fn offered_to_three() -> (Offering, Vec<NodeId>) {
        let mut offer = Offering::new(at(1));
        let nodes = NodeId::all(3).collect::<Vec<_>>();
        assert!(nodes.iter().all(|node| offer.send(*node)));
        (offer, nodes)
    }

    #[test]
    fn validity_starts_with_the_earliest_round_that_was_granted() {
        let (mut offer, nodes) = offered_to_three();
        offer.refresh(at(2));
        offer.refresh(at(3));
        assert!(!offer.grant(nodes[0], 0), "the time of that round is forgotten");
        assert!(!offer.grant(nodes[0], 3), "that round was not sent");
        assert!(offer.grant(nodes[0], 2));
        assert_eq!(offer.started(), Some(at(3)));
        assert!(offer.grant(nodes[1], 1));
        offer.refresh(at(4));
        assert!(offer.grant(nodes[2], 3));
        assert_eq!(offer.started(), Some(at(2)));
    }

    #[test]
    fn offer_is_new_only_to_a_node_that_has_neither_stored_nor_granted_it() {
        let (mut offer, nodes) = offered_to_three();
        assert!(offer.grant(nodes[0], 0));
        assert!(!offer.grant(nodes[0], 0));
        offer.not_stored(nodes[0]);
        offer.not_stored(nodes[1]);
        assert!(!offer.grant(nodes[1], 0));
        let is_new: Vec<_> = nodes.iter().map(|node| offer.send(*node)).collect();
        assert_eq!(is_new, [false, true, false]);
    }

    #[test]
    fn only_a_new_offer_is_repeated_as_new() {
        let (mut offer, nodes) = offered_to_three();
        offer.not_run(nodes[0]);
        assert!(offer.send(nodes[0]));
        offer.refresh(at(2));
        assert!(!offer.send(nodes[0]));
        offer.not_run(nodes[0]);
        assert!(!offer.send(nodes[0]));
        offer.not_stored(nodes[0]);
        assert!(offer.send(nodes[0]));
        offer.not_run(nodes[0]);
        assert!(offer.send(nodes[0]));
    }
}
