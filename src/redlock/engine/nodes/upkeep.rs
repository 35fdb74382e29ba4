//! The budget of each node for the reads of watches and for write-backs.
//!
//! One event can concern every lock at once. A node therefore has a window of such commands in
//! flight, and a [`Pace`] for those that can do harm. A lease that has to wait is listed here, and is
//! settled again when its turn comes.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use super::recovery::Recovery;
use crate::{
    redlock::{
        connection::session::Session,
        engine::Engine,
        rules::{Pace, flush::DataLoss},
        util::{LeaseId, NodeId, NodeSet},
    },
    types::Time,
};

/// The kinds of commands that keep a held lock safe, in order of priority.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::redlock::engine) enum Chore {
    WriteBack,
    Read,
    /// A read after a notice that nothing but a deletion should cause.
    Reread,
    /// A read after a failed one.
    Retry,
}

impl Chore {
    const ALL: [Self; 4] = [Self::WriteBack, Self::Read, Self::Reread, Self::Retry];

    fn index(self) -> usize {
        Self::ALL.iter().take_while(|chore| **chore != self).count()
    }
}

/// The postponed work of all nodes.
#[derive(Debug)]
pub(in crate::redlock::engine) struct Upkeep {
    nodes: Vec<NodeUpkeep>,
    /// The nodes that may have postponed work.
    busy: NodeSet,
    /// When work that waits for a time can go on.
    due: Time,
}

#[derive(Debug, Default)]
struct NodeUpkeep {
    lanes: [Lane; Chore::ALL.len()],
    /// The slab slots whose locks have yet to be checked on the node.
    sweep: Range<u32>,
    is_sweep_wanted: bool,
    /// The earliest start of a sweep that no flush calls for.
    rests_until: Time,
    /// Set from a loss of data until its write-backs are done.
    recovery: Option<Recovery>,
    /// The loss whose recovery the next connection must repeat.
    interrupted: Option<DataLoss>,
    /// Until when a write-back is known to evict nothing, and when to ask about that again.
    has_room_until: Time,
    ask_at: Time,
    /// When the node last reported another client's change of a lock.
    changed_at: Time,
}

/// The leases that wait to do one kind of chore. They take turns in the order of their slots.
#[derive(Debug, Default)]
struct Lane {
    pace: Pace,
    waiting: BTreeSet<u32>,
    next: u32,
}

impl Lane {
    fn pop(&mut self) -> Option<u32> {
        let slot = *self.waiting.range(self.next..).next().or_else(|| self.waiting.first())?;
        self.waiting.remove(&slot);
        self.next = slot + 1;
        Some(slot)
    }
}

impl NodeUpkeep {
    fn lane(&mut self, chore: Chore) -> &mut Lane {
        &mut self.lanes[chore.index()]
    }

    fn is_flushed(&self) -> bool {
        self.recovery.as_ref().is_some_and(|recovery| recovery.loss == DataLoss::Flush)
    }

    fn may_evict(&self, now: Time) -> bool {
        !self.is_flushed() && self.has_room_until <= now
    }

    /// Returns when the work that waits for a time can go on. The rest waits for a reply.
    fn due(&self, now: Time) -> Option<Time> {
        let waiting = self.lanes.iter().filter(|lane| !lane.waiting.is_empty());
        let times = waiting
            .map(|lane| lane.pace.opens_at())
            .chain(self.is_sweep_wanted.then_some(self.rests_until))
            .chain(self.recovery.as_ref().map(|recovery| recovery.renew_at));
        times.filter(|at| now < *at).min()
    }

    fn is_idle(&self) -> bool {
        self.lanes.iter().all(|lane| lane.waiting.is_empty())
            && self.sweep.is_empty()
            && !self.is_sweep_wanted
            && self.recovery.is_none()
    }
}

impl Upkeep {
    pub(in crate::redlock::engine) fn new(nodes: usize) -> Self {
        let nodes = (0..nodes).map(|_| NodeUpkeep::default()).collect();
        Self { nodes, busy: NodeSet::default(), due: Time::NEVER }
    }

