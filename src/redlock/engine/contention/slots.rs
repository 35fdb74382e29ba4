//! Finds the free slots for a request whose first choice was taken.
//!
//! The request reads all other slots in the same write as its second attempt, and then skips those
//! that are taken. A missing reply only costs an attempt.

use crate::{
    redlock::{
        connection::session::Purpose,
        engine::Engine,
        util::{NodeId, RequestId},
        wait::overdue,
        wire::occupants::{Occupants, Reservation},
    },
    types::Time,
};

impl Engine {
    /// Reads the remaining slots of request `id`, if its second attempt is about to start.
    #[inline]
    pub(in crate::redlock::engine) fn survey_slots(&mut self, now: Time, id: RequestId) {
        let request = &self.requests[id];
        if request.slots().needs_survey() {
            let overdue = overdue(now, request, &self.settings);
            let slots = (0..).zip(request.keys());
            for (slot, key) in slots.filter(|(slot, _)| request.slots().is_open((*slot).into())) {
                for session in self.nodes.sessions_mut() {
                    session.query_occupants(now, Purpose::Slot(id, slot), key, overdue);
                }
            }
        }
    }

    /// Records the `occupants` that `node` has reported for `slot` of request `id`.
    pub(in crate::redlock::engine) fn handle_slot(
        &mut self,
        node: NodeId,
        id: RequestId,
        slot: u8,
        occupants: &Occupants,
    ) {
        let disconnected = self.nodes.disconnected_nodes();
        let Some(request) = self.requests.get_mut(id) else {
            return; // The request has ended while the reply was in flight.
        };
        // A pass can end only with an attempt, whose votes explain the failure.
        let Some(attempt) = request.lease() else {
            return;
        };
        // A queued waiter can claim a slot, unless that is reserved for an earlier one.
        let ticket = request.spec().deadline.and_then(|_| self.waiters.queued_as(id));
        let is_open = match occupants.reservation {
            Reservation::Since(since) => ticket.is_some_and(|ticket| ticket.micros / 1000 <= since),
            Reservation::Absent | Reservation::Queued => true,
        };
        if occupants.ids.is_empty() && is_open {
            return;
        }
        request.slots_mut().record_taken(
            slot.into(),
            disconnected | node.into(),
            self.nodes.quorum(),
        );
        if request.slots().current() == Some(slot.into()) {
            self.handle_occupants(node, attempt, occupants);
        }
    }
}
