//! The life of one token, from its acquire until no node can hold it.
//!
//! A lease exists for every attempt, whether it succeeds or not. It remembers which nodes its
//! acquire may have reached, and lives until each of them has answered the release. It sends
//! nothing itself: its transitions return the nodes that the engine has to send a command to.
//!
//! ```text
//! Offered ──▶ Acquiring ──▶ Confirming ──▶ Held ◀──▶ Extending
//!    │            │             │           ├──▶ Defending, Lost, Detached
//!    └────────────┴─────────────┴───────────┴──▶ Releasing
//! ```
//!
//! Only a token that the nodes' wait queues may grant starts as `Offered`. `Confirming` is skipped
//! unless a fencing token or a permit needs a confirmation round. A failed adoption ends as `Lost`,
//! because it must not release the lock. A `Defending` or `Lost` lease can be released.

mod acquire;
mod commands;
mod defence;
mod extend;
mod extensions;
mod group;
mod hold;
mod late_entry;
mod nodes;
mod offer;
mod repair;
mod reuse;
mod round;
mod share;
mod shorten;
mod stall;
mod tie;

use std::{mem, time::Duration};

use smallvec::SmallVec;

pub(crate) use self::reuse::{Reuse, ReuseRule};
use self::{
    acquire::FencingState, defence::Defence, extensions::Extensions, hold::Hold,
    late_entry::LateEntry, nodes::NodeStates, offer::Offered, repair::Repairs, round::Round,
    tie::Tie,
};
pub use self::{
    extend::BegunExtension,
    extensions::{Extension, Goal},
    group::{Link, separation_timeout},
    hold::Ownership,
    nodes::Membership,
    offer::Via,
    share::Share,
    tie::TieStep,
};
pub use super::kind::COUNTER_SUFFIX;
use crate::{
    redlock::{
        kind::{KindState, LockKind},
        quorum::{Quorum, Verdict},
        request::Request,
        settings::Settings,
        util::{Lazy, NodeId, NodeSet, RequestId, names},
    },
    types::{Fencing, Time, Token, Ttl, valid_until},
};

/// The engine's record of one attempt to acquire a lock, and of its lock token. The record covers
/// the attempt, then the held lock, and finally the pending release. A lease can also be created
/// only to release a lock.
///
/// The `Lazy` fields stay unallocated for an exclusive lock without fencing or extensions.
#[derive(Debug, Default)]
pub struct Lease {
    phase: Phase,
    kind: KindState,
    /// The lock's Redis key, including the key prefix. For a multi-resource lock, all of its keys
    /// encoded as one list.
    key: SmallVec<u8, 24>,
    /// A short hash of `key`, by which a session keeps the commands for one key in order.
    key_hash: u16,
    owner: Owner,
    /// The TTL that the latest acquire or extension sets.
    ttl: Ttl,
    /// The longest TTL that any command may have set, if that is known.
    longest_ttl: Option<Ttl>,
    node_timeout: Duration,
    /// The end of the lock's validity. Only an extension that a quorum granted moves it forward.
    valid_until: Time,
    nodes: NodeStates,
    /// The nodes' votes on the first command: the acquire or adoption.
    acquire: Round,
    /// The nodes' votes on the latest command after the first: the confirmation round, an extension
    /// or the release.
    change: Round,
    /// The number of rounds started after the first. Each command records this number, so that a
    /// late reply to an earlier round is not mistaken for a vote in the current one.
    round: u32,
    delays: Lazy<Delays>,
    fencing: Lazy<FencingState>,
    extensions: Lazy<Extensions>,
    repairs: Lazy<Repairs>,
    defence: Lazy<Defence>,
    hold: Hold,
    /// Set if the token was offered to the wait queues. Boxed, because few leases need it.
    offered: Option<Box<Offered>>,
    link: Option<Box<Link>>,
}