    #[inline]
    pub(in crate::redlock::engine) fn due(&self) -> Time {
        self.due
    }

    /// Returns `true` if the lease `id` may do `chore` on `node` now. Otherwise the lease is settled
    /// again when it may.
    pub(in crate::redlock::engine) fn admit(
        &mut self,
        now: Time,
        id: LeaseId,
        (node, session): (NodeId, &mut Session),
        chore: Chore,
    ) -> bool {
        let upkeep = &mut self.nodes[node.index()];
        if chore != Chore::WriteBack && upkeep.sweep.contains(&id.slot()) {
            return false;
        }
        let is_risky = chore == Chore::WriteBack && upkeep.may_evict(now);
        let burst = if is_risky { EVICTING_BURST } else { u32::MAX };
        let lane = upkeep.lane(chore);
        if has_room(session, chore) && lane.pace.take(now, session.distance(), burst) {
            session.count_chore();
            return true;
        }
        lane.waiting.insert(id.slot());
        self.busy.insert(node);
        if now < lane.pace.opens_at() {
            self.due = self.due.min(lane.pace.opens_at());
        }
        false
    }

    /// Returns `true` if the lease `id` waits for its turn to write back to `node`.
    pub(in crate::redlock::engine) fn is_write_back_postponed(
        &self,
        id: LeaseId,
        node: NodeId,
    ) -> bool {
        self.nodes[node.index()].lanes[Chore::WriteBack.index()].waiting.contains(&id.slot())
    }

    /// Records that `node` has reported a change of a lock that this client has not made.
    pub(in crate::redlock::engine) fn record_change(&mut self, now: Time, node: NodeId) {
        self.nodes[node.index()].changed_at = now;
    }

    /// Records that `node` has lost a lock, which a write-back may have evicted.
    pub(in crate::redlock::engine) fn record_loss(
        &mut self,
        now: Time,
        node: NodeId,
        session: &mut Session,
    ) {
        let upkeep = &mut self.nodes[node.index()];
        let follows_write_back =
            upkeep.lane(Chore::WriteBack).pace.started_at() < upkeep.changed_at;
        if follows_write_back
            && upkeep.may_evict(now)
            && upkeep.lane(Chore::WriteBack).pace.record_harm(now, EVICTION_GAP_MAX)
        {
            // The locks do not fit, so a pause would not end.
            upkeep.recovery = None;
        }
        self.review_memory(now, node, session);
    }

    /// Asks whether `node` has room for write-backs, unless that is known or was just asked.
    pub(super) fn review_memory(&mut self, now: Time, node: NodeId, session: &mut Session) {
        let upkeep = &mut self.nodes[node.index()];
        if !upkeep.is_flushed() && upkeep.ask_at <= now {
            upkeep.ask_at = now.after(ROOM_VALIDITY / 2);
            session.query_memory(now);
        }
    }

    /// Records whether `node` is so full that a write-back `may_evict` another key.
    pub(super) fn record_memory(&mut self, now: Time, node: NodeId, may_evict: bool) {
        let upkeep = &mut self.nodes[node.index()];
        if may_evict {
            upkeep.has_room_until = now;
        } else {
            upkeep.has_room_until = now.after(ROOM_VALIDITY);
            upkeep.lane(Chore::WriteBack).pace = Pace::default();
        }
    }

    /// Records that a notice of `node` has reported no change. If such notices keep coming, the reads
    /// probably push other keys out of a full tracking table.
    pub(in crate::redlock::engine) fn record_false_alarm(&mut self, now: Time, node: NodeId) {
        if now.since(self.nodes[node.index()].changed_at) < 2 * WASTE_GAP_MAX {
            self.record_rejection(now, node, Chore::Reread);
        }
    }

    /// Records that `node` has rejected a `chore`.
    pub(in crate::redlock::engine) fn record_rejection(
        &mut self,
        now: Time,
        node: NodeId,
        chore: Chore,
    ) {
        self.nodes[node.index()].lane(chore).pace.record_harm(now, WASTE_GAP_MAX);
    }

