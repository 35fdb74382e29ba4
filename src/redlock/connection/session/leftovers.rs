//! Wait queue entries that could not be removed, because their node was disconnected or a replica,
//! or because a cluster could not route the call.
//!
//! Such an entry would delay the next waiter until its turn times out, so the next connection to
//! a master removes it. A cluster stays connected while a slot migrates, and does not signal the
//! end. One `leave` is therefore repeated at intervals, and the others follow when it succeeds.
//! Repeating all of them would load the server for as long as a migration is stuck.

use std::collections::VecDeque;

use super::parked::RETRY_DELAY;
use crate::{redlock::wire::queue::Ticket, types::Time};

/// The lock's key and the ticket of an entry.
pub(super) type Leftover = (Box<[u8]>, Ticket);

#[derive(Debug, Default)]
pub(super) struct Leftovers {
    entries: VecDeque<Leftover>,
    /// The highest ticket that has joined a queue since the last connect. A request that arrives
    /// during an outage has a higher one, and no entry to remove.
    last_joined: Ticket,
    /// When to repeat one `leave` on the present connection.
    pub(super) retry_at: Option<Time>,
    /// The ticket of the `leave` that was last repeated that way.
    probe: Option<Ticket>,
}

impl Leftovers {
    /// Records that `ticket` joins the queue of `key`, where it must not be removed any longer.
    pub(super) fn record_join(&mut self, key: &[u8], ticket: Ticket) {
        if !ticket.is_of_try() {
            self.last_joined = self.last_joined.max(ticket);
        }
        self.entries.retain(|entry| (&*entry.0, entry.1) != (key, ticket));
    }

    /// Adds an entry, if the node may have it.
    pub(super) fn add(&mut self, key: &[u8], ticket: Ticket) {
        let may_exist = ticket != Ticket::NONE && ticket <= self.last_joined;
        if may_exist && self.entries.len() < ENTRIES_MAX {
            self.entries.push_back((key.into(), ticket));
        }
    }

    /// Schedules the repetition of one `leave`, if there are entries and none is scheduled.
    pub(super) fn schedule_retry(&mut self, now: Time) {
        if !self.entries.is_empty() {
            self.retry_at.get_or_insert_with(|| now.after(RETRY_DELAY));
        }
    }

    /// Takes the oldest entry, if a repetition is due.
    pub(super) fn take_probe(&mut self, now: Time) -> Option<Leftover> {
        self.retry_at.take_if(|at| *at <= now)?;
        let entry = self.entries.pop_front()?;
        self.probe = Some(entry.1);
        self.schedule_retry(now);
        Some(entry)
    }

    /// Records that `ticket` has left a queue. Takes all entries if that was the probe.
    pub(super) fn record_leave(&mut self, ticket: Ticket) -> VecDeque<Leftover> {
        match self.probe.take_if(|probe| *probe == ticket) {
            Some(_) => std::mem::take(&mut self.entries),
            None => VecDeque::new(),
        }
    }

    /// Takes the entries for a new connection.
    pub(super) fn take(&mut self) -> VecDeque<Leftover> {
        std::mem::take(self).entries
    }
}

/// The limit on the entries of one node. Further ones are left to time out.
const ENTRIES_MAX: usize = 1024;
