//! What waits until the nodes can take it: attempts, extensions and reported releases of which more are wanted at a
//! time than nodes answer.
//!
//! The time that nodes are given, and a lock's validity, begin with a command. So it must not lie behind thousands of
//! others of ours, and none is refused for those. What waits here is woken by what makes room, which is an answer or a
//! connection's end. By time only what a caller waits for is looked at again: nodes that are silent make no room.

use std::time::Duration;

use super::{Engine, settings::Room};
use crate::{
    redlock::{
        lease::{Phase, Turn},
        util::ids::{LeaseId, RequestId},
    },
    types::time::Time,
};

impl Engine {
    /// Whether anything waits.
    pub(super) fn is_behind(&self) -> bool {
        self.postponed_leases.next().is_some() || !self.postponed_requests.is_empty()
    }

    /// Whether a quorum of nodes could take a command that they are given `node_timeout` for, but not yet. A node that
    /// hangs delays nobody whom the others are enough for, and no caller for longer than it would in answering him.
    pub(super) fn is_crowded(
        &self,
        now: Time,
        node_timeout: Duration,
        is_waited_for: bool,
    ) -> bool {
        let Room { bytes_per_ms, bytes_min, bytes_max } = self.settings.room;
        let millis = u64::try_from(node_timeout.as_millis()).unwrap_or(u64::MAX);
        let bytes = millis.saturating_mul(bytes_per_ms).clamp(bytes_min, bytes_max);
        let (mut free, mut full) = (0, 0);
        for session in self.sessions.iter().filter(|session| !session.is_down()) {
            let is_hopeless = || is_waited_for && session.is_silent(now, node_timeout);
            *if session.is_full(bytes) && !is_hopeless() { &mut full } else { &mut free } += 1;
        }
        let needed = self.quorum.needed();
        free < needed && free + full >= needed
    }

    /// Has a request wait for its next attempt, until its deadline.
    pub(super) fn postpone_attempt(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        if !std::mem::replace(&mut request.postponed, true) {
            self.postponed_requests.push_back(id);
        }
        let look_again = now.after(request.node_timeout);
        let due = request.last_call.map_or(look_again, |last| last.min(look_again));
        self.requests_due.set(id.slot(), due);
    }

    /// A request that waits for its turn is due: at its end, or as the nodes may have fallen silent.
    pub(super) fn postponed_due(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        if request.is_over(now) {
            self.run_out(now, id);
        } else if self.is_crowded(now, request.node_timeout, true) {
            self.postpone_attempt(now, id);
        } else {
            self.attempt_postponed(now, id);
        }
    }

    /// Has a lock wait for its extension or release.
    pub(super) fn postpone_change(
        &mut self,
        now: Time,
        id: LeaseId,
        node_timeout: Duration,
        is_waited_for: bool,
    ) {
        let looks_again_at = is_waited_for.then(|| now.after(node_timeout));
        if let Some(lease) = self.leases.get_mut(id) {
            lease.postponed = Some(Turn { node_timeout, looks_again_at });
            self.postponed_leases.set(id.slot(), lease.valid_until);
        }
    }

    /// Begins what there is room for by now. Locks that are held and new attempts take turns, lest one kind wait for
    /// ever for the other. Says whether there was anything.
    pub(super) fn catch_up(&mut self, now: Time) -> bool {
        let mut any = false;
        while self.begin_change(now) | self.begin_request(now) {
            any = true;
        }
        any
    }

    fn begin_change(&mut self, now: Time) -> bool {
        let lease = self.postponed_leases.first().and_then(|slot| self.leases.id_at(slot));
        let turn = lease.and_then(|id| self.leases.get(id)).and_then(|lease| lease.postponed);
        let is_early =
            |turn: Turn| self.is_crowded(now, turn.node_timeout, turn.looks_again_at.is_some());
        !turn.is_some_and(is_early) && self.change_postponed(now)
    }

    fn begin_request(&mut self, now: Time) -> bool {
        let Some(&id) = self.postponed_requests.front() else {
            return false;
        };
        // Others have ended, or begun, since.
        let waits = self.requests.get(id).filter(|request| request.postponed);
        if waits.is_some_and(|request| self.is_crowded(now, request.node_timeout, true)) {
            return false;
        }
        self.postponed_requests.pop_front();
        self.attempt_postponed(now, id);
        true
    }

    /// Sees to the first lock that waits. Says whether there was one.
    pub(super) fn change_postponed(&mut self, now: Time) -> bool {
        let slot = self.postponed_leases.pop();
        if let Some(id) = slot.and_then(|slot| self.leases.id_at(slot)) {
            let phase = self.leases.get(id).map(|lease| lease.phase);
            if let Some(Phase::Releasing { .. }) = phase {
                self.send_release(now, id);
                self.settle(now, id);
            } else {
                self.lease_due(now, id);
            }
        }
        slot.is_some()
    }

    fn attempt_postponed(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get_mut(id).filter(|request| request.postponed) else {
            return;
        };
        request.postponed = false;
        self.requests_due.clear(id.slot());
        self.begin_attempt(now, id);
    }
}
