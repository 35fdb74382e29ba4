//! The leases of a *group*: local readers that share one entry on the nodes.
//!
//! The *host* is an ordinary reader's lease without a guard. Each *member* is a guard's lease with
//! its own token, validity and extensions, but without an entry. A member is never valid for longer
//! than its host, which `tests/offline/group_model.rs` checks. All tokens of a group begin with the
//! same digits, by which an operator can follow it across moves.
//!
//! - **Extension.** A member's extension takes its votes from the host's next one, which uses the
//!   longest TTL of any member.
//! - **Move.** A later reader acquires a new host, and the group moves to it. A waiting writer
//!   blocks that acquire, so the group drains.
//! - **Separation.** When a caller reads a member's token, an extension copies the host's entry
//!   for that token. The member leaves the group when a quorum has done so, and tries again until
//!   then. The copy never shortens an entry, which another process may have adopted.
//! - **Departure.** A member's awaited release checks the host's entry; see `engine/departures.rs`.

use std::time::Duration;

use super::{DeferredSend, Lease, Origin, Phase, round::Round};
use crate::{
    error::{Attempt, Vote},
    redlock::{
        quorum::Quorum,
        request::Spec,
        rules::{KeepAliveParams, Supervision},
        settings::Settings,
        util::{NodeId, NodeSet},
    },
    types::{Time, Token, Ttl},
};

// Hosts.
impl Lease {
    pub fn is_host(&self) -> bool {
        self.owner.origin == Origin::Host
    }

    /// Makes this lease, which the nodes have just granted to the request `spec`, a host.
    pub fn become_host(&mut self, now: Time, spec: &Spec<'_>) {
        self.owner.origin = Origin::Host;
        // The members ask for the regular extensions. The schedule only spreads the entry.
        if let Supervision::Engine { keep_alive: Some(steps) } = spec.supervision {
            self.set_schedule(now, Some(KeepAliveParams { max_hold: None, ..steps }));
            self.schedule_mut().into_iter().for_each(|schedule| schedule.pause());
        }
    }

    /// Returns `true` if the members of the host `old` can move to this one. No writer fits between
    /// the two, and the members lose neither validity nor a node.
    pub fn can_replace(&self, now: Time, old: &Self) -> bool {
        let nodes = self.nodes.holders() | self.nodes.setting();
        now < old.valid_until
            && self.token().is_in_group_of(old.token())
            && old.valid_until <= self.valid_until
            && old.nodes.holders().without(old.nodes.interrupted() | nodes).is_empty()
    }

    /// Returns the nodes' refusals of this host, if they are a quorum.
    pub fn denial(&self, now: Time, quorum: Quorum, settings: &Settings) -> Option<Attempt> {
        let mut round = Round::default();
        round.begin(self.nodes.all(), now, now);
        self.nodes.refused().for_each(|node| round.cast(node, Vote::Refused));
        self.is_denied(quorum).then(|| round.record(now, 1, &settings.names))
    }

    /// Makes sure that an extension of this host will begin, with at least `node_timeout`.
    pub fn request_open_extension(&mut self, node_timeout: Duration) {
        let queue = &mut self.extensions.force().queue;
        let longest = queue.pop_front().map_or(node_timeout, |(_, other)| other.max(node_timeout));
        queue.push_back((Ttl::NONE, longest));
    }

    /// Returns `true` if the TTL of the next requested extension has yet to be chosen.
    pub fn has_open_extension(&self) -> bool {
        self.extensions.read(|it| it.queue.front().is_some_and(|(ttl, _)| *ttl == Ttl::NONE))
    }

    /// Chooses the TTL of the next requested extension.
    pub fn choose_ttl(&mut self, ttl: Ttl) {
        self.extensions.force().queue.front_mut().into_iter().for_each(|next| next.0 = ttl);
    }
}

// Members.
impl Lease {
    pub fn is_member(&self) -> bool {
        self.owner.origin == Origin::Member
    }

    /// Makes this lease, which has just begun for the request `spec`, a member of `host`. Returns
    /// the votes on the host's acquire.
    pub fn become_member(
        &mut self,
        now: Time,
        host: &Self,
        spec: &Spec<'_>,
        settings: &Settings,
    ) -> Attempt {
        (self.phase, self.owner.origin) = (Phase::Held, Origin::Member);
        self.valid_until = self.valid_until.min(host.valid_until);
        self.hold.set_round_trip(host.round_trip());
        self.claim.reschedule(host.acquired_at(), now);
        self.claim.copy_votes(&host.claim);
        let attempt = self.take_over(now, spec, settings);
        // The remaining replies go to the host.
        self.claim.expire(NodeSet::default());
        attempt
    }

