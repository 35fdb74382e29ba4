//! The life of one token, from its acquire until no node can hold it.
//!
//! A lease exists for every attempt, whether it succeeds or not. It remembers which nodes its
//! acquire may have reached, and lives until each of them has answered the release. It sends
//! nothing itself: its transitions return the nodes that the engine has to send a command to.
//!
//! ```text
//! Claiming ──▶ Confirming ──▶ Held ◀──▶ Extending
//!     │            │           ├──▶ Lost, Detached
//!     └────────────┴───────────┴──▶ Releasing
//! ```
//!
//! `Confirming` is skipped unless a fencing token or a permit needs a second round. A failed
//! adoption ends as `Lost`, because it must not release the lock. A `Lost` lease can be released.

mod acquire;
mod commands;
mod extend;
mod hold;
mod nodes;
mod repair;
mod round;
mod stray;

use std::time::Duration;

pub use self::{acquire::COUNTER_SUFFIX, extend::Extension, hold::Ownership, nodes::Membership};
use self::{
    acquire::FencingState, extend::Extensions, hold::Hold, nodes::NodeStates, repair::Repairs,
    round::Round, stray::Strays,
};
use crate::{
    redlock::{
        kind::{Conflicts, KindState, LockKind},
        quorum::{Quorum, Verdict},
        request::Request,
        rules::HandoffStreak,
        settings::Settings,
        util::RequestId,
    },
    types::{Time, Token, Ttl, valid_until},
};

/// The engine's record of one token: an attempt in progress, a held lock or a pending release.
#[derive(Debug, Default)]
pub struct Lease {
    phase: Phase,
    kind: KindState,
    /// The key with its prefix, or the encoded list of keys.
    key: Vec<u8>,
    owner: Owner,
    /// The TTL that the latest acquire or extension sets.
    ttl: Ttl,
    node_timeout: Duration,
    /// The end of the lock's validity. Only an extension that a quorum granted moves it forward.
    valid_until: Time,
    nodes: NodeStates,
    strays: Strays,
    /// The votes on the acquire or adoption.
    claim: Round,
    /// The votes on the latest confirmation, extension or release.
    change: Round,
    /// The number of changes started so far. It tells late replies from those to `change`.
    round: u32,
    /// Set while an extension or release waits in the engine's backlog.
    deferred: Option<DeferredSend>,
    fencing: FencingState,
    extensions: Extensions,
    repairs: Repairs,
    hold: Hold,
}

/// The stage that a lease has reached.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Phase {
    /// The lease is collecting votes on its acquire or adoption.
    Claiming {
        request: RequestId,
    },
    /// A quorum has granted the lock, and a second round is confirming its fencing token or permit.
    Confirming {
        request: RequestId,
    },
    Held,
    /// The lock is held, and an extension that would make it valid `until` then is in progress.
    Extending {
        until: Time,
    },
    /// The lock was left to another process. The lease remains until its commands are answered.
    Detached,
    /// The lock must not be relied on, and the lease is about to be freed. A later release
    /// [recovers](Lease::recover) a new lease, which starts in this phase.
    #[default]
    Lost,
    /// The keys are being deleted. `reported` is `true` while a caller waits for the outcome.
    Releasing {
        reported: bool,
    },
}

impl Phase {
    /// Returns `true` if the lock is held, with or without an extension in progress.
    pub fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Extending { .. })
    }

    /// Returns `true` if the lock was released or detached, and only replies are outstanding.
    pub fn is_given_up(self) -> bool {
        matches!(self, Self::Detached | Self::Releasing { .. })
    }
}

