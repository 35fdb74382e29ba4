//! Keeps a guard's keys on the nodes until its work has stopped.
//!
//! A lock that has lasted for [`WATCH_DELAY`] is watched. If its key *vanishes* from a node, as in
//! a flush, an eviction or a restart, the lease *writes it back* with a repair. That is only a
//! barrier for other clients. The node's refusal still counts towards the loss of the lock, and the
//! node votes again only as any repaired node does.
//!
//! Readers and permits share one key, and each writes its own entry back. The first also adds
//! short-lived *stand-ins* for the others, whose places would otherwise be free meanwhile.
//!
//! A guard that a quorum has denied needs time to stop. Its lease is [`Phase::Defending`] until
//! that guard is dropped or its last validity ends, and goes on writing back.

use std::time::Duration;

use super::{Lease, Phase};
use crate::{
    redlock::{
        rules::RepairTimer,
        util::{NodeId, NodeSet},
    },
    types::{Drift, Time, Ttl},
};

/// What a lease knows of the nodes that have lost its key, or may have.
#[derive(Debug, Default)]
pub(super) struct Defence {
    /// The nodes from which the key has vanished. One that has it again needs no write-back.
    vanished: NodeSet,
    /// The nodes on which the key was deleted since the latest extension began. They cause no early
    /// extension, which would forget each of an operator's deletions before the next one.
    pub(super) deleted: NodeSet,
    /// The nodes that have restarted or failed over during the hold.
    restarted: NodeSet,
    /// The refusals that have ended the lock. Its release reports them, whatever was written back.
    pub(super) denials: NodeSet,
    /// The number of other holders that the latest read has found beside this one.
    others: u32,
    /// The end of the guard's last validity, if the lock was lost before that.
    until: Time,
    timer: RepairTimer,
}

impl Lease {
    /// Returns `true` if the lease keeps others out for a guard that has been told to stop.
    pub fn is_defending(&self) -> bool {
        self.phase == Phase::Defending
    }

    /// Returns until when the lease keeps others out, unless it is extended or released.
    pub fn excludes_until(&self) -> Time {
        self.valid_until.max(self.defence.read(|it| it.until))
    }

    /// Enters [`Phase::Defending`] until the end of the lost lock's last validity, `until`.
    pub fn defend(&mut self, until: Time, is_denied: bool) {
        self.phase = Phase::Defending;
        self.set_deferred(None);
        let defence = self.defence.force();
        defence.until = until;
        if is_denied {
            defence.denials = self.nodes.refused();
        }
    }

    /// Records that `node` lacks the lock, which it may have had until now.
    pub fn record_vanishing(&mut self, node: NodeId) {
        if self.nodes.holders().contains(node) && self.link.is_none() && self.is_supervised() {
            let defence = self.defence.force();
            defence.vanished.insert(node);
            defence.timer = RepairTimer::default();
        }
        self.deny(node);
    }

    /// Records that a read has not found the lock on `node`, which has granted it.
    pub fn record_deletion(&mut self, node: NodeId) {
        if !self.nodes.interrupted().contains(node) {
            self.defence.force().deleted.insert(node);
        }
        self.record_vanishing(node);
    }

    /// Records that a read has found the lock among the key's `holders`.
    pub fn record_presence(&mut self, holders: u32) {
        if let Some(defence) = self.defence.get_mut_if(holders > 1) {
            defence.others = holders.saturating_sub(1);
        }
    }

    /// Returns the number of other holders whose places a write-back keeps.
    pub(super) fn stand_ins(&self) -> u32 {
        if self.defended().is_empty() { 0 } else { self.defence.read(|it| it.others) }
    }

    /// Records that the server of `node` was restarted or replaced. It may have loaded the key with
    /// an earlier expiry, which only an extension corrects.
    pub fn outlive_restart(&mut self, now: Time, node: NodeId) {
        if !self.phase.excludes_others() || self.is_idle() {
            return;
        }
        self.defence.force().restarted.insert(node);
        if let Some(schedule) = self.schedule_mut() {
            schedule.advance(now);
        }
    }

    /// Returns the nodes that have restarted or failed over during the hold.
    pub fn restarted(&self) -> NodeSet {
        self.defence.read(|it| it.restarted)
    }

    /// Returns the nodes to which the lock must be written back if they lack it.
    #[inline]
    pub fn defended(&self) -> NodeSet {
        match self.phase {
            Phase::Defending => self.nodes.all(),
            Phase::Held | Phase::Extending { .. } => self.defence.read(|it| it.vanished),
            _ => NodeSet::default(),
        }
    }

    /// Returns `true` if the `missing` nodes should be sent the lock now. Repeats back off, because
    /// another client may have taken the key.
    pub fn is_write_back_due(&mut self, now: Time, missing: NodeSet) -> bool {
        let round_trip = self.round_trip();
        let is_in_time = now < self.excludes_until();
        let defence = self.defence.force();
        defence.vanished = defence.vanished.without(self.nodes.holders());
        if missing.is_empty() || !is_in_time {
            defence.timer.cancel();
            return false;
        }
        // A guard that is stopping has little time, and needs its barrier as soon as it can have it.
        if self.phase == Phase::Defending {
            defence.timer.limit_doublings(DOUBLINGS_MAX);
        }
        defence.timer.fire(now, round_trip)
    }

    /// Lets the next write-back go without delay, because a node has connected.
    pub(super) fn hasten_write_back(&mut self) {
        self.defence.update(|defence| defence.timer = RepairTimer::default());
    }

    /// Returns when the watch starts or a write-back is repeated, if either is planned.
    #[inline]
    pub(super) fn next_defence(&self) -> Option<Time> {
        let watch_at = if self.link.is_none() { self.hold.watch_at } else { None };
        Time::earliest(watch_at, self.defence.read(|it| it.timer.due()))
    }

    /// Plans the watch of a guard that has got its lock at `since`.
    pub fn plan_watch(&mut self, since: Time) {
        self.hold.watch_at = self.is_supervised().then(|| since.after(WATCH_DELAY));
    }

    /// Returns `true`, once, if the hold has lasted long enough to be watched.
    pub fn take_due_watch(&mut self, now: Time) -> bool {
        self.link.is_none() && self.hold.watch_at.take_if(|at| *at <= now).is_some()
    }

    /// Returns the TTL for a repair. Unless an extension follows, the key ends with the guard's
    /// validity.
    pub(super) fn repair_ttl(&self, now: Time, drift: Drift) -> Ttl {
        if matches!(self.phase, Phase::Extending { .. }) || self.next_scheduled().is_some() {
            return self.ttl;
        }
        self.ttl.covering(self.excludes_until().since(now), drift)
    }
}

/// How long a lock is held before it is watched. Most holds are shorter, and send no further
/// command.
const WATCH_DELAY: Duration = Duration::from_millis(100);

/// How often the delay between the write-backs of a lost lock doubles. It reaches 64 round trips,
/// which is an eighth of a second on a nearby node.
const DOUBLINGS_MAX: u32 = 6;