    /// Makes the extension that has just begun wait for the host's votes.
    pub fn await_host(&mut self, now: Time) {
        self.change.begin(self.nodes.all(), now, self.valid_until);
    }

    /// Takes the votes on the extension that `host` has ended. Returns the validity that they
    /// support, or `None` if this member is not being extended.
    pub fn take_votes(&mut self, host: &Self, is_denied: bool) -> Option<Time> {
        let Phase::Extending { until } = self.phase else {
            return None;
        };
        self.change.copy_votes(&host.change);
        if is_denied {
            host.nodes.refused().for_each(|node| self.deny(node));
        }
        Some(until.min(host.valid_until))
    }

    /// Returns the token of the host, if this member's commands refer to its entry.
    pub fn source(&self) -> Option<Token> {
        self.extensions.get()?.source
    }

    /// Makes the next extension or the release fall back on the entry of `host`.
    pub fn refer_to(&mut self, host: &Self) {
        self.extensions.force().source = Some(*host.token());
        self.nodes.copy_memberships(&host.nodes);
    }

    /// Returns for how long a separation waits for the nodes. Its caller has no way to report a
    /// failure, so it outlasts a short stall.
    pub fn separation_timeout(&self) -> Duration {
        self.node_timeout.max(Duration::from_secs(1))
    }

    /// Returns when to repeat a failed separation. A keep-alive extension does that too, and must
    /// not have to wait for it.
    pub(super) fn next_separation(&self) -> Option<Time> {
        let at = self.source().map(|_| self.change.started().after(SEPARATION_INTERVAL))?;
        self.next_scheduled()
            .is_none_or(|next| at.after(self.separation_timeout()) < next)
            .then_some(at)
    }

    pub(super) fn retries_separation(&self, now: Time) -> bool {
        self.next_separation().is_some_and(|at| at <= now)
            && self.next_scheduled().is_none_or(|next| now < next)
    }

    /// Returns `true` if this is a member that `node` has not given an entry of its own.
    pub fn shares_entry_on(&self, node: NodeId) -> bool {
        self.is_member() && !self.extensions.read(|it| it.copied.contains(node))
    }

    /// Postpones this member's separation until `at`. If that is `None`, it waits for its next
    /// keep-alive extension, if any.
    pub fn postpone_separation(&mut self, at: Option<Time>) {
        let recheck_at = at.or_else(|| self.next_scheduled());
        self.set_deferred(Some(DeferredSend { node_timeout: self.node_timeout, recheck_at }));
    }

    /// Returns `true` if the current extension only gives this member its own entry.
    pub fn only_separates(&self) -> bool {
        self.extensions.read(|it| it.keeps_expiry)
    }

    /// Returns the nodes that this member's separation, if one is queued or running, waits for.
    pub fn unseparated(&self) -> NodeSet {
        match self.phase {
            _ if !self.is_member() || !self.phase.is_held() => NodeSet::default(),
            Phase::Extending { .. } if self.source().is_some() => self.change.pending(),
            _ if self.has_open_extension() => self.nodes.all(),
            _ => NodeSet::default(),
        }
    }

    /// Keeps this released member's lease until its result has been reported.
    pub fn set_awaits_departure(&mut self, awaits: bool) {
        self.hold.awaits_departure = awaits;
    }

    /// Returns `true` if this is a member whose awaited release has yet to be sent.
    pub fn has_unsent_check(&self) -> bool {
        self.hold.awaits_departure && self.deferred().is_some()
    }

    /// Stops the keep-alive of this member, which is to be detached after its separation.
    pub fn postpone_detach(&mut self, now: Time) {
        self.set_schedule(now, None);
        self.extensions.force().detaches = true;
    }

    pub fn awaits_detach(&self) -> bool {
        self.extensions.read(|it| it.detaches)
    }

    /// Makes this member an ordinary reader, because a quorum lists its token.
    pub fn end_separation(&mut self) {
        (self.owner.origin, self.extensions.force().source) = (Origin::Acquired, None);
    }
}

/// The shortest time between two attempts of a member to get its own entry.
const SEPARATION_INTERVAL: Duration = Duration::from_millis(100);
