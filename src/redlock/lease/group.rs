//! The leases of a reader group: its host, and those that are linked to the host. See
//! `engine/reuse/groups/mod.rs`.

use std::time::Duration;

use super::{
    Lease, NodeStates, Origin, Owner, Phase, Reporting, Share,
    extensions::{Extension, Extensions, Goal},
    round::Round,
};
use crate::{
    error::{Attempt, Vote},
    redlock::{
        quorum::Quorum,
        request::Spec,
        rules::{KeepAliveParams, Supervision},
        settings::Settings,
        util::{NodeId, NodeSet},
    },
    types::{Drift, Time, Token, Ttl},
};

/// The state of a lease whose commands fall back on a host's entry, because no quorum is known to
/// list its own token.
#[derive(Debug)]
pub struct Link {
    /// The token of the host.
    pub(super) source: Token,
    /// The nodes that have given the lease its own entry.
    pub copied: NodeSet,
    /// `true` while a caller waits for the group to report the result of the lease's release.
    pub awaits_departure: bool,
}

// Hosts.
impl Lease {
    pub fn is_host(&self) -> bool {
        self.owner.origin == Origin::Host
    }

    /// Makes this lease, which the nodes have just granted to the request `spec`, a host.
    pub fn become_host(&mut self, now: Time, spec: &Spec<'_>, drift: Drift) {
        self.owner.origin = Origin::Host;
        // The members ask for the regular extensions. The schedule only spreads the entry.
        if let Supervision::Engine { keep_alive: Some(steps) } = spec.supervision {
            self.set_schedule(now, Some(KeepAliveParams { max_hold: None, ..steps }), drift);
            self.schedule_mut().expect("the schedule was just set").pause();
        }
    }

    /// Returns `true` if the members of the host `old` can move to this one. No writer fits between
    /// the two, and the members lose no validity, minimum hold or node.
    pub fn can_replace(&self, now: Time, old: &Self) -> bool {
        let nodes = self.nodes.holders() | self.nodes.setting();
        now < old.valid_until
            && self.token().is_in_group_of(old.token())
            && old.valid_until <= self.valid_until
            && old.extensions.read(|it| it.min_hold_until) <= self.valid_until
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
    pub fn request_cover(&mut self, node_timeout: Duration) {
        let extensions = self.extensions.force();
        match extensions.queue.front_mut() {
            Some(next) => next.node_timeout = next.node_timeout.max(node_timeout),
            None => extensions.request(Goal::CoverMembers, node_timeout),
        }
    }

    /// Chooses the TTL of the extension that [`request_cover`](Self::request_cover) has queued.
    pub fn choose_ttl(&mut self, ttl: Ttl) {
        self.extensions.force().queue[0].goal = Goal::Ttl(ttl);
    }
}

// Linked leases.
impl Lease {
    pub fn link(&self) -> Option<&Link> {
        self.link.as_deref()
    }

    /// Returns `true` if this is a host, or is linked to one.
    pub fn is_in_group(&self) -> bool {
        self.is_host() || self.link.is_some()
    }

    /// Returns the token whose entry stands for this lease on `node`.
    pub fn entry_on(&self, node: NodeId) -> &Token {
        match self.link() {
            Some(link) if !link.copied.contains(node) => &link.source,
            _ => self.token(),
        }
    }

    /// Iterates over the tokens whose entries stand for this lease on any node.
    pub fn entries(&self) -> impl Iterator<Item = &Token> {
        std::iter::once(self.token()).chain(self.link().map(|link| &link.source))
    }

    /// Resets the lease so that it continues the hold of `share`, linked to `host`.
    pub fn begin_linked(&mut self, now: Time, share: Share, host: &Self) {
        let Share { token, ttl, longest_ttl, node_timeout, valid_until, .. } = share;
        let link =
            Link { source: *host.token(), copied: NodeSet::default(), awaits_departure: false };
        *self = Self {
            phase: Phase::Held,
            owner: Owner { token, origin: Origin::Acquired },
            ttl,
            longest_ttl: Some(longest_ttl),
            node_timeout,
            valid_until,
            nodes: NodeStates::new(host.nodes.all().count()),
            hold: host.hold.for_member(share.held_since),
            link: Some(Box::new(link)),
            ..Self::default()
        };
        *self.extensions.force() = share.extensions;
        self.kind.begin_like(&host.kind);
        self.set_key(host.key());
        self.acquire.begin(self.nodes.all(), share.acquired_at, now);
        self.acquire.copy_votes(&host.acquire);
        // The remaining replies go to the host.
        self.acquire.expire(NodeSet::default());
    }

    /// Prepares the next extension or the release to go to the nodes that list `host`.
    pub fn follow(&mut self, host: &Self) {
        self.nodes.copy_memberships(&host.nodes);
    }

    /// Returns when to repeat a failed separation. A keep-alive extension does that too, and must
    /// not have to wait for it.
    pub(super) fn next_separation(&self) -> Option<Time> {
        self.link()?;
        let at = self.change.started().after(SEPARATION_INTERVAL);
        let end = at.after(separation_timeout(self.node_timeout));
        self.next_scheduled().is_none_or(|next| end < next).then_some(at)
    }

    /// Returns the repeat of a failed separation, if that is due.
    pub(super) fn due_separation(&self, now: Time) -> Option<Extension> {
        (self.next_separation()? <= now).then(|| Extension {
            goal: Goal::Separate,
            node_timeout: separation_timeout(self.node_timeout),
            reporting: Reporting::Unawaited,
        })
    }

    /// Returns the nodes that this lease's separation, if one is queued or running, waits for.
    pub fn unseparated(&self) -> NodeSet {
        match self.phase {
            _ if self.link.is_none() => NodeSet::default(),
            Phase::Extending { .. } => self.change.pending(),
            Phase::Held if self.extensions.read(Extensions::next_goal) == Some(Goal::Separate) => {
                self.nodes.all()
            }
            _ => NodeSet::default(),
        }
    }

    /// See [`Link::awaits_departure`].
    pub fn awaits_departure(&self) -> bool {
        self.link().is_some_and(|link| link.awaits_departure)
    }

    pub fn link_mut(&mut self) -> &mut Link {
        self.link.as_mut().expect("the lease is linked")
    }

    /// Makes this an ordinary reader's lease, because a quorum lists its token.
    pub fn unlink(&mut self) {
        self.link = None;
    }
}

/// Returns for how long a separation waits for the nodes. Its caller has no way to report a
/// failure, so it outlasts a short stall.
pub fn separation_timeout(node_timeout: Duration) -> Duration {
    node_timeout.max(Duration::from_secs(1))
}

/// The shortest time between two attempts of a member to get its own entry.
const SEPARATION_INTERVAL: Duration = Duration::from_millis(100);
