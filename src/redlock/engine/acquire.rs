//! Runs a request's attempts, and grants the lock. No other module creates a [`Grant`].

use super::{Engine, Event, Grant};
use crate::{
    error::{AcquireError, Attempt, NodeError, Vote},
    redlock::{
        kind::{LockKind, Sharing, Verb},
        quorum::Verdict,
        request::{Obstacle, Spec},
        util::{LeaseId, NodeSet, RequestId},
        wait::{Step, overdue},
    },
    types::Time,
};

/// The way in which a request has got its lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Source {
    /// The nodes have granted an acquire or adoption.
    Attempt,
    /// The wait queues have granted an offer.
    Queue,
    /// This engine already held the lock.
    Local,
}

impl Engine {
    #[inline]
    pub(super) fn begin_request(&mut self, now: Time, spec: &Spec<'_>) -> RequestId {
        self.offers.record_node_timeout(spec.node_timeout);
        let (id, request) = self.requests.allocate();
        request.begin(&self.settings.key_prefix, spec, now);
        if self.settings.max_handoffs > 0 && !self.groups.token_reads.are_common() {
            request.allow_sharing();
        }
        self.nodes.demand_mut().record_call(request.final_deadline().unwrap_or(now));
        self.nodes.quarantines_mut().record_acquire(now, request);
        if self.nodes.quarantines().key_ttls().needs_trim() {
            self.trim_key_ttls(now);
        }
        let step = self.waiting().request_started(now, id);
        self.take_step(now, id, step);
        id
    }

    /// Forgets the long TTLs of old keys, except those that are requested or held.
    #[cold]
    pub(super) fn trim_key_ttls(&mut self, now: Time) {
        let requested = self.requests.values().flat_map(|request| request.keys());
        let held = self.leases.values().flat_map(|lease| lease.keys());
        self.nodes.quarantines_mut().key_ttls_mut().trim(now, requested.chain(held));
    }

    /// Returns `true` if `kind` is exclusive and `resource` already has local waiters.
    pub fn has_queue(&mut self, kind: LockKind, resource: &[u8]) -> bool {
        kind.is_exclusive() && self.first_waiter(kind, resource).is_some()
    }

    /// Returns the first request in the local queue for `resource`.
    pub(super) fn first_waiter(&mut self, kind: LockKind, resource: &[u8]) -> Option<RequestId> {
        kind.write_keys(&mut self.scratch, &self.settings.key_prefix, resource, b"");
        self.waiters.head(kind, &self.scratch)
    }

    /// Handles the timer of a request that is waiting for a lock, which may start its next attempt
    /// or time it out.
    pub(super) fn request_timeout(&mut self, now: Time, id: RequestId) {
        if self.requests[id].is_deferred() {
            return self.recheck_deferred_request(now, id);
        }
        let step = self.waiting().timer_fired(now, id);
        self.take_step(now, id, step);
    }

    /// Resumes a throttled request, if replies are timely or the locker's budget has room for one.
    #[inline]
    pub(super) fn resume_throttled(&mut self, now: Time) {
        if self.waiters.resume_at().is_some() {
            self.resume_first_throttled(now);
        }
    }

    #[cold]
    fn resume_first_throttled(&mut self, now: Time) {
        self.step(now, |engine| {
            if let Some((id, step)) = engine.waiting().resume_throttled(now) {
                engine.take_admitted_step(now, id, step);
            }
        });
    }

    /// Handles a node's reply to a read of the throttled request `id`, which may have ended.
    pub(super) fn handle_rivals(&mut self, now: Time, id: RequestId, is_busy: bool) {
        if self.requests.get(id).is_some() {
            let step = self.waiting().rivals_read(id, is_busy);
            self.take_admitted_step(now, id, step);
        }
    }

    /// Takes `step` for request `id`, unless the locker's budget throttles it.
    pub(super) fn take_step(&mut self, now: Time, id: RequestId, step: Step) {
        if self.grant_locally(now, id, step) {
            return;
        }
        let may_throttle = step.asks_nodes() && self.waiters.may_throttle(now);
        if !may_throttle || self.waiting().admit(now, id) {
            self.run_step(now, id, step);
        }
    }

