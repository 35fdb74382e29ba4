//! Finds out why a request has reached its deadline: the lock was busy, or the nodes were
//! unavailable.
//!
//! Contention needs evidence, because callers take it to mean that another client does the work.
//! The evidence is a refusal, a reply to a check, or a holder on this locker. The requests for one
//! key share it. A missing reply does not outweigh that evidence if the deadline left the node too
//! little time.

use crate::{
    error::{AcquireError, Attempt, Ending, NodeError, QuarantineCause, Vote},
    redlock::{
        engine::Engine,
        kind::LockKind,
        quorum::Verdict,
        request::Obstacle,
        util::{NodeId, RequestId},
        wait::Step,
    },
    types::Time,
};

impl Engine {
    /// Returns the error with which the first waiter for `resource` would time out now, or `None`
    /// if no request waits for it. The waiter keeps waiting.
    pub fn explain_wait(
        &mut self,
        now: Time,
        kind: LockKind,
        resource: &[u8],
    ) -> Option<AcquireError> {
        let id = self.first_waiter(kind, resource)?;
        let mut error = self.timeout_error(now, id);
        self.explain_quarantine(now, id, &mut error);
        self.explain_other_data(now, id, &mut error);
        self.explain_own_lock(now, id, &mut error);
        Some(error)
    }

    /// Adds the cause of a quarantine to the `error` of request `id`, if it lacks a quorum.
    pub(in crate::redlock::engine) fn explain_quarantine(
        &self,
        now: Time,
        id: RequestId,
        error: &mut AcquireError,
    ) {
        let (AcquireError::NoQuorum(attempt) | AcquireError::DeadlineExceeded(Some(attempt))) =
            error
        else {
            return;
        };
        if attempt.ending != Ending::Voted || !attempt.lacks_quorum() {
            return;
        }
        let request = &self.requests[id];
        let votes = self.nodes.ids().zip(attempt.votes.iter());
        let causes = votes
            .filter(|(_, vote)| matches!(vote.error(), Some(NodeError::Restarted { .. })))
            .map(|(node, _)| {
                let (cause, ttl) = self.nodes.quarantines().cause(now, node, request.keys());
                let forgotten =
                    self.waiters.forgotten_lock_error(now, request, request.keys(), node);
                match cause {
                    _ if forgotten.is_some() => (QuarantineCause::ForgottenLock, ttl),
                    QuarantineCause::Ttl if self.nodes.is_newly_promoted(now, node) => {
                        (QuarantineCause::Promotion, ttl)
                    }
                    QuarantineCause::Ttl if self.nodes.quarantines().is_starting(node) => {
                        (QuarantineCause::Start, ttl)
                    }
                    cause => (cause, ttl),
                }
            });
        if let Some((cause, ttl)) = causes.max_by_key(|(_, ttl)| *ttl) {
            let millis = u32::try_from(ttl.millis()).unwrap_or(u32::MAX);
            attempt.ending = self.nodes.quarantines().ending(cause, millis);
        }
    }

    /// Replaces contention as the cause in the timeout `error` of request `id`, if the key never
    /// expires. No other client is then doing the work.
    pub(in crate::redlock::engine) fn explain_other_data(
        &self,
        now: Time,
        id: RequestId,
        error: &mut AcquireError,
    ) {
        let request = &self.requests[id];
        if !error.is_contended() || !self.waiters.has_other_data(request) {
            return;
        }
        if let AcquireError::DeadlineExceeded(attempt) = error {
            let attempt = attempt.get_or_insert_with(|| Box::new(self.node_states(now, id)));
            attempt.ending = Ending::OtherData;
        }
    }

    /// Notes in the `error` of request `id` that this locker holds a resource that was refused, or
    /// held it until its guard expired during the request.
    ///
    /// The holder may be another task, so this changes only the message.
    pub(in crate::redlock::engine) fn explain_own_lock(
        &mut self,
        now: Time,
        id: RequestId,
        error: &mut AcquireError,
    ) {
        let (AcquireError::Contended(attempt) | AcquireError::DeadlineExceeded(Some(attempt))) =
            error
        else {
            return;
        };
        if !attempt.is_contended() {
            return;
        }
        if let Some(guard) = self.own_guard(now, id) {
            attempt.ending = match attempt.ending {
                Ending::Voted => Ending::OwnLock(guard),
                Ending::NoPermit(limit) => Ending::OwnPermit(limit, guard),
                Ending::NoSlot(limit) => Ending::OwnSlot(limit, guard),
                ending => ending,
            };
        }
    }

    /// Fails a request whose deadline has passed between attempts, or that has left the queues.
    ///
    /// A request that has left them with time to spare makes an attempt instead, and keeps what it
    /// knows for its error.
    ///
    /// If nothing is known about the lock yet, the request first waits for as long as its own
    /// attempt could have taken. This gives the nodes time to reply to the request ahead of it.
    pub(in crate::redlock::engine) fn time_out(&mut self, now: Time, id: RequestId) {
        let error = self.timeout_error(now, id);
        let request = &mut self.requests[id];
        if request.has_time_left(now) {
            if let Some(attempt) = error.attempt() {
                request.obstacle_mut().update(Obstacle::of(attempt));
            }
            return self.take_step(now, id, Step::Attempt);
        }
        let is_unexplained = error.attempt().is_some_and(Attempt::is_cut_short);
        match request.final_deadline() {
            Some(deadline) if is_unexplained && now < deadline => {
                self.request_timers.set(id.slot(), deadline);
            }
            _ => self.fail(now, id, error),
        }
    }

