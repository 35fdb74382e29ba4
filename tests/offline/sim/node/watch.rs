//! The commands by which a holder watches its lock and the lock's wait queue.

use quorlock::{Token, internal::queue::QUEUE_SUFFIX};

use super::name;
use crate::sim::{
    link::Said,
    model::{bulk, command::Command, invalidation},
    world::World,
};

impl World {
    pub(super) fn create_queue(&mut self, l: usize, key: u8, ttl_ms: u64) {
        let node = &mut self.nodes[self.links[l].node];
        let command = Command::CreateQueue { queue: queue_name(key), ttl_ms };
        let reply = node.server.execute(node.time(self.now), &command);
        self.links[l].say(&reply, Said::Courtesy);
    }

    /// Replies with the lock and its queue. The client may then find that the node lacks its token.
    pub(super) fn say_snapshot(&mut self, l: usize, key: u8) {
        let (c, n) = (self.links[l].client, self.links[l].node);
        let node = &self.nodes[n];
        let held = node.keys[usize::from(key)].map(|found| found.token);
        let lock = match held {
            Some(t) => bulk(self.oracle.tokens[t].text.unwrap_or(Token::NONE).as_str()),
            None => node.server.read(node.time(self.now), name(key)),
        };
        let listed = node.holders(self.now);
        for (t, token) in self.oracle.tokens.iter_mut().enumerate() {
            let is_there =
                held == Some(t) || listed.iter().any(|it| it.key == key && it.token == token.id);
            if token.client == c && token.keys & (1 << key) != 0 {
                token.read_absent |= u8::from(!is_there) << n;
                token.read_present |= u8::from(is_there) << n;
            }
        }
        let reply = [&b"*2\r\n"[..], &lock, &self.queue_value(n, key)].concat();
        self.links[l].say(&reply, Said::Courtesy);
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
