//! Forms a group when a reader is granted its lock, and adds later readers to it.

use crate::{
    redlock::{
        engine::{Engine, acquire::Source},
        lease::{Reporting, Share},
        util::{LeaseId, NodeSet, RequestId},
    },
    types::Time,
};

impl Engine {
    /// Makes lease `id`, which the nodes have granted to the reader `by`, a host if there are other
    /// local readers. Their group moves to it if it can.
    pub(in crate::redlock::engine) fn share_grant(
        &mut self,
        now: Time,
        id: LeaseId,
        by: RequestId,
    ) {
        self.groups.token_reads.record_grant();
        let request = &self.requests[by];
        let Some((name, latest)) = self.groups.held_entries(request, &self.leases) else {
            return;
        };
        if latest.lone.or(latest.host).is_none() && !self.waiters.has_inactive(request) {
            return self.groups.add_lone(name, id);
        }
        self.leases[id].become_host(now, request.spec(), self.settings.drift);
        let replaced = latest.host.filter(|old| {
            self.groups.of(*old).can_move() && self.leases[id].can_replace(now, &self.leases[*old])
        });
        self.groups.add_host(name, id, replaced);
        if let Some(old) = replaced {
            let group = self.groups.of(id);
            if let Some(node_timeout) = group.move_to(id) {
                self.leases[id].request_cover(node_timeout);
            }
            if group.is_watched() {
                self.watching().arm(id);
            }
            if let Some(since) = self.groups.shares_of(id).map(|share| share.held_since).min() {
                self.leases[id].plan_watch(since);
            }
            self.cover_min_holds(id);
            self.begin_release(now, old, Reporting::Awaited, NodeSet::default());
        }
    }

    /// Grants the reader `id` its lock without a command, if the latest host admits it.
    pub(in crate::redlock::engine) fn try_join(&mut self, now: Time, id: RequestId) -> bool {
        let request = &self.requests[id];
        let latest = self.groups.held_entries(request, &self.leases);
        let Some(host) = latest.and_then(|(_, latest)| latest.host) else {
            return false;
        };
        // A try is in no local queue, and must not pass a writer there.
        let head = self.waiters.head(request.kind(), request.key());
        let joins = head.is_none_or(|head| self.requests[head].kind() == request.kind())
            && request.lease().is_none()
            && !self.groups.of(host).is_closed
            && self.reuse_rule(now, host, None).admits(request);
        if joins {
            self.groups.token_reads.record_grant();
            let attempt = self.leases[host].original_attempt(now, &self.settings);
            self.grant(now, host, id, attempt, Source::Local);
        }
        joins
    }

    /// Makes the reader `by` a member of the group of `host`.
    pub(in crate::redlock::engine) fn add_member(
        &mut self,
        now: Time,
        host: LeaseId,
        by: RequestId,
    ) -> (LeaseId, &Share) {
        let id = self.leases.reserve();
        let lease = &self.leases[host];
        let token = self.random.token().for_member_of(lease.token());
        let share = Share::new(now, token, self.requests[by].spec(), lease, self.settings.drift);
        self.leases.set_timer(id, share.due());
        let group = self.groups.seat_beside(id, host);
        group.add(id, share);
        (id, group.share(id))
    }
}
