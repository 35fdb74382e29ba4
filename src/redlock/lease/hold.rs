//! One holder's tenure of a lease, and the ways it ends: handoff, detachment, loss and release.

use std::time::Duration;

use super::{
    Extensions, Lease, Origin, Owner, Phase, Reporting, nodes::NodeStates, reuse::Retention,
};
use crate::{
    error::{Attempt, NodeError, ReleaseError, Vote},
    redlock::{
        kind::{LockKind, Sharing, Verb},
        quorum::Verdict,
        request::Spec,
        rules::{HandoffStreak, Offering, Supervision},
        settings::Settings,
        util::{NodeId, NodeSet},
    },
    types::{Drift, Time, Token, Ttl, max_lifetime},
};

/// The data that a lock guard keeps so that it can still release its lock after the engine has
/// discarded its own record, as it does when a lock is lost.
#[derive(Clone, Copy, Debug)]
pub struct Ownership<'a> {
    pub kind: LockKind,
    pub resource: &'a [u8],
    pub token: Token,
    pub node_timeout: Duration,
    /// The minimum time for which the lock keeps other clients out, counted from its acquire. An
    /// earlier release does not shorten this time.
    pub min_hold: Option<Ttl>,
}

impl<'a> Ownership<'a> {
    /// Iterates over the names of the resources.
    pub fn resources(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.kind.split(self.resource)
    }

    /// Returns until when the keys must stay on the nodes, if the hold has begun at `since`.
    ///
    /// A lock that is past `valid_until` has no minimum hold, because another client may have it.
    pub fn keep_until(&self, now: Time, since: Time, valid_until: Time) -> Time {
        match self.min_hold {
            Some(min_hold) if now < valid_until => since.after(min_hold.duration()),
            _ => since,
        }
    }
}

/// The timestamps and settings of a lock's current holder, such as when it got the lock. If the
/// lock is handed to a local waiter, the streak and the round trip carry over.
#[derive(Debug, Default)]
pub(super) struct Hold {
    /// When the holder got the lock: the start of the acquire attempt, or the time of the handoff.
    since: Time,
    /// The time until which the lock must keep other clients out. A release before this time makes
    /// the keys expire at this time instead of deleting them.
    keep_until: Time,
    /// Whether the keys stay for work that is still stopping, rather than for a minimum hold.
    is_stopping: bool,
    /// `true` if the engine notifies the holder when the lock is lost.
    is_supervised: bool,
    /// When to start the watch for the current holder, if that has yet to happen.
    pub(super) watch_at: Option<Time>,
    pub(super) streak: HandoffStreak,
    /// `true` from a downgrade until an extension has converted the keys.
    is_downgrading: bool,
    pub(super) retention: Retention,
    /// How long the nodes took to grant the lock.
    round_trip_nanos: u64,
}

impl Hold {
    /// Starts the record of a lock that is requested from the nodes at `now`.
    pub(super) fn begin(&mut self, now: Time) {
        self.streak = HandoffStreak::new(now);
        self.is_downgrading = false;
        self.retention = Retention::default();
    }

    /// Returns the record of a reader that has joined this host's entry at `since`.
    pub(super) fn for_member(&self, since: Time) -> Self {
        Self { since, keep_until: since, retention: Retention::default(), ..*self }
    }

    pub(super) fn extended(&mut self) {
        self.is_downgrading = false;
    }

    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip_nanos = round_trip.as_nanos().try_into().unwrap_or(u64::MAX);
    }
}

impl Lease {
    /// Resets the per-holder state for the request `spec`, which gets the lock at `now`.
    pub(super) fn begin_hold(&mut self, now: Time, spec: &Spec<'_>, drift: Drift) {
        self.hold.retention.begin_hold(spec);
        let (is_supervised, keep_alive) = match spec.supervision {
            Supervision::Engine { keep_alive } => (true, keep_alive),
            Supervision::Holder => (false, None),
        };
        let since = now;
        let keep_until = now;
        self.hold = Hold { since, keep_until, is_supervised, watch_at: None, ..self.hold };
        self.hold.is_stopping = false;
        self.set_schedule(now, keep_alive, drift);
    }

