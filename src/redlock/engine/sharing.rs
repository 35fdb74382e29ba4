//! Lets a locker's overlapping readers share an entry, by the rules in `lease/group.rs`.

use std::{mem, time::Duration};

use super::{
    Engine, Event,
    groups::{Departure, Latest},
};
use crate::{
    error::{Attempt, LostReason},
    redlock::{
        lease::Lease,
        quorum::Verdict,
        request::Request,
        util::{LeaseId, NodeId, NodeSet, RequestId},
    },
    types::{Time, Ttl},
};

// Joining.
impl Engine {
    /// Returns the lease for the guard of the reader `by`, to which the nodes have granted lease
    /// `id`. If there are other local readers, `id` becomes their host, and the result is a member.
    pub(super) fn share_grant(&mut self, now: Time, id: LeaseId, by: RequestId) -> Option<LeaseId> {
        self.groups.token_reads.record_grant();
        let request = self.requests.get(by)?;
        let (name, latest) = self.latest_entries(request)?;
        if latest.lone.or(latest.host).is_none() && !self.waiters.has_inactive(request) {
            self.groups.add_lone(name, id);
            return None;
        }
        self.leases.get_mut(id)?.become_host(now, request.spec());
        let replaced = latest.host.filter(|old| {
            self.groups.of(*old).is_some_and(|group| group.can_move())
                && self
                    .leases
                    .get_pair(id, *old)
                    .is_some_and(|(new, old)| new.can_replace(now, old))
        });
        self.groups.add_host(name, id, replaced);
        let (member, _) = self.add_member(now, id, by)?;
        if let Some(old) = replaced {
            self.complete_move(now, old, id);
        }
        Some(member)
    }

    /// Grants the reader `id` its lock without a command, if the latest host admits it.
    pub(super) fn try_join(&mut self, now: Time, id: RequestId) -> bool {
        let host = self.requests.get(id).and_then(|request| {
            let host = self.latest_entries(request)?.1.host?;
            // A try is in no local queue, and must not pass a writer there.
            let head = self.waiters.head(request.kind(), request.key());
            let is_next = head.is_none_or(|head| {
                self.requests.get(head).is_some_and(|head| head.kind() == request.kind())
            });
            let lease = self.leases.get(host).filter(|_| is_next && request.lease().is_none())?;
            lease.admits(request, &self.reuse_facts(now, (host, lease), None)).then_some(host)
        });
        let host = host.filter(|host| self.groups.of(*host).is_some_and(|group| !group.is_closed));
        let member = host.and_then(|host| self.add_member(now, host, id));
        let Some((member, attempt)) = member else {
            return false;
        };
        self.groups.token_reads.record_grant();
        self.grant(now, member, id, attempt, false);
        true
    }

    /// Returns the name of the group that `request` could join, and its latest entries that are held.
    fn latest_entries(&self, request: &Request) -> Option<(u64, Latest)> {
        let terms = request.terms().filter(|_| !self.groups.token_reads.are_common())?;
        let name = self.groups.name(request.key(), terms);
        let is_held = |id: &LeaseId| {
            self.leases.get(*id).is_some_and(|it| it.phase().is_held() && it.key() == request.key())
        };
        let Latest { lone, host, attempt } = self.groups.latest(name);
        Some((name, Latest { lone: lone.filter(is_held), host: host.filter(is_held), attempt }))
    }

    fn add_member(
        &mut self,
        now: Time,
        host: LeaseId,
        by: RequestId,
    ) -> Option<(LeaseId, Attempt)> {
        let (request, (id, _)) = (self.requests.get(by)?, self.leases.claim());
        let (member, entry) = self.leases.get_pair(id, host)?;
        let token = self.random.token().for_member_of(entry.token());
        member.begin(now, (by, request), token, &self.settings);
        let attempt = member.become_member(now, entry, request.spec(), &self.settings);
        self.groups.set_member(id, host, member.ttl());
        self.rearm(id);
        Some((id, attempt))
    }

