//! Sends a waiter's queries: it joins, claims and leaves the wait queues, or reads the key's TTL if
//! it cannot use them.

use std::time::Duration;

use smallvec::SmallVec;

use super::{
    Step, Waiting,
    outlook::{Status, View, will_be_called},
    waiter::{CheckKind, Membership},
};
use crate::{
    redlock::{
        connection::session::{Caller, WaitQuery},
        request::{Request, Spec},
        settings::Settings,
        util::{NodeId, NodeSet, RequestId},
        wire::queue::{Call, Entry, Offer, Operation, Ticket},
    },
    types::{Time, Token},
};

/// A check that has begun. The engine sends it to each of `nodes` with [`Waiting::send_check`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckPlan {
    pub(crate) nodes: NodeSet,
    /// The waiter's ticket, if the check should offer a token.
    pub(crate) offers_as: Option<Ticket>,
    is_tracked: bool,
}

impl Waiting<'_> {
    /// Begins a check for `step`, which is [`Step::Check`], [`Step::Offer`] or [`Step::Yield`].
    ///
    /// `granted` contains the nodes that have granted the request's offer, which are not asked.
    pub(crate) fn begin_check(
        &mut self,
        now: Time,
        id: RequestId,
        step: Step,
        granted: NodeSet,
    ) -> Option<CheckPlan> {
        let (nodes, ticket) = self.prepare_queue(now, id)?;
        let (can_offer, poll) = (self.can_offer(id), self.requests.get(id)?.spec().node_timeout);
        let (delay, recheck) = (self.backoff(id), self.settings.recheck);
        let (request, waiter) = (self.requests.get(id)?, self.waiters.by_request.at(id.slot()));
        waiter.offer.is_withheld = match step {
            Step::Check => waiter.offer.is_withheld,
            step => step == Step::Yield,
        };
        let kind = match (nodes, ticket) {
            (None, _) => CheckKind::Ttl,
            (_, None) => CheckKind::Clock,
            _ if can_offer && !waiter.offer.is_withheld => CheckKind::Offer,
            _ => CheckKind::Join,
        };
        waiter.membership.has_asked_time |= kind == CheckKind::Clock;
        // Tracking costs the servers work, so a waiter that expects to be called does without it.
        let is_tracked = match kind {
            CheckKind::Ttl => true,
            CheckKind::Clock => false,
            _ if waiter.membership.track_from.is_some_and(|from| from <= now) => true,
            _ if waiter.check.number == 0 && request.attempts() == 0 => false,
            _ => !waiter.views.iter().filter_map(View::place).any(will_be_called),
        };
        waiter.membership.track_from = None;
        let pace = &mut waiter.pace;
        pace.checks += u32::from(kind != CheckKind::Clock);
        if pace.recheck_at <= now {
            pace.recheck = (pace.recheck * 2).clamp(recheck, recheck * RECHECK_GROWTH);
        }
        // Spurious notifications come in quick succession.
        if now.since(waiter.check.at) >= recheck / 2 {
            pace.idle_checks = 0;
        }
        self.stats.looks += u64::from(waiter.is_listening);
        pace.recheck_at = now.after(self.random.delay(pace.recheck * 7 / 8, pace.recheck));
        // The replies bring this forward if the waiter has to poll.
        pace.poll_at = now.after(if kind == CheckKind::Ttl { delay } else { delay.max(poll) });
        let nodes = NodeId::all(u8::try_from(self.sessions.len()).unwrap_or(u8::MAX));
        waiter.next_check(now, kind, nodes.clone(), poll);
        if kind == CheckKind::Ttl {
            // No notification reports that the queue is usable again.
            waiter.check.again_at = returns_at(now, request, &waiter.membership);
        }
        waiter.views.reset(request.kind().split(request.key()).count(), self.sessions.len());
        let granted = if kind == CheckKind::Offer { granted } else { NodeSet::default() };
        if granted.is_empty() {
            waiter.offer.granted_at = None;
        }
        let mut targets = NodeSet::default();
        for node in nodes {
            let keys = request.kind().split(request.key());
            let status = match self.quarantines.remaining(now, node, keys) {
                _ if granted.contains(node) => Status::Open,
                _ if !self.sessions[node.index()].is_ready() => Status::Disconnected,
                Some(remaining) => Status::Quarantined { until: now.after(remaining) },
                None => {
                    let is_skipped = match kind {
                        CheckKind::Ttl => waiter.failing,
                        _ => waiter.membership.rejected_by,
                    };
                    if !is_skipped.contains(node) {
                        targets.insert(node);
                    }
                    continue;
                }
            };
            // Reconnecting does not cure a permanent error, so the waiter must not rely on it.
            if status != Status::Disconnected || !waiter.failing.contains(node) {
                waiter.views.set_all(node, status);
            }
        }
        let offers_as = ticket.filter(|_| kind == CheckKind::Offer);
        Some(CheckPlan { nodes: targets, offers_as, is_tracked })
    }

    /// Sends the current check of request `id` to `node`, with `offer` if the plan asks for one.
    pub(crate) fn send_check(
        &mut self,
        now: Time,
        id: RequestId,
        (plan, node): (CheckPlan, NodeId),
        offer: Option<Offer>,
    ) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let (overdue, idle) = (self.overdue(now, request), self.idle_ticket());
        let (waiter, session) =
            (self.waiters.by_request.at(id.slot()), &mut self.sessions[node.index()]);
        let ticket = waiter.membership.ticket.unwrap_or(idle);
        let (mut is_sent, keys) = (false, request.kind().split(request.key()));
        let is_last = |index: usize| index + 1 == keys.clone().count();
        for (index, key) in keys.clone().enumerate() {
            let (check, is_tracked) = (waiter.check.number, plan.is_tracked);
            let key_index = u8::try_from(index).unwrap_or(u8::MAX);
            let query =
                WaitQuery { request: id, check, key_index, is_tracked, is_last: is_last(index) };
            let operation = match waiter.check.kind {
                CheckKind::Ttl => {
                    is_sent = session.query_ttl(now, key, query, overdue);
                    continue;
                }
                CheckKind::Clock => Operation::Leave,
                _ => Operation::Join(entry(now, request, self.settings), offer),
            };
            is_sent = session.call_queue(
                now,
                Call { key, ticket, operation },
                Caller::Waiter(query),
                overdue,
            );
            if !is_sent {
                waiter.membership.reject(now, node);
                waiter.check_by(now);
            }
        }
        if is_sent {
            waiter.views.set_all(node, Status::Asked);
        }
    }

    /// Completes a check that was sent to all nodes of its plan.
    pub(crate) fn check_sent(&mut self, now: Time, id: RequestId) {
        if matches!(self.waiter(id).check.kind, CheckKind::Join | CheckKind::Offer) {
            self.joined(now, id);
        }
        self.waiter(id).is_listening = true;
        self.plan(now, id);
    }

    /// Claims the turn of a request whose attempt for `token` is about to be sent to `nodes`.
    /// Returns `false` if the attempt bypasses the queue.
    pub(crate) fn claim(&mut self, now: Time, id: RequestId, token: Token, nodes: NodeSet) -> bool {
        let has_deadline = self.requests.get(id).is_some_and(|it| it.spec().deadline.is_some());
        if !has_deadline || self.waiter(id).membership.ticket.is_none() {
            return false;
        }
        let (Some((Some(usable), Some(ticket))), Some(request)) =
            (self.prepare_queue(now, id), self.requests.get(id))
        else {
            return false;
        };
        let (overdue, (kind, keys)) = (self.overdue(now, request), request.target());
        let operation = Operation::Claim(entry(now, request, self.settings), token);
        for node in nodes.within(usable) {
            for key in kind.split(keys) {
                let call = Call { key, ticket, operation };
                self.sessions[node.index()].call_queue(now, call, Caller::None, overdue);
            }
        }
        self.joined(now, id);
        true
    }

    /// Removes the entries of request `id` from the nodes' queues, if it has any.
    pub(super) fn leave(&mut self, now: Time, id: RequestId) {
        let membership = &mut self.waiters.by_request.at(id.slot()).membership;
        let ticket = membership.ticket.filter(|_| std::mem::take(&mut membership.has_joined));
        let (Some(ticket), Some(request)) = (ticket, self.requests.get(id)) else {
            return;
        };
        let (overdue, keys) = (self.overdue(now, request), request.kind().split(request.key()));
        for session in &mut *self.sessions {
            session.leave_queues(now, keys.clone(), ticket, Caller::None, overdue);
        }
    }

    /// Returns a ticket that has no entry, for a call that only serves the queue.
    pub(crate) fn idle_ticket(&self) -> Ticket {
        Ticket::new(0, self.waiters.locker, 0)
    }

    /// Returns `true` if the nodes can grant the lock of request `id` on its behalf, and no such
    /// grant has failed.
    ///
    /// A grant from a cluster server needs evidence that the server still owns the slot, which the
    /// router collects only for the replies to lock commands.
    pub(super) fn can_offer(&mut self, id: RequestId) -> bool {
        let is_plain = |it: &Request| it.kind().is_plain() && it.spec().token.is_none();
        self.requests.get(id).is_some_and(is_plain)
            && !self.waiter(id).offer.has_failed
            && !self.sessions.iter().any(|session| session.identity().is_cluster_mode)
    }

    /// Returns the nodes whose queues request `id` can use, if they form a quorum, and its ticket
    /// if it can have one yet. Leaves the queues if the request cannot use them.
    ///
    /// A waiter that reaches only a minority could never use its turn, and would block the others.
    pub(super) fn prepare_queue(
        &mut self,
        now: Time,
        id: RequestId,
    ) -> Option<(Option<NodeSet>, Option<Ticket>)> {
        let (request, nodes) = (self.requests.get(id)?, self.nodes());
        let waiter = self.waiters.by_request.at(id.slot());
        let membership = &mut waiter.membership;
        if membership.retry_at <= now {
            membership.rejected_by = NodeSet::default();
        }
        let is_usable = |node: &NodeId| {
            self.sessions[node.index()].can_queue()
                && self
                    .quarantines
                    .remaining(now, *node, request.kind().split(request.key()))
                    .is_none()
        };
        let usable: NodeSet = nodes.filter(is_usable).collect();
        let usable = usable.without(membership.rejected_by);
        let may_queue = self.settings.wait_queue
            && waiter.is_queued
            && request.spec().token.is_none()
            && self.quorum.is_met_by(usable.without(waiter.failing))
            && aside_until(now, request, membership.joined_at).is_none();
        if !may_queue {
            self.leave(now, id);
            return Some((None, None));
        }
        if membership.ticket.is_none() {
            let clock =
                |node: NodeId| self.sessions[node.index()].server_micros(request.requested_at());
            let mut times: SmallVec<[u64; 7]> = usable.filter_map(clock).collect();
            times.sort_unstable();
            // The median of all clocks outvotes a wrong one, but a slow node is not waited for twice.
            let overdue = now.before(request.spec().node_timeout);
            let is_awaited = |node: NodeId| {
                clock(node).is_none() && !self.sessions[node.index()].has_queue_call_before(overdue)
            };
            let is_complete = membership.has_asked_time || !usable.into_iter().any(is_awaited);
            if is_complete && times.len() >= self.quorum.needed().into() {
                self.waiters.serial = self.waiters.serial.wrapping_add(1);
                let (micros, serial) = (times[(times.len() - 1) / 2], self.waiters.serial);
                membership.ticket = Some(Ticket::new(micros, self.waiters.locker, serial));
            }
        }
        Some((Some(usable), membership.ticket))
    }

    fn joined(&mut self, now: Time, id: RequestId) {
        let membership = &mut self.waiters.by_request.at(id.slot()).membership;
        membership.has_joined = true;
        self.stats.queued += u64::from(membership.joined_at.is_none());
        membership.joined_at.get_or_insert(now);
    }

    /// Returns the time at which a node that has not answered a query for `request` counts as dead.
    fn overdue(&self, now: Time, request: &Request) -> Time {
        now.after(self.settings.connect_timeout.max(request.spec().node_timeout))
    }
}