/// The stage that a lock has reached between the start of its acquire and the end of its release.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Phase {
    /// The token waits in the nodes' queues, and fewer than a quorum have granted it.
    Offered {
        request: RequestId,
    },
    /// The nodes are voting on the acquire or adoption.
    Acquiring {
        request: RequestId,
    },
    /// A quorum has granted the lock. The confirmation round now makes the nodes agree on the
    /// fencing token, or checks that a semaphore does not have too many holders.
    Confirming {
        request: RequestId,
    },
    Held,
    /// The lock is held, and an extension is in progress. If the extension succeeds, the lock's
    /// validity ends at `until` at the latest.
    Extending {
        until: Time,
    },
    /// The lock is lost, but its keys keep others out while its guard stops.
    Defending,
    /// The lock was detached. The lease remains until the nodes have answered its outstanding
    /// commands, or the lock's validity ends.
    Detached,
    /// The lock must not be relied on, and the engine is about to free the lease.
    ///
    /// This is also the first phase of a lease that [`Lease::recover`] creates. That happens if the
    /// holder releases a lost lock after its original lease was freed.
    #[default]
    Lost,
    /// The keys are being deleted.
    Releasing(Reporting),
}

/// Whether a caller waits for the outcome of an extension or release.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reporting {
    Awaited,
    Unawaited,
}

impl Phase {
    /// Returns `true` if the lock is held, with or without an extension in progress.
    pub fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Extending { .. })
    }

    /// Returns `true` if the lock is held, or defended for a guard that is stopping.
    pub fn excludes_others(self) -> bool {
        self.is_held() || self == Self::Defending
    }

    /// Returns `true` if the lock was detached, or if its keys are being deleted after a release or
    /// a failed attempt.
    pub fn is_given_up(self) -> bool {
        matches!(self, Self::Detached | Self::Releasing { .. })
    }
}

/// The lock token of a lease, and how this engine obtained it.
#[derive(Debug)]
struct Owner {
    token: Token,
    origin: Origin,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Origin {
    /// This engine generated the lock token. For an exclusive lock, the engine therefore knows the
    /// exact value in the key: the token plus the engine's configured label.
    Acquired,
    /// This engine adopted the lock. The process that acquired it still knows the lock token, and
    /// any node may have the key.
    Adopted,
    /// A caller supplied the lock token only in order to release the lock.
    Recovered,
    /// The token is that of a group's entry, and no caller ever sees it.
    Host,
}

impl Default for Owner {
    fn default() -> Self {
        Self { token: Token::NONE, origin: Origin::Recovered }
    }
}

/// An extension or release that is postponed until the nodes have fewer unanswered commands.
#[derive(Clone, Copy, Debug)]
pub struct DeferredSend {
    /// How long each node will have to reply once the command is sent.
    pub node_timeout: Duration,
    /// When to check whether the nodes have stopped replying. If they have, the postponed extension
    /// or release is sent anyway. `None` if no caller waits for the outcome.
    pub recheck_at: Option<Time>,
}

/// The commands of a lease that are to be sent later.
#[derive(Debug, Default)]
struct Delays {
    /// Set while an extension or release is postponed because the nodes have too many unanswered
    /// commands.
    deferred: Option<DeferredSend>,
    /// When to resend the releases that an ACL has rejected.
    release_retry_at: Option<Time>,
    /// The nodes that may have released the valid lock, although their replies were lost.
    maybe_released: NodeSet,
    tie: Tie,
    late_entry: LateEntry,
}

impl Lease {
    /// Resets the lease for the current attempt of `request`, reusing its buffers.
    ///
    /// `token` becomes the lock token, unless the request adopts a lock and supplies its own.
    /// Validity is counted from `now`, which must be earlier than the first write to a node.
    pub fn begin(
        &mut self,
        now: Time,
        id: RequestId,
        request: &Request,
        token: Token,
        settings: &Settings,
    ) {
        let spec = request.spec();
        let (kind, key) = request.target();
        self.phase = Phase::Acquiring { request: id };
        self.kind.begin(kind, spec.max_holders, request.requested_at());
        if request.needs_any_key() {
            self.kind.set_slots(request.key(), spec.max_holders);
        }
        self.set_key(key);
        self.owner = match spec.token {
            Some(token) => Owner { token, origin: Origin::Adopted },
            None => Owner { token, origin: Origin::Acquired },
        };
        self.ttl = spec.ttl;
        self.node_timeout = spec.node_timeout;
        self.longest_ttl = Some(spec.ttl);
        self.valid_until = valid_until(now, spec.ttl, settings.drift);
        self.nodes = NodeStates::new(settings.names.len());
        let shared = request.shared_deadline().map(|deadline| deadline.max(now));
        self.acquire.begin(
            self.nodes.all(),
            now,
            shared.unwrap_or_else(|| request.attempt_deadline(now)),
        );
        self.round = 0;
        if let Some(fencing) = self.fencing.get_mut_if(spec.fencing != Fencing::Off) {
            fencing.begin(request, settings);
        }
        self.delays.update(|delays| *delays = Delays::default());
        self.extensions.update(Extensions::reset);
        self.repairs.update(Repairs::reset_backoff);
        self.defence = Lazy::default();
        self.offered = None;
        self.link = None;
        self.hold.begin(now);
        self.begin_hold(now, spec, settings.drift);
        if self.is_adopted() {
            self.allow_late_entry(request.late_entry_repeats());
        }
    }

