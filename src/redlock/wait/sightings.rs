//! Keeps a waiter from taking a lock whose key has vanished while its holder may still work.
//!
//! A waiter remembers until when it has seen each key held. Before that time, it *rejoins*: its
//! join has no effect if the key is absent. A release by this crate leaves a grant or a call in the
//! queue. Otherwise an absent key was deleted, lost, or released by another library. The waiter gives
//! the holder a *grace* to write it back. That is [a moment](write_back_time) for any holder, and [as
//! long as this crate's holders need to notice](grace) if their release would have served the queue.
//!
//! There is no grace if the lock keeps changing hands outside the queue, because those clients would
//! then always come first. Another library's value that returns is a new hold, even if it is the same.
//!
//! If the node restarts, the lock is *forgotten*, and the locker's waiters keep away until the
//! expiry that one of them has seen. The holder may be a script that cannot write back. That wait
//! ends if the key returns with that expiry, if the queue is served, or if a release record appears.

use std::{collections::BTreeMap, time::Duration};

use smallvec::SmallVec;

use super::{
    Waiters, Waiting,
    availability::{Status, is_near},
    key_set::KeySet,
};
use crate::{
    error::NodeError,
    redlock::{
        connection::session::WaitQuery,
        request::Request,
        rules::{grace, write_back_time},
        util::{LeaseId, NodeId, NodeSet, RequestId, names},
        wire::{
            occupants::Occupants,
            queue::{Absence, CALL, Place, SHORT_HOLD, State},
        },
    },
    types::Time,
};

/// The holders that one waiter has seen, sorted by the indices of the key and the node.
#[derive(Debug, Default)]
pub(super) struct Sightings(SmallVec<((usize, usize), Sighting), 3>);

/// What a waiter has seen of the holders of one key on one node.
#[derive(Clone, Copy, Debug, Default)]
struct Sighting {
    /// The key's latest known expiry.
    expiry: Time,
    /// Until when an absent key does not show a free lock, because a release would have served this
    /// waiter or an earlier one. It is in the past unless the waiter is queued.
    doubted_until: Time,
    /// The server's time at its latest answer to a join. The waiter's own clock would hide a pause
    /// in which that answer lay unread.
    answered_micros: u64,
    keeper: Keeper,
    /// `true` if a rejoin has found the key absent.
    has_vanished: bool,
    /// `true` if the key has returned since, with a value that no write-back is known to have.
    is_taken_anew: bool,
}

/// Who has a key.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Keeper {
    #[default]
    Unknown,
    /// One holder that came through the queue.
    Queued,
    /// One holder that did not. It `is_ours` if the latest read has found a value of this crate, and
    /// that read `is_current` until the key's expiry changes.
    Outsider { is_ours: bool, is_current: bool },
    /// Readers or permits. The list `ends` as it was read at `read_at`, or never if it is unread.
    List { ends: Time, read_at: Time },
}

/// What a waiter without notifications must read to know the grace for a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Read {
    Holder,
    Expiry,
}

/// The expiry of each forgotten lock, by the hash of its key and the index of the node.
#[derive(Debug, Default)]
pub(super) struct ForgottenLocks(BTreeMap<(u64, usize), Time>);

impl Sightings {
    fn at(&mut self, key: usize, node: NodeId) -> &mut Sighting {
        let name = (key, node.index());
        let index = self.0.binary_search_by_key(&name, |(name, _)| *name).unwrap_or_else(|index| {
            self.0.insert(index, (name, Sighting::default()));
            index
        });
        &mut self.0[index].1
    }

    /// Returns the read that is due for the key with the index `key` on `node`, if that node sends no
    /// notifications.
    pub(super) fn due_read(&mut self, now: Time, key: usize, node: NodeId) -> Option<Read> {
        match self.at(key, node).keeper {
            Keeper::Outsider { is_current: false, .. } => Some(Read::Holder),
            Keeper::List { read_at, .. } if now.since(read_at) >= SHORT_HOLD / 2 => {
                Some(Read::Expiry)
            }
            _ => None,
        }
    }

