//! Acts on a lease after anything about it has changed: a vote, a command or its timer.

use super::Engine;
use crate::{
    error::LostReason,
    redlock::{
        lease::{Lease, Phase, TieStep},
        quorum::Verdict,
        request::Request,
        util::{LeaseId, NodeId, NodeSet, RequestId},
    },
    types::Time,
};

impl Engine {
    /// Checks whether the nodes' votes have decided the acquire, extension or release of the lock
    /// `id`, and acts on each outcome. All such outcomes are handled through this method.
    ///
    /// Afterwards, it resets the lease's timer, or frees the lease if it is no longer needed.
    pub(super) fn settle(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get(id) else {
            return;
        };
        // A confirmation does not wait for a silent node if others have granted the lock since.
        if let Phase::Confirming { request } = lease.phase() {
            if lease.reconfirm_at(self.quorum).is_some_and(|at| at <= now) {
                self.begin_confirmation(now, id, request);
            }
        }
        if self.awaits_late_entry(now, id) {
            return self.rearm(id);
        }
        while let Some(lease) = self.leases.get(id) {
            match (lease.phase(), lease.verdict(self.quorum)) {
                (
                    Phase::Claiming { request } | Phase::Confirming { request },
                    Some(Verdict::Contended),
                ) => match self.settle_tie(now, id, request) {
                    TieStep::Fail => self.settle_claim(now, id, request, Verdict::Contended),
                    TieStep::Wait(_) => break,
                    TieStep::Acquire(_) | TieStep::Confirm(_) => {}
                },
                (Phase::Claiming { request } | Phase::Confirming { request }, Some(verdict)) => {
                    self.settle_claim(now, id, request, verdict);
                }
                (Phase::Extending { until }, Some(verdict)) => {
                    self.settle_extension(now, id, until, verdict);
                }
                (_, Some(verdict)) => self.settle_release(now, id, verdict),
                // Denials count whenever they arrive, even after their extension has ended.
                (Phase::Held, None)
                    if now < lease.valid_until() && lease.is_denied(self.quorum) =>
                {
                    self.lose(now, id, LostReason::Refused);
                }
                (Phase::Claiming { request }, None) if self.is_split(now, lease, request) => {
                    self.settle_claim(now, id, request, Verdict::Contended);
                }
                (_, None) => {
                    let can_spread = lease.can_spread();
                    if lease.needs_agreement() {
                        self.align_counters(now, id);
                    }
                    if can_spread {
                        self.spread(now, id);
                    }
                    break;
                }
            }
        }
        if !self.watches.is_empty() {
            self.settle_watch(now, id);
        }
        self.rearm(id);
    }

    /// Repeats the adoption or release `id` where its token's entry may have arrived since. Returns
    /// `true` during the pause before a repeat.
    #[inline]
    fn awaits_late_entry(&mut self, now: Time, id: LeaseId) -> bool {
        let lease = self.leases.get_mut(id).expect("a lease that is being settled exists");
        let Some(at) = lease.plan_repeat(now, self.quorum) else {
            return false;
        };
        if at <= now {
            let (verb, mut targets) = lease.begin_repeat(now);
            if let Phase::Claiming { request } = lease.phase() {
                targets = self.exclude_quarantined(now, id, request, targets);
            }
            self.broadcast(now, id, verb, targets);
        }
        now < at
    }

    /// Settles each lease that may watch `name`, or every watched lease if it is `None`.
    pub(super) fn settle_watchers(&mut self, now: Time, name: Option<&[u8]>) {
        for id in self.watches.watchers(&self.leases, name) {
            self.settle(now, id);
        }
    }

    /// Renews or closes the watch of lease `id`, if it has one.
    #[cold]
    fn settle_watch(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id).filter(|_| self.watches.contains(id)) else {
            return;
        };
        if !lease.phase().is_held() {
            let has_queues = self.settings.wait_queue && self.watches.get(id).is_some();
            if has_queues && matches!(lease.phase(), Phase::Releasing { .. }) {
                lease.mark_watched();
            }
            return self.watching().close(now, id);
        }
        let is_idle = lease.is_idle();
        if lease.is_host() && self.watches.has_fired(id) {
            self.signal_members(id);
        }
        self.watching().signal_local_waiter(id);
        self.watching().read_outdated(now, id);
        // An idle lease stays idle only if the rule for a release still allows that.
        if is_idle {
            self.release(now, id, false);
        }
    }

    /// Returns `true` if the responsive nodes have split their votes on the attempt of request
    /// `by`, and the request should go on waiting instead of timing out the other nodes.
    fn is_split(&self, now: Time, lease: &Lease, by: RequestId) -> bool {
        let is_unresponsive =
            |node: NodeId| self.sessions[node.index()].is_unresponsive(now, lease.node_timeout());
        lease.is_stalled(self.quorum, is_unresponsive)
            && !lease.is_adopted()
            && self.requests.get(by).is_some_and(|request| request.latest_retry(now).is_some())
    }

    /// Handles the timer of a lock's lease: times out the nodes that have not replied, starts an
    /// extension, retries a release, or marks an expired lock as lost.
    pub(super) fn lease_timeout(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let request = match lease.phase() {
            Phase::Claiming { request } | Phase::Confirming { request } => {
                self.requests.get(request)
            }
            _ => None,
        };
        let node_timeout = lease.node_timeout();
        let patience = |node: NodeId| match request {
            _ if !self.adaptive_nodes.contains(node) => now,
            Some(request) if request.is_interrupted() => now,
            // The release of a failed attempt must follow it on the same connection.
            Some(_) => self.sessions[node.index()].reply_deadline().before(node_timeout),
            None => Time::NEVER,
        };
        let is_excused = lease.tie_resumes_at(self.quorum).is_some()
            || lease.repeat_at(self.quorum).is_some()
            || lease.await_stalled(now, self.quorum, request, patience)
            || lease.excuse(now, request.and_then(Request::final_deadline));
        match lease.phase() {
            _ if is_excused => {}
            Phase::Held if lease.valid_until() <= now => self.lose(now, id, LostReason::Expired),
            Phase::Held => self.next_extension(now, id),
            Phase::Releasing { reported: false } => self.retry_release(now, id),
            Phase::Releasing { reported: true } if lease.deferred().is_some() => {
                self.send_or_defer_release(now, id, true, NodeSet::default());
            }
            _ => lease.expire(now),
        }
        self.settle(now, id);
    }

    /// Sets the timer of a lock's lease, or frees the lease if it is no longer needed.
    ///
    /// A lost lock is freed at once. A lock that was released or detached is freed when no caller
    /// waits for the result and no reply from a node is awaited.
    pub(super) fn rearm(&mut self, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let (was_spreading, is_spreading) = lease.update_spreading();
        self.spreading = self.spreading + usize::from(is_spreading) - usize::from(was_spreading);
        let is_done = lease.is_finished();
        if is_done || lease.phase() == Phase::Lost {
            self.releasing -= usize::from(is_done);
            if !is_done {
                self.longest_lost_ttl = self.longest_lost_ttl.max(lease.longest_ttl());
            }
            if lease.is_offer() {
                self.offers.remove(lease.token());
            }
            if !lease.kind().is_exclusive() {
                self.groups.forget(id);
            }
            self.lease_timers.reset(id.slot());
            self.leases.free(id);
        } else if let Some(due) = lease.due(self.quorum) {
            self.lease_timers.set(id.slot(), due);
        } else {
            self.lease_timers.clear(id.slot());
        }
    }
}
