//! Decides whether a lease outlasts its holder.
//!
//! A lease passes to another holder only if no caller has seen its token, and it is as safe as a new
//! acquire by all that the engine knows. [`ReuseRule`] is that rule. The engine applies it to a
//! release, to an idle lease after every change, and to a request that finds an idle lease.

use std::time::Duration;

use super::{Lease, Membership, Phase, acquire::FencingState, extensions::Extensions};
use crate::{
    error::Vote,
    redlock::{
        kind::Sharing,
        quorum::Quorum,
        request::{Request, Spec},
        rules::{JOIN_WINDOW, Supervision, Watch},
        settings::Settings,
        util::{NodeId, NodeSet},
    },
    types::{Fencing, Time},
};

/// The fate of a lease that its holder no longer needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reuse {
    /// The lease passes to the next request, without a command.
    HandOff,
    /// The lease may be idle until this time. It waits for a later request, or for its watch to
    /// lift the limit on handoffs.
    Cache { until: Time },
    /// The lock goes back to the nodes.
    Release,
}

/// A lease, and the engine's knowledge on which its reuse depends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReuseRule<'a> {
    pub(crate) lease: &'a Lease,
    pub(crate) now: Time,
    /// The local request that would get the lease.
    pub(crate) next: Option<&'a Request>,
    /// The nodes that a new acquire could count on: connected, not silent and not quarantined.
    pub(crate) usable: NodeSet,
    /// The nodes that can report a waiter to a watch.
    pub(crate) notifying: NodeSet,
    pub(crate) watch: Option<Watch>,
    /// The nodes on which the watch has not found the lock.
    pub(crate) absent: NodeSet,
    /// The end of the idle time, if the lease is idle.
    pub(crate) idle_until: Option<Time>,
    /// `false` if the cache is full, or leaves this lock to another client's tries.
    pub(crate) fits_cache: bool,
    pub(crate) quorum: Quorum,
    pub(crate) settings: &'a Settings,
}

/// The part of a lease's state that concerns only its reuse.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retention {
    /// The latest holder's `lease_cache` setting.
    cache_millis: u32,
    forbids_reuse: bool,
    forbids_idling: bool,
    is_idle: bool,
    was_watched: bool,
}

impl Retention {
    pub(super) fn begin_hold(&mut self, spec: &Spec<'_>) {
        let millis = match spec.lease_cache {
            Some(idle) if spec.is_cached() => idle.millis(),
            _ => 0,
        };
        self.cache_millis = millis.try_into().unwrap_or(u32::MAX);
        self.is_idle = false;
    }
}

