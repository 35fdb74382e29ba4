//! Wait queue entries that could not be removed because their node was disconnected or a replica.
//!
//! Such an entry would delay the next waiter until its turn times out, so the next connection to
//! a master removes it.

use crate::redlock::wire::queue::Ticket;

#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// The lock's key and the ticket of each entry.
    entries: Vec<(Box<[u8]>, Ticket)>,
    /// The highest ticket that has joined a queue since the last removal. A request that arrives
    /// during an outage has a higher one, and no entry to remove.
    last_joined: Ticket,
}

impl Leftovers {
    pub(super) fn record_join(&mut self, ticket: Ticket) {
        if !ticket.is_of_try() {
            self.last_joined = self.last_joined.max(ticket);
        }
    }

    /// Adds an entry, if the node may have it.
    pub(super) fn add(&mut self, key: &[u8], ticket: Ticket) {
        let may_exist = ticket != Ticket::NONE && ticket <= self.last_joined;
        if may_exist && self.entries.len() < ENTRIES_MAX {
            self.entries.push((key.into(), ticket));
        }
    }

    /// Takes the entries for a new connection.
    pub(super) fn take(&mut self) -> Vec<(Box<[u8]>, Ticket)> {
        std::mem::take(self).entries
    }
}

/// The limit on the entries of one node. Further ones are left to time out.
const ENTRIES_MAX: usize = 1024;
