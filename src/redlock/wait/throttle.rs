//! Applies the locker's [budget](super::budget) to requests for locks that were found busy.
//!
//! A throttled request must not miss a lock that has become free, but even a refused attempt costs
//! a script for its release. The request therefore reads one key on a quorum of nodes:
//!
//! - An exclusive request for one resource reads the lock, which is busy if it has a holder.
//! - Any other reads the wait queue. If a waiter is there, the lock has its next holder.
//!
//! A node that shows a busy lock counts as a refusal in the error of a timeout. If a node shows a
//! free one, the request makes an attempt. It reads at once unless the nodes have just refused it,
//! then at growing intervals of at most half its remaining time, and at its last moments. A request
//! for several resources is throttled only after its first attempt.
//!
//! The budget does not apply to waiters in the queues, or to tries, extensions and releases.

use std::time::Duration;

use smallvec::SmallVec;

use super::{Step, Waiters, Waiting, entries::overdue, waiter::State};
use crate::{
    redlock::{
        connection::session::Purpose,
        kind::LockKind,
        request::Obstacle,
        util::{NodeId, RequestId},
    },
    types::Time,
};

impl Waiters {
    /// Returns when to [resume](Waiting::resume_throttled) a request if no reply arrives, or `None`
    /// if none is throttled.
    #[inline]
    pub(crate) fn resume_at(&self) -> Option<Time> {
        self.budget.due()
    }

    /// Returns `true` if [`Waiting::admit`] may throttle a request.
    #[inline]
    pub(crate) fn may_throttle(&self, now: Time) -> bool {
        self.budget.is_alert(now)
    }
}