    fn set_key(&mut self, key: &[u8]) {
        self.key.clear();
        self.key.extend_from_slice_copy(key);
        let [low, high, ..] = names::hash(key).to_le_bytes();
        self.key_hash = u16::from_le_bytes([low, high]);
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn kind(&self) -> LockKind {
        self.kind.kind()
    }

    /// Returns the lock's Redis key, including the key prefix. For a multi-resource lock, returns
    /// all of its keys encoded as one list.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Iterates over the lock's keys.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.kind().split(&self.key)
    }

    /// Returns the kind and key of the requests that could use this permit or slot.
    pub fn pool(&self) -> Option<(LockKind, &[u8])> {
        self.kind.pool(&self.key)
    }

    pub fn token(&self) -> &Token {
        &self.owner.token
    }

    /// Returns `true` if this lease adopts its lock.
    pub fn is_adopted(&self) -> bool {
        self.owner.origin == Origin::Adopted
    }

    /// Returns `true` if a node can grant the token without replying to this lease: from its wait
    /// queue, or to the token's previous owner.
    pub fn may_have_unseen_grants(&self) -> bool {
        self.is_offer() || self.is_adopted()
    }

    /// Returns the TTL of the latest acquire or extension.
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    pub fn node_timeout(&self) -> Duration {
        self.node_timeout
    }

    /// Returns the start of the acquire or adoption, and the deadline for its votes.
    pub fn acquire_period(&self) -> (Time, Time) {
        (self.acquire.started(), self.acquire.deadline())
    }

    pub fn valid_until(&self) -> Time {
        self.valid_until
    }

    /// Returns the nodes whose votes can extend the lock.
    pub fn voters(&self) -> NodeSet {
        self.nodes.with(Membership::Voting)
    }

    pub fn deferred(&self) -> Option<DeferredSend> {
        self.delays.get()?.deferred
    }

    /// Marks the next extension or the release as postponed because the nodes have too many
    /// unanswered commands. `None` clears the mark. Returns `true` if the mark was set before the
    /// call.
    pub fn set_deferred(&mut self, deferred: Option<DeferredSend>) -> bool {
        let delays = self.delays.get_mut_if(deferred.is_some());
        delays.is_some_and(|delays| mem::replace(&mut delays.deferred, deferred).is_some())
    }

    /// Returns the nodes' votes on the acquire. If later commands were sent, such as extensions,
    /// also returns the votes on the latest one.
    #[cfg(feature = "internals")]
    pub fn votes(&self, now: Time, settings: &Settings) -> Votes {
        let change = (self.round > 0).then(|| self.change.record(now, 1, &settings.names));
        (self.acquire.record(now, 1, &settings.names), change)
    }