impl ReuseRule<'_> {
    /// Decides the fate of a lease that is idle, or whose holder releases it.
    pub(crate) fn decide(&self) -> Reuse {
        if !self.is_transferable() {
            return Reuse::Release;
        }
        let until = match self.next {
            Some(next) if !self.suits(next) => None,
            Some(_) if self.may_continue_streak() => return Reuse::HandOff,
            Some(_) => self.idle_until.or_else(|| self.awaits_watch_until(self.now)),
            None if !self.lease.is_cached() || !self.fits_cache => None,
            None => self.idle_until.or_else(|| self.cacheable_until()),
        };
        match until.map(|until| until.min(self.lease.hold.streak.latest_end(self.lease.ttl))) {
            Some(until) if self.now < until && self.is_unwanted() => Reuse::Cache { until },
            _ => Reuse::Release,
        }
    }

    /// Returns `true` if the lease is safe to give to another holder.
    fn is_transferable(&self) -> bool {
        // A caller that knows the token could release or adopt the next holder's lock.
        let is_private = !self.lease.is_adopted() && !self.lease.hold.retention.forbids_reuse;
        let is_settled = self.lease.phase.is_held()
            && self.lease.deferred().is_none()
            && !self.lease.has_requested_extension()
            && self.lease.keep_for(self.now).is_zero();
        // A reader's entry would keep a waiting writer out, although the next reader needs no room.
        is_private
            && is_settled
            && self.is_intact()
            && self.lease.kind().sharing() != Sharing::Readers
    }

    /// Returns `true` if a quorum would grant an extension, as far as the engine knows.
    fn is_intact(&self) -> bool {
        self.quorum.is_met_by(self.reliable_voters())
            && !self.lease.extensions.read(Extensions::has_failed)
    }

    /// Returns `true` if the lease, a host, is as good as a new acquire for the reader `next`,
    /// which has the same terms.
    pub(crate) fn admits(&self, next: &Request) -> bool {
        let elapsed = match self.lease.is_offer() {
            true => self.lease.held_since().since(self.lease.acquired_at()),
            false => self.lease.round_trip(),
        };
        let spec = next.spec();
        let granted_at = self.lease.acquired_at().after(elapsed);
        let whole = spec.ttl.validity(self.settings.drift).saturating_sub(elapsed);
        let least = spec.min_validity.max(least_validity(whole, Upkeep::None));
        self.lease.phase.is_held()
            && next.requested_at() <= granted_at.after(JOIN_WINDOW)
            && !next.is_over(self.now)
            && self.lease.valid_until.since(self.now) > least
            && self.is_intact()
            && (self.lease.schedule().is_none() || self.survives_like_new())
    }

    /// Returns the nodes that would grant an extension, as far as the engine knows.
    fn reliable_voters(&self) -> NodeSet {
        let doubtful = self.lease.nodes.interrupted() | self.absent;
        let voters = self.lease.kind.admitted(self.lease.nodes.with(Membership::Voting));
        voters.within(self.usable).without(doubtful)
    }

    /// Returns `true` if the lock, as it is, satisfies the request `next`.
    fn suits(&self, next: &Request) -> bool {
        let spec = next.spec();
        let (upkeep, fits_supervision) = match spec.supervision {
            // An extension in flight passes to a holder that would have sent the same.
            Supervision::Engine { keep_alive: Some(steps) } => {
                let fits_extension = self.lease.phase == Phase::Held || self.lease.ttl == steps.ttl;
                (Upkeep::KeepAlive, fits_extension && self.survives_like_new())
            }
            _ => (Upkeep::None, self.lease.phase == Phase::Held),
        };
        let whole = spec.ttl.validity(self.settings.drift);
        let least = spec.min_validity.max(least_validity(whole, upkeep));
        let fencing = self.lease.fencing.get();
        fits_supervision
            && !next.is_over(self.now)
            && self.lease.kind.serves(spec.kind, spec.max_holders)
            && fencing.map_or(spec.fencing == Fencing::Off, |it| it.can_serve(spec.fencing))
            && (least..=whole).contains(&self.lease.valid_until.since(self.now))
    }

    /// Returns `true` if the lease survives the node failures that a new lock would survive.
    ///
    /// A voter may have hung unnoticed, so every node that would grant a new lock must have a vote.
    /// A lease that is younger than the node timeout is exempt, because a new lock can rest on
    /// grants of that age too.
    fn survives_like_new(&self) -> bool {
        let rejects_locks = |node| matches!(self.lease.acquire.vote(node), Vote::Failed(_));
        self.usable.without(self.reliable_voters()).all(rejects_locks)
            || self.lease.hold.streak.age(self.now) < self.lease.node_timeout
    }

    /// Returns `true` if the limit on handoffs allows another, or the watch lifts that limit.
    fn may_continue_streak(&self) -> bool {
        // A cache cannot wait for the confirmation, because a try must be answered at once.
        let lifts_limit = |watch: Watch| {
            self.lease.is_cached()
                || watch.is_confirmed(self.quorum) && self.now < self.local_until()
        };
        let is_exempt = self.watch.is_some_and(lifts_limit) && self.is_unwanted();
        let streak = self.lease.hold.streak;
        let limit = self.settings.max_handoffs;
        self.now <= streak.latest_end(self.lease.ttl)
            && (is_exempt || streak.is_within_limit(self.now, limit, self.lease.round_trip()))
    }

    /// Returns `true` if no other client is known to want the lock, and a watch would reveal one.
    fn is_unwanted(&self) -> bool {
        let nodes = self.lease.watchable().within(self.notifying).without(self.absent);
        let is_quiet = match self.watch {
            Some(mut watch) => {
                watch.confine_to(nodes);
                watch.is_quiet(self.quorum)
            }
            None => self.quorum.is_met_by(nodes),
        };
        let is_enabled = self.settings.wait_queue && self.settings.max_handoffs > 0;
        // A local waiter for a permit or a slot is in the nodes' queues itself.
        let waits_locally = self.next.is_none_or(|next| next.kind().is_exclusive());
        is_quiet && is_enabled && waits_locally && !self.lease.hold.retention.forbids_idling
    }

    /// Returns until when a lease at the limit on handoffs may wait for its watch's first replies.
    fn awaits_watch_until(&self, now: Time) -> Option<Time> {
        // Wait only if another streak of this length fits before `local_until`. A new acquire costs
        // a round trip too, and allows such a streak.
        let is_worthwhile = now.after(now.since(self.lease.acquired_at())) < self.local_until();
        is_worthwhile.then(|| self.local_until().min(now.after(self.lease.node_timeout)))
    }

    /// Returns until when the cache may keep a lease that is released now. After that, it could not
    /// serve a request like the current holder's.
    fn cacheable_until(&self) -> Option<Time> {
        let whole = self.lease.ttl.validity(self.settings.drift);
        let upkeep = if self.lease.schedule().is_some() { Upkeep::KeepAlive } else { Upkeep::None };
        let least = least_validity(whole, upkeep);
        let idle = Duration::from_millis(self.lease.hold.retention.cache_millis.into());
        let has_token = !self.lease.fencing.read(FencingState::is_used_up);
        has_token.then(|| self.now.after(idle).min(self.lease.valid_until.before(least)))
    }

    /// Returns when a lock that passes between local waiters must return to the nodes.
    fn local_until(&self) -> Time {
        self.lease.acquired_at().after(self.lease.round_trip() + LOCAL_MAX)
    }
}

