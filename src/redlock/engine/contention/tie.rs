//! Settles a split vote for a request that cannot wait, by the rule in `rules/tie.rs`.

use crate::{
    redlock::{
        connection::session::{Caller, Purpose},
        engine::Engine,
        kind::Sharing,
        lease::{Lease, Phase, TieStep},
        util::{LeaseId, NodeId, NodeSet, RequestId},
        wait::queue_entry,
        wire::{
            occupants::Occupants,
            queue::{Call, Entry, Operation, Ticket},
        },
    },
    types::Time,
};

impl Engine {
    /// Chooses and returns the next step of the contended attempt `id` of request `by`. Also takes
    /// that step, unless it is `TieStep::Fail`.
    #[inline(never)] // Keeps the settling of a plain pair small.
    pub(in crate::redlock::engine) fn settle_tie(
        &mut self,
        now: Time,
        id: LeaseId,
        by: RequestId,
    ) -> TieStep {
        let distance = self.nodes.distance();
        let nodes = self.nodes.ids();
        let sessions = &self.nodes;
        let lease = &mut self.leases[id];
        let request = &self.requests[by];
        if !request.is_try() {
            return TieStep::Fail;
        }
        let is_responsive =
            |node: &NodeId| !sessions[*node].is_unresponsive(now, lease.node_timeout());
        // Clients may list the nodes in any order and under any names. Only nodes without a run ID
        // depend on their place in the list, so they come last.
        let order = |node: NodeId| {
            let run_id = sessions[node].identity().run_id.as_deref();
            (run_id.is_none(), run_id)
        };
        let role = lease.role(now, nodes.filter(is_responsive).collect(), order);
        let step = lease.next_tie_step(now, request, role, distance, self.nodes.quorum());
        match step {
            TieStep::Fail => {}
            TieStep::Wait(nodes) => {
                let unguarded = lease.lists_open_to_newcomers();
                let used = lease.take_used_tie_queues();
                self.leave_tie_queues(now, id, used);
                self.claim_for_tie(now, id, by, unguarded);
                self.query_occupants(now, id, nodes);
            }
            TieStep::Acquire(nodes) => {
                let verb = lease.acquire_verb();
                let used = lease.take_used_tie_queues();
                self.leave_tie_queues(now, id, used);
                let targets = self.exclude_quarantined(now, id, by, nodes);
                self.claim_for_tie(now, id, by, targets);
                // Query the occupants first, so that they are known when the refusals arrive.
                self.query_occupants(now, id, targets);
                self.broadcast(now, id, verb, targets);
                self.query_waiters(now, id);
            }
            TieStep::Confirm(nodes) => {
                self.claim_for_tie(now, id, by, nodes);
                if !self.begin_confirmation(now, id, by) {
                    return TieStep::Fail;
                }
            }
        }
        step
    }

    /// Joins the wait queues of `nodes`, or claims the turn there, before a retry. When a rival
    /// releases, the node then reserves the lock for this attempt. Otherwise a rival that tries in
    /// a loop would take the node back at once.
    fn claim_for_tie(&mut self, now: Time, id: LeaseId, by: RequestId, nodes: NodeSet) {
        if !self.settings.wait_queue {
            return;
        }
        let lease = &mut self.leases[id];
        let request = &self.requests[by];
        let ticket = Ticket::of_try(self.waiters.locker(), id.slot().into());
        let entry = queue_entry(now, request, &self.settings);
        let operation = match lease.phase() {
            // The nodes already list the permit. Joining as an exclusive waiter keeps later tries
            // out of their lists.
            Phase::Confirming { .. } => {
                Operation::Join(Entry { sharing: Sharing::None, ..entry }, None)
            }
            _ => Operation::Claim(entry, *lease.token()),
        };
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in lease.join_for_tie(nodes) {
            for key in lease.keys() {
                let call = Call { key, ticket, operation };
                self.nodes[node].call_queue(now, call, Caller::None, overdue);
            }
        }
    }

    /// Leaves the wait queues that the attempt `id` has joined in a tie.
    #[inline]
    pub(in crate::redlock::engine) fn end_tie(&mut self, now: Time, id: LeaseId) {
        if self.leases[id].is_queued_for_tie() {
            let nodes = self.leases[id].take_tie_queues();
            self.leave_tie_queues(now, id, nodes);
        }
    }

    fn leave_tie_queues(&mut self, now: Time, id: LeaseId, nodes: NodeSet) {
        let lease = &self.leases[id];
        let ticket = Ticket::of_try(self.waiters.locker(), id.slot().into());
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in nodes {
            let session = &mut self.nodes[node];
            session.leave_queues(now, lease.keys(), ticket, Caller::None, overdue);
        }
    }

    /// Returns `true` if `ticket` belongs to an attempt that is still in a tie.
    pub(in crate::redlock::engine) fn is_leading_tie(&self, ticket: Ticket) -> bool {
        if !ticket.is_of_try() {
            return false;
        }
        let slot = u32::try_from(ticket.serial).ok();
        let lease = slot.and_then(|slot| self.leases.get(self.leases.id_at(slot)?));
        lease.is_some_and(Lease::is_queued_for_tie)
    }

    fn query_occupants(&mut self, now: Time, id: LeaseId, nodes: NodeSet) {
        let lease = &self.leases[id];
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for (node, key) in nodes.filter_map(|node| Some((node, lease.refused_key(node)?))) {
            self.nodes[node].query_occupants(now, Purpose::Occupants(id), key, overdue);
        }
    }

    /// Asks the nodes that have granted the leader of a tie whether they have waiters, once the
    /// leader has joined the queues of other nodes. A waiter ranks ahead of the leader in those
    /// queues, so each would wait for the other.
    fn query_waiters(&mut self, now: Time, id: LeaseId) {
        let lease = &self.leases[id];
        if !lease.is_queued_for_tie() {
            return;
        }
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in lease.granted_without_queue() {
            for key in lease.keys() {
                self.nodes[node].query_waiters(now, id, key, overdue);
            }
        }
    }

    /// Records the `occupants` that `node` has reported to the attempt `id`, unless that has ended.
    pub(in crate::redlock::engine) fn handle_occupants(
        &mut self,
        node: NodeId,
        id: LeaseId,
        occupants: &Occupants,
    ) {
        if let Some(Phase::Acquiring { .. }) = self.leases.get(id).map(Lease::phase) {
            self.leases[id].record_occupants(node, occupants);
        }
    }
}
