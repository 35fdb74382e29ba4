//! A model of the wait queue that `lua/parts/waiters.lua` stores. `Display` gives the stored text.

use std::fmt;

use crate::{redlock::wire::queue::Ticket, types::Token};

/// The wait queue of one lock on one node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Queue {
    /// The time until which the lock was left free for a client that does not know the queue, or 0.
    pub gap: u64,
    /// The ticket and lock token of the last waiter that the queue let in.
    pub admitted: Option<(Ticket, Token)>,
    /// The waiters in the queue's string, sorted by ticket.
    pub entries: Vec<Entry>,
    /// The waiters in the sorted set of `lua/parts/tail.lua`, sorted by ticket.
    pub tail: Vec<Entry>,
}

/// One waiter in a [`Queue`]. Times are in milliseconds of the server's clock.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Entry {
    pub ticket: Ticket,
    pub mode: Mode,
    /// Whether the waiter's locker listens on its channel.
    pub is_subscribed: bool,
    /// Whether it is the waiter's turn.
    pub is_called: bool,
    /// Whether the entry may move to the tail.
    pub is_movable: bool,
    /// The time at which the waiter last refreshed the entry.
    pub seen: u64,
    /// The time at which the entry is dropped unless the waiter responds, or 0.
    pub due: u64,
    pub offer: Option<Offer>,
    pub label: String,
}

/// The way in which a waiter wants to hold the lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Mode {
    /// `x` for an exclusive lock, `r` for a reader, or `p` for a permit.
    pub kind: char,
    /// The maximum number of holders.
    pub limit: u64,
}

/// A waiter's permission for the node to write `token` to the lock's key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Offer {
    pub token: Token,
    pub round: u64,
    pub ttl_ms: u64,
    /// How long after the entry's last refresh the node may grant the offer.
    pub fresh_ms: u64,
    /// The number of fencing tokens to reserve, or zero for a lock without fencing.
    pub block: u64,
    pub counter_ttl_ms: u64,
}

impl Queue {
    /// Returns the index of the entry with `ticket`, or the index at which it would be inserted.
    pub fn locate(&self, ticket: Ticket) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&ticket, |entry| entry.ticket)
    }

    /// Moves one surplus entry to the tail, or refills the string from the tail.
    pub(super) fn balance(&mut self) {
        let movable = || (0..self.entries.len()).filter(|index| self.entries[*index].is_movable);
        if let Some(index) = movable().nth(FRONT_LEN) {
            let entry = Entry { offer: None, ..self.entries.remove(index) };
            return self
                .tail
                .insert(self.tail.partition_point(|it| it.ticket < entry.ticket), entry);
        }
        let count = (FRONT_LEN - movable().count()).min(self.tail.len());
        for entry in self.tail.drain(..count).collect::<Vec<_>>() {
            if let Err(index) = self.locate(entry.ticket) {
                self.entries.insert(index, entry);
            }
        }
    }

    /// Returns `true` if the stored text of the first `count` entries is longer than `limit` bytes.
    pub(super) fn is_longer(&self, count: usize, limit: usize) -> bool {
        let entries = &self.entries[..count];
        // Formatting is slow, and most queues are far below the limit.
        let bound = entries.iter().map(|entry| ENTRY_BYTES_MAX + entry.label.len());
        bound.sum::<usize>() > limit
            && entries.iter().map(|entry| entry.to_string().len()).sum::<usize>() > limit
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.admitted {
            Some((ticket, token)) => write!(f, "queue:1 {} {ticket} {}", self.gap, token.as_str())?,
            None => write!(f, "queue:1 {} - -", self.gap)?,
        }
        self.entries.iter().try_for_each(|entry| entry.fmt(f))
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ticket, mode: Mode { kind, limit }, seen, due, label, .. } = self;
        let wake = if self.is_subscribed { "push" } else { "pull" };
        let state = match self {
            Self { is_called: true, .. } => "called",
            Self { is_movable: true, .. } => "movable",
            _ => "waits",
        };
        write!(f, "\n{ticket} {kind}{limit} {wake} {state} {seen} {due} ")?;
        let Some(Offer { token, round, ttl_ms, fresh_ms, block, counter_ttl_ms }) = self.offer
        else {
            return write!(f, "- {label}");
        };
        write!(f, "{},{round},{ttl_ms},{fresh_ms},{block},{counter_ttl_ms} {label}", token.as_str())
    }
}

const FRONT_LEN: usize = 32;

/// An upper bound on the stored length of an entry without its label.
const ENTRY_BYTES_MAX: usize = 300;
