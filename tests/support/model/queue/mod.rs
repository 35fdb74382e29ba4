//! The calls of `lua/queue.lua`, the script that keeps and serves a lock's wait queue.

pub mod waiters;

use quorlock::{Token, internal::queue::Ticket};

use super::command::number;
use waiters::{Mode, Offer};

/// One call of the queue script.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct QueueCall {
    /// The lock's key.
    pub key: Vec<u8>,
    /// The queue's key.
    pub queue: Vec<u8>,
    pub ticket: Ticket,
    pub operation: Operation,
    /// Whether a join has no effect if the lock's key has vanished.
    pub is_rejoin: bool,
    /// Whether the script was sent with `EVAL` instead of `EVALSHA`.
    pub by_source: bool,
}

/// The change that a call makes to the caller's entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Operation {
    Join(Waiter),
    Claim(Waiter),
    Leave,
}

/// The arguments of `join` and `claim`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Waiter {
    pub mode: Mode,
    /// The channel to which the caller has subscribed: 0, or the number of a shard channel.
    pub channel: Option<u16>,
    pub queue_ttl_ms: u64,
    pub label: String,
    /// The lock token that the caller offers, or is about to acquire the lock with.
    pub token: Option<Token>,
    pub offer: Option<Offer>,
    /// Whether the node may store the offer. Otherwise it may only refresh a stored one.
    pub is_new: bool,
}

impl QueueCall {
    /// Parses the keys and arguments of a call. Panics if they are malformed.
    pub(super) fn parse(keys: &[&[u8]], args: &[&[u8]], by_source: bool) -> Self {
        let [operation, ticket, _run, ref rest @ ..] = *args else {
            panic!("queue.lua takes an operation, a ticket and a run ID")
        };
        let is_rejoin = operation == b"rejoin";
        let operation = match operation {
            b"join" | b"rejoin" => Operation::Join(Waiter::parse(rest)),
            b"claim" => Operation::Claim(Waiter::parse(rest)),
            b"leave" => Operation::Leave,
            _ => panic!("an unknown queue operation: {}", operation.escape_ascii()),
        };
        Self {
            key: keys[0].into(),
            queue: keys[1].into(),
            ticket: Ticket::parse(text(ticket)).expect("a ticket should have 40 digits"),
            operation,
            is_rejoin,
            by_source,
        }
    }

    /// Returns the caller's entry, or `None` if it does not join the queue.
    pub fn waiter(&self) -> Option<&Waiter> {
        match &self.operation {
            Operation::Join(waiter) | Operation::Claim(waiter) => Some(waiter),
            Operation::Leave => None,
        }
    }
}

impl Waiter {
    fn parse(args: &[&[u8]]) -> Self {
        let [mode, wake, queue_ttl, label, token, ref rest @ ..] = *args else {
            panic!("an entry should have five arguments")
        };
        let token = (token != b"-").then(|| text(token).parse().expect("expected a lock token"));
        let offer = token.zip(rest.first()).map(|(token, terms)| Offer::parse(token, text(terms)));
        Self {
            mode: Mode::parse(text(mode)),
            channel: if wake == b"push" { Some(0) } else { text(wake).parse().ok() },
            queue_ttl_ms: number(queue_ttl),
            label: text(label).into(),
            token,
            offer,
            is_new: rest.get(1).is_some_and(|is_new| *is_new == b"1"),
        }
    }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("the argument should be text")
}
