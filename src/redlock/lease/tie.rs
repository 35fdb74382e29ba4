//! An attempt that stays open after a split vote. [`tie`] has the rule.

use std::time::Duration;

use super::{Lease, Phase};
use crate::{
    redlock::{
        kind::Sharing,
        quorum::{Quorum, Verdict},
        request::Request,
        rules::tie::{self, Retries, Rivals, Role},
        util::{NodeId, NodeSet},
        wire::occupants::{Occupants, Reservation, RivalId},
    },
    types::Time,
};

#[derive(Debug, Default)]
pub(super) struct Tie {
    rivals: Rivals,
    /// The nodes that were asked for their occupants while the arbiter had not replied.
    asked: NodeSet,
    retries: Option<Retries>,
    retried: NodeSet,
    /// The nodes in whose wait queues the attempt may have an entry.
    queued: NodeSet,
    /// Those of `queued` that it has joined during a confirmation round.
    closed: NodeSet,
    /// When the attempt goes on, if its votes are still split by then.
    resume_at: Option<Time>,
}

/// The next step of an attempt whose votes are split.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TieStep {
    Fail,
    /// Ask these nodes for their occupants, and wait for a reply or the lease's timer.
    Wait(NodeSet),
    /// Ask these nodes for their occupants, and send them the acquire again.
    Acquire(NodeSet),
    /// Repeat the confirmation round of a permit on these nodes.
    Confirm(NodeSet),
}

impl Lease {
    /// Returns the role of the attempt at `now`. See [`Role::of`] for `order`.
    pub fn role<K: Ord>(
        &self,
        now: Time,
        responsive: NodeSet,
        order: impl Fn(NodeId) -> K,
    ) -> Role {
        let awaited = self.acquire.pending().within(self.nodes.setting()).within(responsive);
        let awaited = if now < self.acquire.deadline() { awaited } else { NodeSet::default() };
        let is_confirming = matches!(self.phase, Phase::Confirming { .. });
        match Role::of(self.acquire.granted(), self.acquire.refused(), awaited, order) {
            // A late grant can still complete a quorum that has room for the permit.
            Role::Yields if is_confirming && !awaited.is_empty() => Role::Undecided,
            role => role,
        }
    }

    /// Chooses the next step of the contended attempt of `request`, and prepares the lease for it.
    /// `distance` is the round trip to the farthest node.
    pub fn next_tie_step(
        &mut self,
        now: Time,
        request: &Request,
        role: Role,
        distance: Duration,
        quorum: Quorum,
    ) -> TieStep {
        let is_confirming = matches!(self.phase, Phase::Confirming { .. });
        let last = self.valid_until.before(request.spec().min_validity);
        let left = request.final_deadline().map_or(last, |it| it.min(last)).since(now);
        let patience = tie::patience(self.node_timeout, distance, left);
        let is_lost = is_confirming
            && (self.acquire.verdict(quorum) != Verdict::Won
                || self.kind.yields(now.after(patience), self.token()));
        if role == Role::Yields || is_lost || left.is_zero() {
            return TieStep::Fail;
        }
        let own = RivalId::of(self.token().as_bytes());
        let refused = self.acquire.refused();
        let Tie { rivals, asked, retries, retried, resume_at, .. } = &mut self.delays.force().tie;
        if rivals.has_winner(quorum) {
            return TieStep::Fail;
        }
        let (at, unasked) = if role == Role::Undecided {
            let unasked = refused.without(std::mem::replace(asked, refused));
            (self.acquire.deadline(), if is_confirming { NodeSet::default() } else { unasked })
        } else {
            let round_trip = now.since(self.acquire.started());
            let retries = retries.get_or_insert_with(|| {
                request.interrupted_tie().unwrap_or_else(|| Retries::new(now, round_trip, patience))
            });
            let applicants = self.kind.other_applicants().map(|it| RivalId::of(it.as_bytes()));
            let Some(at) = retries.next(own, rivals.ids().chain(applicants)) else {
                return TieStep::Fail;
            };
            if at <= now {
                retries.record(now);
            }
            (at, NodeSet::default())
        };
        *resume_at = (now < at).then_some(at);
        let deadline = request.attempt_deadline(at.max(now));
        if is_confirming {
            // A late grant can start another confirmation round before `at`.
            self.change.reschedule(self.change.started(), deadline.min(self.valid_until));
        }
        match is_confirming {
            _ if now < at => TieStep::Wait(unasked),
            true => TieStep::Confirm(self.acquire.granted()),
            false => {
                self.acquire.reschedule(self.acquire.started(), deadline);
                *retried |= refused;
                self.acquire.take_refusals();
                self.nodes.reopen(refused);
                TieStep::Acquire(refused)
            }
        }
    }

