//! Releases the members of a reader group, and reports whether they still had their lock.
//!
//! A member has no entry to delete, so dropping it needs no command. An awaited release asks the
//! nodes whether they list the host's entry, and the members that leave before that command is sent
//! share its result. The last member takes the result of the host's release instead. A member that
//! has begun to separate needs its own round.
//!
//! Results are reported in the order of their rounds, because the release of a replaced host can
//! show that the members had lost their lock before they moved.

use super::{Engine, Event, groups::Departure};
use crate::{
    error::{LostReason, ReleaseError, Vote},
    redlock::{
        lease::Lease,
        util::{LeaseId, NodeId, NodeSet},
    },
    types::Time,
};

impl Engine {
    /// Releases the member `id`. If `reported`, an [`Event::Released`] follows.
    pub(super) fn release_member(&mut self, now: Time, id: LeaseId, reported: bool) {
        let group = self.groups.of(id).expect("a member has a group");
        let host = group.host.expect("a group has a host");
        let unsent = group.departures.back().filter(|it| it.is_shareable).map(|it| it.round);
        let unsent = unsent.filter(|it| self.leases.get(*it).is_some_and(Lease::has_unsent_check));
        let (member, entry) = self.leases.get_pair(id, host).expect("a group's leases exist");
        let (keep_until, is_last) = (member.keep_until(), group.has_one_member());
        let may_have_entry = member.source().is_some();
        // A minimum hold goes to the nodes at once, so that it outlasts this process.
        let round = if may_have_entry || now < keep_until && !is_last {
            Some(id)
        } else if is_last {
            Some(host)
        } else {
            reported.then(|| unsent.unwrap_or(id))
        };
        if round == Some(id) {
            member.refer_to(entry);
        }
        if let (Some(round), true) = (round, reported) {
            member.set_awaits_departure(true);
            if is_last {
                group.departures.push_back(Departure::new(host));
            }
            if round == id {
                let is_shareable = !may_have_entry;
                group.departures.push_back(Departure { is_shareable, ..Departure::new(id) });
            }
            group.departures.back_mut().expect("the round has a departure").members.push(id);
        }
        self.begin_release(now, id, reported && round == Some(id), NodeSet::default());
        self.leave_group(now, id, keep_until, reported);
        self.settle(now, id);
    }

    /// Returns the vote of `node`, which lists only the shared entry of the released reader `id`.
    /// If that had got its own entry there, another client has released its token.
    pub(super) fn vote_on_shared_entry(&self, node: NodeId, id: LeaseId) -> Vote {
        match self.leases.get(id) {
            Some(lease) if lease.shares_entry_on(node) => Vote::Granted,
            _ => Vote::Refused,
        }
    }

    /// Sends the postponed releases of the members of `host`, which must find its entry.
    pub(super) fn send_checks(&mut self, now: Time, host: LeaseId) {
        // The group has ended if its last member was dropped and no result is outstanding.
        let Some(group) = self.groups.of(host) else {
            return;
        };
        let rounds = group.departures.iter().map(|it| it.round);
        let is_unsent = |id: &LeaseId| self.leases.get(*id).is_some_and(Lease::has_unsent_check);
        for id in rounds.filter(is_unsent).collect::<Vec<_>>() {
            self.backlog.remove_lease(id);
            self.send_release(now, id, NodeSet::default());
            self.settle(now, id);
        }
    }

    /// Handles the `result` of the release of the host or member `id`.
    pub(super) fn settle_departure(
        &mut self,
        now: Time,
        id: LeaseId,
        result: Result<(), ReleaseError>,
    ) {
        if let Err(ReleaseError::NotHeld(attempt)) = &result {
            let lease = self.leases.get(id).expect("a released lease exists until it is settled");
            let group = self.groups.of(id).expect("a departure has a group");
            if lease.is_member() {
                group.is_closed = true;
            } else if now < lease.valid_until() {
                // No command on a later host would show this loss.
                let until = lease.acquired_at();
                group.record_loss(until, attempt);
                self.lose_members(now, id, until, LostReason::Refused, Some(attempt));
            }
        }
        let group = self.groups.of(id).expect("a departure has a group");
        let departure = group.departures.iter_mut().find(|it| it.round == id);
        departure.expect("an awaited release has a departure").result = Some(result);
        let mut reported = Vec::new();
        while let Some((members, result)) = group.pop_settled_departure() {
            for &lease in &members {
                let member = self.leases.get_mut(lease).expect("a member awaits its departure");
                member.set_awaits_departure(false);
                let result = match group.loss_since(member.acquired_at()) {
                    Some(attempt) => Err(ReleaseError::NotHeld(attempt.clone().into())),
                    None => result.clone(),
                };
                self.output.events.push_back(Event::Released { lease, result });
            }
            reported.extend(members);
        }
        self.groups.free_if_unused(id);
        reported.into_iter().for_each(|member| self.rearm(member));
    }
}
