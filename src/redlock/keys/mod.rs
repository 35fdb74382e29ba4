//! The table of what this locker holds and wants, with one exact [`Entry`] per key.
//!
//! An entry exists while it has a holder or a request, and for a second after contention.

mod entry;
mod release;

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, Hasher},
};

pub(super) use self::{
    entry::{Company, Entry, Position, Standing},
    release::Release,
};
use crate::{
    redlock::{
        kind::LockKind,
        util::{LeaseId, names},
    },
    types::Time,
};

/// The entries of one locker.
#[derive(Debug)]
pub(super) struct Keys {
    /// The same bytes can be one key, a list of keys that are all needed, or a list of which any one
    /// is enough. Each meaning has its own table.
    tables: [HashMap<Vec<u8>, Stored, KeyHasher>; 3],
    spare_buffers: Spares<Vec<u8>>,
    spare_entries: Spares<Box<Entry>>,
    /// The entries that were kept only for what they remember, each with the time to remove it.
    lingering: VecDeque<(Time, LockKind, Box<[u8]>)>,
}

impl Keys {
    /// Creates an empty table. `seed` keeps others from choosing names that collide.
    pub(super) fn new(seed: u64) -> Self {
        let tables = [(); 3].map(|()| HashMap::with_hasher(KeyHasher(seed)));
        let (spare_buffers, spare_entries) = Default::default();
        Self { tables, spare_buffers, spare_entries, lingering: VecDeque::new() }
    }

    /// Returns the entry for `key`, unless it has nothing but a [`holder`](Self::holder).
    pub(super) fn get(&self, kind: LockKind, key: &[u8]) -> Option<&Entry> {
        match self.tables[table_of(kind)].get(key)? {
            Stored::Holder(_) => None,
            Stored::Entry(entry) => Some(entry),
        }
    }

    pub(super) fn holder(&self, kind: LockKind, key: &[u8]) -> Option<LeaseId> {
        match self.tables[table_of(kind)].get(key)? {
            Stored::Holder(holder) => Some(*holder),
            Stored::Entry(entry) => entry.holder,
        }
    }

    /// Returns the entry for `key`, if there is one.
    pub(super) fn get_mut(&mut self, kind: LockKind, key: &[u8]) -> Option<&mut Entry> {
        Some(self.tables[table_of(kind)].get_mut(key)?.expand(&mut self.spare_entries))
    }

    /// Returns the entry for `key`, and creates it if necessary.
    pub(super) fn open(&mut self, kind: LockKind, key: &[u8]) -> &mut Entry {
        let table = &mut self.tables[table_of(kind)];
        if !table.contains_key(key) {
            let mut buffer = self.spare_buffers.take();
            buffer.extend_from_slice(key);
            table.insert(buffer, Stored::Entry(self.spare_entries.take()));
        }
        self.get_mut(kind, key).expect("the table contains the key")
    }

    /// Frees what the entry for `key` no longer needs, along with the entries that have lingered for
    /// long enough. Call this after an entry's holder has changed, or a request has left it.
    pub(super) fn close(&mut self, now: Time, kind: LockKind, key: &[u8]) {
        self.shrink(now, kind, key);
        while self.lingering.front().is_some_and(|(until, ..)| *until <= now) {
            let (_, kind, key) = self.lingering.pop_front().expect("the queue has a front");
            self.get_mut(kind, &key).into_iter().for_each(|entry| entry.is_lingering = false);
            self.shrink(now, kind, &key);
        }
    }

    /// Reduces the entry for `key` to its holder, or removes it if it has none, unless it still has a
    /// request or something to remember.
    fn shrink(&mut self, now: Time, kind: LockKind, key: &[u8]) {
        let table = &mut self.tables[table_of(kind)];
        let Some(Stored::Entry(entry)) = table.get_mut(key) else {
            return;
        };
        if entry.head().is_some() || entry.is_lingering {
            return;
        }
        if entry.remembered_until() > now {
            entry.is_lingering = true;
            return self.lingering.push_back((entry.remembered_until(), kind, key.into()));
        }
        let holder = entry.holder;
        if holder.is_some() && entry.retaken_since.is_some() {
            return;
        }
        let (mut buffer, stored) = table.remove_entry(key).expect("the table contains the key");
        if let Stored::Entry(mut entry) = stored {
            *entry = Entry::default();
            self.spare_entries.put(entry);
        }
        if let Some(holder) = holder {
            table.insert(buffer, Stored::Holder(holder));
            return;
        }
        buffer.clear();
        self.spare_buffers.put(buffer);
        if table.capacity() / 8 > table.len().max(SPARE_MAX) {
            table.shrink_to(2 * table.len().max(SPARE_MAX));
        }
    }
}

/// An entry in its table. A locker may hold very many locks that nobody waits for, so these take
/// little memory.
#[derive(Debug)]
enum Stored {
    Holder(LeaseId),
    Entry(Box<Entry>),
}

impl Stored {
    fn expand(&mut self, spares: &mut Spares<Box<Entry>>) -> &mut Entry {
        if let Self::Holder(holder) = *self {
            let mut entry = spares.take();
            entry.holder = Some(holder);
            *self = Self::Entry(entry);
        }
        let Self::Entry(entry) = self else { unreachable!("a holder has just been replaced") };
        entry
    }
}

/// The emptied parts of removed entries, so that a new entry usually allocates nothing.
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

/// A fast, seeded hasher for keys. Every lock pays for several lookups.
#[derive(Clone, Copy, Debug)]
struct KeyHasher(u64);

impl BuildHasher for KeyHasher {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = names::seeded_hash(self.0, bytes);
    }

    /// Ignores the length of a key, which the hash of its bytes includes.
    fn write_usize(&mut self, _: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The number of entries for which memory is kept after a burst.
const SPARE_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_bytes_with_different_meanings_get_different_entries() {
        let mut keys = Keys::new(7);
        keys.open(LockKind::Exclusive, b"k").set_contended(Time::default(), true);
        assert!(keys.get(LockKind::Shared, b"k").is_some());
        assert!(keys.get(LockKind::MultiResource, b"k").is_none());
        assert!(keys.get(LockKind::AnySlot, b"k").is_none());
    }

    #[test]
    fn burst_of_contended_keys_is_remembered_exactly_and_then_forgotten() {
        let (mut keys, kind) = (Keys::new(7), LockKind::Exclusive);
        let names = || (0..50_000_u32).map(u32::to_be_bytes);
        let start = Time::from_nanos(0);
        for name in names() {
            keys.open(kind, &name).set_contended(start, true);
            keys.close(start, kind, &name);
        }
        assert!(names().all(|name| keys.get(kind, &name).is_some_and(|it| it.is_contended(start))));
        keys.close(start.after(entry::MEMORY), kind, b"other");
        assert_eq!((keys.tables[0].len(), keys.lingering.len()), (0, 0));
        assert!(keys.tables[0].capacity() <= 8 * SPARE_MAX + 8);
    }
}