    /// Returns when the attempt goes on, if it is waiting in a tie.
    pub fn tie_resumes_at(&self, quorum: Quorum) -> Option<Time> {
        let at = self.delays.get()?.tie.resume_at?;
        let is_attempt = matches!(self.phase, Phase::Acquiring { .. } | Phase::Confirming { .. });
        (is_attempt && self.verdict(quorum).is_some()).then_some(at)
    }

    /// Returns those of `nodes` whose wait queues the attempt joins now. It joins none before its
    /// second retry, because the first usually wins or meets a holder.
    pub fn join_for_tie(&mut self, nodes: NodeSet) -> NodeSet {
        let Tie { retries, queued, closed, .. } = &mut self.delays.force().tie;
        let nodes = retries.filter(|it| it.count() > 1).map_or_default(|_| nodes);
        *queued |= nodes;
        if matches!(self.phase, Phase::Confirming { .. }) {
            *closed |= nodes;
        }
        nodes
    }

    /// Returns the nodes that list this unconfirmed permit, and do not yet keep later tries out of
    /// their lists.
    pub fn lists_open_to_newcomers(&self) -> NodeSet {
        match self.phase {
            Phase::Confirming { .. } => {
                self.acquire.granted().without(self.delays.read(|it| it.tie.closed))
            }
            _ => NodeSet::default(),
        }
    }

    /// Returns the nodes that have granted the attempt, and in whose wait queues it is not.
    pub fn granted_without_queue(&self) -> NodeSet {
        self.acquire.granted().without(self.delays.read(|it| it.tie.queued))
    }

    /// Returns `true` if `node` has refused an earlier acquire of this attempt.
    pub(super) fn has_retried(&self, node: NodeId) -> bool {
        self.delays.read(|it| it.tie.retried.contains(node))
    }

    /// Returns the retries of the attempt, if it has led a tie.
    pub fn tie_retries(&self) -> Option<Retries> {
        self.delays.get()?.tie.retries
    }

    /// Returns how long the votes took before the attempt began to lead a tie, if it did.
    pub(super) fn round_trip_before_tie(&self) -> Option<Duration> {
        self.tie_retries().map(|it| it.round_trip())
    }

    /// Returns `true` if this lock may have been won against a leader that is still retrying. A
    /// leader recognizes any other winner, but a new permit looks like a request for one.
    pub(super) fn may_have_beaten_leader(&self, now: Time) -> bool {
        let patience = tie::patience(self.node_timeout, self.round_trip(), Duration::MAX);
        self.kind().has_admission_rule() && now.since(self.acquire.started()) < patience * 4
    }

    pub fn is_queued_for_tie(&self) -> bool {
        self.delays.read(|it| !it.tie.queued.is_empty())
    }

    /// Returns and forgets the nodes whose wait queues the attempt has joined.
    pub fn take_tie_queues(&mut self) -> NodeSet {
        self.delays.get_mut().map_or_default(|it| std::mem::take(&mut it.tie.queued))
    }

    /// Returns and forgets the nodes that have granted the attempt after it claimed its turn there.
    /// Its entry in their queues would take the room of a second holder.
    pub fn take_used_tie_queues(&mut self) -> NodeSet {
        let Tie { queued, .. } = &mut self.delays.force().tie;
        let used = match self.phase {
            Phase::Acquiring { .. } => queued.within(self.acquire.granted()),
            _ => NodeSet::default(),
        };
        *queued = queued.without(used);
        used
    }

    /// Returns the key that made `node` refuse the attempt.
    pub fn refused_key(&self, node: NodeId) -> Option<&[u8]> {
        self.keys().nth(self.kind.conflict_index(node))
    }

    /// Records the occupants of the key that made `node` refuse the attempt.
    pub fn record_occupants(&mut self, node: NodeId, occupants: &Occupants) {
        let ids = occupants.ids.iter().copied();
        let can_share = !self.kind().is_exclusive() && occupants.sharing == self.kind().sharing();
        let Tie { rivals, queued, retries, .. } = &mut self.delays.force().tie;
        let has_waiter = occupants.reservation != Reservation::Absent && !queued.contains(node);
        if can_share || occupants.sharing == Sharing::Permits {
            let blocks = if can_share { self.kind.is_filled_by(ids.len()) } else { ids.len() > 0 };
            // Permits that outlast the quick retries count as held.
            let is_held = !occupants.is_tentative || retries.is_some_and(|it| it.are_slow());
            let holders = (blocks && is_held).then(|| RivalId::of_holders(ids));
            rivals.record(node, holders.into_iter(), has_waiter);
        } else {
            rivals.record(node, ids, has_waiter);
        }
    }
}