    /// Records that `node` has rejected a write-back. If it rejects the flush marker too, the
    /// marker's return starts the next ones.
    pub(in crate::redlock::engine) fn record_rejected_write_back(
        &mut self,
        now: Time,
        node: NodeId,
        session: &Session,
    ) {
        self.record_rejection(now, node, Chore::WriteBack);
        if session.flushes.is_rejected() {
            self.nodes[node.index()]
                .lane(Chore::WriteBack)
                .pace
                .close_until(now.after(REJECTED_GAP));
        }
    }

    /// Makes the recovery of `node` wait for the reply to the latest command of its `session`.
    pub(in crate::redlock::engine) fn await_reply(&mut self, node: NodeId, session: &Session) {
        if let Some(recovery) = &mut self.nodes[node.index()].recovery {
            recovery.await_reply(session);
        }
    }

    /// Plans to read every lock on `node`, which may have stopped tracking them.
    pub(in crate::redlock::engine) fn plan_sweep(&mut self, node: NodeId) {
        self.nodes[node.index()].is_sweep_wanted = true;
        self.busy.insert(node);
    }

    /// Starts to check the locks in this number of `slots` on `node`, and keeps it paused meanwhile.
    pub(super) fn begin_recovery(&mut self, now: Time, node: NodeId, slots: usize, loss: DataLoss) {
        let upkeep = &mut self.nodes[node.index()];
        upkeep.sweep = 0..slots.try_into().unwrap_or(u32::MAX);
        upkeep.is_sweep_wanted = false;
        upkeep.recovery = Some(Recovery::new(now, loss));
        upkeep.lane(Chore::WriteBack).pace = Pace::default();
        self.busy.insert(node);
    }

    /// Forgets the work for `node`, whose next connection starts with a sweep.
    pub(super) fn disconnected(&mut self, node: NodeId) {
        let upkeep = &mut self.nodes[node.index()];
        let interrupted = upkeep.recovery.as_ref().map(|recovery| recovery.loss);
        *upkeep = NodeUpkeep { interrupted, ..NodeUpkeep::default() };
    }

    pub(super) fn take_interrupted_recovery(&mut self, node: NodeId) -> Option<DataLoss> {
        self.nodes[node.index()].interrupted.take()
    }
}

impl Engine {
    /// Resumes as much postponed upkeep as the nodes have room for.
    #[inline]
    pub(in crate::redlock::engine) fn resume_upkeep(&mut self, now: Time) {
        if !self.upkeep.busy.is_empty() {
            self.resume_busy_nodes(now);
        }
    }

    #[cold]
    fn resume_busy_nodes(&mut self, now: Time) {
        for node in self.upkeep.busy {
            self.advance_recovery(now, node);
            for chore in Chore::ALL {
                self.resume_lane(now, node, chore);
            }
            self.advance_sweep(now, node);
        }
        self.upkeep.due = Time::NEVER;
        for node in self.upkeep.busy {
            let upkeep = &self.upkeep.nodes[node.index()];
            self.upkeep.due = self.upkeep.due.min(upkeep.due(now).unwrap_or(Time::NEVER));
            if upkeep.is_idle() {
                self.upkeep.busy.remove(node);
            }
        }
    }

    fn resume_lane(&mut self, now: Time, node: NodeId, chore: Chore) {
        while let lane = self.upkeep.nodes[node.index()].lane(chore)
            && lane.pace.opens_at() <= now
            && has_room(&mut self.nodes[node], chore)
            && let Some(slot) = lane.pop()
        {
            if let Some(id) = self.leases.id_at(slot) {
                self.step(now, |engine| {
                    if let Some(lease) = engine.leases.get_mut(id)
                        && chore == Chore::WriteBack
                    {
                        lease.hasten_write_back();
                    }
                });
            }
        }
    }

