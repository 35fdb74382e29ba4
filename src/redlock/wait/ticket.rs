//! Gives a request its ticket, which is the median of the nodes' clocks at its arrival.
//!
//! The handshakes have usually read those clocks. If too few of the readings are precise, the
//! request's first check only serves the queue, because every reply of that script has the time.

use std::time::Duration;

use smallvec::SmallVec;

use super::{Waiting, availability::Status, entries::overdue, waiter::State};
use crate::{
    redlock::{
        util::{NodeId, NodeSet, RequestId},
        wire::queue::Ticket,
    },
    types::Time,
};

#[cfg(feature = "internals")]
impl super::Waiters {
    /// Returns the ticket that request `id` has now, without creating one.
    pub(crate) fn ticket_of(&self, id: RequestId) -> Option<Ticket> {
        self.by_request.get(id.slot())?.presence.ticket
    }
}

impl Waiting<'_> {
    /// Returns the ticket of request `id`. Creates it if the clocks of the `usable` nodes are known
    /// well enough.
    pub(super) fn ticket(&mut self, now: Time, id: RequestId, usable: NodeSet) -> Option<Ticket> {
        let request = &self.requests[id];
        let waiter = self.waiters.by_request.at(id.slot());
        if waiter.presence.ticket.is_some() {
            return waiter.presence.ticket;
        }
        let session = |node: NodeId| &self.sessions[node.index()];
        let clock = |node| session(node).clock_on_arrival(waiter.position.rank);
        // Wait for all clocks, because their median outvotes a wrong one. Do not wait for a node
        // that was already asked, or whose reply is overdue.
        let overdue = now.before(request.spec().node_timeout);
        let is_awaited =
            |node| clock(node).is_none() && !session(node).has_queue_call_before(overdue);
        let has_asked = matches!(waiter.state, State::Queued(_));
        let waited = now.since(waiter.position.rank);
        let precise = usable.filter(|node| session(*node).has_precise_clock(waited)).collect();
        if (has_asked || !usable.into_iter().any(is_awaited)) && self.quorum.is_met_by(precise) {
            let mut times: SmallVec<u64, 7> = usable.filter_map(clock).collect();
            times.sort_unstable();
            let micros = times[(times.len() - 1) / 2];
            let serial = waiter.position.serial;
            waiter.presence.ticket = Some(Ticket::new(micros, self.waiters.locker, serial));
        }
        waiter.presence.ticket
    }

    /// Reads the clock of each of `nodes` that lacks a precise reading, so that later requests can
    /// have a ticket at once.
    pub(super) fn read_clocks(&mut self, now: Time, id: RequestId, nodes: NodeSet) {
        let request = &self.requests[id];
        let overdue = overdue(now, request, self.settings);
        for node in nodes {
            let session = &mut self.sessions[node.index()];
            if !session.has_precise_clock(Duration::ZERO)
                && !session.has_queue_call_before(Time::NEVER)
            {
                session.serve_queues(now, request.keys().take(1), overdue);
            }
        }
    }

    /// Schedules the join of request `id` if a quorum has answered its check without a ticket.
    pub(super) fn clock_received(&mut self, now: Time, id: RequestId) {
        let needed = self.quorum.needed();
        let waiter = self.waiter(id);
        let patience = waiter.patience();
        if let Some(results) = waiter.results().filter(|it| it.replies >= needed) {
            let is_complete = results.reports().all(|report| report.status != Status::Asked);
            self.refresh_by(id, if is_complete { now } else { now.after(patience) });
        }
    }
}
