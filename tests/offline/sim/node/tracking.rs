//! Key expiry, and invalidation notifications for tracked keys.

use super::{KEYS_MAX, lock_kinds::name};
use crate::sim::{
    clock::{At, MS},
    link::Said,
    model::invalidation,
    world::{Event, World},
};

impl World {
    pub(super) fn say_remaining(&mut self, l: usize, key: u8) {
        let n = self.links[l].node;
        let now_ms = self.nodes[n].now_ms(self.now);
        let held = self.nodes[n].keys[usize::from(key)].map(|found| found.ends_ms);
        let reserved = self.nodes[n].server.keys.get(name(key)).map(|(_, it)| it.as_nanos() / MS);
        let left = held.or(reserved).map_or(-2, |ends_ms| ends_ms.saturating_sub(now_ms) as i64);
        self.links[l].say(format!(":{left}\r\n").as_bytes(), Said::Courtesy);
    }

    /// Starts tracking `key` for link `l`, and schedules the key's expiry so that it is notified.
    pub(super) fn remember(&mut self, l: usize, key: u8) {
        let n = self.links[l].node;
        if self.nodes[n].trackers.contains(&(l, key)) {
            return;
        }
        self.nodes[n].trackers.push((l, key));
        let end = self.end_of_key(n, key);
        if end < At::MAX {
            let seen = end + self.rng.below(2 * MS);
            self.push(seen, Event::Expire(n));
        }
    }

    fn end_of_key(&self, n: usize, key: u8) -> At {
        let node = &self.nodes[n];
        if self.plan.company || node.is_reserved(key) {
            let until = node.server.keys.get(name(key)).map(|(_, until)| until.as_nanos() / MS);
            return until.map_or(At::MAX, |until| node.clock.at((until + 1) * MS));
        }
        node.keys[usize::from(key)].map_or(At::MAX, |found| node.end_of(found))
    }

    /// Removes the expired keys of node `n`.
    pub fn expire(&mut self, n: usize) {
        let now_ms = self.nodes[n].now_ms(self.now);
        let in_model = if self.nodes[n].server.keys.is_empty() { 0 } else { KEYS_MAX as u8 };
        for key in 0..in_model {
            let is_in_model = self.nodes[n].server.keys.contains_key(name(key));
            if is_in_model && self.end_of_key(n, key) <= self.now {
                self.nodes[n].server.write(name(key), None);
                self.changed(n, key, None);
            }
        }
        for slot in 0..KEYS_MAX {
            if self.nodes[n].keys[slot].is_some_and(|key| now_ms > key.ends_ms) {
                self.nodes[n].keys[slot] = None;
                self.changed(n, slot as u8, None);
            }
        }
    }

    /// Notifies the links that track `key`, and stops tracking it. `by` is the link whose command
    /// has changed the key.
    pub fn changed(&mut self, n: usize, key: u8, by: Option<usize>) {
        let mut i = 0;
        while let Some(&(l, of)) = self.nodes[n].trackers.get(i) {
            if of != key {
                i += 1;
                continue;
            }
            self.nodes[n].trackers.swap_remove(i);
            if self.links[l].node_open && !self.nodes[n].mute {
                self.tally.invalidations += 1;
                self.send_push(l, invalidation(name(key)), Said::Courtesy, by);
            }
        }
    }

    /// Sends a push on link `l`. If a command of that link has caused it, it waits for the reply.
    pub(super) fn send_push(&mut self, l: usize, push: Vec<u8>, said: Said, by: Option<usize>) {
        if by == Some(l) {
            self.links[l].echoes.push((push, said));
        } else {
            self.links[l].push(&push, said);
            self.answer(l);
        }
    }

    pub fn forget_trackers(&mut self, n: usize) {
        self.nodes[n].trackers.clear();
        self.nodes[n].queue_trackers.clear();
    }
}