    /// Passes the group's extensions and its watch from the host `old` to `new`, and releases `old`.
    fn complete_move(&mut self, now: Time, old: LeaseId, new: LeaseId) {
        if let Some((group, host)) = self.groups.of(new).zip(self.leases.get_mut(new)) {
            group.departures.push_back(Departure::new(old));
            (group.has_restarted_extension, group.is_closed) = (!group.extending.is_empty(), false);
            group.waiting.append(&mut group.extending);
            group.waiting.iter().for_each(|(_, timeout)| host.request_open_extension(*timeout));
            if !group.watching.is_empty() {
                self.watching().arm(new);
            }
        }
        self.begin_release(now, old, true, NodeSet::default());
        self.settle(now, old);
    }
}

// Extending.
impl Engine {
    /// Records that a caller has read the token of the reader `id`. Returns `true` if an
    /// [`Event::Extended`] will report whether the token has got its own entry.
    pub fn reveal_token(&mut self, now: Time, id: LeaseId) -> bool {
        let member = self.leases.get(id).filter(|lease| lease.is_member());
        if member.is_none_or(|member| member.source().is_none()) {
            self.groups.token_reads.record_read();
        }
        let timeout = member.map(Lease::separation_timeout);
        timeout.is_some_and(|timeout| self.extend(now, id, Ttl::NONE, timeout).is_ok())
    }

    /// Returns `true` if the separation of the member `id` may begin, and postpones it otherwise.
    pub(super) fn admit_separation(&mut self, id: LeaseId) -> bool {
        let group = self.groups.of(id).expect("a member has a group");
        let has_room = group.copying.len() < SEPARATIONS_MAX;
        if has_room {
            group.copying.insert(id.slot());
        } else {
            group.postponed.push_back(id);
            self.leases.get_mut(id).expect("a member exists").postpone_separation(None);
        }
        has_room
    }

    /// Lets a postponed separation take the place of that of the member `ended`, if it had one.
    pub(super) fn admit_next_separation(&mut self, now: Time, ended: LeaseId) {
        let group = self.groups.of(ended).expect("a member has a group");
        if !group.copying.remove(&ended.slot()) {
            return;
        }
        while let Some(id) = group.postponed.pop_front() {
            // The member may have been released or extended meanwhile.
            let waits = |it: &&mut Lease| it.deferred().is_some() && !it.unseparated().is_empty();
            if let Some(member) = self.leases.get_mut(id).filter(waits) {
                group.copying.insert(id.slot());
                member.postpone_separation(Some(now));
                return self.rearm(id);
            }
        }
    }

    /// Prepares the extension of the host or member `id` that is about to begin.
    pub(super) fn prepare_shared_extension(&mut self, id: LeaseId) {
        let Some((group, lease)) = self.groups.of(id).zip(self.leases.get_mut(id)) else {
            return;
        };
        if lease.is_host() && lease.has_open_extension() {
            group.extending.append(&mut group.waiting);
            group.longest_ttl().into_iter().for_each(|ttl| lease.choose_ttl(ttl));
        } else if lease.has_open_extension() || lease.source().is_some() {
            group.separating.insert(id.slot());
            if let Some((member, host)) = group.host.and_then(|it| self.leases.get_pair(id, it)) {
                member.refer_to(host);
            }
        }
    }

    /// Passes the extension of the member `id` to its host. That starts at its timer, so that it
    /// serves all members that ask until then.
    pub(super) fn extend_through_host(&mut self, now: Time, id: LeaseId, node_timeout: Duration) {
        let Some((host, member)) = self.groups.host_of(id).zip(self.leases.get_mut(id)) else {
            return;
        };
        member.await_host(now);
        self.groups.set_member(id, host, member.ttl());
        if let Some((group, lease)) = self.groups.of(id).zip(self.leases.get_mut(host)) {
            group.waiting.push((id, node_timeout));
            lease.request_open_extension(node_timeout);
        }
        self.rearm(host);
    }

    /// Ends the members' extensions with the `verdict` on the one of `host`.
    pub(super) fn extend_members(&mut self, now: Time, host: LeaseId, verdict: Verdict) {
        let is_denied = self.leases.get(host).is_some_and(|lease| lease.is_denied(self.quorum));
        let group = self.groups.of(host).expect("a held host has a group");
        let members = mem::take(&mut group.extending);
        let mut askers = members.iter().filter_map(|(id, _)| self.leases.get(*id));
        group.has_denied_keep_alive = is_denied && askers.any(|it| !it.has_requested_extension());
        group.has_restarted_extension = false;
        for (id, _) in members {
            let leases = self.leases.get_pair(id, host);
            if let Some(until) = leases.and_then(|(it, host)| it.take_votes(host, is_denied)) {
                self.settle_extension(now, id, until, verdict);
                self.settle(now, id);
            }
        }
    }
}