// The state that the rule reads.
impl Lease {
    /// Returns `true` if the last holder has ended and the engine has kept the lock.
    pub fn is_idle(&self) -> bool {
        self.hold.retention.is_idle
    }

    /// Returns `true` if the latest holder has asked for the lease cache.
    pub fn is_cached(&self) -> bool {
        self.hold.retention.cache_millis > 0
    }

    /// Makes the latest holder the last one.
    pub fn forbid_reuse(&mut self) {
        self.hold.retention.forbids_reuse = true;
    }

    /// Restricts the lease to the limited handoffs between waiters.
    pub fn forbid_idling(&mut self) {
        self.hold.retention.forbids_idling = true;
    }

    /// Records that the server of `node` may have been restarted or replaced.
    pub fn record_interruption(&mut self, node: NodeId) {
        self.nodes.interrupt(node);
    }

    /// Ends the current hold and its regular extensions. Returns when the next one was due.
    pub fn begin_idling(&mut self) -> Option<Time> {
        let next_extension = self.next_scheduled();
        self.hold.retention.is_idle = true;
        self.hold.watch_at = None;
        self.schedule_mut()?.pause();
        next_extension
    }

    /// Returns `true` if a watch has ended that may have left empty queues for the release to delete.
    pub fn was_watched(&self) -> bool {
        self.hold.retention.was_watched
    }

    pub fn mark_watched(&mut self) {
        self.hold.retention.was_watched = true;
    }

    /// Returns the nodes that have granted the lock. Any other may be out of memory, and would then
    /// track absent keys for good.
    pub fn watchable(&self) -> NodeSet {
        self.nodes.holders()
    }

    /// Returns `true` if `node` has yet to answer the latest extension, a repair or the release.
    pub fn is_changing(&self, node: NodeId) -> bool {
        (self.nodes.changing() | self.nodes.repairing()).contains(node)
    }

    /// Counts the `absent` nodes, on which a read has not found an idle lease, as refusals if that
    /// loses it. It has no guard for which to write a key back.
    pub fn record_absence(&mut self, absent: NodeSet, quorum: Quorum) {
        if quorum.is_met_by(absent | self.nodes.refused()) {
            absent.for_each(|node| self.deny(node));
        }
    }
}

/// Returns the least validity with which a lock is handed to a request that a new acquire would
/// give the validity `whole`.
fn least_validity(whole: Duration, upkeep: Upkeep) -> Duration {
    match upkeep {
        Upkeep::KeepAlive => whole / 2,
        Upkeep::None => whole - whole / 8,
    }
}

/// The extensions on which the next holder can rely.
#[derive(Clone, Copy)]
enum Upkeep {
    KeepAlive,
    None,
}

/// How long handoffs may continue while no waiter is seen. Tries and other libraries join no queue,
/// so the lock must still return to the nodes.
const LOCAL_MAX: Duration = Duration::from_millis(50);
