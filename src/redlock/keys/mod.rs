//! What this locker holds and wants, by key.
//!
//! A key has a [`LocalQueue`] while a request waits for it, and for a second after contention.
//! A lock that is only held needs none, because a locker may hold very many.

mod local_queue;
mod release;

use std::{
    collections::{HashMap, VecDeque},
    hash::BuildHasher,
};

use foldhash::{SharedSeed, fast::SeedableRandomState};
use smallvec::SmallVec;

pub(super) use self::{
    local_queue::{FutileWait, LocalQueue, Position, Seniority, SharingClass},
    release::Release,
};
use crate::{
    redlock::{
        kind::LockKind,
        lease::Lease,
        util::{LeaseId, LeaseTag, Slab},
    },
    types::Time,
};

/// The queues and the exclusive locks of one locker.
#[derive(Debug)]
pub(super) struct Keys {
    /// The same bytes can be one key, a list of keys that are all needed, or a list of which any one
    /// is enough. Each meaning has its own table.
    tables: [SeededMap<Vec<u8>, Box<LocalQueue>>; 3],
    /// The supervised exclusive locks, whose end the engine always notices, by the hash of each
    /// lease's key. If two hashes collide, the waiters for the older lock ask the nodes instead.
    holders: SeededMap<u64, LeaseId>,
    spare_buffers: Spares<Vec<u8>>,
    spare_queues: Spares<Box<LocalQueue>>,
    /// The queues that were kept only for what they remember, each with the time to remove it.
    lingering: VecDeque<(Time, LockKind, Box<[u8]>)>,
}

impl Keys {
    /// Creates an empty table. `seed` keeps others from choosing names that collide.
    pub(super) fn new(seed: u64) -> Self {
        let tables = [(); 3].map(|()| seeded_map(seed));
        let (spare_buffers, spare_queues) = Default::default();
        let holders = seeded_map(seed);
        Self { tables, holders, spare_buffers, spare_queues, lingering: VecDeque::new() }
    }

    /// Returns the ID of the lease that is recorded as the holder of `key`.
    pub(super) fn holder(
        &self,
        leases: &Slab<Lease, LeaseTag>,
        kind: LockKind,
        key: &[u8],
    ) -> Option<LeaseId> {
        let id = *self.holders.get(&self.hash(kind, key))?;
        (leases.get(id)?.key() == key).then_some(id)
    }

    /// Returns the recorded holders of the lock that `lease` is for, or of one of its keys.
    pub(super) fn holders_of(
        &self,
        leases: &Slab<Lease, LeaseTag>,
        lease: &Lease,
    ) -> SmallVec<LeaseId, 1> {
        let mut found = SmallVec::new();
        if !self.holders.is_empty() {
            found.extend(self.holder(leases, lease.kind(), lease.key()));
            if lease.kind().has_many_keys() {
                let holder = |key| self.holder(leases, LockKind::Exclusive, key);
                found.extend(lease.keys().filter_map(holder));
            }
        }
        found
    }

    /// Records `lease`, which has the ID `id`, as the holder of its key.
    pub(super) fn add_holder(&mut self, id: LeaseId, lease: &Lease) {
        self.holders.insert(self.hash(lease.kind(), lease.key()), id);
    }

    /// Forgets the holder of the key of `lease` and returns `true`, if that holder is `id`.
    pub(super) fn remove_holder(&mut self, id: LeaseId, lease: &Lease) -> bool {
        let hash = self.hash(lease.kind(), lease.key());
        self.holders.get(&hash) == Some(&id) && self.holders.remove(&hash).is_some()
    }

    fn hash(&self, kind: LockKind, key: &[u8]) -> u64 {
        self.holders.hasher().hash_one(key) ^ u64::try_from(table_of(kind)).unwrap_or(0)
    }

    pub(super) fn get(&self, kind: LockKind, key: &[u8]) -> Option<&LocalQueue> {
        self.tables[table_of(kind)].get(key).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, kind: LockKind, key: &[u8]) -> Option<&mut LocalQueue> {
        self.tables[table_of(kind)].get_mut(key).map(Box::as_mut)
    }

