//! Clock events: time passes, with or without the engines handling their timeouts.

use std::time::Duration;

use quorlock::internal::time::Time;

use super::{Cause, Client, World};

impl World {
    /// Returns the earliest timeout of any engine.
    pub(super) fn next_timeout(&self) -> Option<Time> {
        self.clients.iter().filter_map(|client| client.engine.poll_timeout()).min()
    }

    pub(super) fn advance_to_next_timeout(&mut self) {
        if let Some(due) = self.next_timeout() {
            self.now = self.now.max(due);
            (0..self.clients.len()).for_each(|c| self.timeout(c));
        }
    }

    pub(super) fn advance(&mut self, time: Duration) {
        let end = self.now.after(time);
        for _ in 0..10_000 {
            match self.next_timeout() {
                Some(due) if due <= end => self.advance_to_next_timeout(),
                _ => {
                    self.now = self.now.max(end);
                    return;
                }
            }
        }
        panic!("always something due");
    }

    /// Advances the clock without handling timeouts, as if the clients were paused.
    pub(super) fn advance_unobserved(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.unobserved += time;
    }

    fn timeout(&mut self, c: usize) {
        // A failed connection attempt can be due again immediately, but not indefinitely.
        for _ in 0..8 {
            let engine = &mut self.clients[c].engine;
            if engine.poll_timeout().is_none_or(|due| due > self.now) {
                return self.assert_settled(c);
            }
            engine.handle_timeout(self.now);
            let next = engine.poll_timeout();
            assert!(next.is_none_or(|due| due > self.now), "due again at once");
            self.process_output(c, Cause::Timeout);
        }
        panic!("due at once for ever");
    }

    /// Asserts that no operation of client `c` is past its deadline. Called after its engine has
    /// handled all due timeouts.
    fn assert_settled(&self, c: usize) {
        let Client { requests, locks, ledger, .. } = &self.clients[c];
        for request in requests.iter().filter(|request| !request.finished) {
            let late = match request.deadline {
                Some(deadline) => deadline <= self.now,
                None if self.has_paused => false,
                None if ledger.refused_at >= Some(request.started_at) => {
                    self.has_passed(request.tie_settled_by)
                }
                None => self.has_passed(request.settled_by),
            };
            assert!(!late, "a request outlives its deadline");
        }
        for lock in locks {
            let late = lock.report_by.is_some_and(|by| self.has_passed(by));
            assert!(!late, "a release outlives its deadline");
            let first = lock.extending.front().filter(|_| !lock.released);
            assert!(
                !first.is_some_and(|it| self.has_passed(it.settled_by)),
                "an extension outlives its deadline"
            );
        }
    }
}