impl Waiting<'_> {
    /// Returns `true` if request `id` may ask the nodes now, and throttles it otherwise.
    pub(crate) fn admit(&mut self, now: Time, id: RequestId) -> bool {
        if !self.may_need_budget(now, id) || !self.is_known_busy(now, id) {
            return true;
        }
        if !self.lacks_budget(now, id) {
            self.waiters.budget.spend(now);
            return true;
        }
        let request = &self.requests[id];
        // An error must name the first resource that is locked, which no single read shows.
        if request.kind() == LockKind::MultiResource && request.attempts() == 0 {
            return true;
        }
        let has_evidence = matches!(request.obstacle(), Obstacle::Holder(Some(_)))
            && !matches!(self.waiter(id).state, State::Throttled);
        // Without a read, only an attempt can show that the lock is still busy.
        if !has_evidence && !self.read_rivals(now, id) {
            return true;
        }
        self.throttle(now, id);
        false
    }

    /// Returns `true` if request `id` would be throttled after a refusal.
    pub(super) fn lacks_budget(&mut self, now: Time, id: RequestId) -> bool {
        if !self.waiters.may_throttle(now) || !self.may_need_budget(now, id) {
            return false;
        }
        self.measure_delay(now);
        !self.waiters.budget.has_room(now)
    }

    /// Handles the reply of `node` to a read of request `id`, and returns the request's next step.
    pub(crate) fn rivals_read(
        &mut self,
        now: Time,
        node: NodeId,
        id: RequestId,
        is_busy: bool,
    ) -> Step {
        if let (true, Some(reads)) = (is_busy, &mut self.waiter(id).throttled) {
            reads.busy.insert(node);
            reads.elapsed = now.since(reads.sent_at);
            self.record_obstacle(id, Obstacle::Holder(None));
        }
        if is_busy || !self.is_throttled(id) {
            return Step::Wait;
        }
        self.resume(id);
        // Many requests can find the same lock free, and an attempt costs less than a join.
        Step::Attempt
    }

    /// Returns the first throttled request and its step, if the budget has room for it.
    pub(crate) fn resume_throttled(&mut self, now: Time) -> Option<(RequestId, Step)> {
        self.measure_delay(now);
        while let Some(id) = self.waiters.budget.take_next(now) {
            if self.is_throttled(id) {
                self.waiters.budget.spend(now);
                self.resume(id);
                return Some((id, self.step_after_throttle(now, id)));
            }
        }
        None
    }

    /// Returns the step with which the throttled request `id` would ask the nodes.
    fn step_after_throttle(&mut self, now: Time, id: RequestId) -> Step {
        let can_offer = self.can_offer(id);
        let request = &self.requests[id];
        let has_time = request.latest_retry(now).is_some();
        // A free lock is claimed sooner by an attempt than by way of the queues.
        if has_time && (can_offer || request.attempts() > 0) { Step::Check } else { Step::Attempt }
    }

    fn is_throttled(&mut self, id: RequestId) -> bool {
        self.requests.get(id).is_some_and(|request| request.is_idle())
            && matches!(self.waiter(id).state, State::Throttled)
    }

    fn resume(&mut self, id: RequestId) {
        let waiter = self.waiters.by_request.at(id.slot());
        self.waiters.budget.remove(waiter.position);
        waiter.enter(State::Resting);
        self.timers.clear(id.slot());
    }

    /// Returns `true` if request `id` waits, but is neither in the nodes' queues nor polling.
    fn may_need_budget(&mut self, now: Time, id: RequestId) -> bool {
        let (request, waiter) = self.parts(id);
        request.spec().deadline.is_some_and(|deadline| now < deadline)
            && request.spec().token.is_none()
            && !request.is_try()
            && !waiter.presence.has_entries()
            && waiter.results().is_none()
    }

    /// Returns `true` if the lock of request `id` is probably busy. An attempt that has timed out
    /// may have been refused too late, so it counts like a refusal.
    fn is_known_busy(&self, now: Time, id: RequestId) -> bool {
        let request = &self.requests[id];
        let queue = self.waiters.keys.get(request.kind(), request.key());
        !matches!(request.obstacle(), Obstacle::Unknown)
            || queue.is_some_and(|queue| queue.is_contended(now))
    }

    /// Reads whether the lock of request `id` is busy, on the quorum that replies soonest. Returns
    /// `false` if no quorum can show that.
    fn read_rivals(&mut self, now: Time, id: RequestId) -> bool {
        let is_plain = self.requests[id].kind().is_plain();
        let mut nodes: SmallVec<[NodeId; 7]> = match is_plain {
            true => self.nodes().filter(|it| self.sessions[it.index()].is_ready()).collect(),
            false => self.usable_nodes(now, id).unwrap_or_default().collect(),
        };
        nodes.sort_by_key(|it| self.sessions[it.index()].current_round_trip(now));
        let Some(nodes) = nodes.get(..usize::from(self.quorum.needed())) else {
            return false;
        };
        let request = &self.requests[id];
        // The line for a choice of slots is the queue of the last.
        let key = request.keys().last().expect("a request has a key");
        let overdue = overdue(now, request, self.settings);
        for node in nodes {
            let session = &mut self.sessions[node.index()];
            if is_plain {
                session.read_key(now, Purpose::RivalHolders(id), key, overdue);
            } else if !session.read_queue(now, Purpose::RivalWaiters(id), key, overdue) {
                return false;
            }
        }
        true
    }

    /// Keeps request `id` in the locker until the budget resumes it. Its timer starts the next
    /// read.
    fn throttle(&mut self, now: Time, id: RequestId) {
        // The last moment leaves twice this time: for a read, an attempt and one spare round trip.
        let round_trip = self.quorum_time(|session| session.current_round_trip(now));
        self.requests[id].expect_round_trip(round_trip * 3 / 2);
        let (request, waiter) = self.parts(id);
        let deadline = request.spec().deadline.expect("a waiter has a deadline");
        let grown = now.since(request.requested_at()).saturating_mul(2).max(READ_INTERVAL);
        // On a jittery link, the read at the last moment often leaves no time for an attempt.
        let interval = grown.min(deadline.since(now).max(READ_INTERVAL) / 2);
        let at = request.latest_retry(now).unwrap_or(deadline).min(now.after(interval));
        let position = waiter.position;
        // An attempt with a ticket would also claim a turn. The rank yields the ticket again.
        waiter.presence.ticket = None;
        waiter.throttled.get_or_insert_default().sent_at = now;
        waiter.enter(State::Throttled);
        self.timers.set(id.slot(), at);
        self.waiters.budget.throttle(position, id);
    }

    /// Reports to the budget by how much the replies of a quorum are late.
    fn measure_delay(&mut self, now: Time) {
        let delay = self.quorum_time(|session| session.reply_delay(now));
        self.waiters.budget.record_delay(now, delay);
    }
}

/// The time between the first two reads of a throttled request. A request with a timeout of 200 ms
/// reads six times, which costs the node less than one script.
const READ_INTERVAL: Duration = Duration::from_millis(50);
