//! Ends a holder's tenure: releases or detaches the lock, unless `reuse.rs` keeps it.

use std::time::Duration;

use super::{Engine, Event, Grant};
use crate::{
    redlock::{
        kind::Verb,
        lease::{DeferredSend, Lease, Ownership, Phase},
        quorum::Verdict,
        request::Request,
        util::{LeaseId, NodeSet},
        wait::Step,
    },
    types::{Stats, Time, Ttl, node_timeout::widen},
};

impl Engine {
    /// Releases a lock: hands it off or keeps it idle if possible, and otherwise releases it on the
    /// nodes. Does nothing if the lock is unknown, or already released or detached.
    ///
    /// If `reported` is `true`, the outcome is emitted as an [`Event::Released`]. Reported or not,
    /// the engine keeps the lock's lease while the release is pending on any node.
    pub fn release(&mut self, now: Time, id: LeaseId, reported: bool) {
        let is_hold = |lease: &Lease| lease.phase().is_held() || lease.phase() == Phase::Lost;
        let Some(lease) = self.leases.get(id).filter(|lease| is_hold(lease)) else {
            return;
        };
        if lease.is_member() {
            return self.release_member(now, id, reported);
        }
        let (next, is_idle) = (self.waiters.successor(&self.requests, lease), lease.is_idle());
        let is_in_cache = is_idle && lease.is_cached();
        if self.try_reuse(now, (id, is_idle), next, reported) {
            return;
        }
        if is_in_cache && self.watches.get(id).is_some_and(|it| it.watch.is_recalled()) {
            self.cache.record_recall(&mut self.stats);
        }
        // A waiter for a slot learns of the release from the nodes.
        let next = next.filter(|id| !self.requests.get(*id).is_some_and(Request::needs_any_key));
        let follow = next.and_then(|request| self.waiting().on_release(now, id, request));
        let (successor, joined) = match next.zip(follow) {
            Some((request, (step, joins))) => {
                let is_deferred = step == Step::Attempt && self.must_defer(now, request);
                (Some((request, step)), if is_deferred { NodeSet::default() } else { joins })
            }
            None => (None, NodeSet::default()),
        };
        self.begin_release(now, id, reported, joined);
        self.waiting().hold_ended(now, id, successor.map(|(request, _)| request));
        if let Some((request, step)) = successor {
            // An attempt that was sent before the release can only be refused.
            if let Some(too_early) = self.requests.get_mut(request).and_then(Request::take_lease) {
                self.begin_release(now, too_early, false, joined);
                self.settle(now, too_early);
            }
            self.take_step(now, request, step);
        }
        self.settle(now, id);
    }

    /// Releases a guard's lock. If the lock was lost and the engine no longer has a record of it,
    /// the release uses the data in `owner`.
    ///
    /// Returns the ID that the release runs under, which can differ from `id`. If `reported` is
    /// `true`, an [`Event::Released`] with that ID will report the outcome.
    pub fn release_owned(
        &mut self,
        now: Time,
        id: LeaseId,
        owner: Ownership<'_>,
        reported: bool,
    ) -> LeaseId {
        self.record_min_hold(now, id, owner);
        if let Some(lease) = self.leases.get_mut(id) {
            lease.keep_at_least(now, (lease.held_since(), lease.valid_until()), owner.min_hold);
            if lease.is_recovered() {
                lease.allow_late_entry();
            }
        }
        // A lease that was handed off has a new ID, and its keys belong to the next holder.
        let is_known = self.leases.latest(id).is_some();
        let id = if is_known { id } else { self.recover(now, owner) };
        if let Some(lease) = self.leases.get_mut(id).filter(|_| !is_known) {
            lease.set_longest_ttl(self.longest_lost_ttl);
        }
        // A lost lock may have come from an offer, which a node can still grant.
        if self.leases.get(id).is_some_and(Lease::is_recovered) {
            self.offers.release(owner.token, owner.kind, now);
            for holder in self.waiting().holders_of(id) {
                if self.leases.get(holder).is_some_and(|lease| *lease.token() == owner.token) {
                    self.forbid_reuse(holder);
                    self.settle(now, holder);
                }
            }
        }
        self.release(now, id, reported);
        id
    }