/// A lease's token, and how this engine came by it.
#[derive(Debug)]
struct Owner {
    token: Token,
    origin: Origin,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Origin {
    /// This engine generated the token, so the keys carry its label.
    Acquired,
    /// Another process acquired the lock. It knows the token, and any node may have the key.
    Adopted,
    /// A caller supplied the token only to release the lock.
    Recovered,
}

impl Default for Owner {
    fn default() -> Self {
        Self { token: Token::NONE, origin: Origin::Recovered }
    }
}

/// An extension or release that waits for room in the nodes' send windows.
#[derive(Clone, Copy, Debug)]
pub struct DeferredSend {
    /// The time that the nodes will get to reply.
    pub node_timeout: Duration,
    /// When to check again if the nodes have gone silent. `None` if no caller is waiting.
    pub recheck_at: Option<Time>,
}

impl Lease {
    /// Resets the lease for the current attempt of `request`, reusing its buffers.
    ///
    /// `token` is used unless the request adopts a lock. Validity is counted from `now`, which must
    /// be earlier than the first write.
    pub fn begin(
        &mut self,
        now: Time,
        (id, request): (RequestId, &Request),
        token: Token,
        streak: HandoffStreak,
        settings: &Settings,
    ) {
        let (spec, (kind, key), nodes) = (request.spec(), request.target(), settings.names.len());
        self.phase = Phase::Claiming { request: id };
        self.kind.begin(kind, spec.max_holders, request.requested_at(), request.reservation_ttl());
        self.key.clear();
        self.key.extend_from_slice(key);
        self.owner = match spec.token {
            Some(token) => Owner { token, origin: Origin::Adopted },
            None => Owner { token, origin: Origin::Acquired },
        };
        (self.ttl, self.node_timeout) = (spec.ttl, spec.node_timeout);
        self.valid_until = valid_until(now, spec.ttl, settings.drift);
        self.nodes.begin(nodes);
        self.strays = Strays::new(spec.ttl);
        self.claim.begin(nodes, now, request.attempt_deadline(now));
        (self.round, self.deferred) = (0, None);
        self.fencing.begin(request, settings);
        self.extensions.begin();
        self.repairs.reset_backoff();
        self.begin_hold(now, spec.supervision, streak.begin(now));
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn kind(&self) -> LockKind {
        self.kind.kind()
    }

    /// Returns the key with its prefix, or the encoded list of keys.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Iterates over the lock's keys.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.kind().split(&self.key)
    }

    pub fn token(&self) -> &Token {
        &self.owner.token
    }

    /// Returns `true` if another process acquired the lock.
    pub fn is_adopted(&self) -> bool {
        self.owner.origin == Origin::Adopted
    }

    pub fn node_timeout(&self) -> Duration {
        self.node_timeout
    }

    pub fn valid_until(&self) -> Time {
        self.valid_until
    }

    /// Returns the detail codes with which nodes refused the acquire.
    pub fn conflicts(&self) -> &Conflicts {
        self.kind.conflicts()
    }

    pub fn deferred(&self) -> Option<DeferredSend> {
        self.deferred
    }

    /// Marks the next extension or the release as deferred or not. Returns `true` if it was before.
    pub fn set_deferred(&mut self, deferred: Option<DeferredSend>) -> bool {
        std::mem::replace(&mut self.deferred, deferred).is_some()
    }

    /// Returns the votes on the acquire, and those on the latest later round if there was one.
    #[cfg(feature = "internals")]
    pub fn votes(&self, now: Time, settings: &Settings) -> Votes {
        let change = (self.round > 0).then(|| self.change.record(now, 1, &settings.names));
        (self.claim.record(now, 1, &settings.names), change)
    }

    /// Returns the verdict on the round in progress, or `None` if there is none or it is undecided.
    pub fn verdict(&self, quorum: Quorum) -> Option<Verdict> {
        let verdict = match self.phase {
            Phase::Claiming { .. } => self.claim.verdict(quorum),
            Phase::Confirming { .. } => match self.change.verdict(quorum) {
                Verdict::Won => self.admission_verdict(quorum),
                Verdict::Open => Verdict::Open,
                // The remaining grants may still be enough for another confirmation round.
                Verdict::Contended | Verdict::NoQuorum => self.claim.verdict(quorum),
            },
            Phase::Extending { .. } => match self.change.verdict(quorum) {
                Verdict::Won if self.kind().has_admission_rule() => self.admission_verdict(quorum),
                // Denials of earlier extensions count too.
                _ if self.is_denied(quorum) => Verdict::Contended,
                verdict => verdict,
            },
            Phase::Releasing { reported: true } if self.deferred.is_none() => {
                self.change.verdict_on_release(quorum)
            }
            Phase::Held | Phase::Detached | Phase::Lost | Phase::Releasing { .. } => Verdict::Open,
        };
        (verdict != Verdict::Open).then_some(verdict)
    }

