//! Ends a holder's tenure: releases or detaches the lock, unless `reuse/` keeps it.

use std::time::Duration;

use super::{Engine, Event, dispatch::Serving};
use crate::{
    redlock::{
        kind::{Verb, stamp::ExtendStep},
        lease::{Lease, Ownership, Phase, Reporting},
        quorum::Verdict,
        util::{LeaseId, NodeSet},
        wait::Step,
        wire::{command::Invocation, queue::SHORT_HOLD},
    },
    types::{Stats, Time, node_timeout::widen},
};

impl Engine {
    /// Hands off the held or lost lease `id`, keeps it idle, or else releases it on the nodes.
    pub(super) fn release_lease(&mut self, now: Time, id: LeaseId, reporting: Reporting) {
        let lease = &self.leases[id];
        let next = self.waiters.successor(&self.requests, lease);
        let is_in_cache = lease.is_idle() && lease.is_cached();
        if self.try_reuse(now, id, next, reporting) {
            return;
        }
        if is_in_cache && self.watches.get(id).is_some_and(|it| it.watch.is_recalled()) {
            self.cache.record_recall(&mut self.stats);
        }
        // A waiter for a slot learns of the release from the nodes.
        let next = next.filter(|id| !self.requests[*id].needs_any_key());
        let follow = next.and_then(|request| self.waiting().on_release(now, id, request));
        let (successor, joined) = match next.zip(follow) {
            Some((request, (step, joins))) => {
                let is_deferred = step == Step::Attempt && self.must_defer(now, request);
                (Some((request, step)), if is_deferred { NodeSet::default() } else { joins })
            }
            None => (None, NodeSet::default()),
        };
        self.begin_release(now, id, reporting, joined);
        self.waiting().hold_ended(now, id, successor.map(|(request, _)| request));
        if let Some((request, step)) = successor {
            // An attempt that was sent before the release can only be refused.
            if let Some(too_early) = self.requests[request].take_lease() {
                self.release_for_retry(now, too_early, request, joined);
            }
            // The release relies on this step to serve the queue.
            self.take_admitted_step(now, request, step);
        }
    }

    /// Releases the [recovered](Self::recover) lease `id`, whose token a caller knows.
    pub(super) fn release_recovered(&mut self, now: Time, id: LeaseId, reporting: Reporting) {
        let token = *self.leases[id].token();
        let kind = self.leases[id].kind();
        // A lost lock may have come from an offer, which a node can still grant.
        self.offers.release(token, kind, self.leases[id].keep_until().max(now));
        let mut holders = self.waiting().holders_of(id);
        holders.retain(|holder| *self.leases[*holder].token() == token);
        for holder in holders {
            self.leases[holder].forbid_reuse();
            // No caller holds an idle lease, so the token's release must not find it.
            if self.leases[holder].is_idle() {
                self.release_lease(now, holder, Reporting::Unawaited);
            }
        }
        self.release_lease(now, id, reporting);
    }

    /// Records the minimum hold time of a hold that began at `since`, for later quarantines.
    pub(super) fn record_min_hold(&mut self, now: Time, since: Time, owner: Ownership<'_>) {
        let Ownership { kind, resource, min_hold, .. } = owner;
        if let Some(min_hold) = min_hold {
            kind.write_keys(&mut self.scratch, &self.settings.key_prefix, resource, b"");
            self.nodes.quarantines_mut().record_min_hold(
                now,
                kind.split(&self.scratch),
                since,
                min_hold,
            );
            if self.nodes.quarantines().key_ttls().needs_trim() {
                self.trim_key_ttls(now);
            }
        }
    }

    /// Creates a lease for a lock that the engine does not know, so that it can be released.
    pub(super) fn recover(&mut self, now: Time, owner: Ownership<'_>) -> LeaseId {
        // A release has no validity to protect, so no TTL limits its timeout.
        let node_timeout = widen(owner.node_timeout, self.nodes.distance(), Duration::MAX);
        let (id, lease) = self.leases.allocate();
        lease.recover(now, Ownership { node_timeout, ..owner }, &self.settings);
        id
    }

    /// Detaches the held lease `id`.
    pub(super) fn detach_lease(&mut self, now: Time, id: LeaseId) {
        let lease = self.leases.detach(id);
        self.stats.holds.add(now.since(lease.held_since()));
        self.leave_queue(now, id);
        self.backlog.remove_lease(id);
        self.waiting().hold_ended(now, id, None);
    }

    /// Returns `true` if a release is pending on a node that is connected or connecting. The
    /// unanswered commands of a detached lock count as releases.
    pub fn has_pending_release(&self) -> bool {
        let disconnected = self.nodes.disconnected_nodes();
        self.leases
            .releases()
            .any(|id| !self.leases.pending_nodes(id).without(disconnected).is_empty())
    }