    /// Returns the outcome of the nodes' vote on the current acquire, extension or release. Returns
    /// `None` if no vote is in progress, if it is still undecided, or for a release that no caller
    /// waits for.
    #[inline]
    pub fn verdict(&self, quorum: Quorum) -> Option<Verdict> {
        let verdict = match self.phase {
            Phase::Acquiring { .. } => self.acquire.verdict(quorum),
            Phase::Confirming { .. } => match self.change.verdict(quorum) {
                Verdict::Won => self.admission_verdict(quorum),
                Verdict::Open => Verdict::Open,
                // The remaining grants may still be enough for another confirmation round.
                Verdict::Contended | Verdict::NoQuorum => self.acquire.verdict(quorum),
            },
            Phase::Extending { .. } => match self.change.verdict(quorum) {
                Verdict::Won if self.kind().has_admission_rule() => self.admission_verdict(quorum),
                // Denials of earlier extensions count too.
                _ if self.is_denied(quorum) => Verdict::Contended,
                // The holder must learn of a loss, whatever the order of the replies.
                _ if quorum.is_met_by(self.nodes.refused() | self.change.pending()) => {
                    Verdict::Open
                }
                verdict => verdict,
            },
            Phase::Releasing(Reporting::Awaited) if self.deferred().is_none() => {
                self.change.verdict_on_release(quorum)
            }
            Phase::Offered { .. }
            | Phase::Held
            | Phase::Defending
            | Phase::Detached
            | Phase::Lost
            | Phase::Releasing(_) => Verdict::Open,
        };
        (verdict != Verdict::Open).then_some(verdict)
    }

    /// Returns `false` if the grant that was just recorded cannot have decided a vote, finished the
    /// lease or moved its timer. The engine then need not settle the lease.
    #[inline]
    pub fn needs_settling_after_grant(&self, quorum: Quorum) -> bool {
        match self.phase {
            Phase::Acquiring { .. } => {
                self.acquire.has_refusal() || self.acquire.verdict(quorum) != Verdict::Open
            }
            Phase::Held => self.may_spread(),
            Phase::Releasing(Reporting::Awaited) => self.change.verdict(quorum) != Verdict::Open,
            Phase::Releasing(Reporting::Unawaited) => self.is_finished(),
            _ => true,
        }
    }

    /// Returns the outcome of a vote in which a quorum has already granted the lock. The vote is on
    /// an extension or on the confirmation round.
    ///
    /// A semaphore permit also needs a quorum of *admitted* nodes: nodes whose replies together
    /// show that the number of holders is within the limit. Other lock kinds admit every granting
    /// node.
    fn admission_verdict(&self, quorum: Quorum) -> Verdict {
        match self.phase {
            _ if quorum.is_met_by(self.kind.admitted(self.change.granted())) => Verdict::Won,
            _ if self.change.is_open() => Verdict::Open,
            // The acquire stands, and another round can include the nodes that granted it late.
            Phase::Confirming { .. } if self.has_late_grants() => Verdict::Won,
            _ => Verdict::Contended,
        }
    }

    /// Returns `true` if a node has refused the acquire, and a quorum of grants would need a node
    /// for which `is_unresponsive` holds.
    pub fn is_stalled(&self, quorum: Quorum, is_unresponsive: impl Fn(NodeId) -> bool) -> bool {
        let may_grant = self.acquire.pending().filter(|node| !is_unresponsive(*node));
        self.acquire.has_refusal()
            && !quorum.is_met_by(self.acquire.granted() | may_grant.collect())
    }

    /// Returns `true` if a quorum of nodes has replied that it does not have the lock. A repaired
    /// node is part of that quorum until it may vote again.
    pub fn is_denied(&self, quorum: Quorum) -> bool {
        quorum.is_met_by(self.nodes.refused())
    }