    /// Returns the queue for `key`, and creates it if necessary.
    pub(super) fn open(&mut self, kind: LockKind, key: &[u8]) -> &mut LocalQueue {
        let table = &mut self.tables[table_of(kind)];
        if !table.contains_key(key) {
            let mut buffer = self.spare_buffers.take();
            buffer.extend_from_slice(key);
            table.insert(buffer, self.spare_queues.take());
        }
        self.get_mut(kind, key).expect("the table contains the key")
    }

    /// Removes the queue for `key` if it is unused, along with the queues that have lingered for
    /// long enough. Call this after a hold or a request has ended.
    pub(super) fn close(&mut self, now: Time, kind: LockKind, key: &[u8]) {
        self.remove_unused(now, kind, key);
        while let Some((_, kind, key)) = self.lingering.pop_front_if(|(until, ..)| *until <= now) {
            self.get_mut(kind, &key).expect("a lingering queue is kept").is_lingering = false;
            self.remove_unused(now, kind, &key);
        }
    }

    /// Removes the queue for `key`, unless it still has a request or something to remember.
    fn remove_unused(&mut self, now: Time, kind: LockKind, key: &[u8]) {
        let Some(queue) = self.tables[table_of(kind)].get_mut(key) else {
            return;
        };
        if queue.head().is_some() || queue.is_lingering {
            return;
        }
        if queue.remembered_until() > now {
            queue.is_lingering = true;
            return self.lingering.push_back((queue.remembered_until(), kind, key.into()));
        }
        if queue.retaken_since.is_some() && self.holders.contains_key(&self.hash(kind, key)) {
            return;
        }
        let table = &mut self.tables[table_of(kind)];
        let (mut buffer, mut queue) = table.remove_entry(key).expect("the table contains the key");
        *queue = LocalQueue::default();
        self.spare_queues.put(queue);
        buffer.clear();
        self.spare_buffers.put(buffer);
        if table.capacity() / 8 > table.len().max(SPARE_MAX) {
            table.shrink_to(2 * table.len().max(SPARE_MAX));
        }
    }
}

/// The emptied parts of removed queues, so that a new queue usually allocates nothing.
#[derive(Debug, Default)]
struct Spares<T>(Vec<T>);

impl<T: Default> Spares<T> {
    fn take(&mut self) -> T {
        self.0.pop().unwrap_or_default()
    }

    fn put(&mut self, spare: T) {
        if self.0.len() < SPARE_MAX {
            self.0.push(spare);
        }
    }
}

fn table_of(kind: LockKind) -> usize {
    match kind {
        LockKind::MultiResource => 1,
        LockKind::AnySlot => 2,
        _ => 0,
    }
}

/// Returns an empty table in which others cannot choose keys that collide.
///
/// Some keys collide for every `seed` if the shared seed is known, so that is random too. The order
/// of the entries therefore differs between runs, and the engine must not iterate over them.
pub(super) fn seeded_map<K, V>(seed: u64) -> SeededMap<K, V> {
    HashMap::with_hasher(SeedableRandomState::with_seed(seed, SharedSeed::global_random()))
}

/// A table with a fast, seeded hasher. Every lock pays for several lookups.
pub(super) type SeededMap<K, V> = HashMap<K, V, SeedableRandomState>;

/// The number of queues for which memory is kept after a burst.
const SPARE_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_bytes_with_different_meanings_get_different_queues() {
        let mut keys = Keys::new(7);
        keys.open(LockKind::Exclusive, b"k").record_contention(Time::default());
        assert!(keys.get(LockKind::Shared, b"k").is_some());
        assert!(keys.get(LockKind::MultiResource, b"k").is_none());
        assert!(keys.get(LockKind::AnySlot, b"k").is_none());
    }

    #[test]
    fn burst_of_contended_keys_is_remembered_exactly_and_then_forgotten() {
        let mut keys = Keys::new(7);
        let kind = LockKind::Exclusive;
        let names = || (0..50_000_u32).map(u32::to_be_bytes);
        let start = Time::from_nanos(0);
        for name in names() {
            keys.open(kind, &name).record_contention(start);
            keys.close(start, kind, &name);
        }
        assert!(names().all(|name| keys.get(kind, &name).is_some_and(|it| it.is_contended(start))));
        keys.close(start.after(local_queue::MEMORY), kind, b"other");
        assert_eq!((keys.tables[0].len(), keys.lingering.len()), (0, 0));
        assert!(keys.tables[0].capacity() <= 8 * SPARE_MAX + 8);
    }
}