    /// Rebuilds the lease of a lock after the engine has discarded its record, so that the lock can
    /// be released on every node. `owner` supplies what the guard kept, such as the resource and
    /// the lock token.
    pub fn recover(&mut self, now: Time, owner: Ownership<'_>, settings: &Settings) {
        *self = Self::default();
        self.kind.begin(owner.kind, 0, Time::default());
        let mut key = Vec::new();
        owner.kind.write_keys(&mut key, &settings.key_prefix, owner.resource, b"");
        self.set_key(&key);
        self.owner = Owner { token: owner.token, origin: Origin::Recovered };
        self.node_timeout = owner.node_timeout;
        self.hold.begin(now);
        self.nodes = NodeStates::new(settings.names.len());
        self.nodes.set_reached(self.nodes.all());
        self.acquire.begin(self.nodes.all(), now, now);
    }

    /// Returns `true` if the lease was [recovered](Self::recover) in order to be released.
    pub fn is_recovered(&self) -> bool {
        matches!(self.owner.origin, Origin::Recovered)
    }

    /// Restricts the release of a [recovered](Self::recover) lock to `node`.
    pub fn confine_to(&mut self, node: NodeId) {
        self.nodes.set_reached(node.into());
    }

    /// Returns when the lock was requested from the nodes, before any local handoffs.
    pub fn acquired_at(&self) -> Time {
        self.acquire.started()
    }

    /// Returns when the current holder got the lock.
    pub fn held_since(&self) -> Time {
        self.hold.since
    }

    /// Returns `true` if the engine has to notify the holder when the lock is lost.
    pub fn is_supervised(&self) -> bool {
        self.hold.is_supervised
    }

    /// Returns how long the nodes took to grant the lock.
    pub fn round_trip(&self) -> Duration {
        Duration::from_nanos(self.hold.round_trip_nanos)
    }

    /// Returns how long the keys must remain on the nodes if the lock is released at `now`. This is
    /// zero unless the holder requested a minimum hold time that has not yet passed.
    pub fn keep_for(&self, now: Time) -> Duration {
        self.hold.keep_until.since(now)
    }

    /// Returns the end of the minimum hold time, or a time in the past if there is none.
    pub fn keep_until(&self) -> Time {
        self.hold.keep_until
    }

    /// Returns `true` if the release leaves the keys for a job that has finished.
    pub fn has_min_hold(&self, now: Time) -> bool {
        now < self.hold.keep_until && !self.hold.is_stopping
    }

    pub fn set_stopping(&mut self) {
        self.hold.is_stopping = true;
    }

    /// Makes a release before `keep_until` leave the keys on the nodes until then.
    pub fn set_keep_until(&mut self, keep_until: Time) {
        self.hold.keep_until = keep_until;
    }

    /// Turns an exclusive lock on one key into a read lock. The keys on the nodes change only when
    /// the lock is next extended.
    pub fn downgrade(&mut self) {
        self.kind.downgrade();
        self.hold.is_downgrading = true;
    }

    /// Returns those of `nodes` on which `verb` can make room for a waiter.
    #[inline]
    pub fn frees(&self, verb: Verb, nodes: NodeSet) -> NodeSet {
        // A member that leaves makes no room before its host is released.
        let is_release = verb == Verb::Release && !self.awaits_departure();
        match is_release || verb == Verb::Extend && self.hold.is_downgrading {
            true => nodes.without(self.acquire.refused().without(self.nodes.repaired())),
            false => NodeSet::default(),
        }
    }

    /// Returns `true` if `node` has yet to answer a release that makes room on `key`.
    pub fn is_freeing(&self, node: NodeId, key: &[u8]) -> bool {
        let unanswered = self.nodes.release_pending().within(self.nodes.changing());
        self.frees(Verb::Release, unanswered).contains(node) && self.keys().any(|own| own == key)
    }

    /// Returns `true` if a release for `owner` can take a key from this lock, given the right token.
    pub fn is_released_by(&self, owner: Ownership<'_>, key_prefix: &[u8]) -> bool {
        // The release of an exclusive lock does not look into a list of holders.
        let is_listed = self.kind().sharing() != Sharing::None && !self.hold.is_downgrading;
        if is_listed && owner.kind.sharing() == Sharing::None {
            return false;
        }
        let has = |resource| self.keys().any(|key| key.strip_prefix(key_prefix) == Some(resource));
        owner.resources().any(has)
    }

    /// Returns `true` if `owner` names every resource of this lock.
    pub fn is_within(&self, owner: Ownership<'_>, key_prefix: &[u8]) -> bool {
        self.keys().all(|key| owner.resources().any(|it| key.strip_prefix(key_prefix) == Some(it)))
    }