    /// Takes `step` for request `id`, whatever the locker's budget.
    pub(super) fn take_admitted_step(&mut self, now: Time, id: RequestId, step: Step) {
        if !self.grant_locally(now, id, step) {
            self.run_step(now, id, step);
        }
    }

    /// Prepares request `id` for `step`. Returns `true` if that would ask the nodes, and the
    /// request has got a lock of this locker instead.
    #[inline]
    fn grant_locally(&mut self, now: Time, id: RequestId, step: Step) -> bool {
        // A request can start before the nodes are connected and their distance is known.
        let distance = self.nodes.distance();
        let request = &mut self.requests[id];
        request.adapt_node_timeout(distance);
        step.asks_nodes()
            && (request.terms().is_some() && self.try_join(now, id)
                || self.watches.detect_waiters() && self.take_idle(now, id))
    }

    #[inline]
    fn run_step(&mut self, now: Time, id: RequestId, step: Step) {
        match step {
            Step::Wait => {}
            Step::Attempt => self.attempt_or_defer(now, id),
            Step::Check | Step::Offer | Step::Yield => self.check(now, id, step),
            Step::TimeOut => self.time_out(now, id),
        }
    }

    /// Starts an attempt for request `id`. Sends the command to every node that is not quarantined.
    ///
    /// Fails the request instead if its time is up.
    pub(super) fn begin_attempt(&mut self, now: Time, id: RequestId) {
        if self.requests[id].is_over(now) {
            return self.time_out(now, id);
        }
        let slot = self.interrupt_wait(now, id);
        let lease = self.begin_lease(now, id, slot);
        let nodes = NodeSet::first_n(self.nodes.sessions().len());
        let targets = self.exclude_quarantined(now, lease, id, nodes);
        self.announce_attempt(now, lease, id, targets);
        self.broadcast(now, lease, self.leases[lease].acquire_verb(), targets);
        if self.requests[id].spec().deadline.is_some() {
            self.waiting().attempt_sent(now, id);
        }
    }

    /// Withdraws what request `id` has left on the nodes while it waited. Returns the slot to try,
    /// if it needs any one of several and knows which is best.
    #[inline]
    fn interrupt_wait(&mut self, now: Time, id: RequestId) -> Option<usize> {
        if self.requests[id].spec().deadline.is_some() {
            self.waiting().drop_placeholder(now, id);
        }
        self.withdraw_offer(now, id, self.nodes.ids().collect());
        self.survey_slots(now, id);
        self.waiting().attempt_started(now, id)
    }

    /// Creates the lease for an attempt of request `by`, with a new token. Its validity starts
    /// `now`.
    #[inline]
    fn begin_lease(&mut self, now: Time, by: RequestId, slot: Option<usize>) -> LeaseId {
        let token = self.new_token(now, by);
        let request = &mut self.requests[by];
        let (id, lease) = self.leases.allocate();
        self.groups.add_attempt(request, id);
        request.begin_attempt(id, slot, || self.random.number());
        lease.begin(now, by, request, token, &self.settings);
        self.stats.attempts += 1;
        if lease.needs_agreement() {
            self.propose_counter_start(now, id);
        }
        id
    }

    /// Makes the attempt `id` of request `by` known before it is sent: to the other guards of an
    /// adopted token, and to the wait queues of `targets`, in which a waiter claims its turn.
    #[inline]
    fn announce_attempt(&mut self, now: Time, id: LeaseId, by: RequestId, targets: NodeSet) {
        let lease = &self.leases[id];
        let token = *lease.token();
        if lease.acquire_verb() == Verb::Adopt {
            self.add_adoption(now, id, token);
        }
        if self.requests[by].spec().deadline.is_some() {
            let was_queued = self.waiters.has_joined(by);
            self.waiting().claim(now, by, token, targets);
            self.report_joining(by, was_queued);
        }
    }

