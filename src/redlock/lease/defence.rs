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
//! that guard is dropped or its last validity ends, and goes on writing back. A caller that can see
//! its work *prolongs* that defence for as long as the work runs, even beyond an expiry. The keys that
//! a defending lease has written back are [marked](crate::redlock::kind::lost), so that no client
//! adopts them.
//!
//! An operator must still be able to clear the lock. A forced release leaves a record, which a
//! defending lease reads on each node that has lost its key. If it finds one, the defence ends after
//! the stop time.

use std::{mem, time::Duration};

use super::{Lease, Membership, Phase};
use crate::{
    error::LostReason,
    redlock::{
        quorum::Quorum,
        rules::{RepairTimer, stop_time},
        util::{NodeId, NodeSet},
    },
    types::{Drift, Time, Ttl, valid_until},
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
    denials: NodeSet,
    /// The number of other holders that the latest read has found beside this one.
    others: u16,
    /// The nodes that were repaired before the loss, and have yet to be sent its mark.
    unmarked: NodeSet,
    /// The nodes that have lost the key since they were asked for the record of a forced release.
    unexplained: NodeSet,
    is_forced: bool,
    has_timed_out: bool,
    /// The end of the defence: that of the guard's last validity, unless it is prolonged or forced.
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

    /// Returns `true` if the keys must go on keeping others out after a guard's loss for `reason`.
    /// `is_prolonged` says whether that guard's caller has prolonged its defence.
    pub fn needs_defence(&self, reason: LostReason, is_prolonged: bool) -> bool {
        match reason {
            LostReason::Forced | LostReason::Refused => self.is_supervised(),
            LostReason::Expired => is_prolonged,
            _ => false,
        }
    }

    /// Returns `true` if a caller has prolonged the defence of this held or just lost lock.
    pub fn is_prolonged(&self, now: Time) -> bool {
        now < self.defence.read(|it| it.until)
    }

    /// Enters [`Phase::Defending`] and keeps others out `until` that time.
    pub fn defend(&mut self, until: Time, is_denied: bool) {
        self.phase = Phase::Defending;
        self.set_deferred(None);
        let defence = self.defence.force();
        defence.until = until;
        let keepers = self.nodes.holders() | self.nodes.repairing();
        defence.unmarked = keepers.without(self.nodes.with(Membership::Voting));
        if is_denied {
            defence.denials = self.nodes.refused();
        }
    }

    /// Returns the end of a defence that lasts for another TTL, but not beyond `limit`.
    pub fn prolonged_end(&self, now: Time, limit: Time, drift: Drift) -> Time {
        self.ttl.capped_at(limit.since(now)).map_or_default(|ttl| valid_until(now, ttl, drift))
    }

    /// Makes the defence of this held lock last `until` that time. Its keys are extended when the
    /// defence begins.
    pub fn plan_defence(&mut self, until: Time) {
        let defence = self.defence.force();
        defence.until = defence.until.max(until);
    }

    /// Prolongs the running defence `until` its [`prolonged_end`](Self::prolonged_end). Returns the
    /// nodes whose keys must be extended for that.
    pub fn prolong_defence(&mut self, now: Time, until: Time, drift: Drift) -> NodeSet {
        // Each reader of a group prolongs the same entry, and one command serves them all. The
        // last step up to the limit can be short, and no later call would make up for it.
        let needless = match until < self.prolonged_end(now, Time::NEVER, drift) {
            true => self.ttl.duration().saturating_sub(self.ttl.validity(drift)),
            false => self.ttl.duration() / 6,
        };
        if until.since(self.excludes_until()) <= needless {
            return NodeSet::default();
        }
        self.defence.force().until = until;
        self.begin_defence_round(now)
    }

    /// Starts the extension that makes the keys last as long as the defence, and returns its
    /// targets. They include the nodes with an unanswered write-back, which has the earlier end.
    pub fn begin_defence_round(&mut self, now: Time) -> NodeSet {
        let candidates = self.nodes.holders() | self.nodes.repairing();
        self.begin_round(now, self.excludes_until(), candidates)
    }

    /// Returns `true` if the release must report the lock as gone from `node`, even if it finds a key.
    #[inline]
    pub fn was_lost_on(&self, node: NodeId) -> bool {
        self.defence.read(|it| it.is_forced || (it.denials | it.deleted).contains(node))
    }

    /// Returns the nodes whose key must be repaired again to get the mark of a lost guard.
    pub(super) fn unmarked(&self) -> NodeSet {
        self.defence.read(|it| it.unmarked)
    }

    /// Returns `true` if a node's value may have the mark of a lost guard.
    #[inline]
    pub(super) fn may_be_marked(&self) -> bool {
        self.defence.read(|it| it.until) != Time::default()
    }

    /// Records that a repair was sent to `nodes`, which marks their keys if the guard is lost.
    pub(super) fn mark_sent(&mut self, nodes: NodeSet) {
        self.defence.update(|defence| defence.unmarked = defence.unmarked.without(nodes));
    }

    /// Records that a repair may not have run on `node`.
    pub(super) fn mark_failed(&mut self, node: NodeId) {
        if self.is_defending() && self.nodes.holders().contains(node) {
            self.defence.force().unmarked.insert(node);
        }
    }

    /// Returns `true` if an operator has released the lock by force.
    pub fn is_forced(&self) -> bool {
        self.defence.read(|it| it.is_forced)
    }

    /// Ends the defence of a lock that was released by force, one stop time from `now`.
    pub fn limit_defence(&mut self, now: Time) {
        let until = now.after(stop_time(self.ttl.duration()));
        let defence = self.defence.force();
        defence.is_forced = true;
        defence.until = defence.until.min(until);
    }

    /// Records that the time of the defence is up.
    pub fn time_out_defence(&mut self) {
        self.defence.force().has_timed_out = true;
    }

    /// Returns `true` if the end of the defence has released the lock, rather than its guard.
    pub fn has_defence_timed_out(&self) -> bool {
        self.defence.read(|it| it.has_timed_out)
    }

    /// Removes and returns those of `nodes` that must be asked whether the release was forced.
    pub fn take_unexplained(&mut self, nodes: NodeSet) -> NodeSet {
        if !self.is_defending() || self.is_forced() {
            return NodeSet::default();
        }
        let unexplained = &mut self.defence.force().unexplained;
        mem::replace(unexplained, unexplained.without(nodes)).within(nodes)
    }

    /// Records that `node` lacks the lock, which it may have had until now.
    pub fn record_vanishing(&mut self, node: NodeId) {
        if self.nodes.holders().contains(node) && self.link.is_none() && self.is_supervised() {
            let defence = self.defence.force();
            defence.vanished.insert(node);
            defence.unexplained.insert(node);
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
            defence.others = holders.saturating_sub(1).try_into().unwrap_or(u16::MAX);
        }
    }

    /// Returns the number of other holders whose places a write-back keeps.
    pub(super) fn stand_ins(&self) -> u32 {
        if self.defended().is_empty() { 0 } else { self.defence.read(|it| it.others.into()) }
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
            Phase::Held | Phase::Extending { .. } => self.defence.read(|defence| {
                // The defence is about to begin, and its write-back has the mark.
                let nodes =
                    self.nodes.all().count().try_into().expect("there are at most 16 nodes");
                let is_lost = self.phase == Phase::Held && self.is_denied(Quorum::of(nodes));
                if is_lost { NodeSet::default() } else { defence.vanished }
            }),
            _ => NodeSet::default(),
        }
    }

    /// Returns `true` if `node` has lost the lock, and has yet to accept its write-back.
    pub fn awaits_write_back(&self, node: NodeId) -> bool {
        self.defended().contains(node) && !self.nodes.holders().contains(node)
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

    /// Lets the next write-back go without delay, because a node has connected or has room for it.
    pub fn hasten_write_back(&mut self) {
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
