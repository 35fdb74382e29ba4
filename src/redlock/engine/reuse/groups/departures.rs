//! Releases the members of a reader group, and reports whether they still had their lock.
//!
//! A member has no entry to delete, so dropping it needs no command. An awaited release asks the
//! nodes whether they list the host's entry, and the members that leave before that command is sent
//! share its result. The last member takes the result of the host's release instead. A member that
//! has begun to separate needs its own round.
//!
//! Results are reported in the order of their rounds, because the release of a replaced host can
//! show that the members had lost their lock before they moved.

use std::collections::VecDeque;

use crate::{
    error::{Attempt, LostReason, ReleaseError},
    redlock::{
        engine::{Engine, Event, leases::Leases},
        lease::{DeferredSend, Reporting},
        util::{LeaseId, NodeSet},
    },
    types::Time,
};

/// The releases of one group whose results have yet to be reported.
#[derive(Debug, Default)]
pub(super) struct Departures {
    /// The rounds, oldest first.
    rounds: VecDeque<Departure>,
    /// When the latest host that its release did not find was requested, and the votes on that.
    loss: Option<(Time, Attempt)>,
}

/// A round of releases, and the members that take its result.
#[derive(Debug)]
struct Departure {
    /// The lease whose release the nodes vote on.
    lease: LeaseId,
    kind: RoundKind,
    /// Each member, and when the entry that it had joined was requested.
    members: Vec<(LeaseId, Time)>,
    result: Option<Result<(), ReleaseError>>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RoundKind {
    /// Releases the entry of a host.
    Host,
    /// Only looks for the host's entry, so further members may take its result while it is unsent.
    Check,
    /// Releases a token that some nodes may list.
    Separated,
}

impl Departure {
    /// Returns `true` if this is a member's round that has yet to be sent.
    fn is_unsent(&self, leases: &Leases) -> bool {
        self.kind != RoundKind::Host && leases[self.lease].deferred().is_some()
    }
}

impl Departures {
    pub(super) fn add_host(&mut self, host: LeaseId) {
        self.add(host, RoundKind::Host);
    }

    fn add(&mut self, lease: LeaseId, kind: RoundKind) {
        self.rounds.push_back(Departure { lease, kind, members: Vec::new(), result: None });
    }

    fn has_unsent_check(&self, leases: &Leases) -> bool {
        self.rounds.back().is_some_and(|it| it.kind == RoundKind::Check && it.is_unsent(leases))
    }

    /// Lets a member take the result of the latest round.
    fn join_latest(&mut self, id: LeaseId, acquired_at: Time) {
        self.rounds.back_mut().expect("a round was added").members.push((id, acquired_at));
    }

    /// Records that the host that was requested at `acquired_at` had lost its entry.
    fn record_loss(&mut self, acquired_at: Time, attempt: &Attempt) {
        if self.loss_since(acquired_at).is_none() {
            self.loss = Some((acquired_at, attempt.clone()));
        }
    }

    /// Returns the votes that show the loss of a host that was requested at `time` or later.
    fn loss_since(&self, time: Time) -> Option<&Attempt> {
        let (acquired_at, attempt) = self.loss.as_ref()?;
        (time <= *acquired_at).then_some(attempt)
    }

    /// Records the `result` of the round of `lease`. Returns the members' results that no earlier
    /// round can change any longer.
    fn complete(
        &mut self,
        lease: LeaseId,
        result: Result<(), ReleaseError>,
    ) -> Vec<(LeaseId, Result<(), ReleaseError>)> {
        let round = self.rounds.iter_mut().find(|round| round.lease == lease);
        round.expect("an awaited release has a round").result = Some(result);
        let mut results = Vec::new();
        while let Some(Departure { members, result: Some(result), .. }) = self.rounds.front() {
            for &(id, acquired_at) in members {
                results.push(match self.loss_since(acquired_at) {
                    Some(attempt) => (id, Err(ReleaseError::NotHeld(attempt.clone().into()))),
                    None => (id, result.clone()),
                });
            }
            self.rounds.pop_front();
        }
        results
    }
}

impl Engine {
    /// Releases the member `id`, which must keep writers out until `keep_until`.
    pub(in crate::redlock::engine) fn depart(
        &mut self,
        now: Time,
        id: LeaseId,
        keep_until: Time,
        reporting: Reporting,
    ) {
        self.stats.released += 1;
        self.leases.clear_timer(id);
        let group = self.groups.of(id);
        let is_last = group.len() == 1 && group.lost.is_empty();
        let is_awaited = reporting == Reporting::Awaited;
        // A minimum hold goes to the nodes at once, so that it outlasts this process.
        let needs_check =
            now < keep_until || is_awaited && !group.departures.has_unsent_check(&self.leases);
        let (own_round, acquired_at) = match group.member(id).share.take() {
            None => (Some(RoundKind::Separated), self.leases[id].acquired_at()),
            Some(share) if is_last || !needs_check => (None, share.acquired_at),
            Some(share) => {
                self.leases.occupy(id);
                let (lease, host) = self.leases.pair(id, group.host);
                lease.begin_linked(now, share, host);
                (Some(RoundKind::Check), lease.acquired_at())
            }
        };
        if is_awaited {
            if is_last {
                group.departures.add_host(group.host);
            }
            if let Some(kind) = own_round {
                group.departures.add(id, kind);
            }
            group.departures.join_latest(id, acquired_at);
        }
        if own_round.is_some() {
            let (lease, host) = self.leases.pair(id, group.host);
            lease.follow(host);
            lease.set_keep_until(keep_until);
            let lease = self.leases.give_up(id, reporting);
            self.backlog.remove_lease(id);
            if is_awaited {
                // It is sent at its timer, so that it serves all members that leave until then.
                let node_timeout = lease.node_timeout();
                lease.set_deferred(Some(DeferredSend { node_timeout, recheck_at: Some(now) }));
                lease.link_mut().awaits_departure = true;
            } else {
                self.send_release(now, id, NodeSet::default());
            }
        }
        self.leave_group(now, id, keep_until, reporting);
        if !is_awaited {
            self.free_member(id);
        }
    }

    /// Sends the postponed releases of the members of `host`, which must find its entry.
    pub(in crate::redlock::engine) fn send_checks(&mut self, now: Time, host: LeaseId) {
        let rounds = self.groups.of(host).departures.rounds.iter();
        let unsent = rounds.filter(|round| round.is_unsent(&self.leases)).map(|round| round.lease);
        for id in unsent.collect::<Vec<_>>() {
            self.backlog.remove_lease(id);
            self.send_release(now, id, NodeSet::default());
        }
    }

    /// Handles the `result` of the release of the host or linked lease `id`.
    pub(in crate::redlock::engine) fn departure_ended(
        &mut self,
        now: Time,
        id: LeaseId,
        result: Result<(), ReleaseError>,
    ) {
        if let Err(ReleaseError::NotHeld(attempt)) = &result {
            let lease = &self.leases[id];
            let group = self.groups.of(id);
            if !lease.is_host() {
                group.is_closed = true;
            } else if now < lease.valid_until() {
                // No command on a later host would show this loss.
                let until = lease.acquired_at();
                group.departures.record_loss(until, attempt);
                self.lose_members(now, id, until, LostReason::Refused, Some(attempt));
            }
        }
        for (member, result) in self.groups.of(id).departures.complete(id, result) {
            self.output.emit(Event::Released { lease: member, result });
            if self.leases.is_reserved(member) {
                self.free_member(member);
            } else {
                self.leases[member].link_mut().awaits_departure = false;
            }
        }
    }
}