    /// Fails the votes of the quarantined ones among `nodes` on the attempt `id` of request `by`.
    /// Returns the others.
    #[inline]
    pub(super) fn exclude_quarantined(
        &mut self,
        now: Time,
        id: LeaseId,
        by: RequestId,
        nodes: NodeSet,
    ) -> NodeSet {
        let mut targets = NodeSet::default();
        let lease = &mut self.leases[id];
        let request = &self.requests[by];
        let command = lease.command(id, lease.acquire_verb());
        for node in nodes {
            // All slots of a request count, so that it does not keep choosing a quarantined one.
            let quarantine = self.nodes.quarantines().attempt_error(
                now,
                node,
                lease.is_adopted(),
                request.keys(),
            );
            let session = &self.nodes[node];
            // No attempt waits for the pause of a node that is down.
            let obeys_pause = !lease.is_adopted() && !session.is_disconnected();
            let pause = session.flushes.pause_end(now).filter(|_| obeys_pause);
            if quarantine.is_some() {
                self.nodes.quarantines_mut().plan_contact(now, node);
            }
            match quarantine
                .or_else(|| self.waiters.forgotten_lock_error(now, request, lease.keys(), node))
                .or_else(|| pause.map(|_| NodeError::Flushed))
            {
                None => targets.insert(node),
                Some(error) => lease.record_vote(node, command, Vote::NotSent(error), None),
            }
        }
        targets
    }

    /// Starts the confirmation round for a fencing token or a semaphore permit. `id` is the lease
    /// that request `by` is acquiring. Returns `false` if no time is left for the round.
    pub(super) fn begin_confirmation(&mut self, now: Time, id: LeaseId, by: RequestId) -> bool {
        let lease = &mut self.leases[id];
        let request = &self.requests[by];
        let Some(targets) = lease.begin_confirmation(now, by, request.attempt_deadline(now)) else {
            return false;
        };
        self.broadcast(now, id, Verb::Confirm, targets);
        true
    }

    /// Acts on the `verdict` of the nodes' vote on an acquire. It does one of three things:
    ///
    /// - Starts the confirmation round.
    /// - Grants the lock to request `by`.
    /// - Releases the keys of the failed attempt, and then retries or fails the request.
    pub(super) fn settle_attempt(
        &mut self,
        now: Time,
        id: LeaseId,
        by: RequestId,
        verdict: Verdict,
    ) {
        let lease = &mut self.leases[id];
        let is_complete = verdict == Verdict::Won && lease.try_complete(self.nodes.quorum());
        let retries = || lease.retries_admission(now) && !self.requests[by].is_try();
        let needs_round = !is_complete && (verdict == Verdict::Won || retries());
        if needs_round && self.begin_confirmation(now, id, by) {
            return;
        }
        let lease = &mut self.leases[id];
        let request = &self.requests[by];
        let attempt = lease.end_attempt(now, verdict, request.attempts(), &self.settings);
        self.stats.permit_mismatches += u64::from(attempt.permit_mismatch.is_some());
        let validity = lease.valid_until().since(now);
        let is_in_time = request.final_deadline().is_none_or(|deadline| now <= deadline);
        let is_valid = is_in_time && !validity.is_zero() && validity >= request.spec().min_validity;
        if is_complete && is_valid {
            self.complete_attempt(now, id, by, attempt);
        } else {
            self.fail_attempt(now, id, by, verdict, attempt);
        }
    }

    /// Starts the hold of lease `id` after its successful `attempt`, and grants it to request `by`.
    #[inline]
    fn complete_attempt(&mut self, now: Time, id: LeaseId, by: RequestId, attempt: Attempt) {
        let lease = &mut self.leases[id];
        let source = if lease.is_offer() { Source::Queue } else { Source::Attempt };
        let sharing = lease.kind().sharing();
        lease.acquired(now, attempt.elapsed);
        self.restrict_reuse(id, by);
        self.end_tie(now, id);
        self.count_votes(&attempt);
        if sharing == Sharing::Readers {
            self.share_grant(now, id, by);
        }
        self.grant(now, id, by, attempt, source);
    }

    /// Limits the local reuse of the lock that request `by` has just acquired with lease `id`.
    #[inline]
    fn restrict_reuse(&mut self, id: LeaseId, by: RequestId) {
        // The client that made this request wait will probably want the lock again.
        if matches!(self.requests[by].obstacle(), Obstacle::Holder(_)) {
            self.leases[id].forbid_idling();
        }
        // The nodes no longer have an earlier lock on these keys, or it has been adopted.
        for earlier in self.waiting().holders_of(id) {
            self.leases[earlier].forbid_reuse();
        }
    }