    /// Returns `true` if this lease's release would succeed on the entry that the release of
    /// `other` has found, given the right token.
    pub fn would_find(&self, other: &Self) -> bool {
        // The release of an exclusive lock does not look into a list of holders.
        if self.kind().sharing() == Sharing::None && other.kind().sharing() != Sharing::None {
            return false;
        }
        let is_found = |key: &[u8]| other.keys().any(|it| it == key);
        match (self.kind(), other.kind()) {
            (LockKind::AnySlot, LockKind::AnySlot) => self.key() == other.key(),
            (LockKind::AnySlot, _) => self.keys().any(is_found),
            // A token has only one of the slots.
            (_, LockKind::AnySlot) => self.kind().is_plain() && is_found(self.key()),
            _ => self.keys().all(is_found),
        }
    }

    /// Removes `key` and its fencing counter from a multi-resource lock.
    pub fn remove_key(&mut self, key: &[u8]) {
        let index = self.keys().position(|other| other == key);
        if let Some(index) = index {
            self.set_key(&self.kind().remove_at(&self.key, index));
            let counter_key = self.kind().remove_at(self.counter_key(), index);
            self.fencing.force().set_counter_key(counter_key);
        }
    }

    /// Hands the lock to a local waiter, whose request is `spec`. Returns the votes on the original
    /// acquire, to report to that waiter.
    ///
    /// The keys and the validity stay as they are.
    pub fn hand_off(&mut self, now: Time, spec: &Spec<'_>, settings: &Settings) -> Attempt {
        self.advance_fencing_token();
        self.node_timeout = spec.node_timeout;
        self.hold.streak = self.hold.streak.next();
        self.begin_hold(now, spec, settings.drift);
        // Schedule as if an extension had produced the remaining validity.
        let extended_at = self.valid_until.before(spec.ttl.validity(settings.drift));
        if let Some(schedule) = self.schedule_mut() {
            schedule.extended(extended_at);
        }
        self.original_attempt(now, settings)
    }

    /// Returns `true` if the current holder has got the lock by a handoff.
    pub fn is_handed_off(&self) -> bool {
        self.hold.streak.has_handoffs()
    }

    /// Returns the votes on the acquire, to report to a holder that has made no attempt itself.
    pub fn original_attempt(&self, now: Time, settings: &Settings) -> Attempt {
        Attempt { elapsed: self.round_trip(), ..self.acquire.record(now, 0, &settings.names) }
    }

    /// Detaches a held lock.
    pub fn detach(&mut self) {
        self.phase = Phase::Detached;
    }

    /// Marks the lock as lost. Returns the number of extensions that the holder is still waiting
    /// for, which must now be reported as failed.
    pub fn lose(&mut self, now: Time) -> usize {
        let awaited = self.extensions.read(Extensions::awaited);
        self.phase = Phase::Lost;
        self.valid_until = self.valid_until.min(now);
        self.stop_keep_alive();
        self.extensions.update(|extensions| extensions.min_hold_until = Time::default());
        awaited
    }

    /// Enters [`Phase::Releasing`].
    pub fn give_up(&mut self, reporting: Reporting) {
        self.phase = Phase::Releasing(reporting);
    }

    /// Starts the release, and returns the nodes to send it to: every node that the acquire may
    /// have reached.
    pub fn begin_release(&mut self, now: Time) -> NodeSet {
        self.set_deferred(None);
        let targets = self.nodes.begin_release();
        self.begin_round(now, now.after(self.node_timeout), targets)
    }

    /// Returns the result of a release for the caller that waits for it. `verdict` says whether a
    /// quorum confirmed the release. The lease is kept until the remaining nodes have replied too.
    pub fn end_release(
        &mut self,
        now: Time,
        verdict: Verdict,
        settings: &Settings,
    ) -> Result<(), ReleaseError> {
        self.give_up(Reporting::Unawaited);
        if verdict == Verdict::Won {
            return Ok(());
        }
        let attempt = Box::new(self.change.record(now, 1, &settings.names));
        Err(match attempt.refused() >= attempt.quorum() {
            true => ReleaseError::NotHeld(attempt),
            false => ReleaseError::NoQuorum(attempt),
        })
    }

    /// Returns the nodes whose replies are still awaited after the lease was given up.
    ///
    /// A detached lock waits for the replies to its acquire, repairs and last extension, and for
    /// the withdrawal of its offer, because any of these could still change the key.
    pub fn pending_nodes(&self) -> NodeSet {
        match (self.phase, self.deferred()) {
            (Phase::Detached, _) => {
                let offered = self.offering().map_or_default(Offering::outstanding);
                let acquiring: NodeSet =
                    self.nodes.all().filter(|node| self.awaits_acquire(*node)).collect();
                acquiring | self.nodes.changing() | self.nodes.repairing() | offered
            }
            (_, Some(_)) => self.nodes.reached(),
            (_, None) => self.nodes.release_pending(),
        }
    }

