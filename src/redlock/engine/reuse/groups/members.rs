//! Extends, separates, watches and detaches the members of a group, and reports their loss.

use std::time::Duration;

use super::group::GuardEnding;
use crate::{
    error::{Attempt, ExtendError, LostReason},
    redlock::{
        engine::{Engine, Event},
        lease::{Goal, Reporting, Share},
        util::{LeaseId, NodeId},
    },
    types::Time,
};

// Extending.
impl Engine {
    /// Queues an extension for the member `id`, which has no lease.
    pub(in crate::redlock::engine) fn extend_share(
        &mut self,
        now: Time,
        id: LeaseId,
        goal: Goal,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        self.groups.of(id).share(id).request_extension(now, goal, node_timeout)?;
        self.advance_share(now, id);
        Ok(())
    }

    /// Sets the end of the minimum hold of the member `id`, which has no lease. Returns the previous
    /// end, and the member's node timeout.
    pub(in crate::redlock::engine) fn replace_member_min_hold(
        &mut self,
        id: LeaseId,
        until: Time,
    ) -> (Time, Duration) {
        let group = self.groups.of(id);
        let host = group.host;
        let share = group.share(id);
        let previous = share.replace_min_hold(until);
        let node_timeout = share.node_timeout;
        // The latest hold usually ends last, which saves a look at the other members.
        let covered = self.leases[host].replace_min_hold(until);
        if until < covered {
            self.cover_min_holds(host);
        }
        (previous, node_timeout)
    }

    /// Makes the extensions of `host` carry its members' minimum holds.
    pub(super) fn cover_min_holds(&mut self, host: LeaseId) {
        let until =
            self.groups.shares_of(host).map(Share::min_hold_until).max().unwrap_or_default();
        self.leases[host].replace_min_hold(until);
    }

    /// Handles the timer of the member `id`, which has no lease.
    pub(in crate::redlock::engine) fn share_timeout(&mut self, now: Time, id: LeaseId) {
        let share = self.groups.of(id).share(id);
        if share.take_due_notice(now) {
            self.output.emit(Event::Expiring { lease: id });
        }
        if now < share.valid_until() {
            self.advance_share(now, id);
        } else if share.is_extending() {
            self.end_share_extension(now, id, &Err(ExtendError::Expired));
        } else {
            self.lose_member(now, id, LostReason::Expired);
        }
    }

    /// Starts the extension or separation of the member `id` that is due, and sets its timer.
    fn advance_share(&mut self, now: Time, id: LeaseId) {
        let group = self.groups.of(id);
        match group.share(id).due_extension(now) {
            Some(due) if due.goal == Goal::Separate => {
                if let Some(share) = group.separate(id) {
                    self.leases.occupy(id);
                    let (lease, host) = self.leases.pair(id, group.host);
                    lease.begin_linked(now, share, host);
                    return self.next_extension(now, id);
                }
            }
            Some(due) => {
                let share = group.share(id);
                let before = share.valid_until();
                if share.begin_extension(now, due, self.settings.drift) {
                    let until = share.valid_until();
                    if until < before {
                        self.output.emit(Event::Shortened { lease: id, until });
                    }
                    // The host starts at its timer, so that it serves all members that ask until
                    // then.
                    group.await_extension(id, due.node_timeout);
                    self.leases[group.host].request_cover(due.node_timeout);
                }
            }
            None => {}
        }
        self.leases.set_timer(id, group.share(id).due());
    }

    /// Ends the members' extensions with the `result` of the one of `host`.
    pub(in crate::redlock::engine) fn host_extended(
        &mut self,
        now: Time,
        host: LeaseId,
        result: &Result<Time, ExtendError>,
    ) {
        let group = self.groups.of(host);
        let members = group.end_extension();
        group.has_denied_keep_alive = self.leases[host].is_denied(self.nodes.quorum())
            && members.iter().any(|id| group.share(*id).awaited_extensions() == 0);
        for id in members {
            self.end_share_extension(now, id, result);
        }
    }

