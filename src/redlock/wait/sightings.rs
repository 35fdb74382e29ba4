//! Keeps a waiter from taking a lock whose key has vanished while its holder may still work.
//!
//! A waiter remembers until when it has seen each key held. Before that time, it *rejoins*: its
//! join has no effect if the key is absent. A release by this crate leaves a grant or a reservation
//! in the key, so an absent key was deleted, lost, or released by another library.
//!
//! - If the node has restarted since, the waiter keeps away until the expiry that it has seen. The
//!   holder may be a script that cannot write back. A release record ends that wait.
//! - Otherwise it gives the holder [a moment](write_back_time) to write the key back.

use std::time::Duration;

use smallvec::SmallVec;

use super::{Waiters, Waiting, availability::Status, key_set::KeySet};
use crate::{
    error::NodeError,
    redlock::{
        connection::session::WaitQuery,
        kind::Sharing,
        request::Request,
        rules::write_back_time,
        util::{LeaseId, NodeId, NodeSet, RequestId},
        wire::queue::{Place, State},
    },
    types::Time,
};

/// The holders that one waiter has seen. They are sorted by the index of the key and the node.
#[derive(Debug, Default)]
pub(super) struct Sightings(SmallVec<[((usize, NodeId), Sighting); 3]>);

/// What a waiter has seen of the holders of one key on one node.
#[derive(Clone, Copy, Debug, Default)]
struct Sighting {
    /// The key's latest known expiry.
    expiry: Time,
    doubt: Doubt,
}

/// The reason for which an absent key would not show a free lock.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Doubt {
    #[default]
    None,
    /// The waiter is queued, so a release before `until` would serve it or an earlier waiter.
    Unserved { until: Time },
    /// The node has restarted before the key's expiry.
    Restarted,
}

impl Sighting {
    /// Returns until when an absent key does not show a free lock.
    fn doubted_until(&self) -> Time {
        match self.doubt {
            Doubt::None => Time::default(),
            Doubt::Unserved { until } => until,
            Doubt::Restarted => self.expiry,
        }
    }
}

impl Sightings {
    fn get(&self, key: usize, node: NodeId) -> Sighting {
        self.search(key, node).map(|index| self.0[index].1).unwrap_or_default()
    }

    fn at(&mut self, key: usize, node: NodeId) -> &mut Sighting {
        let index = self.search(key, node).unwrap_or_else(|index| {
            self.0.insert(index, ((key, node), Sighting::default()));
            index
        });
        &mut self.0[index].1
    }

    fn search(&self, key: usize, node: NodeId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&(key, node.index()), |((key, node), _)| (*key, node.index()))
    }

    /// Records the `place` that `node` has reported for the key with the index `key`.
    pub(super) fn record_place(&mut self, now: Time, key: usize, node: NodeId, place: Place) {
        let expiry = place.ttl.map(|ttl| now.after(ttl)).unwrap_or_default();
        let sighting = self.at(key, node);
        *sighting = match place.state {
            State::Held => Sighting { expiry, doubt: Doubt::Unserved { until: expiry } },
            // The place of a waiter for a holder list does not show the list's expiry.
            State::Listed => {
                Sighting { doubt: Doubt::Unserved { until: Time::NEVER }, ..*sighting }
            }
            State::Reserved | State::Turn => Sighting::default(),
        };
    }

    /// Records that the key exists on `node` until `expiry`.
    pub(super) fn record_expiry(&mut self, key: usize, node: NodeId, expiry: Time) {
        let sighting = self.at(key, node);
        sighting.expiry = expiry;
        sighting.doubt = match sighting.doubt {
            Doubt::Unserved { .. } => Doubt::Unserved { until: expiry },
            Doubt::None | Doubt::Restarted => Doubt::None,
        };
    }

    /// Forgets the holder of the key on `node`, which has left.
    pub(super) fn forget(&mut self, key: usize, node: NodeId) {
        *self.at(key, node) = Sighting::default();
    }

    /// Records that the waiter is queued for no other keys than `keys`.
    pub(super) fn confine_to(&mut self, keys: &KeySet) {
        for ((key, _), sighting) in &mut self.0 {
            if sighting.doubt != Doubt::Restarted && !keys.contains(*key) {
                sighting.doubt = Doubt::None;
            }
        }
    }

    /// Returns `true` if an absent key on `node` would not show a free lock.
    pub(super) fn is_doubted(&self, now: Time, key: usize, node: NodeId) -> bool {
        now < self.get(key, node).doubted_until()
    }

    /// Returns the expiry of the key if `node` has restarted before it, and it is still ahead.
    pub(super) fn forgotten_until(&self, now: Time, key: usize, node: NodeId) -> Option<Time> {
        let sighting = self.get(key, node);
        (sighting.doubt == Doubt::Restarted && now < sighting.expiry).then_some(sighting.expiry)
    }

    /// Returns `true` if a restart of `node` keeps the waiter from any key.
    pub(super) fn has_forgotten(&self, now: Time, node: NodeId) -> bool {
        self.0.iter().any(|((key, _), _)| self.forgotten_until(now, *key, node).is_some())
    }
}

