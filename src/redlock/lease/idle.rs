//! A lease between two holders in this process, and what its watch needs to know of it.

use std::time::Duration;

use super::{Lease, acquire::FencingState, hold::least_validity};
use crate::{
    redlock::{quorum::Quorum, request::Spec, util::NodeSet},
    types::{Drift, Time, Ttl},
};

/// The state that decides whether a lease outlasts its holder.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retention {
    /// The latest holder's `lease_cache` setting.
    cache_millis: u32,
    is_forbidden: bool,
    is_idle: bool,
    was_watched: bool,
}

impl Retention {
    pub(super) fn begin_hold(&mut self, spec: &Spec<'_>) {
        let millis = if spec.is_cached() { spec.lease_cache.millis() } else { 0 };
        self.cache_millis = millis.try_into().unwrap_or(u32::MAX);
        self.is_idle = false;
    }
}

impl Lease {
    /// Returns `true` if the last holder has ended and the engine has kept the lock.
    pub fn is_idle(&self) -> bool {
        self.hold.retention.is_idle
    }

    /// Returns `true` if the latest holder has asked for the lease cache.
    pub fn is_cached(&self) -> bool {
        self.hold.retention.cache_millis > 0
    }

    /// Returns `true` if the lease may become or stay idle.
    pub fn may_idle(&self) -> bool {
        self.phase.is_held() && !self.hold.retention.is_forbidden
    }

    pub fn forbid_idling(&mut self) {
        self.hold.retention.is_forbidden = true;
    }

    /// Returns `true` if a watch has ended that may have left empty queues for the release to delete.
    pub fn was_watched(&self) -> bool {
        self.hold.retention.was_watched
    }

    pub fn mark_watched(&mut self) {
        self.hold.retention.was_watched = true;
    }

    /// Returns until when the cache may keep the lease if it is released at `now`. After that, it
    /// could not serve a request like the current holder's.
    pub fn cacheable_until(&self, now: Time, drift: Drift) -> Option<Time> {
        let is_reusable = self.kind().is_plain()
            && self.is_transferable(now)
            && self.deferred().is_none()
            && self.extensions.read(|it| it.awaited(self.phase)) == 0
            && !self.fencing.read(FencingState::is_used_up);
        let least = least_validity(self.ttl.validity(drift), self.schedule().is_some());
        let idle_end = now.after(Duration::from_millis(self.hold.retention.cache_millis.into()));
        Some(idle_end.min(self.valid_until.before(least))).filter(|end| is_reusable && now < *end)
    }

    /// Returns when a lock that passes between local waiters must return to the nodes.
    pub fn local_until(&self) -> Time {
        self.acquired_at().after(self.round_trip() + LOCAL_MAX)
    }

    /// Returns the time after which no watch can allow another handoff.
    pub fn streak_end(&self) -> Time {
        self.hold.streak.latest_end(self.ttl)
    }

    pub fn was_handed_off(&self) -> bool {
        self.hold.streak.has_begun()
    }

    /// Lifts the limit on handoffs until `end`. A time in the past restores it.
    pub fn exempt_until(&mut self, end: Time) {
        self.hold.streak.exempt_until(end);
    }

    /// Ends the current hold and its keep-alive. Returns when the next extension was due.
    pub fn begin_idling(&mut self, now: Time) -> Option<Time> {
        let next_extension = self.next_scheduled();
        self.hold.retention.is_idle = true;
        self.set_schedule(now, None);
        next_extension
    }

    /// Returns the TTL of the latest acquire or extension.
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Returns the nodes that have granted the lock. Any other may be out of memory, and would then
    /// track absent keys for good.
    pub fn watchable(&self) -> NodeSet {
        self.nodes.holders()
    }

    /// Counts the `absent` nodes, on which a read has not found the lock, as refusals if that loses it.
    ///
    /// Otherwise they are left to the next extension. A refusal starts a repair, which would undo an
    /// operator's deletion on each node before it reaches the next.
    pub fn record_absence(&mut self, absent: NodeSet, quorum: Quorum) {
        if quorum.is_met_by(absent | self.nodes.refused()) {
            absent.for_each(|node| self.deny(node));
        }
    }
}

/// How long handoffs may continue while no waiter is seen. Tries and other libraries join no queue,
/// so the lock must still return to the nodes.
const LOCAL_MAX: Duration = Duration::from_millis(50);
