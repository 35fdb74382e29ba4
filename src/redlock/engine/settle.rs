//! Acts on a lease after anything about it has changed: a vote, a command or its timer.

use super::{Engine, Event};
use crate::{
    error::LostReason,
    redlock::{
        lease::{Lease, Phase, Reporting, TieStep},
        quorum::Verdict,
        util::{LeaseId, NodeId, RequestId},
    },
    types::Time,
};

/// Whether a lease must be examined again after one part of its settling.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Progress {
    Changed,
    Done,
}

impl Engine {
    /// Runs `handle` for one input, and then settles the leases that it has marked.
    ///
    /// An input is a caller's command, a reply, a timer or a change of a connection. Steps do not
    /// nest, so no lease is freed and no vote is acted on while `handle` runs.
    #[inline(always)] // Most replies mark nothing.
    pub(super) fn step<T>(&mut self, now: Time, handle: impl FnOnce(&mut Self) -> T) -> T {
        debug_assert!(self.leases.are_settled(), "a lease has changed outside a step");
        let result = handle(self);
        if !self.leases.are_settled() {
            self.settle(now);
        }
        result
    }

    /// Acts on each marked lease until nothing is left to do. Then sets its timer, or frees it.
    fn settle(&mut self, now: Time) {
        while let Some(slot) = self.leases.next_marked() {
            let mut id = self.leases.id_in(slot);
            loop {
                while self.act_on_votes(now, id) == Progress::Changed {}
                if self.watches.is_empty() || self.review_watch(now, id) == Progress::Done {
                    break;
                }
                // A handoff replaces the ID.
                id = self.leases.id_in(slot);
            }
            self.rearm(id);
            self.leases.unmark(slot);
        }
    }

    /// Acts on the outcome of the acquire, extension or release of lease `id`, if there is one.
    #[inline]
    fn act_on_votes(&mut self, now: Time, id: LeaseId) -> Progress {
        let mut lease = &self.leases[id];
        // A confirmation does not wait for a silent node if others have granted the lock since.
        if let Phase::Confirming { request } = lease.phase() {
            if lease.reconfirm_at(self.nodes.quorum()).is_some_and(|at| at <= now) {
                self.begin_confirmation(now, id, request);
                lease = &self.leases[id];
            }
        } else if lease.allows_late_entry() {
            if self.awaits_late_entry(now, id) {
                return Progress::Done;
            }
            lease = &self.leases[id];
        }
        match (lease.phase(), lease.verdict(self.nodes.quorum())) {
            (
                Phase::Acquiring { request } | Phase::Confirming { request },
                Some(Verdict::Contended),
            ) => match self.settle_tie(now, id, request) {
                TieStep::Fail => self.settle_attempt(now, id, request, Verdict::Contended),
                TieStep::Wait(_) => return Progress::Done,
                TieStep::Acquire(_) | TieStep::Confirm(_) => {}
            },
            (Phase::Acquiring { request } | Phase::Confirming { request }, Some(verdict)) => {
                self.settle_attempt(now, id, request, verdict);
            }
            (Phase::Extending { until }, Some(verdict)) => {
                self.settle_extension(now, id, until, verdict);
            }
            (_, Some(verdict)) => self.settle_release(now, id, verdict),
            // Denials count whenever they arrive, even after their extension has ended.
            (Phase::Held, None)
                if now < lease.valid_until() && lease.is_denied(self.nodes.quorum()) =>
            {
                self.lose(now, id, LostReason::Refused);
            }
            (Phase::Acquiring { request }, None) if self.is_split(now, lease, request) => {
                self.settle_attempt(now, id, request, Verdict::Contended);
            }
            (_, None) => {
                let can_spread = lease.can_spread();
                let is_defended = !lease.defended().is_empty();
                if lease.needs_agreement() {
                    self.align_counters(now, id);
                }
                if is_defended {
                    self.write_back(now, id);
                }
                if can_spread {
                    self.spread(now, id);
                }
                return Progress::Done;
            }
        }
        Progress::Changed
    }

    /// Repeats the adoption or release `id` where its token's entry may have arrived since. Returns
    /// `true` during the pause before a repeat.
    #[cold]
    fn awaits_late_entry(&mut self, now: Time, id: LeaseId) -> bool {
        let lease = &mut self.leases[id];
        let Some(at) = lease.plan_repeat(now, self.nodes.quorum()) else {
            return false;
        };
        if at <= now {
            let (verb, mut targets) = lease.begin_repeat(now);
            if let Phase::Acquiring { request } = lease.phase() {
                self.requests[request].count_late_entry_repeat();
                targets = self.exclude_quarantined(now, id, request, targets);
            }
            self.broadcast(now, id, verb, targets);
        }
        now < at
    }

    /// Marks each lease that may watch `name`.
    pub(super) fn mark_watchers(&mut self, name: &[u8]) {
        for id in self.watches.watchers(&self.leases, name) {
            self.leases.mark(id);
        }
    }

    /// Renews or closes the watch of lease `id`, if it has one.
    #[cold]
    fn review_watch(&mut self, now: Time, id: LeaseId) -> Progress {
        if !self.watches.contains(id) {
            return Progress::Done;
        }
        let lease = &mut self.leases[id];
        if !lease.phase().excludes_others() {
            let has_queues = self.settings.wait_queue && self.watches.get(id).is_some();
            if has_queues && matches!(lease.phase(), Phase::Releasing(_)) {
                lease.mark_watched();
            }
            self.watching().close(now, id);
            return Progress::Done;
        }
        let is_idle = lease.is_idle();
        if !is_idle && self.watches.is_dormant(id) {
            lease.plan_watch(lease.held_since());
        }
        if lease.is_host() && self.watches.has_fired(id) {
            self.output.events.extend(self.groups.signal(id).map(|lease| Event::Wanted { lease }));
        }
        self.watching().signal_local_waiter(id);
        self.watching().read_outdated(now, id);
        if !is_idle {
            return Progress::Done;
        }
        // An idle lease stays idle only if the rule for a release still allows that.
        self.release_lease(now, id, Reporting::Unawaited);
        let lease = &self.leases[self.leases.id_in(id.slot())];
        if lease.is_idle() && lease.phase().is_held() { Progress::Done } else { Progress::Changed }
    }

    /// Returns `true` if the responsive nodes have split their votes on the attempt of request
    /// `by`, and the request should go on waiting instead of timing out the other nodes.
    fn is_split(&self, now: Time, lease: &Lease, by: RequestId) -> bool {
        let is_unresponsive =
            |node: NodeId| self.nodes[node].is_unresponsive(now, lease.node_timeout());
        lease.is_stalled(self.nodes.quorum(), is_unresponsive)
            && !lease.is_adopted()
            && self.requests[by].latest_retry(now).is_some()
    }

    /// Sets the timer of a lock's lease, or frees the lease if it is no longer needed.
    fn rearm(&mut self, id: LeaseId) {
        if !self.leases.rearm(id, self.nodes.quorum()) {
            return;
        }
        let lease = &self.leases[id];
        if lease.is_offer() {
            self.offers.remove(lease.token());
        }
        if !self.resent.is_empty() {
            self.resent.remove(id, lease);
        }
        if !lease.kind().is_exclusive() {
            self.groups.forget(id);
        }
        self.leases.free(id);
    }
}