    /// Returns the time at which the lease's timer must fire, for example to time out a command,
    /// extend the lock or detect its expiry. Returns `None` if no timer is needed.
    #[inline]
    pub fn due(&self, quorum: Quorum) -> Option<Time> {
        let earliest =
            |time: Time, other: Option<Time>| other.map_or(time, |other| other.min(time));
        if let Some(at) = self.repeat_at(quorum) {
            return Some(at);
        }
        match (self.phase, self.deferred()) {
            (Phase::Acquiring { .. }, _) => {
                self.tie_resumes_at(quorum).or_else(|| Some(self.acquire.deadline()))
            }
            (Phase::Confirming { .. }, _) => {
                let repeat_at = self.tie_resumes_at(quorum).or_else(|| self.reconfirm_at(quorum));
                Some(earliest(self.change.deadline(), repeat_at))
            }
            (Phase::Held, Some(send)) => {
                let end = self.notice_at().unwrap_or(self.valid_until);
                Some(earliest(earliest(end, send.recheck_at), self.next_defence()))
            }
            (Phase::Held, None) if self.is_host() && self.has_requested_extension() => {
                Some(self.held_since())
            }
            (Phase::Held, None) => {
                // An earlier holder may have planned a repair that must wait for this one's watch.
                let repair = self.repairs.read(Repairs::due).filter(|_| self.can_spread());
                let next = self.next_scheduled().map(|next| earliest(next, repair));
                let next = self.next_separation().map(|at| earliest(at, next)).or(next);
                let end = self.notice_at().unwrap_or(self.valid_until);
                Some(earliest(earliest(end, next), self.next_defence()))
            }
            (Phase::Defending, _) => Some(earliest(self.excludes_until(), self.next_defence())),
            (Phase::Releasing(Reporting::Awaited), Some(send)) => send.recheck_at,
            (Phase::Extending { .. }, _) => {
                Some(earliest(self.change.deadline(), self.notice_at()))
            }
            (Phase::Releasing(Reporting::Awaited), None) => Some(self.change.deadline()),
            (Phase::Releasing(Reporting::Unawaited), _) => self.delays.get()?.release_retry_at,
            (Phase::Detached, _) => Some(self.valid_until),
            (Phase::Offered { .. } | Phase::Lost, _) => None,
        }
    }

    /// Postpones the deadline for the nodes' replies if this process was stalled when it passed.
    /// Returns `true` if the deadline moved.
    ///
    /// The deadline moves at most once for each acquire, extension or release, and never for the
    /// confirmation round. For an acquire, it does not move beyond `request_deadline`.
    pub fn excuse(&mut self, now: Time, request_deadline: Option<Time>) -> bool {
        let (round, limit) = match self.phase {
            _ if self.deferred().is_some() => return false,
            Phase::Acquiring { .. } => (&mut self.acquire, request_deadline),
            Phase::Extending { .. } => (&mut self.change, Some(self.valid_until)),
            Phase::Releasing(Reporting::Awaited) => (&mut self.change, None),
            _ => return false,
        };
        round.excuse(now, self.node_timeout, limit)
    }
}

/// Two sets of node votes on a lock. The first is for the acquire. The second is for the latest
/// command since then, such as an extension, and is `None` if no such command was sent.
#[cfg(feature = "internals")]
pub type Votes = (crate::error::Attempt, Option<crate::error::Attempt>);

/// Entry points for the model checker in `tests/offline/fencing_model`, which stores its own compact state
/// between steps.
#[cfg(feature = "internals")]
impl Lease {
    /// Creates a lease for the model checker. The lock has a fencing token, and an extension is in
    /// progress. The lease has stopped waiting for replies to the acquire.
    ///
    /// `nodes` has one pair per node: its [`Membership`] and a flag. The flag is `true` if an
    /// acquire or repair may still run on that node and create the key.
    pub fn extending(nodes: &[(Membership, bool)]) -> Self {
        let start = Time::default();
        let mut lease = Self { phase: Phase::Extending { until: start }, ..Self::default() };
        lease.nodes = NodeStates::new(nodes.len());
        let all = lease.nodes.all();
        for (node, (membership, is_setting)) in all.zip(nodes) {
            lease.nodes.set_membership(node.into(), *membership);
            if *is_setting {
                lease.nodes.command_sent(node.into(), super::kind::Verb::Acquire);
            }
        }
        lease.acquire.begin(all, start, start);
        lease.change.begin(all, start, start);
        lease.acquire.expire(all);
        *lease.fencing.force() = FencingState::with_token();
        lease
    }

    /// Returns the [`Membership`] of `node`, and `true` if the node has granted the current
    /// extension.
    pub fn standing(&self, node: NodeId) -> (Membership, bool) {
        (self.nodes.membership(node), self.change.granted().contains(node))
    }
}
