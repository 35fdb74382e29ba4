//! Brings a held lock onto every reachable node, so that it survives the loss of any minority.
//!
//! A node that lacks the lock is sent a repair. A repaired node, like one whose grant came after
//! the fencing token or the permit was decided, counts only after a later extension. Any lock sends
//! repairs along with its extensions. A kept-alive lock does not wait for those: it repairs at
//! once, with backoff, and extends early when a node is ready to join.

use super::Engine;
use crate::{
    error::Vote,
    redlock::{
        connection::session::Command,
        lease::{Lease, Phase},
        rules::keep_alive::RepairTimer,
        util::{
            ids::LeaseId,
            nodes::{NodeId, NodeSet},
        },
        wire::command::Verb,
    },
    types::time::Time,
};

impl Engine {
    /// Returns `true` if a kept-alive lock has a step to take as soon as the driver runs or a reply
    /// arrives. Any delay widens the window in which a minority can cost that lock.
    pub fn is_spreading(&self) -> bool {
        self.spreading > 0
    }

    /// Updates the count behind [`is_spreading`](Self::is_spreading) after a lease has changed.
    pub(super) fn count_spreading(&mut self, id: LeaseId) {
        if let Some(lease) = self.leases.get_mut(id) {
            self.spreading -= usize::from(lease.was_spreading);
            lease.was_spreading = lease.is_spreading();
            self.spreading += usize::from(lease.was_spreading);
        }
    }

    /// Takes the next step towards a kept-alive lock that counts on every connected node.
    pub(super) fn spread(&mut self, now: Time, id: LeaseId) {
        let is_idle = |lease: &&Lease| lease.phase == Phase::Held && lease.postponed.is_none();
        let lease = self.leases.get(id).filter(is_idle);
        let Some(lease) = lease.filter(|lease| lease.next_scheduled().is_some()) else {
            return;
        };
        let missing = self.repairable(lease);
        let mut unadmitted = lease.mine.without(lease.admitted(lease.mine)).without(lease.asked);
        let can_admit = unadmitted.any(|node| {
            self.sessions[node.index()].is_ready() && self.forgetful(now, node).is_none()
        });
        let can_join = lease.has_node_to_join();
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let is_valid = now < lease.valid_until;
        let has_work = is_valid && (can_admit || !missing.is_empty());
        if !has_work {
            lease.repair_timer.cancel();
        }
        let is_due = has_work && lease.repair_timer.fire(now, lease.took);
        if is_valid && can_join || is_due && can_admit {
            lease.schedule.iter_mut().for_each(|schedule| schedule.advance(now));
        }
        if is_due {
            self.broadcast(now, id, Verb::Repair, missing);
        }
    }

    /// Repairs the kept-alive locks that a newly connected node lacks, without backoff.
    pub(super) fn spread_to(&mut self, now: Time, node: NodeId) {
        for id in self.leases.ids().collect::<Vec<_>>() {
            let lacks = |lease: &&mut Lease| lease.schedule.is_some() && !lease.mine.contains(node);
            if let Some(lease) = self.leases.get_mut(id).filter(lacks) {
                lease.repair_timer = RepairTimer::default();
                self.settle(now, id);
            }
        }
    }

    /// Sends the repairs that accompany a regular extension, and resets the backoff if the lock
    /// needs none.
    pub(super) fn repair_with_extension(&mut self, now: Time, id: LeaseId) {
        let missing = self.leases.get(id).map(|lease| self.repairable(lease)).unwrap_or_default();
        let is_admitted = |lease: &&mut Lease| lease.admitted(lease.mine) == lease.mine;
        if !missing.is_empty() {
            self.broadcast(now, id, Verb::Repair, missing);
        } else if let Some(lease) = self.leases.get_mut(id).filter(is_admitted) {
            lease.repair_timer = RepairTimer::default();
        }
    }

    /// Returns the connected nodes that should be sent a repair.
    fn repairable(&self, lease: &Lease) -> NodeSet {
        // A repaired node joins by a successful extension. If none is in sight, the lock may have
        // been deleted on purpose, and denials that are still in flight must be able to end it.
        let can_extend =
            !lease.extension_failed && self.quorum.is_met_by(lease.mine.without(lease.joining));
        if !self.settings.repair || !can_extend {
            return NodeSet::default();
        }
        lease.missing(self.nodes().filter(|node| self.sessions[node.index()].is_ready()))
    }

    /// Withholds the vote of a node that was repaired during its restart quarantine. The repair may
    /// have taken the place of a forgotten grant that another client still counts.
    pub(super) fn screen_repaired(
        &mut self,
        now: Time,
        node: NodeId,
        command: Command,
        vote: Vote,
    ) -> Vote {
        if !matches!((command.verb, &vote), (Verb::Extend | Verb::Repair, Vote::Granted)) {
            return vote;
        }
        let quarantine = self.forgetful(now, node);
        let Some(lease) = self.leases.get_mut(command.lease) else {
            return vote;
        };
        match quarantine {
            None => lease.quarantined.remove(node),
            Some(_) if command.verb == Verb::Repair => lease.quarantined.insert(node),
            Some(error) if lease.quarantined.contains(node) => return Vote::Failed(error),
            Some(_) => {}
        }
        vote
    }
}