    /// Returns `true` if the lease can be freed: the lock was released or detached, no caller waits
    /// for the result, and no node's reply is awaited.
    #[inline]
    pub fn is_finished(&self) -> bool {
        match self.phase {
            Phase::Releasing(Reporting::Unawaited) => {
                self.nodes.release_pending().is_empty() && !self.awaits_departure()
            }
            Phase::Detached => self.pending_nodes().is_empty(),
            _ => false,
        }
    }

    /// Returns the longest TTL that any command may have set, if that is known.
    pub fn longest_ttl(&self) -> Option<Ttl> {
        self.longest_ttl
    }

    /// Sets a bound on the TTL of a [recovered](Self::recover) lock.
    pub fn set_longest_ttl(&mut self, ttl: Option<Ttl>) {
        self.longest_ttl = ttl;
    }

    /// Returns when the keys will have expired on the nodes that the release does not reach, or
    /// [`Time::NEVER`] if that is unknown.
    pub fn keys_expire_by(&self, drift: Drift) -> Time {
        let is_sent = matches!(self.phase, Phase::Releasing(_)) && self.deferred().is_none();
        match self.longest_ttl {
            Some(ttl) if is_sent => {
                self.change.started().after(max_lifetime(ttl, drift)).max(self.hold.keep_until)
            }
            _ => Time::NEVER,
        }
    }

    /// Returns the nodes that have not yet answered the release, and the time by which they should.
    pub fn unanswered_release(&self) -> (NodeSet, Time) {
        let deadline = self.change.started().after(self.node_timeout);
        (self.nodes.release_pending(), deadline)
    }

    /// Returns `true` if `node` needs a release, because a command that sets the lock's key may
    /// have reached it. Every node needs one if the lock was adopted, or if only its token is
    /// known.
    pub fn has_reached(&self, node: NodeId) -> bool {
        self.nodes.reached().contains(node)
    }

    /// Returns `true` if `node` may have the lock's key. This is ruled out only if the node
    /// answered the acquire with an error and has not been given the key since.
    pub fn may_be_on(&self, node: NodeId) -> bool {
        let was_rejected = match self.acquire.vote(node) {
            // A cluster router reports these errors for a grant that it does not trust.
            Vote::Failed(error) => !matches!(error, NodeError::Io(_) | NodeError::Restarted { .. }),
            _ => false,
        };
        !was_rejected || self.is_adopted() || self.nodes.may_have_key(node)
    }

    /// Records `vote` as the interim answer of `node` to a release that it could not run yet. The
    /// caller then gets its result without waiting for that node. The release stays pending for the
    /// node and is sent again later.
    pub fn release_delayed(&mut self, node: NodeId, vote: Vote) {
        self.change.cast(node, vote);
    }

    /// Counts `node` as having confirmed the release, whatever it will reply.
    pub fn grant_release(&mut self, node: NodeId) {
        self.change.cast(node, Vote::Granted);
    }

    /// Schedules a retry of a release that the ACL of `node` rejected, because an operator may fix
    /// the ACL.
    ///
    /// Servers log each rejection, so the delay grows, up to a limit. Returns `false` if there will
    /// be no retry: the node is not known to have the lock, or the key expires first.
    pub fn retry_release_later(&mut self, now: Time, node: NodeId, drift: Drift) -> bool {
        let started = self.change.started();
        let retry_at = now.after(now.since(started).clamp(RELEASE_RETRY_MIN, RELEASE_RETRY_MAX));
        let retries = self.nodes.holders().contains(node)
            && retry_at < started.after(max_lifetime(self.ttl, drift));
        if retries {
            self.nodes.forbid_release(node);
            self.delays.force().release_retry_at = Some(retry_at);
        }
        retries
    }

    /// Returns the nodes whose rejected release has to be sent again now.
    pub fn take_release_retries(&mut self) -> NodeSet {
        self.delays.force().release_retry_at = None;
        self.nodes.take_forbidden_releases()
    }
}

/// The bounds of the delay before resending a release that an ACL has rejected.
const RELEASE_RETRY_MIN: Duration = Duration::from_secs(1);
const RELEASE_RETRY_MAX: Duration = Duration::from_secs(30);