    /// Adds to the failed `attempt` of request `id` what its votes do not show, and returns the
    /// verdict to act on.
    pub(in crate::redlock::engine) fn review_failure(
        &mut self,
        now: Time,
        id: RequestId,
        verdict: Verdict,
        attempt: &mut Attempt,
    ) -> Verdict {
        if verdict == Verdict::Contended && attempt.granted() >= attempt.quorum() {
            return verdict;
        }
        self.nodes.explain_unconnected(attempt);
        let request = &self.requests[id];
        if !request.is_over(now) {
            return verdict;
        }
        let excuse = |(node, vote): (NodeId, &Vote)| match vote {
            Vote::Unknown(NodeError::Timeout) if !self.is_overdue(now, node, id) => Vote::Pending,
            vote => vote.clone(),
        };
        let votes = self.nodes.ids().zip(attempt.votes.iter()).map(excuse).collect();
        let excused = Attempt { votes, ..attempt.clone() };
        if excused.lacks_quorum() {
            return verdict;
        }
        if excused.is_contended() {
            *attempt = excused;
            return Verdict::Contended;
        }
        attempt.ending = Ending::CutShort;
        self.waiting().share_obstacle(id);
        if !self.requests[id].obstacle().is_contention() {
            return verdict;
        }
        attempt.votes = excused.votes;
        if verdict == Verdict::Won { verdict } else { Verdict::Contended }
    }

    /// Returns the error for a timeout of request `id`, without the votes of an attempt in progress.
    fn timeout_error(&mut self, now: Time, id: RequestId) -> AcquireError {
        let mut states = self.node_states(now, id);
        if !states.lacks_quorum() {
            self.waiting().share_obstacle(id);
            let request = &self.requests[id];
            if let Some(error) = request.timeout_error() {
                return error;
            }
            let head = self.waiters.head(request.kind(), request.key());
            if request.is_deferred() || head.is_some_and(|head| self.requests[head].is_deferred()) {
                // Flow control held the request back, so report that instead of a minority of
                // overdue nodes.
                let backlog = |vote: &Vote| match vote {
                    Vote::NotSent(_) => vote.clone(),
                    _ => Vote::NotSent(NodeError::Backlog),
                };
                states.votes = states.votes.iter().map(backlog).collect();
            } else {
                states.ending = Ending::CutShort;
            }
        }
        AcquireError::DeadlineExceeded(Some(Box::new(states)))
    }

    /// Returns a record that names the cause of a timeout of request `id`, which had no attempt
    /// refused. It has no votes. Returns `None` if the lock was simply busy.
    pub(in crate::redlock::engine) fn unvoted_cause(
        &mut self,
        now: Time,
        id: RequestId,
    ) -> Option<Attempt> {
        let request = &self.requests[id];
        let limit = match request.kind() {
            LockKind::Permit => u8::try_from(request.spec().max_holders).ok().map(Ending::NoPermit),
            LockKind::AnySlot => u8::try_from(request.slots().count()).ok().map(Ending::NoSlot),
            _ => self.waiters.limit_met(request),
        };
        let ending = match limit {
            Some(ending) => ending,
            // A request behind others of its locker probably waits for another task's guard.
            None if self.waiters.has_joined(id) => Ending::OwnLock(self.own_guard(now, id)?),
            None => return None,
        };
        Some(Attempt { ending, ..self.node_states(now, id) })
    }

    /// Returns `true` if `node` has had its time to reply to request `id`, and has not.
    ///
    /// A request's last full attempt is due one node timeout before the deadline. Its timer fires a
    /// little late, so three quarters of that time must suffice.
    fn is_overdue(&self, now: Time, node: NodeId, id: RequestId) -> bool {
        let request = &self.requests[id];
        let node_timeout = request.spec().node_timeout;
        let session = &self.nodes[node];
        session.is_unresponsive(now, node_timeout - node_timeout / 4)
            || session.has_postponed(id, request.lease())
    }

    /// Returns a record with an error for each node that could not vote on request `id` now. The
    /// other nodes are pending.
    fn node_states(&self, now: Time, id: RequestId) -> Attempt {
        let request = &self.requests[id];
        let (_, connections) = self.nodes.connections();
        let state = |node: NodeId| match &connections[node.index()] {
            Vote::Granted if self.is_overdue(now, node, id) => Vote::Unknown(NodeError::Timeout),
            Vote::Granted => self
                .nodes
                .quarantines()
                .error(now, node, request.keys())
                .or_else(|| self.nodes[node].flushes.pause_end(now).map(|_| NodeError::Flushed))
                .map_or(Vote::Pending, Vote::NotSent),
            vote => Vote::NotSent(vote.error().cloned().unwrap_or(NodeError::Connecting)),
        };
        let mut states = Attempt {
            elapsed: now.since(request.requested_at()),
            ending: Ending::Voted,
            names: self.names(),
            number: request.attempts(),
            permit_mismatch: None,
            taken: None,
            votes: self.nodes.ids().map(state).collect(),
        };
        self.nodes.explain_unconnected(&mut states);
        states
    }
}