    fn advance_sweep(&mut self, now: Time, node: NodeId) {
        let upkeep = &mut self.upkeep.nodes[node.index()];
        // Another database can be flushed all the time, and each flush ends all tracking.
        if upkeep.is_sweep_wanted && upkeep.sweep.is_empty() && upkeep.rests_until <= now {
            let locks = self.leases.used().try_into().unwrap_or(u32::MAX);
            upkeep.is_sweep_wanted = false;
            upkeep.sweep = 0..self.leases.slots().try_into().unwrap_or(u32::MAX);
            upkeep.rests_until = now.after(REST_PER_LOCK.saturating_mul(locks).min(REST_MAX));
        }
        while has_room(&mut self.nodes[node], Chore::Read)
            && let Some(slot) = self.upkeep.nodes[node.index()].sweep.next()
        {
            if let Some(id) = self.leases.id_at(slot)
                && self.step(now, |engine| engine.check_on(id, node))
            {
                self.upkeep.await_reply(node, &self.nodes[node]);
                if self.leases.get(id).is_some_and(|lease| lease.restarted().contains(node))
                    && let Some(recovery) = &mut self.upkeep.nodes[node.index()].recovery
                {
                    recovery.await_survivor(id);
                }
            }
        }
    }

    /// Prolongs the pause of the flushed `node` if that is due, or ends its recovery.
    fn advance_recovery(&mut self, now: Time, node: NodeId) {
        let upkeep = &mut self.upkeep.nodes[node.index()];
        let has_write_backs = !upkeep.lane(Chore::WriteBack).waiting.is_empty();
        let Some(recovery) = &mut upkeep.recovery else {
            return;
        };
        let is_sweeping = !upkeep.sweep.is_empty() || !recovery.has_replies(&self.nodes[node]);
        let is_missing = |id| self.leases.get(id).is_some_and(|it| it.awaits_write_back(node));
        if !is_sweeping && !has_write_backs && !recovery.is_blocked(now, is_missing) {
            upkeep.recovery = None;
        } else if recovery.renew_at <= now {
            let renew_at = self.prolong_pause(now, node, is_sweeping);
            if let Some(recovery) = &mut self.upkeep.nodes[node.index()].recovery {
                recovery.renew_at = renew_at;
            }
        }
    }
}

/// Returns `true` if the window of `session` has room for `chore`. Each read can call for a
/// write-back, so those have twice the room.
fn has_room(session: &mut Session, chore: Chore) -> bool {
    if !session.accepts_optional_commands() {
        return false;
    }
    let millis = usize::try_from(session.least_distance().as_millis()).unwrap_or(usize::MAX);
    let window = millis.saturating_mul(WINDOW_PER_MS).clamp(WINDOW.start, WINDOW.end);
    let window = if chore == Chore::WriteBack { 2 * window } else { window };
    session.chores_in_flight() < window
}

/// The bounds on the reads that one node may have in flight. The lower one delays an acquire by about
/// a millisecond. A distant node gets more, to keep it busy.
const WINDOW: Range<usize> = 128..2048;
const WINDOW_PER_MS: usize = 64;

/// The number of write-backs that a full node gets before it has shown whether they evict locks.
const EVICTING_BURST: u32 = 4;

/// The longest gap between write-backs that evict locks. It outlasts the stop time, so the chain of
/// losses ends.
const EVICTION_GAP_MAX: Duration = Duration::from_secs(10);

/// The longest gap between futile commands. It is short, because the cause may pass at any time.
const WASTE_GAP_MAX: Duration = Duration::from_millis(160);

/// The gap between write-backs while the node rejects the flush marker. They could still succeed
/// behind a proxy, whose shard with the marker is the only full one.
const REJECTED_GAP: Duration = Duration::from_secs(5);

/// For how long a reading of a node's memory counts.
const ROOM_VALIDITY: Duration = Duration::from_secs(2);

/// The time between two sweeps that no flush calls for. It keeps their traffic near that of the
/// extensions.
const REST_PER_LOCK: Duration = Duration::from_millis(1);
const REST_MAX: Duration = Duration::from_secs(1);