fn entry<'a>(now: Time, request: &Request, settings: &'a Settings) -> Entry<'a> {
    let longest = request.spec().deadline.unwrap_or(now).since(now);
    Entry {
        sharing: request.kind().sharing(),
        max_holders: request.spec().max_holders,
        // The queue outlives two missed rechecks of its last waiter, or that waiter's deadline.
        queue_ttl: (settings.recheck * RECHECK_GROWTH * 5 / 2).min(longest).max(QUEUE_TTL_MIN),
        label: &settings.label,
    }
}

/// Returns when a request that cannot use the queues should try them again, if waiting can help.
fn returns_at(now: Time, request: &Request, membership: &Membership) -> Option<Time> {
    let retry_at = (!membership.rejected_by.is_empty()).then_some(membership.retry_at);
    aside_until(now, request, membership.joined_at).or(retry_at)
}

/// Returns until when a request for several resources must stay out of the queues, if it must.
///
/// Such a request keeps each resource reserved until it has them all. The holder of one may be
/// waiting for another, so the request alternates between queueing and standing aside. The periods
/// double until they reach the lock's TTL.
fn aside_until(now: Time, request: &Request, joined_at: Option<Time>) -> Option<Time> {
    let joined_at = joined_at.filter(|_| request.needs_several_keys())?;
    let longest = request.spec().ttl.duration().max(TURN_PERIOD_MIN);
    let (mut waited, mut period) = (now.since(joined_at), TURN_PERIOD_MIN);
    while period < longest && waited >= period * 2 {
        (waited, period) = (waited - period * 2, (period * 2).min(longest));
    }
    let into_cycle = u64::try_from(waited.as_nanos() % (period * 2).as_nanos()).ok()?;
    let into_cycle = Duration::from_nanos(into_cycle);
    (into_cycle >= period).then(|| now.after(period * 2 - into_cycle))
}

/// Returns for how long after receiving it a node may grant an offer for a request with `spec`. The
/// lock's validity is shorter by up to that time.
pub(crate) fn fresh_for(spec: &Spec<'_>, settings: &Settings) -> Duration {
    let slack = spec.ttl.validity(settings.drift).saturating_sub(spec.min_validity);
    (spec.ttl.duration() / 8).min(slack / 2).min(FRESH_MAX)
}

/// The longest time for which an offer can be granted. A waiter that is paused within this time
/// costs a whole TTL, like a holder that has crashed.
const FRESH_MAX: Duration = Duration::from_millis(500);

/// How long the first waiter relies on being called before it also tracks the key.
pub(super) const WATCH_DELAY: Duration = Duration::from_millis(250);

/// The shortest lifetime of a queue that no waiter refreshes.
const QUEUE_TTL_MIN: Duration = Duration::from_secs(5);

/// The first period for which a request for several resources queues without a break.
const TURN_PERIOD_MIN: Duration = Duration::from_secs(1);

/// The longest interval between a waiter's checks, as a multiple of the initial interval. The
/// interval doubles up to this limit while the lock stays taken.
pub(super) const RECHECK_GROWTH: u32 = 6;
