//! The holders that a node's keys store, as the oracle and the faults see them.

use quorlock::internal::time::Time;

use super::{KEYS_MAX, Node};
use crate::sim::{
    clock::{At, MS},
    model::command,
    wire::token_of,
};

/// One holder of a key on a node, and the last millisecond of its entry on the node's clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Holder {
    pub key: u8,
    pub token: u128,
    pub ends_ms: u64,
}

impl Node {
    /// Returns the node's time, truncated to milliseconds as on a real server.
    pub(super) fn time(&self, now: At) -> Time {
        Time::from_nanos(self.now_ms(now) * MS)
    }

    /// Returns the earliest true time after the millisecond `ends_ms` on the node's clock.
    pub fn end_of(&self, ends_ms: u64) -> At {
        self.clock.at((ends_ms + 1) * MS)
    }

    /// Returns the unexpired holders of all keys on this node.
    pub fn holders(&self, now: At) -> Vec<Holder> {
        let keys = self.server.keys.keys().filter_map(|name| index_of(name));
        keys.flat_map(|key| self.holders_of(now, key)).collect()
    }

    /// Returns the first unexpired holder of `key`, which for an exclusive lock is the only one.
    pub fn holder(&self, now: At, key: u8) -> Option<Holder> {
        self.holders_of(now, key).next()
    }

    /// Returns the true time at which `token` first loses one of `keys`, or `None` if it lacks one
    /// now.
    pub fn keeps_until(&self, now: At, token: u128, keys: u8) -> Option<At> {
        let end = |key| self.holders_of(now, key).find(|it| it.token == token).map(|it| it.ends_ms);
        let ends = (0..KEYS_MAX as u8).filter(|key| keys & (1 << key) != 0).map(end);
        ends.min()?.map(|ends_ms| self.end_of(ends_ms))
    }

    /// Returns `true` if the value of `key` is an exclusive lock with the usual label.
    pub(super) fn has_label(&self, key: u8) -> bool {
        let value = self.server.keys.get(name(key)).map_or_default(|(value, _)| &value[..]);
        !value.contains(&b'\n') && value.get(40..).is_some_and(|rest| rest.starts_with(b" user@"))
    }

    fn holders_of(&self, now: At, key: u8) -> impl Iterator<Item = Holder> {
        let now = self.time(now);
        let (value, key_ends_ms) = match self.server.live(now, name(key)) {
            Some((value, until)) => (&value[..], until.as_nanos() / MS),
            None => (&[][..], 0),
        };
        let is_exclusive = !value.is_empty() && !value.contains(&b'\n');
        let sole = is_exclusive.then(|| (token_of(&value[..40]), key_ends_ms));
        let list = if is_exclusive { &[] } else { value };
        let lines = list.split(|byte| *byte == b'\n').skip(1).filter(|line| line[0] != b'w');
        let lines = lines.filter(|line| !line.ends_with(STAND_IN_SUFFIX));
        let entries = lines.map(move |line| {
            let mut fields = line[2..].splitn(3, |byte| *byte == b' ');
            let ends_ms = match command::number(fields.next().unwrap()) {
                0 => key_ends_ms,
                own => (own - self.epoch.as_millis() as u64).min(key_ends_ms),
            };
            (token_of(&fields.nth(1).unwrap()[..40]), ends_ms)
        });
        let live = entries.filter(move |(_, ends_ms)| *ends_ms >= now.as_nanos() / MS);
        sole.into_iter().chain(live).map(move |(token, ends_ms)| Holder { key, token, ends_ms })
    }
}

/// The end of an entry that keeps the place of a holder that has yet to write back.
const STAND_IN_SUFFIX: &[u8] = &[b'0'; 32];

/// Returns the name of the key with this index.
pub fn name(key: u8) -> &'static [u8] {
    NAMES[usize::from(key)]
}

/// Returns the index of the key with this `name`, if it is a lock's.
pub fn index_of(name: &[u8]) -> Option<u8> {
    NAMES.iter().position(|known| *known == name).map(|index| index as u8)
}

const NAMES: [&[u8]; KEYS_MAX] = [b"k:a", b"k:b", b"k:c", b"k:d"];
