//! Runs the timers of the sessions, leases, watches, requests and inquiries.

use super::{Engine, Event};
use crate::{
    error::LostReason,
    redlock::{
        kind::Verb,
        lease::{Phase, Reporting, Share},
        request::Request,
        util::{LeaseId, NodeId, NodeSet},
    },
    types::Time,
};

impl Engine {
    /// Returns when to call [`handle_timeout`](Self::handle_timeout) if no input arrives.
    pub fn poll_timeout(&self) -> Option<Time> {
        let mut earliest = self.leases.next_due().unwrap_or(Time::NEVER);
        earliest = earliest.min(self.request_timers.next().unwrap_or(Time::NEVER));
        earliest = earliest.min(self.watches.next_due().unwrap_or(Time::NEVER));
        earliest = earliest.min(self.inquiries.next_due().unwrap_or(Time::NEVER));
        earliest = earliest.min(self.nodes.quarantines().next_check().unwrap_or(Time::NEVER));
        earliest = earliest.min(self.waiters.resume_at().unwrap_or(Time::NEVER));
        earliest = earliest.min(self.upkeep.due());
        let is_holding = !self.watches.is_empty();
        for session in self.nodes.sessions() {
            earliest = earliest.min(session.timeout()).min(session.nudge_at());
            earliest = earliest.min(session.marker_due(is_holding).unwrap_or(Time::NEVER));
        }
        (earliest != Time::NEVER).then_some(earliest)
    }

    /// Runs every timer that is due. Afterwards the next timeout is later than `now`.
    pub fn handle_timeout(&mut self, now: Time) {
        for node in self.nodes.ids() {
            self.session_timeout(now, node);
        }
        while let Some((node, check)) = self.nodes.quarantines_mut().pop_check(now) {
            self.check_quarantined(now, node, check);
        }
        let mut has_extended = false;
        // One timer can make another due, for example by starting an attempt at its deadline.
        loop {
            if let Some(id) = self.leases.pop_due(now) {
                has_extended |= self.lock_timeout(now, id);
            } else if std::mem::take(&mut has_extended) {
                self.start_nearly_due_extensions(now);
            } else if let Some(slot) = self.watches.pop_due(now) {
                self.step(now, |engine| engine.leases.mark(engine.leases.id_in(slot)));
            } else if let Some(slot) = self.request_timers.pop_due(now) {
                let id = self.requests.id_at(slot).expect("a request's timer ends with it");
                self.step(now, |engine| engine.request_timeout(now, id));
            } else if self.waiters.resume_at().is_some_and(|due| due <= now) {
                self.resume_throttled(now);
            } else if let Some(id) = self.inquiries.pop_due(now) {
                self.inquiring().advance(now, id);
            } else if self.upkeep.due() <= now {
                self.resume_upkeep(now);
            } else if !self.drain_backlog(now) {
                break;
            }
        }
        for session in self.nodes.sessions_mut() {
            session.poll_flush_marker(now, !self.watches.is_empty());
        }
        // Nudges come last, because a command that a timer has queued makes one unnecessary.
        self.nudge(now);
    }

    /// Runs the timer of the lease or member `id`. Returns `true` if that is then being extended.
    fn lock_timeout(&mut self, now: Time, id: LeaseId) -> bool {
        self.step(now, |engine| {
            if engine.leases.is_reserved(id) {
                return engine.share_timeout(now, id);
            }
            let lease = &mut engine.leases[id];
            if lease.take_due_notice(now) {
                engine.output.emit(Event::Expiring { lease: id });
                // An extension in flight still has time for its replies.
                if lease.due(engine.nodes.quorum()).is_none_or(|due| now < due) {
                    return;
                }
            }
            engine.lease_timeout(now, id);
        });
        // The step may have ended the lock.
        match self.leases.get(id) {
            Some(lease) => matches!(lease.phase(), Phase::Extending { .. }),
            None => self.groups.share(id).is_some_and(Share::is_extending),
        }
    }

    /// Starts the keep-alive extensions that are next in line and nearly due, so that they share a
    /// write and a batch with the one that has just started.
    fn start_nearly_due_extensions(&mut self, now: Time) {
        while let Some(id) = self.leases.first_timer() {
            let is_due = match self.leases.get_unmarked(id) {
                Some(lease) => lease.join_other_extensions(now),
                None => self.groups.join_other_extensions(now, id),
            };
            if !is_due {
                return;
            }
            self.lock_timeout(now, id);
        }
    }

    /// Handles the timer of a lock's lease: times out the nodes that have not replied, starts an
    /// extension, retries a release, or marks an expired lock as lost.
    pub(super) fn lease_timeout(&mut self, now: Time, id: LeaseId) {
        let lease = &mut self.leases[id];
        let request = match lease.phase() {
            Phase::Acquiring { request } | Phase::Confirming { request } => {
                Some(&self.requests[request])
            }
            _ => None,
        };
        let node_timeout = lease.node_timeout();
        let patience = |node: NodeId| match request {
            _ if !self.nodes.adaptive().contains(node) => now,
            Some(request) if request.is_interrupted() => now,
            // The release of a failed attempt must follow it on the same connection.
            Some(_) => self.nodes[node].reply_deadline().before(node_timeout),
            None => Time::NEVER,
        };
        let is_excused = lease.tie_resumes_at(self.nodes.quorum()).is_some()
            || lease.repeat_at(self.nodes.quorum()).is_some()
            || lease.await_stalled(now, self.nodes.quorum(), request, patience)
            || lease.excuse(now, request.and_then(Request::final_deadline));
        if lease.phase().excludes_others() && lease.take_due_watch(now) {
            self.watch_for_deletion(id);
        }
        let lease = &mut self.leases[id];
        match lease.phase() {
            _ if is_excused => {}
            Phase::Held if lease.valid_until() <= now => self.lose(now, id, LostReason::Expired),
            Phase::Held => self.next_extension(now, id),
            Phase::Defending if lease.excludes_until() <= now => self.defence_timeout(now, id),
            Phase::Releasing(Reporting::Unawaited) => {
                let targets = lease.take_release_retries();
                self.broadcast(now, id, Verb::Release, targets);
            }
            Phase::Releasing(Reporting::Awaited) if lease.deferred().is_some() => {
                self.send_or_defer_release(now, id, Reporting::Awaited, NodeSet::default());
            }
            _ => lease.expire(now),
        }
    }
}