    fn end_share_extension(&mut self, now: Time, id: LeaseId, of_host: &Result<Time, ExtendError>) {
        let share = self.groups.of(id).share(id);
        let (ended, result) = share.end_extension(now, of_host, self.settings.drift);
        let loss = result.as_ref().err().and_then(ExtendError::lost_reason);
        self.output.extended(&mut self.stats, id, ended, result);
        match loss {
            Some(reason) => self.lose_member(now, id, reason),
            None => self.advance_share(now, id),
        }
    }
}

// Separating.
impl Engine {
    /// Handles the refusal of `node` to copy the host's entry for the member `id`, which shows that
    /// the node lacks that entry.
    pub(in crate::redlock::engine) fn separation_refused(&mut self, node: NodeId, id: LeaseId) {
        let host = self.groups.of(id).host;
        // If that loses the host, all members get the same report of it.
        self.leases.mark_first(host);
        self.leases[host].record_vanishing(node);
    }

    /// Handles the `result` of an attempt to give the member `id` its own entry.
    pub(in crate::redlock::engine) fn separation_ended(
        &mut self,
        now: Time,
        id: LeaseId,
        result: &Result<Time, ExtendError>,
    ) {
        let group = self.groups.of(id);
        if let Some(next) = group.next_separation(id) {
            self.leases.set_timer(next, now);
        }
        if result.is_err() {
            return;
        }
        let ending = group.member(id).ending;
        if group.is_watched_by(id) {
            self.watching().arm(id);
        }
        self.leave_group(now, id, now, Reporting::Unawaited);
        let lease = &mut self.leases[id];
        lease.unlink();
        lease.plan_watch(lease.held_since());
        self.groups.forget(id);
        match ending {
            Some(GuardEnding::Detached) => self.detach_lease(now, id),
            Some(GuardEnding::TokenReleased) => self.report_loss(now, id, LostReason::Released),
            None => {}
        }
    }
}

// Watching and ending.
impl Engine {
    /// Watches the host of the member `id` on its behalf.
    pub(in crate::redlock::engine) fn watch_member(&mut self, id: LeaseId) {
        let group = self.groups.of(id);
        if group.watch(id) {
            let host = group.host;
            self.watches.disarm(host);
            self.watching().arm(host);
            self.leases.mark(host);
        }
    }

    /// Watches the host of the member `id` for the deletion of its entry.
    pub(in crate::redlock::engine) fn watch_member_for_deletion(&mut self, id: LeaseId) {
        let host = self.groups.of(id).host;
        self.watch_for_deletion(host);
    }

    /// Stops the keep-alive of the member `id`, and detaches it once it has its own entry.
    pub(in crate::redlock::engine) fn detach_member(&mut self, id: LeaseId) {
        self.stop_member(id, GuardEnding::Detached);
    }

    /// Ends the guard of the member `id`, whose token is being released. Its separation continues,
    /// so that the release finds an entry.
    pub(in crate::redlock::engine) fn end_member_guard(&mut self, id: LeaseId) {
        self.output.emit(Event::Lost { lease: id, reason: LostReason::Released });
        self.stop_member(id, GuardEnding::TokenReleased);
    }

    fn stop_member(&mut self, id: LeaseId, ending: GuardEnding) {
        self.groups.of(id).member(id).ending.get_or_insert(ending);
        self.stop_member_keep_alive(id);
    }

    pub(in crate::redlock::engine) fn stop_member_keep_alive(&mut self, id: LeaseId) {
        match &mut self.groups.of(id).member(id).share {
            Some(share) => share.stop_keep_alive(),
            None => self.leases[id].stop_keep_alive(),
        }
    }

    /// Reports the guards of all members to a locker that is closing.
    pub(in crate::redlock::engine) fn close_groups(&mut self, now: Time) {
        for id in self.groups.select(|member| member.ending == Some(GuardEnding::Detached)) {
            // The member has no entry of its own yet, so the host's stands in for it.
            let valid_until = self.valid_until(id);
            match &self.groups.of(id).member(id).share {
                Some(share) => self.stats.holds.add(now.since(share.held_since)),
                None => self.detach_lease(now, id),
            }
            self.leave_group(now, id, valid_until, Reporting::Unawaited);
            self.free_member(id);
        }
        let guards =
            self.groups.select(|_| true).into_iter().chain(self.groups.lost.keys().copied());
        self.output.events.extend(guards.map(|lease| Event::Closing { lease }));
    }

