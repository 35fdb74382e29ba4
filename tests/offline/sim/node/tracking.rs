//! Key expiry, and invalidation notifications for tracked keys.

use super::{index_of, name};
use crate::sim::{
    clock::MS,
    link::Said,
    model::invalidation,
    world::{Event, World},
};

impl World {
    /// Starts tracking `key` for link `l`, and schedules the key's expiry so that it is notified.
    pub(super) fn remember(&mut self, l: usize, key: u8) {
        let n = self.links[l].node;
        if self.nodes[n].trackers.contains(&(l, key)) {
            return;
        }
        self.nodes[n].trackers.push((l, key));
        if let Some((_, until)) = self.nodes[n].server.keys.get(name(key)) {
            let seen = self.nodes[n].end_of(until.as_nanos() / MS) + self.rng.below(2 * MS);
            self.push(seen, Event::Expire(n));
        }
    }

    /// Removes the expired keys of node `n`.
    pub fn expire(&mut self, n: usize) {
        let now = self.nodes[n].time(self.now);
        let expired = self.nodes[n].server.keys.extract_if(.., |_, (_, until)| *until < now);
        for key in expired.filter_map(|(name, _)| index_of(&name)).collect::<Vec<_>>() {
            self.changed(n, key, None);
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
        self.nodes[n].marker_trackers.clear();
        self.nodes[n].queue_trackers.clear();
    }
}
