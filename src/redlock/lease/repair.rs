//! Brings a held lock onto every reachable node, so that it survives the loss of any minority.
//!
//! A node that lacks the lock is sent a repair. A repaired node, like one whose grant came after
//! the fencing token or the permit was decided, counts only after a later extension. Any lock sends
//! repairs along with its extensions. A kept-alive lock does not wait for those: it repairs at
//! once, with backoff, and extends early when a node is ready to join. This is called *spreading*.

use super::{Lease, Membership, Phase};
use crate::{
    redlock::{
        quorum::Quorum,
        rules::RepairTimer,
        util::{NodeId, NodeSet},
    },
    types::Time,
};

/// The backoff timer for the repairs of one lock, and whether the lock needs an extension ahead of
/// schedule.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    timer: RepairTimer,
    /// Whether the lock needed an early extension, to let more nodes vote, when
    /// [`Lease::update_spreading`] last ran. The engine counts such locks, and adjusts its count
    /// when this value changes.
    was_spreading: bool,
}

impl Repairs {
    pub(super) fn reset_backoff(&mut self) {
        self.timer = RepairTimer::default();
    }

    /// Postpones the first repair by a few round trips.
    pub(super) fn delay(&mut self) {
        self.timer = RepairTimer::delayed();
    }

    pub(super) fn due(&self) -> Option<Time> {
        self.timer.due()
    }
}

impl Lease {
    /// Returns those of `nodes` that lack the lock and are not about to get it from a command in
    /// flight, and those whose key needs the mark of a lost guard.
    pub fn missing(&self, nodes: impl Iterator<Item = NodeId>) -> NodeSet {
        let is_missing = |node: &NodeId| {
            let may_come = self.nodes.setting().contains(*node) || self.awaits_acquire(*node);
            !self.nodes.holders().contains(*node) && !may_come
        };
        nodes.filter(|node| is_missing(node) || self.unmarked().contains(*node)).collect()
    }

    /// Returns `true` if the lock may be repaired. A repaired node can vote only after an extension
    /// has succeeded. Repairs are therefore allowed only if the next extension is likely to
    /// succeed.
    ///
    /// If extensions are failing, the lock may have been deleted on purpose, and more nodes may be
    /// about to reply that they lack it. Repairs must not keep such a lock alive.
    pub fn can_repair(&self, quorum: Quorum) -> bool {
        !self.extensions.read(|it| it.has_failed())
            && quorum.is_met_by(self.nodes.with(Membership::Voting))
    }

    /// Returns `true` if the engine may now work on bringing the lock to more nodes: the lock is
    /// extended automatically, and no extension is in progress or postponed.
    pub fn can_spread(&self) -> bool {
        self.phase == Phase::Held
            && self.deferred().is_none()
            && self.may_spread()
            && self.next_scheduled().is_some()
    }

    /// Returns `true` if the lock is kept alive, and is not expected to end in a moment.
    #[inline]
    pub(super) fn may_spread(&self) -> bool {
        self.schedule().is_some_and(|schedule| {
            schedule.spreads_at_once() || self.hold.watch_at.is_none() || self.is_cached()
        })
    }

    /// Returns the nodes that store this client's semaphore permit but may not count towards its
    /// quorum. Empty for other lock kinds.
    ///
    /// A permit is justified by counting the other holders on a set of nodes. Only the nodes in
    /// that set count towards the quorum.
    fn unadmitted(&self) -> NodeSet {
        if !self.kind().has_admission_rule() {
            return NodeSet::default();
        }
        let holders = self.nodes.holders();
        holders.without(self.kind.admitted(holders))
    }

    /// Returns the nodes that have got the lock late, and should vote before its next regular
    /// extension.
    fn awaiting_early_extension(&self) -> NodeSet {
        self.nodes.with(Membership::Late).without(self.defence.read(|it| it.deleted))
    }

    /// Plans the next step towards having every connected node hold the lock and vote on its
    /// extensions. Returns `true` if the `missing` nodes should now be repaired.
    ///
    /// Also moves the next extension forward if that could give a vote to one of these nodes:
    ///
    /// - A node that got the lock late, for example from a repair.
    /// - A node that stores this client's semaphore permit but does not count towards its quorum
    ///   yet. `can_vote` must return `true` for it. Most permits beside other holders have such a
    ///   node, so with the default keep-alive it waits for the regular extension, which can admit it
    ///   even if another node has failed meanwhile.
    pub fn spread(
        &mut self,
        now: Time,
        missing: NodeSet,
        can_vote: impl Fn(&Self, NodeId) -> bool,
    ) -> bool {
        let busy = self.nodes.changing() | self.defence.read(|it| it.deleted);
        let can_admit = self.schedule().is_some_and(|schedule| schedule.spreads_at_once())
            && self.unadmitted().without(busy).any(|node| can_vote(self, node));
        let can_join = !self.awaiting_early_extension().is_empty();
        let is_valid = now < self.valid_until;
        let has_work = is_valid && (can_admit || !missing.is_empty());
        if !has_work && let Some(repairs) = self.repairs.get_mut() {
            repairs.timer.cancel();
        }
        if has_work && self.may_have_beaten_leader(now) {
            self.repairs.force().timer.limit_doublings(1);
        }
        let round_trip = self.round_trip();
        let is_due = has_work && self.repairs.force().timer.fire(now, round_trip);
        let extends_early = is_valid && can_join || is_due && can_admit;
        if extends_early && let Some(schedule) = self.schedule_mut() {
            schedule.advance(now);
        }
        is_due
    }

    /// Resets the backoff between repairs. Call this when no node is left to repair.
    ///
    /// For a semaphore, the backoff is kept while some node stores this client's permit but does
    /// not count towards its quorum yet.
    pub fn repairs_done(&mut self) {
        if self.unadmitted().is_empty() {
            self.repairs.update(Repairs::reset_backoff);
        }
    }

    /// Resets the retry delay if the lock is extended automatically and the newly connected `node`
    /// lacks it, so that the node is repaired promptly.
    pub fn node_connected(&mut self, node: NodeId) {
        self.hasten_write_back();
        if self.schedule().is_some() && !self.nodes.holders().contains(node) {
            self.repairs.force().reset_backoff();
        }
    }

    /// Recomputes whether the lock needs an extension ahead of schedule. Returns the previous and
    /// the new answer.
    ///
    /// A node that got the lock late, for example from a repair, can vote only after an extension.
    /// The answer is also `true` if a reply that is still in flight may add such a node.
    #[inline]
    pub fn update_spreading(&mut self) -> (bool, bool) {
        let schedule = self.schedule().filter(|schedule| schedule.next().is_some());
        let is_spreading = self.phase.is_held()
            && self.may_spread()
            && schedule.is_some_and(|schedule| {
                // A late grant counts at once for an unfenced lock, and for a permit without rivals.
                let joins_late =
                    self.is_fenced() || self.kind().has_admission_rule() && self.round > 0;
                let in_flight =
                    if joins_late { self.nodes.setting() } else { self.nodes.repairing() };
                schedule.is_early() || !(in_flight | self.awaiting_early_extension()).is_empty()
            });
        let repairs = self.repairs.get_mut_if(is_spreading);
        let was = repairs.is_some_and(|it| std::mem::replace(&mut it.was_spreading, is_spreading));
        (was, is_spreading)
    }
}