    /// Records the minimum hold time of a lock that is being released, for later quarantines.
    fn record_min_hold(&mut self, now: Time, id: LeaseId, owner: Ownership<'_>) {
        let Ownership { kind, resource, min_hold, .. } = owner;
        if min_hold != Ttl::NONE {
            kind.write_keys(&mut self.scratch, &self.settings.key_prefix, resource, b"");
            let since = self.leases.get(id).map_or(now, Lease::held_since);
            self.quarantines.record_min_hold(now, kind.split(&self.scratch), since, min_hold);
            if self.quarantines.key_ttls().needs_trim() {
                self.trim_key_ttls(now);
            }
        }
    }

    /// Creates a lease for a lock that the engine does not know, so that it can be released.
    pub fn recover(&mut self, now: Time, owner: Ownership<'_>) -> LeaseId {
        // A release has no validity to protect, so no TTL limits its timeout.
        let node_timeout = widen(owner.node_timeout, self.distance(), Duration::MAX);
        let (id, lease) = self.leases.claim();
        lease.recover(now, Ownership { node_timeout, ..owner }, &self.settings);
        id
    }

    /// Releases one resource of a multi-resource lock, the one named in `owner`. The other
    /// resources stay locked.
    pub fn release_one(&mut self, now: Time, id: LeaseId, owner: Ownership<'_>) {
        self.record_min_hold(now, id, owner);
        // A lease of its own keeps the release pending on nodes that do not reply.
        let part = self.recover(now, owner);
        let key = self.leases.get(part).map(|part| part.key().to_vec()).unwrap_or_default();
        // The reduced lock's release will not wake the waiters for the original set of resources.
        self.waiting().hold_ended(now, id, None);
        if let Some(lease) = self.leases.get_mut(id) {
            lease.remove_key(&key);
            let tenure = (lease.held_since(), lease.valid_until());
            if let Some(part) = self.leases.get_mut(part) {
                part.keep_at_least(now, tenure, owner.min_hold);
            }
        }
        self.release(now, part, false);
    }