    /// Records the `occupants` of the key with the index `key` on `node`, or `None` if that node has
    /// denied the read.
    pub(super) fn holder_read(&mut self, key: usize, node: NodeId, occupants: Option<&Occupants>) {
        let sighting = self.at(key, node);
        let is_absent = occupants.is_some_and(|it| it.ids.is_empty());
        if matches!(sighting.keeper, Keeper::Outsider { .. }) && !is_absent {
            let is_ours = occupants.is_some_and(|it| it.is_signed);
            sighting.keeper = Keeper::Outsider { is_ours, is_current: true };
            sighting.is_taken_anew = sighting.has_vanished && !is_ours;
        }
    }

    /// Records that the waiter is queued for no other keys than `keys`.
    pub(super) fn confine_to(&mut self, keys: &KeySet) {
        for ((key, _), sighting) in &mut self.0 {
            if !keys.contains(*key) {
                sighting.doubted_until = Time::default();
            }
        }
    }
}

impl Sighting {
    /// Returns the time that the holders get to write their key back, whose `absence` a node has
    /// reported at its time `micros`.
    fn grace(&self, now: Time, micros: u64, absence: Absence, has_notifications: bool) -> Duration {
        let moment = write_back_time(1);
        let may_be_released = match absence {
            Absence::Unexplained => false,
            // The queue drops a waiter only after it has missed a call.
            Absence::Deserted => {
                Duration::from_micros(micros.saturating_sub(self.answered_micros)) >= CALL
            }
            Absence::Released => true,
        };
        let (holders, ends) = match self.keeper {
            _ if may_be_released => return moment,
            Keeper::Unknown | Keeper::Outsider { is_ours: false, .. } => return moment,
            Keeper::Queued | Keeper::Outsider { .. } => (1, self.expiry),
            // Each holder paces its reads by the number that it has last seen, which may be any.
            Keeper::List { ends, .. } => (u32::MAX, ends),
        };
        grace(holders, has_notifications).min(ends.since(now)).max(moment)
    }
}

impl ForgottenLocks {
    /// Returns the expiry of the lock `key` if `node` has forgotten it, and that is still ahead.
    pub(super) fn expiry(&self, now: Time, key: &[u8], node: NodeId) -> Option<Time> {
        self.0.get(&(names::hash(key), node.index())).copied().filter(|expiry| now < *expiry)
    }

    fn remove(&mut self, key: &[u8], node: NodeId) {
        self.0.remove(&(names::hash(key), node.index()));
    }
}

impl Waiters {
    /// Returns an error if `node` has forgotten a lock on one of the `keys` of an attempt.
    ///
    /// Only a waiter finds a release record, so a try is kept away only beside one.
    #[inline]
    pub(in crate::redlock) fn forgotten_lock_error<'a>(
        &self,
        now: Time,
        request: &Request,
        keys: impl Iterator<Item = &'a [u8]>,
        node: NodeId,
    ) -> Option<NodeError> {
        if self.forgotten.0.is_empty() {
            return None;
        }
        let has_waiter = |key: &&[u8]| {
            let hash = names::hash(key);
            let mut listeners = self.listeners.range((hash, 0, 0)..=(hash, u32::MAX, usize::MAX));
            !request.is_try() || listeners.next().is_some()
        };
        let expiries =
            keys.filter(has_waiter).filter_map(|key| self.forgotten.expiry(now, key, node));
        Some(NodeError::Restarted { stays_away: expiries.max()?.since(now) })
    }

    /// Returns `true` if the release of a lock may concern a waiter's sightings.
    pub(in crate::redlock) fn has_sightings(&self) -> bool {
        !self.listeners.is_empty() || !self.forgotten.0.is_empty()
    }
}