    /// Applies the kind's admission rule to a confirmation or extension that a quorum has granted.
    fn admission_verdict(&self, quorum: Quorum) -> Verdict {
        match self.phase {
            _ if quorum.is_met_by(self.kind.admitted(self.change.granted())) => Verdict::Won,
            _ if self.change.is_open() => Verdict::Open,
            // The claim stands, and another round can include the nodes that granted it late.
            Phase::Confirming { .. } if self.has_late_grants() => Verdict::Won,
            _ => Verdict::Contended,
        }
    }

    /// Returns `true` if a quorum of nodes has replied that it does not have the lock.
    pub fn is_denied(&self, quorum: Quorum) -> bool {
        self.nodes.has_quorum(Membership::Denied, quorum)
    }

    /// Returns the time at which the lease needs attention if no reply arrives first.
    pub fn due(&self, quorum: Quorum) -> Option<Time> {
        let earliest =
            |time: Time, other: Option<Time>| other.map_or(time, |other| other.min(time));
        match (self.phase, self.deferred) {
            (Phase::Claiming { .. }, _) => Some(self.claim.deadline()),
            (Phase::Confirming { .. }, _) => {
                Some(earliest(self.change.deadline(), self.reconfirm_at(quorum)))
            }
            (Phase::Held, Some(send)) => Some(earliest(self.valid_until, send.recheck_at)),
            (Phase::Held, None) => {
                let next = self.extensions.next().map(|next| earliest(next, self.repairs.due()));
                Some(earliest(self.valid_until, next))
            }
            (Phase::Releasing { reported: true }, Some(send)) => send.recheck_at,
            (Phase::Extending { .. } | Phase::Releasing { reported: true }, _) => {
                Some(self.change.deadline())
            }
            (Phase::Releasing { reported: false }, _) => self.hold.release_retry_at(),
            (Phase::Detached, _) => Some(self.valid_until),
            (Phase::Lost, _) => None,
        }
    }

    /// Moves the current round's deadline, once, if the driver was not running when it passed.
    ///
    /// An acquire is not prolonged beyond `request_deadline`. Returns `true` if the deadline moved.
    pub fn excuse(&mut self, now: Time, request_deadline: Option<Time>) -> bool {
        let (round, limit) = match self.phase {
            _ if self.deferred.is_some() => return false,
            Phase::Claiming { .. } => (&mut self.claim, request_deadline),
            Phase::Extending { .. } => (&mut self.change, Some(self.valid_until)),
            Phase::Releasing { reported: true } => (&mut self.change, None),
            _ => return false,
        };
        round.excuse(now, self.node_timeout, limit)
    }
}

/// The votes on a lock's acquire, and those on its latest later round if there was one.
#[cfg(feature = "internals")]
pub type Votes = (crate::error::Attempt, Option<crate::error::Attempt>);

/// Entry points for `tests/fencing_model`, which stores its own compact state between steps.
#[cfg(feature = "internals")]
impl Lease {
    /// Creates a fenced lock with an extension in progress, whose acquires have all timed out.
    ///
    /// Each of `nodes` is a membership, and `true` if an acquire or repair may still run there.
    pub fn extending(nodes: &[(Membership, bool)]) -> Self {
        let start = Time::default();
        let mut lease = Self { phase: Phase::Extending { until: start }, ..Self::default() };
        lease.nodes.begin(nodes.len());
        for (state, (membership, is_setting)) in lease.nodes.iter_mut().zip(nodes) {
            *state = nodes::NodeState::new(*membership, *is_setting);
        }
        lease.claim.begin(nodes.len(), start, start);
        lease.change.begin(nodes.len(), start, start);
        lease.claim.expire(lease.nodes.ids().collect());
        lease.fencing = FencingState::with_token();
        lease
    }

    /// Returns the membership of `node`, and `true` if it has voted for the current extension.
    pub fn standing(&self, node: super::util::nodes::NodeId) -> (Membership, bool) {
        (self.nodes[node].membership(), self.change.granted().contains(node))
    }
}