// Watching and leaving.
impl Engine {
    /// Watches the host of the member `id` on its behalf.
    pub(super) fn watch_through_host(&mut self, now: Time, id: LeaseId) {
        let Some(group) = self.groups.of(id).filter(|it| !it.watching.contains(&id.slot())) else {
            return;
        };
        group.watching.insert(id.slot());
        group.unsignalled.insert(id.slot());
        if let Some(host) = group.host {
            self.watches.disarm(host);
            self.watch(now, host);
        }
    }

    /// Tells the watching members of `host` that another request waits for the lock.
    pub(super) fn signal_members(&mut self, host: LeaseId) {
        let slots = self.groups.of(host).map(|group| mem::take(&mut group.unsignalled));
        let members = slots.into_iter().flatten().filter_map(|slot| self.leases.id_at(slot));
        self.output.events.extend(members.map(|lease| Event::Wanted { lease }));
    }

    /// Handles the refusal of `node` to copy the host's entry for the member `id`, which shows that
    /// the node lacks that entry.
    pub(super) fn separation_refused(&mut self, now: Time, node: NodeId, id: LeaseId) {
        let host = self.groups.host_of(id);
        host.and_then(|it| self.leases.get_mut(it)).into_iter().for_each(|it| it.deny(node));
        host.into_iter().chain([id]).for_each(|lease| self.settle(now, lease));
    }

    /// Takes the member `id`, whose token a quorum now lists, out of its group.
    pub(super) fn end_separation(&mut self, now: Time, id: LeaseId) {
        self.leases.get_mut(id).into_iter().for_each(Lease::end_separation);
        if self.groups.of(id).is_some_and(|group| group.watching.contains(&id.slot())) {
            self.watching().arm(id);
        }
        self.leave_group(now, id, now, false);
        if self.leases.get(id).is_some_and(Lease::awaits_detach) {
            self.detach(now, id);
        }
    }

    /// Removes the member `id`, which must keep writers out until `keep_until`. If it was the last
    /// one, releases the host.
    pub(super) fn leave_group(&mut self, now: Time, id: LeaseId, keep_until: Time, reported: bool) {
        self.admit_next_separation(now, id);
        let (host, is_last) = self.groups.remove_member(id).expect("a member has a group");
        let lease = self.leases.get_mut(host).expect("a host outlasts its members");
        lease.set_keep_until(lease.keep_until().max(keep_until));
        // If this process died, the member's longer TTL would otherwise keep writers out.
        let longest = self.groups.of(host).and_then(|group| group.longest_ttl());
        if longest.is_some_and(|ttl| ttl < lease.ttl()) && lease.keep_until() <= now {
            lease.request_open_extension(lease.node_timeout());
            self.rearm(host);
        }
        if is_last {
            self.release(now, host, reported);
        }
    }

    /// Marks the members of the group of `host` as lost, if they have joined an entry that was
    /// requested by the time `until`. `denial` has the votes of a quorum that lacks that entry.
    pub(super) fn lose_members(
        &mut self,
        now: Time,
        host: LeaseId,
        until: Time,
        why: LostReason,
        denial: Option<&Attempt>,
    ) {
        let group = self.groups.of(host).expect("a host has a group until its release is settled");
        let mut lost = Vec::new();
        for id in group.members() {
            let member = self.leases.get(id).expect("a listed member exists");
            if member.acquired_at() > until {
                continue;
            }
            lost.push(id);
            // With an entry of its own, such a reader would have been lost before its next call.
            let is_monitored = group.has_denied_keep_alive || group.watching.contains(&id.slot());
            if let Some(attempt) =
                denial.filter(|_| !is_monitored || member.has_requested_extension())
            {
                let attempt = Box::new(attempt.clone());
                self.output.events.push_back(Event::Denied { lease: id, attempt });
            }
        }
        for id in lost {
            self.lose(now, id, why);
            self.settle(now, id);
        }
    }
}

/// The most separations of one group that run at once. Each rewrites a list that they make longer,
/// so thousands in a row would keep the nodes from answering any other command in time.
const SEPARATIONS_MAX: usize = 100;