    /// Detaches a lock.
    ///
    /// A node that is slow to connect may not have received the original acquire yet. It is still
    /// sent that command.
    pub fn detach(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id).filter(|lease| lease.phase().is_held()) else {
            return;
        };
        if lease.is_member() && !lease.awaits_detach() {
            lease.postpone_detach(now);
            return self.settle(now, id);
        }
        lease.detach();
        let (held_since, valid_until) = (lease.held_since(), lease.valid_until());
        // The locker is closing before the member has its own entry, so the host's stands in for it.
        if lease.is_member() {
            self.leave_group(now, id, valid_until, false);
        }
        self.leave_queue(now, id);
        self.backlog.remove_lease(id);
        self.stats.holds.add(now.since(held_since));
        self.releasing += 1;
        self.waiting().hold_ended(now, id, None);
        self.settle(now, id);
    }

    /// Releases a lock that was granted after its caller stopped waiting. An adopted lock is
    /// detached instead, so that it stays with the process that acquired it.
    pub fn decline(&mut self, now: Time, grant: &Grant) {
        if grant.adopted {
            self.detach(now, grant.lease);
        } else {
            self.release(now, grant.lease, false);
        }
    }

    /// Iterates over the given-up leases that still await replies from nodes.
    pub fn releases(&self) -> impl Iterator<Item = LeaseId> {
        self.select_leases(|lease| lease.phase().is_given_up())
    }

    /// Returns the number of given-up leases that still await replies from nodes.
    pub fn releasing(&self) -> usize {
        self.releasing
    }

    /// Returns the nodes whose replies a given-up lease still awaits.
    pub fn pending_nodes(&self, id: LeaseId) -> NodeSet {
        self.leases.get(id).map(Lease::pending_nodes).unwrap_or_default()
    }

    /// Returns `true` if a release is pending on a node that is connected or connecting. The
    /// unanswered commands of a detached lock count as releases.
    pub fn has_pending_release(&self) -> bool {
        let disconnected = self.disconnected_nodes();
        self.releases().any(|id| !self.pending_nodes(id).without(disconnected).is_empty())
    }

    /// Starts to release a lock, or the keys of a failed attempt, on every node that may have them.
    /// `reported` is `true` if a caller waits for the outcome. See
    /// [`send_release`](Self::send_release) for `joined`.
    ///
    /// A failed adoption releases nothing.
    pub(super) fn begin_release(
        &mut self,
        now: Time,
        id: LeaseId,
        reported: bool,
        joined: NodeSet,
    ) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let was_held = match lease.phase() {
            Phase::Detached | Phase::Releasing { .. } => return,
            Phase::Claiming { .. } | Phase::Confirming { .. } if lease.is_adopted() => {
                // A failed adoption leaves the lock to its holder, though its TTL may have changed.
                lease.lose(now);
                return;
            }
            Phase::Offered { .. } | Phase::Claiming { .. } | Phase::Confirming { .. } => false,
            Phase::Held | Phase::Extending { .. } => {
                count_release(&mut self.stats, now, lease);
                true
            }
            Phase::Lost => {
                self.stats.released += 1;
                true
            }
        };
        lease.give_up(reported);
        self.releasing += 1;
        if reported && lease.is_member() {
            // It is sent at its timer, so that it serves all members that leave until then.
            let node_timeout = lease.node_timeout();
            lease.set_deferred(Some(DeferredSend { node_timeout, recheck_at: Some(now) }));
            return self.backlog.remove_lease(id);
        }
        if lease.is_offer() {
            self.offers.release(*lease.token(), lease.kind(), lease.keep_until());
            if was_held {
                self.leave_queue(now, id);
            }
        }
        if !was_held {
            self.end_tie(now, id);
        }
        self.send_or_defer_release(now, id, reported, joined);
    }

    /// Releases the keys of an attempt or offer whose outcome is no longer wanted.
    pub(super) fn abandon_attempt(&mut self, now: Time, id: LeaseId) {
        self.begin_release(now, id, false, NodeSet::default());
        self.settle(now, id);
    }

    /// Sends a release, or postpones it if the nodes are congested and a caller waits for the
    /// outcome (`reported`).
    ///
    /// A reported release has a timeout, which starts when the release is sent. Queueing behind
    /// many other commands would use up that timeout. An unreported release has no timeout, so it
    /// can wait in the write buffers.
    pub(super) fn send_or_defer_release(
        &mut self,
        now: Time,
        id: LeaseId,
        reported: bool,
        joined: NodeSet,
    ) {
        let node_timeout = self.leases.get(id).map(Lease::node_timeout).unwrap_or_default();
        self.backlog.remove_lease(id);
        if reported && self.is_congested(now, node_timeout, true) {
            self.defer_lease(now, id, node_timeout, true);
        } else {
            self.send_release(now, id, joined);
        }
    }

    /// Sends a release. It does not serve the queues of the nodes in `joined`, because a local
    /// waiter joins them next, and must compete there with its own ticket.
    pub(super) fn send_release(&mut self, now: Time, id: LeaseId, joined: NodeSet) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let targets = lease.begin_release(now);
        let command = lease.command(id, Verb::Release);
        if lease.is_host() {
            self.send_checks(now, id);
        }
        self.send(now, command, targets.without(joined), true);
        if !joined.is_empty() {
            self.send(now, command, targets.within(joined), false);
        }
    }

    /// Resends the releases that an ACL has rejected.
    pub(super) fn retry_release(&mut self, now: Time, id: LeaseId) {
        if let Some(targets) = self.leases.get_mut(id).map(Lease::take_release_retries) {
            self.broadcast(now, id, Verb::Release, targets);
        }
    }

    pub(super) fn settle_release(&mut self, now: Time, id: LeaseId, verdict: Verdict) {
        if let Some(lease) = self.leases.get_mut(id) {
            let result = lease.end_release(now, verdict, &self.settings);
            if lease.is_host() || lease.is_member() {
                self.settle_departure(now, id, result);
            } else {
                self.emit(Event::Released { lease: id, result });
            }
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