    /// Releases the keys of the failed `attempt` of lease `id`, and retries or fails request `by`.
    fn fail_attempt(
        &mut self,
        now: Time,
        id: LeaseId,
        by: RequestId,
        verdict: Verdict,
        mut attempt: Attempt,
    ) {
        self.leases[id].name_conflicts(&mut attempt, &self.settings);
        let verdict = self.review_failure(now, by, verdict, &mut attempt);
        self.record_failure(by, verdict, &attempt);
        let joined = self.plan_joins(now, id, by, &attempt);
        self.release_for_retry(now, id, by, joined);
        if verdict == Verdict::Contended {
            self.recall_for_try(now, by);
        }
        // Simultaneous tries of this locker may have filled the list of readers.
        if !(attempt.has_met_limit() && self.try_join(now, by)) {
            self.retry_or_fail(now, by, verdict, attempt);
        }
    }

    /// Ends the `attempt` of request `id`, and counts its `verdict` in the statistics.
    fn record_failure(&mut self, id: RequestId, verdict: Verdict, attempt: &Attempt) {
        self.count_votes(attempt);
        match verdict {
            Verdict::Won => self.stats.expired += 1,
            Verdict::Contended => self.stats.contended += 1,
            Verdict::NoQuorum | Verdict::Open => self.stats.no_quorum += 1,
        }
        self.requests[id].end_attempt(attempt.elapsed);
    }

    /// Prepares request `by` to wait after the failed `attempt` of lease `id`. Returns the nodes
    /// whose queues its next command serves, so that the attempt's release need not.
    fn plan_joins(&mut self, now: Time, id: LeaseId, by: RequestId, attempt: &Attempt) -> NodeSet {
        if !self.leases[id].is_offer() {
            return self.waiting().joins_after(now, by, attempt);
        }
        // The permit that the nodes have granted may have been one too many.
        let lists = self.leases[id].full_lists(self.requests[by].spec().max_holders);
        self.waiting().semaphore_is_full(now, by, lists);
        // After an offer, the request either joins again or leaves.
        self.nodes.ids().collect()
    }

    /// Makes other lockers' caches return the locks that request `id` was refused. A try joins no
    /// queue, so the holder would not notice it. Any try with `lease_cache` does this, even if its
    /// own lock could not be cached.
    fn recall_for_try(&mut self, now: Time, id: RequestId) {
        let request = &self.requests[id];
        let has_failed =
            request.spec().lease_cache.is_some() && request.is_try() && !request.slots().has_more();
        if self.settings.wait_queue && has_failed && !self.waiting().is_held_here(id) {
            let request = &self.requests[id];
            for session in self.nodes.sessions_mut() {
                session.serve_queues(now, request.keys(), overdue(now, request, &self.settings));
            }
        }
    }

    #[inline]
    fn count_votes(&mut self, attempt: &Attempt) {
        for (node, vote) in self.stats.nodes.iter_mut().zip(attempt.votes.iter()) {
            node.record_vote(vote);
        }
    }

    /// Reports to the caller that request `by` has acquired the lock with lease `id`, and ends that
    /// request. If that lease is a host, the caller gets a member of its group.
    pub(super) fn grant(
        &mut self,
        now: Time,
        id: LeaseId,
        by: RequestId,
        attempt: Attempt,
        source: Source,
    ) {
        let lease = &self.leases[id];
        let request = &self.requests[by];
        let is_queue_grant = source == Source::Queue;
        self.stats.acquired += 1;
        self.stats.queue_grants += u64::from(is_queue_grant);
        self.stats.waits.add(now.since(request.requested_at()));
        let (holder, token, valid_until) = if lease.is_host() {
            let (member, share) = self.add_member(now, id, by);
            (member, share.token, share.valid_until())
        } else {
            (id, *lease.token(), lease.valid_until())
        };
        let lease = &self.leases[id];
        let request = &self.requests[by];
        let grant = Grant {
            lease: holder,
            kind: request.target().0,
            slot: request.slots().current(),
            token,
            adopted: lease.is_adopted(),
            is_queue_grant,
            is_member: lease.is_host(),
            valid_until,
            fencing_token: lease.fencing_token(),
            attempt,
        };
        self.add_guard(holder);
        self.output.emit(Event::Acquired { request: by, grant });
        if is_queue_grant {
            self.waiting().offer_completed(by);
            self.leave_silent_queues(now, id);
        }
        self.end_request(now, by, Some(id));
    }

