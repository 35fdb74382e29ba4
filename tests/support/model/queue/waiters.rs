//! The wait queue that `lua/queue/entries.lua` and `lua/queue/tail.lua` store. `Display` gives the
//! stored text.

use std::fmt;

use quorlock::{Token, internal::queue::Ticket};

/// The wait queue of one lock on one node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Queue {
    /// The ticket and lock token of the last waiter that the queue let in.
    pub admitted: Option<(Ticket, Token)>,
    /// The waiters in the queue's string, sorted by ticket.
    pub entries: Vec<QueuedWaiter>,
    /// The waiters in the sorted set of `lua/queue/tail.lua`, sorted by ticket.
    pub tail: Vec<QueuedWaiter>,
}

/// One waiter in a [`Queue`]. Times are in milliseconds of the server's clock.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct QueuedWaiter {
    pub ticket: Ticket,
    pub mode: Mode,
    /// The channel on which the waiter's locker listens: 0, or the number of a shard channel.
    pub channel: Option<u16>,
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
    /// The maximum number of holders or, for an exclusive lock, the number of slots to choose from.
    pub limit: u64,
}

impl Mode {
    pub(super) fn parse(text: &str) -> Self {
        Self { kind: text.chars().next().unwrap(), limit: text[1..].parse().unwrap() }
    }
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

impl Offer {
    pub(super) fn parse(token: Token, terms: &str) -> Self {
        let terms: Vec<u64> = terms.split(',').map(|term| term.parse().unwrap()).collect();
        let [round, ttl_ms, fresh_ms, block, counter_ttl_ms] = terms.try_into().unwrap();
        Self { token, round, ttl_ms, fresh_ms, block, counter_ttl_ms }
    }
}

impl Queue {
    /// Parses a queue's string and the members of its tail. Returns `None` for another value.
    pub fn parse<'a>(value: &[u8], tail: impl Iterator<Item = &'a Vec<u8>>) -> Option<Self> {
        let mut lines = str::from_utf8(value).ok()?.strip_prefix("queue:1 0 ")?.split('\n');
        let (ticket, token) = lines.next()?.split_once(' ')?;
        let member = |member: &Vec<u8>| QueuedWaiter::parse(str::from_utf8(&member[1..]).unwrap());
        Some(Self {
            admitted: Ticket::parse(ticket).zip(token.parse().ok()),
            entries: lines.map(QueuedWaiter::parse).collect(),
            tail: tail.map(member).collect(),
        })
    }
}

impl QueuedWaiter {
    fn parse(line: &str) -> Self {
        let fields: Vec<_> = line.splitn(8, ' ').collect();
        let [ticket, mode, wake, state, seen, due, offer, label] = fields.try_into().unwrap();
        let seen: u64 = seen.parse().unwrap();
        let offer = offer.split_once(',');
        Self {
            ticket: Ticket::parse(ticket).unwrap(),
            mode: Mode::parse(mode),
            channel: (wake != "pull").then_some((seen / CHANNEL_UNIT) as u16),
            is_called: state == "called",
            is_movable: state == "movable",
            seen: seen % CHANNEL_UNIT,
            due: due.parse().unwrap(),
            offer: offer.map(|(token, terms)| Offer::parse(token.parse().unwrap(), terms)),
            label: label.into(),
        }
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.admitted {
            Some((ticket, token)) => write!(f, "queue:1 0 {ticket} {}", token.as_str())?,
            None => write!(f, "queue:1 0 - -")?,
        }
        self.entries.iter().try_for_each(|entry| entry.fmt(f))
    }
}

impl fmt::Display for QueuedWaiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ticket, mode: Mode { kind, limit }, seen, due, label, .. } = self;
        let wake = self.channel.map_or("pull", |it| if it == 0 { "push" } else { "shard" });
        let seen = seen + u64::from(self.channel.unwrap_or(0)) * CHANNEL_UNIT;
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

/// The number of a shard channel precedes the 13 digits of `seen`.
const CHANNEL_UNIT: u64 = 10_u64.pow(13);