impl Waiting<'_> {
    /// Returns `true` if the key `index` of request `id` may be absent from `node` although it has a
    /// holder.
    pub(super) fn is_absence_doubted(
        &mut self,
        now: Time,
        id: RequestId,
        index: usize,
        node: NodeId,
    ) -> bool {
        let key = key_at(&self.requests[id], index);
        if self.waiters.forgotten.expiry(now, key, node).is_some() {
            return true;
        }
        let sighting = *self.sighting(id, index, node);
        let has_changed_hands = self.waiter(id).holders.has_changed_hands || sighting.is_taken_anew;
        let has_bypassed_queue = matches!(sighting.keeper, Keeper::Outsider { .. });
        now < sighting.doubted_until && !(has_changed_hands && has_bypassed_queue)
    }

    /// Records the `place` that `node` has reported to request `id` for its key `index`.
    pub(super) fn place_seen(
        &mut self,
        now: Time,
        id: RequestId,
        index: usize,
        node: NodeId,
        place: Place,
    ) {
        let expiry = place.ttl.map_or_default(|ttl| now.after(ttl));
        let round_trip = self.waiter(id).history.round_trip;
        let sighting = self.sighting(id, index, node);
        let keeper = match (place.state, sighting.keeper) {
            (State::Listed, list @ Keeper::List { .. }) => list,
            (State::Listed, _) => Keeper::List { ends: Time::NEVER, read_at: Time::default() },
            _ if place.is_managed => Keeper::Queued,
            (_, Keeper::Outsider { is_ours, is_current }) => {
                let is_unchanged = is_near(Some(sighting.expiry), Some(expiry), round_trip);
                Keeper::Outsider { is_ours, is_current: is_current && is_unchanged }
            }
            _ => Keeper::Outsider { is_ours: false, is_current: false },
        };
        let seen = Sighting { keeper, ..*sighting };
        *sighting = match place.state {
            State::Held => Sighting { expiry, doubted_until: expiry, ..seen },
            // The place of a waiter for a holder list does not show the list's expiry.
            State::Listed => Sighting { doubted_until: Time::NEVER, ..seen },
            State::Reserved | State::Turn => Sighting::default(),
        };
        match place.state {
            State::Held => self.clear_forgotten(id, index, node, expiry),
            State::Listed => {}
            State::Reserved | State::Turn => self.clear_forgotten(id, index, node, Time::NEVER),
        }
    }

    /// Records that the key of `query` exists on `node` until `expiry`.
    pub(super) fn expiry_seen(&mut self, now: Time, node: NodeId, query: WaitQuery, expiry: Time) {
        let index = query.key_index.into();
        let sighting = self.sighting(query.request, index, node);
        sighting.expiry = expiry;
        if let Keeper::List { .. } = sighting.keeper {
            sighting.keeper = Keeper::List { ends: expiry, read_at: now };
        }
        if now < sighting.doubted_until {
            sighting.doubted_until = expiry;
        }
        self.clear_forgotten(query.request, index, node, expiry);
    }

    /// Records that a polling waiter has not found the key of `query` on `node`, and returns the
    /// node's status. Such a waiter cannot tell a release from a deletion.
    pub(super) fn absence_seen(&mut self, now: Time, node: NodeId, query: WaitQuery) -> Status {
        *self.sighting(query.request, query.key_index.into(), node) = Sighting::default();
        let key = key_at(&self.requests[query.request], query.key_index.into());
        match self.waiters.forgotten.expiry(now, key, node) {
            Some(until) => Status::Quarantined { until },
            None => Status::Open,
        }
    }

    /// Records that `node` has answered the join for `query` at its time `micros`.
    pub(super) fn answer_seen(&mut self, node: NodeId, query: WaitQuery, micros: u64) {
        self.sighting(query.request, query.key_index.into(), node).answered_micros = micros;
    }

    /// Records that a rejoin has not found the key of `query` on `node` at its time `micros`, and
    /// returns the node's status.
    pub(super) fn key_vanished(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        micros: u64,
        absence: Absence,
    ) -> Status {
        let id = query.request;
        let index = query.key_index.into();
        if absence == Absence::Released {
            self.clear_forgotten(id, index, node, Time::NEVER);
        }
        self.record_change(id);
        self.waiter(id).holders.has_seen_vanishing = true;
        let request = &self.requests[id];
        let forgotten_until = self.waiters.forgotten.expiry(now, key_at(request, index), node);
        let has_notifications = self.sessions[node.index()].sends_notifications();
        let sighting = self.sighting(id, index, node);
        let grace = sighting.grace(now, micros, absence, has_notifications);
        sighting.has_vanished = true;
        sighting.doubted_until = sighting.doubted_until.min(now.after(grace));
        let until = match forgotten_until {
            Some(expiry) => expiry.min(now.after(REJOIN_INTERVAL)),
            None => sighting.doubted_until.min(now.after((grace / CHECKS_PER_GRACE).min(CALL / 2))),
        };
        // No notification ends this wait, and the other nodes' reports may not prompt a check.
        self.refresh_by(id, until);
        Status::Quarantined { until }
    }

    /// Records that a server of `node` was restarted or replaced.
    pub(crate) fn node_restarted(&mut self, now: Time, node: NodeId) {
        self.waiters.forgotten.0.retain(|_, expiry| now < *expiry);
        for (id, index) in self.listeners(None) {
            let Sighting { expiry, .. } = std::mem::take(self.sighting(id, index, node));
            if now < expiry {
                let key = key_at(&self.requests[id], index);
                let known = self.waiters.forgotten.0.entry((names::hash(key), node.index()));
                known.and_modify(|known| *known = expiry.max(*known)).or_insert(expiry);
            }
        }
        self.node_connected(now, node);
    }

    /// Records that this locker releases the lease `id` on `nodes`. The release may not serve the
    /// queues, because a local waiter's join follows.
    ///
    /// An attempt or offer that no node has granted says nothing about the holder. If some have,
    /// the grants of the others may be on their way, so an absent key there is no longer doubted.
    pub(crate) fn released_here(&mut self, id: LeaseId, nodes: NodeSet) {
        let lease = &self.leases[id];
        let granted = if lease.is_recovered() { nodes } else { lease.watchable() };
        if granted.is_empty() {
            return;
        }
        let held = nodes.within(granted);
        for key in lease.keys() {
            for (request, index) in self.listeners(Some(key)) {
                for node in nodes {
                    self.sighting(request, index, node).doubted_until = Time::default();
                }
                held.for_each(|node| *self.sighting(request, index, node) = Sighting::default());
            }
            held.for_each(|node| self.waiters.forgotten.remove(key, node));
        }
    }

    /// Records that request `id` gives back a grant that it cannot use. The holder has left, so an
    /// absent key is no longer doubted.
    pub(crate) fn grant_declined(&mut self, id: RequestId) {
        self.waiter(id).sightings.confine_to(&KeySet::default());
    }

    /// Records that `node` hides no lock on the key `index` of request `id` that ends by `until`. A
    /// key with an earlier expiry may come from an old snapshot.
    fn clear_forgotten(&mut self, id: RequestId, index: usize, node: NodeId, until: Time) {
        if self.waiters.forgotten.0.is_empty() {
            return;
        }
        let until = until.after(self.waiter(id).patience());
        let key = key_at(&self.requests[id], index);
        if self.waiters.forgotten.expiry(until, key, node).is_none() {
            self.waiters.forgotten.remove(key, node);
        }
    }

    fn sighting(&mut self, id: RequestId, index: usize, node: NodeId) -> &mut Sighting {
        self.waiter(id).sightings.at(index, node)
    }
}

fn key_at(request: &Request, index: usize) -> &[u8] {
    request.keys().nth(index).expect("the request has that key")
}

/// How often a waiter checks while it gives a holder time. One that missed a write-back would give
/// no time after a second deletion. It checks at least twice per [`CALL`], so that it misses none.
const CHECKS_PER_GRACE: u32 = 4;

/// The interval at which a waiter asks for a forgotten lock, because no notification reports a
/// write-back or a release record.
const REJOIN_INTERVAL: Duration = Duration::from_secs(1);
