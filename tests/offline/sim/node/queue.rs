//! The wait queue and pub/sub.
//!
//! A message travels in its subscriber's reply stream, so it is delayed and lost as replies are.

use quorlock::internal::queue::QUEUE_SUFFIX;

use super::{Holder, Node, name};
use crate::sim::{
    link::{Said, Sent},
    model::{
        command, list,
        queue::{QueueCall, waiters::Queue},
    },
    oracle::Check,
    wire::{Command, Step, token_of},
    world::{World, trace},
};

/// A lock that the queue has granted, as its notice describes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub token: usize,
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
        self.server.keys.get(name(key)).is_some_and(|(value, _)| list::has_only_reservations(value))
    }

    /// Returns the wait queue of `key`, if the node has one.
    pub fn queue(&self, key: u8) -> Option<Queue> {
        self.server.queue(&[name(key), QUEUE_SUFFIX].concat())
    }

    /// Returns the stored text of that queue, which is much cheaper.
    pub fn queue_text(&self, key: u8) -> &str {
        let stored = self.server.keys.get(&[name(key), QUEUE_SUFFIX].concat());
        stored.map_or_default(|(value, _)| str::from_utf8(value).unwrap())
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
        self.run_on_locks(l, sent, true, |world, effect| {
            world.check_queue_call(n, &effect.before, &effect.after);
            let said = world.grant_in(&effect.reply).map_or(Said::Courtesy, Grant::said);
            world.links[l].say(&effect.reply, said);
        });
    }

    /// Returns the grants that `notices` announce, in the order of their fencing tokens.
    pub(super) fn grants_in<'a>(&self, notices: impl Iterator<Item = &'a Vec<u8>>) -> Vec<Grant> {
        let mut grants: Vec<_> = notices.filter_map(|notice| self.grant_in(notice)).collect();
        // A locker's old and new connections can both receive a notice.
        grants.dedup_by_key(|grant| grant.token);
        grants.sort_by_key(|grant| grant.count);
        grants
    }

    /// Passes the `grants` that the command `sent` has announced to the oracle, with the holders
    /// that it has `admitted`.
    pub(super) fn record_grants(
        &mut self,
        n: usize,
        sent: Sent,
        grants: &[Grant],
        admitted: &[Holder],
    ) {
        self.check_admitted(n, admitted, grants.len());
        if let Command::Run { .. } = sent.command {
            self.tally.release_grants += grants.len() as u64;
        }
        for grant in grants {
            let token = self.oracle.tokens[grant.token].id;
            if let Some(holder) = admitted.iter().find(|holder| holder.token == token) {
                self.check_count_rises(n, holder.key, grant.count);
            }
            self.check_queue_grant(n, grant.token);
        }
    }

    /// Sends the message `push` on link `l`, for a script that link `by` is running.
    pub(super) fn publish(&mut self, l: usize, push: Vec<u8>, by: usize) {
        trace!(self, "n{} pushes on link {l}: {}", self.links[l].node, push[56..].escape_ascii());
        let said = self.grant_in(&push).map_or(Said::Courtesy, Grant::said);
        self.tally.messages += 1;
        self.tally.messages_lost += u64::from(!self.links[l].client_open);
        self.send_push(l, push, said, Some(by));
    }

    /// Ends the subscriptions of the connections that node `n` knows to be closed. During faults it
    /// may take a while to notice, and the messages that it sends until then are lost.
    pub(super) fn drop_closed_subscribers(&mut self, n: usize) {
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

    /// Returns the grant that a reply or a message announces.
    fn grant_in(&self, bytes: &[u8]) -> Option<Grant> {
        let (_, notice) = std::str::from_utf8(bytes).unwrap().split_once(" grant ")?;
        let mut words = notice.split_whitespace();
        let token = self.oracle.index_of(token_of(words.next()?.as_bytes()))?;
        Some(Grant { token, count: command::number(words.nth(1)?.as_bytes()) })
    }
}
