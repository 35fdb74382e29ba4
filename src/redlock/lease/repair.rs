//! Brings a held lock onto every reachable node, so that it survives the loss of any minority.
//!
//! A node that lacks the lock is sent a repair. A repaired node, like one whose grant came after
//! the fencing token or the permit was decided, counts only after a later extension. Any lock sends
//! repairs along with its extensions. A kept-alive lock does not wait for those: it repairs at
//! once, with backoff, and extends early when a node is ready to join. This is called *spreading*.

use super::{Lease, Membership, Phase, nodes::NodeState};
use crate::{
    redlock::{
        quorum::Quorum,
        rules::RepairTimer,
        util::{NodeId, NodeSet},
    },
    types::Time,
};

/// The repair state of a lease.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    timer: RepairTimer,
    /// The value that [`Lease::update_spreading`] last computed.
    was_spreading: bool,
}

impl Repairs {
    pub(super) fn reset_backoff(&mut self) {
        self.timer = RepairTimer::default();
    }

    pub(super) fn due(&self) -> Option<Time> {
        self.timer.due()
    }
}

impl Lease {
    /// Returns those of `nodes` that lack the lock and have no acquire or repair in flight.
    pub fn missing(&self, nodes: impl Iterator<Item = NodeId>) -> NodeSet {
        let is_missing = |node: &NodeId| {
            let may_come = self.nodes[*node].is_setting() || self.claim.is_pending(*node);
            !self.nodes[*node].holds() && !may_come
        };
        nodes.filter(is_missing).collect()
    }

    /// Returns `true` if an extension is likely to succeed, which a repaired node needs to join.
    ///
    /// Otherwise the lock may have been deleted on purpose, and repairs must not stop the denials
    /// that are still in flight from ending it.
    pub fn can_repair(&self, quorum: Quorum) -> bool {
        !self.extensions.has_failed() && self.nodes.has_quorum(Membership::Voting, quorum)
    }

    /// Returns `true` if the lock is kept alive and has no extension in progress or in the backlog.
    pub fn can_spread(&self) -> bool {
        self.phase == Phase::Held && self.deferred.is_none() && self.extensions.next().is_some()
    }

    /// Returns the nodes that have the lock but are not admitted by its kind's admission rule.
    fn unadmitted(&self) -> NodeSet {
        if !self.kind().has_admission_rule() {
            return NodeSet::default();
        }
        let holders = self.nodes.select(NodeState::holds);
        holders.without(self.kind.admitted(holders))
    }

    /// Plans the next step of spreading, and returns `true` if `missing` should be repaired now.
    ///
    /// Moves the next extension forward if a node is ready to join, or if one for which `can_vote`
    /// returns `true` could be admitted by it.
    pub fn spread(
        &mut self,
        now: Time,
        missing: NodeSet,
        can_vote: impl Fn(NodeId) -> bool,
    ) -> bool {
        let can_admit =
            self.unadmitted().any(|node| !self.nodes[node].is_changing() && can_vote(node));
        let can_join = self.nodes.any(|state| state.membership() == Membership::Late);
        let is_valid = now < self.valid_until;
        let has_work = is_valid && (can_admit || !missing.is_empty());
        if !has_work {
            self.repairs.timer.cancel();
        }
        let is_due = has_work && self.repairs.timer.fire(now, self.round_trip());
        let extends_early = is_valid && can_join || is_due && can_admit;
        if let Some(schedule) = self.extensions.schedule_mut().filter(|_| extends_early) {
            schedule.advance(now);
        }
        is_due
    }

    /// Resets the repair backoff if every node that has the lock is admitted.
    pub fn repairs_done(&mut self) {
        if self.unadmitted().is_empty() {
            self.repairs.reset_backoff();
        }
    }

    /// Resets the repair backoff if the lock is kept alive and the newly connected `node` lacks it.
    /// Returns `true` in that case.
    pub fn node_connected(&mut self, node: NodeId) -> bool {
        let lacks_lock = self.extensions.schedule().is_some() && !self.nodes[node].holds();
        if lacks_lock {
            self.repairs.reset_backoff();
        }
        lacks_lock
    }

    /// Recomputes whether the lock needs an early extension, now or after a reply that is in
    /// flight. Returns the previous and the new value.
    pub fn update_spreading(&mut self) -> (bool, bool) {
        let schedule = self.extensions.schedule().filter(|schedule| schedule.next().is_some());
        let is_spreading = schedule.filter(|_| self.phase.is_held()).is_some_and(|schedule| {
            // A late grant counts at once for an unfenced lock, and for a permit without rivals.
            let joins_late =
                self.fencing.is_on() || self.kind().has_admission_rule() && self.round > 0;
            let will_join = |state: NodeState| {
                let is_in_flight = state.is_repairing() || joins_late && state.is_setting();
                is_in_flight || state.membership() == Membership::Late
            };
            schedule.is_early() || self.nodes.any(will_join)
        });
        (std::mem::replace(&mut self.repairs.was_spreading, is_spreading), is_spreading)
    }
}
