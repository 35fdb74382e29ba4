//! Counts the unanswered reads of watches and write-backs, for the node's budget.

use std::time::Duration;

use super::{Purpose, Session};
use crate::{redlock::wire::memory, types::Time};

impl Session {
    /// Records that the next command starts a chore.
    pub fn count_chore(&mut self) {
        self.current.chores.push_back(self.connection.position() + 1);
    }

    pub fn chores_in_flight(&mut self) -> usize {
        while self.current.chores.front().is_some_and(|position| self.has_answered(*position)) {
            self.current.chores.pop_front();
        }
        self.current.chores.len()
    }

    /// Returns the lowest distance that this method has found on any connection. The estimate itself
    /// rises if this client is busy during a handshake, or sends only large bursts.
    pub fn least_distance(&mut self) -> Duration {
        let distance = self.distance();
        let least = self.least_distance.get_or_insert(distance);
        *least = distance.min(*least);
        *least
    }

    /// Returns the offset in the outgoing stream at which the next command starts.
    pub fn position(&self) -> u64 {
        self.connection.position()
    }

    /// Returns `true` if no command that starts before `position` is unanswered.
    pub fn has_answered(&self, position: u64) -> bool {
        self.oldest().is_none_or(|oldest| position <= oldest.start)
    }

    /// Asks whether the server's memory is so full that it evicts keys. The query passes any backlog,
    /// because the pace of all write-backs depends on it.
    pub fn query_memory(&mut self, now: Time) {
        if self.is_ready() {
            self.begin_command(now);
            self.send_args(Purpose::Memory, now.after(self.connect_timeout), memory::QUERY);
        }
    }
}
