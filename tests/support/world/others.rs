//! Harness methods that act as other clients of the wait queue, and that inspect the queue.

use std::time::Duration;

use quorlock::internal::{
    kind::Sharing,
    queue::{Call, Entry, Offer, Operation, Ticket},
    token::Token,
};

use super::{Command, TTL, World, ttl};
use crate::model::{command::Command as Parsed, queue::QueueCall};

/// The key of the lock "r".
pub const KEY: &[u8] = b"lock:r";

/// A waiter for the lock "r" in another process.
#[derive(Clone, Copy, Debug)]
pub struct Rival {
    pub ticket: Ticket,
    pub token: Token,
}

impl Rival {
    /// Creates a waiter that arrived before all of the engine's requests.
    pub fn older() -> Self {
        Self { ticket: Ticket::new(1, 1, 0), token: "a".repeat(40).parse().unwrap() }
    }

    /// Creates a waiter that is ranked after all of the engine's requests.
    pub fn younger() -> Self {
        Self { ticket: Ticket::new(u64::MAX, 2, 0), token: "b".repeat(40).parse().unwrap() }
    }
}

/// Parses `command` as a call of the queue script. Returns `None` for any other command.
pub fn queue_call(command: &Command) -> Option<QueueCall> {
    let words: Vec<_> = command.iter().map(Vec::as_slice).collect();
    match Parsed::parse(&words) {
        Parsed::Queue(call) => Some(*call),
        _ => None,
    }
}

/// Returns `true` if `command` joins or rejoins a wait queue.
pub fn is_join(command: &Command) -> bool {
    command.iter().any(|word| word == b"join" || word == b"rejoin")
}

impl World {
    /// Adds `rival` to the queue on `node`, with an offer of its token.
    pub fn join_as(&mut self, rival: Rival, node: usize) {
        self.join_for(rival, node, (Sharing::None, 1));
    }

    /// Adds `rival` to the queue on `node`, with an offer for one of `max_holders` places.
    pub fn join_for(&mut self, rival: Rival, node: usize, (sharing, max_holders): (Sharing, u32)) {
        let entry = Entry { sharing, max_holders, queue_ttl: TTL, label: "" };
        let offer = Offer {
            token: rival.token,
            round: 0,
            ttl: ttl(TTL),
            fresh_for: Duration::from_millis(500),
            fencing_block_len: 0,
            counter_ttl: TTL,
            is_new: true,
        };
        let operation = Operation::Join(entry, Some(offer));
        let (now, node) = (self.now, &mut self.nodes[node]);
        node.subscribe_other(rival.ticket.locker);
        node.call_as_other(now, Call { key: KEY, ticket: rival.ticket, operation });
    }

    /// Releases another client's lock "r" on `node`, and serves the queue there. The notifications
    /// for the engine stay in the outbox.
    pub fn release_as_other(&mut self, node: usize) {
        self.delete(node, "r");
        let call = Call { key: KEY, ticket: Ticket::default(), operation: Operation::Leave };
        self.nodes[node].call_as_other(self.now, call);
    }

    /// Makes `node` answer every join with `notice`.
    pub fn answer_joins(&mut self, node: usize, notice: &str) {
        let reply = crate::model::bulk(&format!("1000000 {notice}"));
        self.nodes[node].instead = Some(Box::new(move |it| is_join(it).then(|| reply.clone())));
    }

    /// Returns the ticket and the offered token of each waiter in the queue on `node`.
    pub fn entries(&self, node: usize) -> Vec<(Ticket, Option<Token>)> {
        let entries = self.nodes[node].queues().into_values().flat_map(|(queue, _)| queue.entries);
        entries.map(|entry| (entry.ticket, entry.offer.as_ref().map(|it| it.token))).collect()
    }

    /// Returns the nodes on which `token` holds the lock "r".
    pub fn held_by(&self, token: Token) -> Vec<usize> {
        let holders = self.holders("r");
        (0..holders.len())
            .filter(|node| holders[*node].as_ref().is_some_and(|it| it.starts_with(token.as_str())))
            .collect()
    }
}
