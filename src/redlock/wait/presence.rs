//! What a request knows of its entries in the nodes' wait queues.

use std::time::Duration;

use super::key_set::KeySet;
use crate::{
    redlock::{
        util::{NodeId, NodeSet},
        wire::queue::Ticket,
    },
    types::Time,
};

/// A request's presence in the wait queues on the nodes.
#[derive(Debug, Default)]
pub(super) struct QueuePresence {
    pub(super) ticket: Option<Ticket>,
    /// The indices of the keys in whose queues the request may have entries.
    pub(super) keys: KeySet,
    /// When the request first joined.
    pub(super) joined_at: Option<Time>,
    /// `true` if the ticket and the entries are those of an earlier request (`placeholder.rs`).
    pub(super) is_placeholder: bool,
    /// `true` if the request has waited for one of several holders to leave.
    pub(super) has_found_full: bool,
    /// The number of waiters ahead, by the latest report of any node.
    pub(super) position: u16,
    /// The highest such number.
    pub(super) worst_position: u16,
    pub(super) offer_mode: OfferMode,
    pub(super) relay: Relay,
    /// The number of holders on each node when the request last found a semaphore full, and the
    /// time until which it waits for one of them to leave.
    pub(super) full_lists: Vec<(NodeId, usize)>,
    pub(super) full_until: Time,
    /// The nodes on which the queue script has failed. They are tried again at `retry_at`, after the
    /// interval `retry_after`.
    pub(super) rejected_by: NodeSet,
    pub(super) retry_at: Time,
    retry_after: Duration,
    /// For a request that needs several keys: the one that it waits for, and the latest period for
    /// which it has reserved others, before the limit of its TTL.
    pub(super) awaited_key: usize,
    pub(super) reserve_for: Duration,
    /// The keys that a large request reserves in its first period.
    pub(super) contested: KeySet,
}

/// Whether a request for one key offers a token.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum OfferMode {
    #[default]
    Allowed,
    /// The request gave up a minority of grants. It offers again only if the lock may be free,
    /// because a holder may need those nodes.
    Withheld,
    /// A node could not use an offer, or its grant did not count. The request claims its turn with
    /// an ordinary acquire, whose votes report any lasting cause.
    Failed,
}

/// Whether a request for one of several slots has joined only the queue of the last.
///
/// The nodes then copy its entry to the other queues when it nears the front (`lua/queue/pool.lua`).
/// The waiter does not see those locks expire, so its next regular check joins all the queues. While
/// the slots change hands quickly, its turn comes before that check.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Relay {
    #[default]
    Untried,
    Active,
    Ended,
}

impl QueuePresence {
    pub(super) fn has_entries(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Returns `true` if the request may have an entry with `ticket` for its key `index`.
    pub(super) fn has_entry(&self, ticket: Ticket, index: usize) -> bool {
        self.ticket == Some(ticket) && (self.relay == Relay::Active || self.keys.contains(index))
    }

    /// Returns `true` if the request is first, or will be within `time` at its average speed so far.
    pub(super) fn is_first_within(&self, now: Time, time: Duration) -> bool {
        let waited = now.since(self.joined_at.unwrap_or(now));
        let advanced = self.worst_position - self.position;
        waited * self.position.into() <= time * advanced.into()
    }

    /// Avoids the queue of `node` for a while, because the queue script has failed there.
    pub(super) fn reject(&mut self, now: Time, node: NodeId) {
        if self.rejected_by.is_empty() {
            self.retry_after = (self.retry_after * 2).clamp(QUEUE_RETRY_MIN, QUEUE_RETRY_MAX);
        }
        self.rejected_by.insert(node);
        self.retry_at = now.after(self.retry_after);
    }

    /// Returns the limit for the request's entry on `node`. Its own limit is `max_holders`.
    pub(super) fn limit_on(&self, now: Time, node: NodeId, max_holders: u32) -> u32 {
        let list = self.full_lists.iter().find(|(of, _)| *of == node && now < self.full_until);
        let holders = list.and_then(|(_, holders)| u32::try_from(*holders).ok());
        holders.map_or(max_holders, |holders| holders.max(1).min(max_holders))
    }

    /// Changes to `mode`, unless an offer has failed. Also ends the wait for a holder to leave.
    pub(super) fn set_offer_mode(&mut self, mode: OfferMode) {
        self.full_until = Time::default();
        if self.offer_mode != OfferMode::Failed {
            self.offer_mode = mode;
        }
    }
}

/// The bounds of the time for which a waiter avoids a queue whose script has failed. The time
/// doubles with each failure, because the cause may be permanent.
const QUEUE_RETRY_MIN: Duration = Duration::from_secs(1);
const QUEUE_RETRY_MAX: Duration = Duration::from_secs(60);