    /// Sends each unanswered release on `nodes` again with its script's source. Their replies
    /// are about to be given up, so a `NOSCRIPT` would go unread.
    pub fn copy_unanswered_releases(&mut self, now: Time, nodes: NodeSet) {
        for node in nodes {
            let session = &mut self.nodes[node];
            for command in session.releases_by_digest() {
                if let Some(lease) = self.leases.get(command.lease) {
                    let form = (Invocation::Source, ExtendStep::Raise);
                    lease.encode(&mut self.scratch, now, command, form, session, &self.settings);
                    let overdue = lease.overdue(now, self.settings.connect_timeout);
                    session.send_copy(now, &self.scratch, overdue);
                }
            }
        }
    }

    /// Starts to release a lock, or the keys of a failed attempt, on every node that may have them.
    /// See [`send_release`](Self::send_release) for `joined`.
    ///
    /// A failed adoption releases nothing.
    pub(super) fn begin_release(
        &mut self,
        now: Time,
        id: LeaseId,
        reporting: Reporting,
        joined: NodeSet,
    ) {
        let lease = &mut self.leases[id];
        let was_held = match lease.phase() {
            Phase::Detached | Phase::Releasing(_) => unreachable!("a lease is given up once"),
            Phase::Acquiring { .. } | Phase::Confirming { .. } if lease.is_adopted() => {
                // A failed adoption leaves the lock to its holder, though its TTL may have changed.
                lease.lose(now);
                return;
            }
            Phase::Offered { .. } | Phase::Acquiring { .. } | Phase::Confirming { .. } => false,
            Phase::Held | Phase::Extending { .. } => {
                count_release(&mut self.stats, now, lease);
                true
            }
            Phase::Defending | Phase::Lost => {
                self.stats.released +=
                    u64::from(!lease.is_host() && !lease.has_defence_timed_out());
                true
            }
        };
        let lease = self.leases.give_up(id, reporting);
        if lease.may_have_unseen_grants() {
            self.offers.release(*lease.token(), lease.kind(), lease.keep_until());
            if was_held {
                self.leave_queue(now, id);
            }
        }
        if !was_held {
            self.end_tie(now, id);
        }
        self.send_or_defer_release(now, id, reporting, joined);
    }

    /// Releases the keys of an attempt or offer whose outcome is no longer wanted.
    pub(super) fn abandon_attempt(&mut self, now: Time, id: LeaseId) {
        self.begin_release(now, id, Reporting::Unawaited, NodeSet::default());
    }

    /// Sends a release, or postpones it if the nodes are congested and a caller waits for the
    /// outcome.
    ///
    /// An awaited release has a timeout, which starts when the release is sent. Queueing behind
    /// many other commands would use up that timeout. Any other release has no timeout, so it
    /// can wait in the write buffers.
    pub(super) fn send_or_defer_release(
        &mut self,
        now: Time,
        id: LeaseId,
        reporting: Reporting,
        joined: NodeSet,
    ) {
        let lease = &mut self.leases[id];
        let node_timeout = lease.node_timeout();
        self.backlog.remove_lease(id);
        if reporting == Reporting::Awaited && self.nodes.is_congested(now, node_timeout, reporting)
        {
            self.backlog.defer_lease(now, id, lease, node_timeout, reporting);
        } else {
            self.send_release(now, id, joined);
        }
    }

    /// Sends a release. It does not serve the queues of the nodes in `joined`, because a local
    /// waiter joins them next, and must compete there with its own ticket.
    pub(super) fn send_release(&mut self, now: Time, id: LeaseId, joined: NodeSet) {
        let lease = &mut self.leases[id];
        let targets = lease.begin_release(now);
        let command = lease.command(id, Verb::Release);
        let is_host = lease.is_host();
        if now < lease.keep_until() {
            self.record_short_hold(now, id, targets);
        }
        if is_host {
            self.send_checks(now, id);
        }
        self.send(now, command, targets.without(joined), Serving::Included);
        if !joined.is_empty() {
            self.send(now, command, targets.within(joined), Serving::LeftToJoin);
        }
    }

    /// Records the release of `id` on those of `nodes` whose waiters may not see its minimum hold.
    #[cold]
    fn record_short_hold(&mut self, now: Time, id: LeaseId, nodes: NodeSet) {
        let lease = &self.leases[id];
        if !self.settings.wait_queue || lease.keep_for(now) >= SHORT_HOLD {
            return;
        }
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in nodes {
            let session = &mut self.nodes[node];
            if session.may_queue() && !session.sends_notifications() {
                lease.keys().for_each(|key| session.write_short_hold_record(now, key, overdue));
            }
        }
    }

    pub(super) fn settle_release(&mut self, now: Time, id: LeaseId, verdict: Verdict) {
        let lease = &mut self.leases[id];
        let result = lease.end_release(now, verdict, &self.settings);
        if lease.is_in_group() {
            self.departure_ended(now, id, result);
        } else {
            self.output.emit(Event::Released { lease: id, result });
        }
    }
}

/// Updates `stats` for a held `lease` whose hold or idle time ends.
pub(super) fn count_release(stats: &mut Stats, now: Time, lease: &Lease) {
    if lease.is_idle() {
        stats.cached -= 1;
    } else if !lease.is_host() {
        stats.holds.add(now.since(lease.held_since()));
        stats.released += 1;
    }
}
