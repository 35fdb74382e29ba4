//! Lets a locker's overlapping readers share an entry, by the rules in `lease/group.rs`.

use std::{mem, time::Duration};

use super::{Engine, Event, groups::Latest};
use crate::{
    error::{Attempt, LostReason, ReleaseError},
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
            self.groups.of(*old).is_some_and(|group| group.separating.is_empty())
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
        let Latest { lone, host } = self.groups.latest(name);
        Some((name, Latest { lone: lone.filter(is_held), host: host.filter(is_held) }))
    }

    fn add_member(
        &mut self,
        now: Time,
        host: LeaseId,
        by: RequestId,
    ) -> Option<(LeaseId, Attempt)> {
        let (request, (id, _)) = (self.requests.get(by)?, self.leases.claim());
        let (member, entry) = self.leases.get_pair(id, host)?;
        member.begin(now, (by, request), self.random.token(), &self.settings);
        let attempt = member.become_member(now, entry, request.spec(), &self.settings);
        self.groups.set_member(id, host, member.ttl());
        self.rearm(id);
        Some((id, attempt))
    }

    /// Passes the group's extensions and its watch from the host `old` to `new`, and releases `old`.
    fn complete_move(&mut self, now: Time, old: LeaseId, new: LeaseId) {
        if let Some((group, host)) = self.groups.of(new).zip(self.leases.get_mut(new)) {
            group.waiting.append(&mut group.extending);
            group.waiting.iter().for_each(|(_, timeout)| host.request_open_extension(*timeout));
            if !group.watching.is_empty() {
                self.watching().arm(new);
            }
        }
        self.begin_release(now, old, true, NodeSet::default());
        self.settle(now, old);
    }

    /// Handles the `result` of the release of the replaced host `id`. If a quorum had lost that
    /// entry, so have the readers that relied on it, which no extension of the new host would show.
    pub(super) fn verify_move(
        &mut self,
        now: Time,
        id: LeaseId,
        result: &Result<(), ReleaseError>,
    ) {
        let old = self.leases.get(id).filter(|old| now < old.valid_until());
        if let (Some(old), Err(ReleaseError::NotHeld(_))) = (old, result) {
            self.lose_members(now, id, old.acquired_at(), LostReason::Refused);
        }
    }
}

// Extending.
impl Engine {
    /// Records that a caller is about to see the token of the reader `id`. Returns `true` if that
    /// must wait for an [`Event::Extended`], which reports whether the token has got its own entry.
    pub fn reveal_token(&mut self, now: Time, id: LeaseId) -> bool {
        let member = self.leases.get(id).filter(|lease| lease.is_member());
        if member.is_none_or(|member| member.source().is_none()) {
            self.groups.token_reads.record_read();
        }
        let timeout = member.map(Lease::separation_timeout);
        timeout.is_some_and(|timeout| self.extend(now, id, Ttl::NONE, timeout).is_ok())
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
                member.begin_separation(host);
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
        let members = self.groups.of(host).map(|group| mem::take(&mut group.extending));
        for (id, _) in members.into_iter().flatten() {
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
        [id].into_iter().chain(host).for_each(|lease| self.settle(now, lease));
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

    /// Releases the member `id`. If `reported`, returns the ID under which the outcome is reported:
    /// the last member waits for the release of the host, and any other succeeds at once.
    pub(super) fn release_member(&mut self, now: Time, id: LeaseId, reported: bool) -> LeaseId {
        let keep_until = self.leases.get(id).map_or(now, Lease::keep_until);
        self.begin_release(now, id, false, NodeSet::default());
        let host = self.leave_group(now, id, keep_until, reported);
        if reported && host.is_none() {
            self.emit(Event::Released { lease: id, result: Ok(()) });
        }
        self.settle(now, id);
        host.unwrap_or(id)
    }

    /// Removes the member `id`, which must keep writers out until `keep_until`. If it was the last
    /// one, releases the host and returns its ID.
    pub(super) fn leave_group(
        &mut self,
        now: Time,
        id: LeaseId,
        keep_until: Time,
        reported: bool,
    ) -> Option<LeaseId> {
        let (host, is_last) = self.groups.remove_member(id)?;
        let lease = self.leases.get_mut(host)?;
        lease.set_keep_until(lease.keep_until().max(keep_until));
        // If this process died, the member's longer TTL would otherwise keep writers out.
        let longest = self.groups.of(host).and_then(|group| group.longest_ttl());
        if longest.is_some_and(|ttl| ttl < lease.ttl()) && lease.keep_until() <= now {
            lease.request_open_extension(lease.node_timeout());
            self.rearm(host);
        }
        is_last.then(|| {
            self.release(now, host, reported);
            host
        })
    }

    /// Marks the members of the group of `host` as lost, if they have joined an entry that was
    /// requested by the time `until`.
    pub(super) fn lose_members(&mut self, now: Time, host: LeaseId, until: Time, why: LostReason) {
        let members = self.groups.of(host).into_iter().flat_map(|group| group.members());
        let is_old =
            |id: &LeaseId| self.leases.get(*id).is_some_and(|it| it.acquired_at() <= until);
        for id in members.filter(is_old).collect::<Vec<_>>() {
            self.lose(now, id, why);
            self.settle(now, id);
        }
    }
}
