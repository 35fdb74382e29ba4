//! The wait queue and pub/sub.
//!
//! A message travels in its subscriber's reply stream, so it is delayed and lost as replies are.

use super::{Node, name};
use crate::sim::{
    link::{Said, Sent},
    model::{
        bulk, command,
        list::List,
        queue::{QueueCall, waiters::Queue},
    },
    oracle::Check,
    wire::{Command, Step, key_of, token_of},
    world::{World, trace},
};

/// A lock that the queue has granted, as its notice describes it.
#[derive(Clone, Copy, Debug)]
struct Grant {
    token: usize,
    count: u64,
}

impl Grant {
    fn said(self) -> Said {
        Said::Admitted(self.token, self.count)
    }
}

impl Node {
    /// Returns `true` if the key stores only the queue's reservation.
    pub fn is_reserved(&self, key: u8) -> bool {
        self.server.keys.get(name(key)).is_some_and(|(value, _)| List::has_only_reservations(value))
    }

    /// Returns the wait queue of `key`, if the node has one.
    pub fn queue(&self, key: u8) -> Option<&Queue> {
        let of_key = |(queue, _): &(&Vec<u8>, _)| queue.starts_with(name(key));
        self.server.queues.iter().find(of_key).map(|(_, (queue, _))| queue)
    }
}

impl World {
    pub(super) fn subscribe(&mut self, l: usize, channel: &str) {
        let node = &mut self.nodes[self.links[l].node];
        let reply = node.server.pubsub.subscribe(l, channel);
        node.subscribers.push(l);
        self.links[l].say(&reply, Said::Courtesy);
        if node.plain {
            self.violated(Check::Connection, format!("link {l} subscribes without RESP3"));
        }
    }

    /// Runs a client's call of the queue script, and sends the reply.
    pub(super) fn run_queue(&mut self, l: usize, sent: Sent, call: &QueueCall) {
        let n = self.links[l].node;
        if let Some(offer) = call.waiter().and_then(|waiter| waiter.offer) {
            self.oracle.tokens[sent.token].counted_for = offer.block;
        }
        if let Command::Queue { step: Step::Offer { token, .. }, .. } = sent.command {
            // If a fault has taken the granted key, a refresh that crossed the grant joins anew.
            let is_granted = self.oracle.tokens[sent.token].admitted & (1 << n) != 0;
            let is_kept = self.nodes[n].holders(self.now).iter().any(|it| it.token == token);
            self.links[l].has_queue_failed |= is_granted && !is_kept;
        }
        let reply = self.call_queue(l, call);
        trace!(self, "n{n} answers {:?} with {}", sent.command, reply.escape_ascii());
        let said = self.grant_in(&reply).map_or(Said::Courtesy, Grant::said);
        self.links[l].say(&reply, said);
    }

    /// Serves the queue after a release that has found its token, and replies to that release.
    pub(super) fn serve_queue(&mut self, l: usize, sent: Sent, key: &[u8]) {
        let grants = self.tally.queue_grants;
        self.call_queue(l, &QueueCall::serving(key));
        self.tally.release_grants += self.tally.queue_grants - grants;
        self.links[l].say(b":1\r\n", Said::Deleted(sent.token));
    }

    /// Runs the queue script for link `l`, sends its messages, and passes the changes to the
    /// oracle. Returns the script's reply.
    pub(super) fn call_queue(&mut self, l: usize, call: &QueueCall) -> Vec<u8> {
        let n = self.links[l].node;
        self.drop_closed_subscribers(n);
        let node = &self.nodes[n];
        let (value, holders) = (node.server.keys.get(&call.key).cloned(), node.holders(self.now));
        let (now, queues) = (node.time(self.now), node.server.queues.clone());
        self.nodes[n].server.clock = self.wall_clock(n);
        self.nodes[n].server.touched = None;
        self.nodes[n].server.untracked.clear();
        let reply = call.run(now, &mut self.nodes[n].server);
        let reply = self.with_exact_time(n, reply);
        // A server also reports a write that leaves the value as it was.
        let server = &self.nodes[n].server;
        let is_touched = server.touched.is_some() || server.untracked.contains(&call.key);
        let is_changed = is_touched || server.keys.get(&call.key) != value.as_ref();

        let pushes = self.nodes[n].server.pubsub.take_pushes();
        let notices = pushes.iter().map(|(_, push)| push).chain([&reply]);
        let mut grants: Vec<_> = notices.filter_map(|notice| self.grant_in(notice)).collect();
        // A locker's old and new connections can both receive a notice.
        grants.dedup_by_key(|grant| grant.token);
        grants.sort_by_key(|grant| grant.count);
        self.check_queue_call(n, &holders, grants.len());
        for grant in grants {
            self.nodes[n].lagging_queues = Some(queues.clone());
            self.check_count_rises(n, key_of(&call.key), grant.count);
            self.check_queue_grant(n, grant.token);
        }
        if is_changed {
            self.changed(n, key_of(&call.key), Some(l));
        }
        pushes.into_iter().for_each(|(receiver, push)| self.publish(receiver, push, l));
        reply
    }

    /// Sends the message `push` on link `l`, for a script that link `by` is running.
    fn publish(&mut self, l: usize, push: Vec<u8>, by: usize) {
        trace!(self, "n{} pushes on link {l}: {}", self.links[l].node, push[56..].escape_ascii());
        let said = self.grant_in(&push).map_or(Said::Courtesy, Grant::said);
        self.tally.messages += 1;
        self.tally.messages_lost += u64::from(!self.links[l].client_open);
        self.send_push(l, push, said, Some(by));
    }

    /// Ends the subscriptions of the connections that node `n` knows to be closed. During faults it
    /// may take a while to notice, and the messages that it sends until then are lost.
    fn drop_closed_subscribers(&mut self, n: usize) {
        let mut subscribers = std::mem::take(&mut self.nodes[n].subscribers);
        subscribers.retain(|l| {
            let link = &self.links[*l];
            let is_open = link.node_open && (link.client_open || !self.calm && self.rng.coin());
            if !is_open {
                self.nodes[n].server.pubsub.disconnect(*l);
            }
            is_open
        });
        self.nodes[n].subscribers = subscribers;
    }

    /// Replaces the time in a reply, which the model has only in milliseconds.
    fn with_exact_time(&self, n: usize, reply: Vec<u8>) -> Vec<u8> {
        let text = std::str::from_utf8(&reply).unwrap();
        let Some((_, notice)) = text.lines().nth(1).and_then(|line| line.split_once(' ')) else {
            return reply;
        };
        bulk(&format!("{} {notice}", self.reported_clock(n)))
    }

    /// Returns the grant that a reply or a message announces.
    fn grant_in(&self, bytes: &[u8]) -> Option<Grant> {
        let (_, notice) = std::str::from_utf8(bytes).unwrap().split_once(" grant ")?;
        let mut words = notice.split_whitespace();
        let token = self.oracle.index_of(token_of(words.next()?.as_bytes()))?;
        Some(Grant { token, count: command::number(words.nth(1)?.as_bytes()) })
    }
}