    /// Schedules another attempt for a request whose attempt has failed, or ends the request with
    /// an error if it cannot retry.
    fn retry_or_fail(&mut self, now: Time, id: RequestId, verdict: Verdict, attempt: Attempt) {
        let request = &mut self.requests[id];
        let waits = request.spec().deadline.is_some()
            && attempt.permanently_failed() <= self.nodes.quorum().spare();
        if waits {
            request.obstacle_mut().update(Obstacle::of(&attempt));
        }
        if verdict == Verdict::Contended && request.slots().has_more() && !request.is_over(now) {
            return self.attempt_or_defer(now, id);
        }
        if waits && (request.latest_retry(now).is_some() || request.has_time_left(now)) {
            let step = self.waiting().attempt_failed(now, id, &attempt);
            if self.output.includes_attempts {
                self.output.emit(Event::Attempted { request: id, attempt: Box::new(attempt) });
            }
            return self.take_step(now, id, step);
        }
        let has_time = !request.is_over(now)
            && (request.shared_deadline().is_none_or(|it| now < it)
                || !self.nodes.adaptive().is_empty());
        let is_interrupted = verdict == Verdict::NoQuorum && request.is_interrupted() && has_time;
        let awaits_pause =
            request.is_try() && is_decided_by_flush(&attempt) && request.may_await_pause(now);
        if is_interrupted || awaits_pause {
            request.prepare_repeat(attempt);
            return self.attempt_or_defer(now, id);
        }
        let timeout = waits.then(|| request.timeout_error()).flatten();
        let error = timeout.unwrap_or_else(|| request.error(verdict, attempt));
        self.fail(now, id, error);
    }

    /// Ends request `id` with `error`.
    pub(super) fn fail(&mut self, now: Time, id: RequestId, mut error: AcquireError) {
        if let AcquireError::DeadlineExceeded(cause @ None) = &mut error {
            *cause = self.unvoted_cause(now, id).map(Box::new);
        }
        self.explain_quarantine(now, id, &mut error);
        self.explain_other_data(now, id, &mut error);
        self.explain_own_lock(now, id, &mut error);
        self.stats.timed_out += u64::from(matches!(error, AcquireError::DeadlineExceeded(_)));
        self.output.emit(Event::NotAcquired { request: id, error });
        self.end_request(now, id, None);
    }

    /// Removes a request from the queues of waiters for its lock, and frees the request. If the
    /// request succeeded, `granted` is the lease that it acquired.
    pub(super) fn end_request(&mut self, now: Time, id: RequestId, granted: Option<LeaseId>) {
        if granted.is_none() {
            self.nodes.demand_mut().record_failure(now);
        }
        let heir = self.waiting().request_ended(now, id, granted);
        let offer = self.requests[id].replace_offer(None);
        if let Some(heir) = heir {
            self.pass_placeholder(heir, offer);
        } else if let Some(offer) = offer {
            self.abandon_offer(now, offer);
        }
        self.request_timers.reset(id.slot());
        // The slab keeps a freed request for reuse, so drop its boxed votes now.
        *self.requests[id].obstacle_mut() = Obstacle::Unknown;
        self.requests.free(id);
    }
}

/// Returns `true` if the votes of flushed nodes could have completed the quorum of `attempt`.
fn is_decided_by_flush(attempt: &Attempt) -> bool {
    let is_flushed = |vote: &&Vote| matches!(vote.error(), Some(NodeError::Flushed));
    let is_open = |vote: &&Vote| matches!(vote, Vote::Granted | Vote::Pending);
    let flushed = attempt.votes.iter().filter(is_flushed).count();
    flushed > 0 && flushed + attempt.votes.iter().filter(is_open).count() >= attempt.quorum()
}
