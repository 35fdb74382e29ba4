//! The keys of a server, with their types and expiry times.

use std::collections::BTreeMap;

use super::Server;
use crate::types::Time;

/// The values of one type by key, each with the last instant of its life.
pub type Keys<T> = BTreeMap<Vec<u8>, (T, Time)>;

/// The fields of a hash.
pub type Hash = BTreeMap<Vec<u8>, Vec<u8>>;

/// The expiry time of a key without a TTL.
pub(super) const NEVER: Time = Time::from_nanos(u64::MAX);

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

impl Server {
    /// Returns the value and expiry time of the string `key`, unless it is absent or has expired.
    pub fn live(&self, now: Time, key: &[u8]) -> Option<&(Vec<u8>, Time)> {
        live(&self.keys, now, key)
    }

    /// Returns the expiry time of `key`, whatever its type.
    pub fn expiry(&self, now: Time, key: &[u8]) -> Option<Time> {
        let string = self.live(now, key).map(|(_, until)| *until);
        let hash = || live(&self.hashes, now, key).map(|(_, until)| *until);
        let set = || live(&self.sets, now, key).map(|(_, until)| *until);
        string.or_else(hash).or_else(set)
    }

    /// Removes `key`, whatever its type.
    pub fn remove(&mut self, key: &[u8]) {
        self.keys.remove(key);
        self.hashes.remove(key);
        self.sets.remove(key);
    }

    /// Sets the expiry time of an existing `key`.
    pub(super) fn set_expiry(&mut self, key: &[u8], until: Time) {
        self.keys.entry(key.into()).and_modify(|entry| entry.1 = until);
        self.hashes.entry(key.into()).and_modify(|entry| entry.1 = until);
        self.sets.entry(key.into()).and_modify(|entry| entry.1 = until);
        self.written.push(key.into());
    }

    /// Returns the value of `key` among `keys`, or an error if the key has another type.
    pub(super) fn read<'a, T>(
        &self,
        keys: &'a Keys<T>,
        now: Time,
        key: &[u8],
    ) -> Result<Option<&'a T>, &'static str> {
        match live(keys, now, key) {
            Some((value, _)) => Ok(Some(value)),
            None if self.expiry(now, key).is_some() => Err(WRONG_TYPE),
            None => Ok(None),
        }
    }

    /// Returns the value of `key` for a write, and creates it if it is absent. `keys` selects the
    /// type.
    pub(super) fn write<T: Default>(
        &mut self,
        keys: fn(&mut Self) -> &mut Keys<T>,
        now: Time,
        key: &[u8],
    ) -> Result<&mut T, &'static str> {
        if self.expiry(now, key).is_none() {
            self.remove(key);
        } else if live(keys(self), now, key).is_none() {
            return Err(WRONG_TYPE);
        }
        self.written.push(key.into());
        Ok(&mut keys(self).entry(key.into()).or_insert_with(|| (T::default(), NEVER)).0)
    }
}

fn live<'a, T>(keys: &'a Keys<T>, now: Time, key: &[u8]) -> Option<&'a (T, Time)> {
    keys.get(key).filter(|(_, until)| now <= *until)
}