    /// Marks the members of the group of `host` as lost, if they have joined an entry that was
    /// requested by the time `until`. `denial` has the votes of a quorum that lacks that entry.
    pub(in crate::redlock::engine) fn lose_members(
        &mut self,
        now: Time,
        host: LeaseId,
        until: Time,
        reason: LostReason,
        denial: Option<&Attempt>,
    ) {
        let group = self.groups.of(host);
        let mut lost = Vec::new();
        for (id, member) in group.members() {
            let (acquired_at, is_extending) = match &member.share {
                Some(share) => (share.acquired_at, share.awaited_extensions() > 0),
                None => (self.leases[id].acquired_at(), self.leases[id].has_requested_extension()),
            };
            if acquired_at > until {
                continue;
            }
            lost.push(id);
            // With an entry of its own, such a reader would have been lost before its next call.
            let is_monitored = group.has_denied_keep_alive || group.is_watched_by(id);
            if let Some(attempt) = denial
                && (!is_monitored || is_extending)
            {
                self.output.emit(Event::Denied { lease: id, attempt: Box::new(attempt.clone()) });
            }
        }
        for id in lost {
            self.lose_member(now, id, reason);
        }
    }

    pub(in crate::redlock::engine) fn lose_member(
        &mut self,
        now: Time,
        id: LeaseId,
        reason: LostReason,
    ) {
        let group = self.groups.of(id);
        let is_prolonged = now < group.member(id).prolonged_until;
        let needs_defence = self.leases[group.host].needs_defence(reason, is_prolonged);
        if needs_defence && self.groups.has_guard(id) {
            self.groups.add_lost(id);
        }
        self.report_lost_member(now, id, reason);
        self.leave_group(now, id, now, Reporting::Unawaited);
        self.free_member(id);
    }

    fn report_lost_member(&mut self, now: Time, id: LeaseId, reason: LostReason) {
        let group = self.groups.of(id);
        let host = group.host;
        let Some(share) = &mut group.member(id).share else {
            return self.report_loss(now, id, reason);
        };
        self.leases.record_loss(share.longest_ttl);
        self.stats.holds.add(now.since(share.held_since));
        self.stats.record_loss(reason);
        self.output.emit(Event::Lost { lease: id, reason });
        self.output.fail_extensions(id, share.lose(now));
        self.waiting().hold_ended(now, host, None);
        if reason == LostReason::Expired {
            self.record_expiry(now, id);
        }
    }

    /// Removes the member `id`, which must keep writers out until `keep_until`. If it was the last
    /// one, releases the host, unless that must keep them out for a lost member.
    pub(super) fn leave_group(
        &mut self,
        now: Time,
        id: LeaseId,
        keep_until: Time,
        reporting: Reporting,
    ) {
        let group = self.groups.of(id);
        if let Some(next) = group.next_separation(id) {
            self.leases.set_timer(next, now);
        }
        group.remove(id);
        let host = group.host;
        let lease = &mut self.leases[group.host];
        lease.set_keep_until(lease.keep_until().max(keep_until));
        match group.longest_ttl() {
            None if let Some(&prolonged_until) = group.lost.values().max() => {
                lease.plan_defence(prolonged_until);
                let until = lease.excludes_until();
                lease.lose(now);
                self.defend(now, host, until);
            }
            None => self.release_lease(now, host, reporting),
            // If this process died, the member's longer TTL would otherwise keep writers out.
            Some(ttl) if ttl < lease.ttl() && lease.keep_until() <= now => {
                lease.request_cover(lease.node_timeout());
            }
            Some(_) => {}
        }
    }

    /// Frees the ID of a former member, unless it has a lease, which is freed by settling.
    pub(super) fn free_member(&mut self, id: LeaseId) {
        if self.leases.is_reserved(id) {
            self.groups.forget(id);
            self.leases.free(id);
        }
    }
}
