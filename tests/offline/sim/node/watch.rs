//! The commands by which a holder watches its lock and the lock's wait queue.

use quorlock::internal::queue::QUEUE_SUFFIX;

use super::name;
use crate::sim::{link::Said, model::invalidation, wire::Command, world::World};

impl World {
    /// Records which of its tokens the client of link `l` can find in `key` by `read`.
    pub(super) fn note_snapshot(&mut self, l: usize, key: u8, read: Command) {
        let (c, n) = (self.links[l].client, self.links[l].node);
        let holders = self.nodes[n].holders(self.now);
        for token in &mut self.oracle.tokens {
            let is_there = holders.iter().any(|it| it.key == key && it.token == token.id);
            let is_shared_entry = token.keys == 0 && token.granted & (1 << n) != 0;
            let keys = if is_shared_entry { token.claimed } else { token.keys };
            if token.client == c && keys & (1 << key) != 0 {
                token.read_absent |= u8::from(!is_there) << n;
                // Only a watch that also reads the queue lifts the limit on handoffs.
                token.read_present |= u8::from(is_there && read == Command::Watch { key }) << n;
            }
        }
    }

    pub(super) fn track_watch(&mut self, l: usize, key: u8) {
        self.remember(l, key);
        let n = self.links[l].node;
        let tracker = (l, key, self.queue_value(n, key));
        if !self.nodes[n].queue_trackers.contains(&tracker) {
            self.nodes[n].queue_trackers.push(tracker);
        }
    }

    /// Notifies the links whose queue has changed or expired, after a command of link `by`.
    pub(super) fn notify_queue_trackers(&mut self, n: usize, by: usize) {
        for (l, key, value) in std::mem::take(&mut self.nodes[n].queue_trackers) {
            if value == self.queue_value(n, key) {
                self.nodes[n].queue_trackers.push((l, key, value));
            } else if self.links[l].node_open && !self.nodes[n].mute {
                self.send_push(l, invalidation(&queue_name(key)), Said::Courtesy, Some(by));
            }
        }
    }

    fn queue_value(&self, n: usize, key: u8) -> Vec<u8> {
        self.nodes[n].server.read(self.nodes[n].time(self.now), &queue_name(key))
    }
}

fn queue_name(key: u8) -> Vec<u8> {
    [name(key), QUEUE_SUFFIX].concat()
}