impl Waiters {
    /// Returns an error if a restart of `node` has lost a lock that the attempt of request `id`
    /// would take.
    #[inline]
    pub(in crate::redlock) fn forgotten_lock_error(
        &self,
        now: Time,
        id: RequestId,
        request: &Request,
        node: NodeId,
    ) -> Option<NodeError> {
        request.spec().deadline?;
        let sightings = &self.by_request.get(id.slot())?.sightings;
        let slot = request.slots().current();
        let keys = sightings.0.iter().map(|((key, _), _)| *key);
        let keys = keys.filter(|key| slot.is_none_or(|slot| slot == *key));
        let until = keys.filter_map(|key| sightings.forgotten_until(now, key, node)).max()?;
        Some(NodeError::Restarted { stays_away: until.since(now) })
    }

    /// Returns `true` if any waiter has asked the nodes about its keys.
    pub(in crate::redlock) fn has_listeners(&self) -> bool {
        !self.listeners.is_empty()
    }
}

impl Waiting<'_> {
    /// Records that a server of `node` was restarted or replaced.
    pub(crate) fn node_restarted(&mut self, now: Time, node: NodeId) {
        for id in self.all_listeners() {
            for ((_, seen_on), sighting) in &mut self.waiter(id).sightings.0 {
                if *seen_on == node {
                    sighting.doubt = Doubt::Restarted;
                }
            }
        }
        self.node_connected(now, node);
    }

    /// Records that this locker releases the lease `id` on `nodes`. The release may not serve the
    /// queues, because a local waiter's join follows.
    pub(crate) fn released_here(&mut self, id: LeaseId, nodes: NodeSet) {
        let leases = self.leases;
        for key in leases[id].keys() {
            for (request, index) in self.listeners(Some(key)) {
                let sightings = &mut self.waiter(request).sightings;
                nodes.for_each(|node| sightings.forget(index, node));
            }
        }
    }

    /// Records that the key of `query` has vanished from `node`, and returns the node's status.
    pub(super) fn key_vanished(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        is_released: bool,
    ) -> Status {
        let (request, waiter) = self.parts(query.request);
        let spec = request.spec();
        // The waiter knows how many holders a semaphore has, but not how many readers.
        let holders =
            if request.kind().sharing() == Sharing::Permits { spec.max_holders } else { 1 };
        let grace = write_back_time(holders);
        let sighting = waiter.sightings.at(query.key_index.into(), node);
        match &mut sighting.doubt {
            Doubt::Restarted if is_released => *sighting = Sighting::default(),
            Doubt::Unserved { until } => *until = now.after(grace).min(*until),
            Doubt::Restarted | Doubt::None => {}
        }
        Status::Quarantined { until: sighting.doubted_until().min(now.after(REJOIN_INTERVAL)) }
    }
}

/// The interval at which a waiter asks for a vanished key, because no notification reports a
/// write-back or a release record.
const REJOIN_INTERVAL: Duration = Duration::from_secs(1);
