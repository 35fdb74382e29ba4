//! The final phase of a run: all faults are cleared, and every operation must then finish and leave
//! nothing behind.

use std::time::Duration;

use quorlock::internal::time::Time;

use super::{Cause, Client, Node, World, ms};

impl World {
    pub(super) fn heal(&mut self) {
        for node in 0..self.servers.len() {
            self.servers[node].up = true;
            self.set_run_id(node, 1 + node);
        }
        for c in 0..self.clients.len() {
            for node in 0..self.servers.len() {
                self.clients[c].nodes[node].window = usize::MAX;
                self.advance_connect(c, node, 1);
            }
        }
        // Extensions run one at a time, each with its own timeout.
        let locks = self.clients.iter().flat_map(|client| &client.locks);
        let waiting = locks.map(|lock| lock.extending.iter().map(|it| it.timeout).sum());
        let extending = ms(400) + waiting.max().unwrap_or(Duration::ZERO);
        let requests = self.clients.iter().flat_map(|client| &client.requests);
        let last = requests.filter(|it| !it.finished).filter_map(|it| it.deadline).max();
        self.run_healthy(extending.max(last.unwrap_or(self.now).since(self.now)));
        for client in &self.clients {
            assert!(
                client.requests.iter().all(|request| request.finished),
                "a request without an end"
            );
            for lock in client.locks.iter().filter(|lock| !lock.released) {
                assert!(lock.extending.is_empty(), "an extension without an end");
                let finished = client.engine.valid_until(lock.id) <= self.now;
                assert!(
                    !lock.watched || finished == lock.lost,
                    "the loss of the lock was not reported"
                );
            }
        }
        for c in 0..self.clients.len() {
            (0..self.clients[c].locks.len())
                .for_each(|index| self.release_lock(c, index, index % 2 == 0, Time::default()));
        }
        // A node that rejected the client is retried within 30 seconds.
        self.run_healthy(ms(35_000));
        self.clients.iter().for_each(Client::assert_idle);
    }

    /// Lets `time` pass while every node replies correctly and immediately.
    pub(super) fn run_healthy(&mut self, time: Duration) {
        let end = self.now.after(time);
        for _ in 0..20_000 {
            for c in 0..self.clients.len() {
                self.process_output(c, Cause::Caller);
                self.reply_to_all(c);
            }
            if !self.clients.iter().flat_map(|client| &client.nodes).all(Node::is_quiet) {
                continue;
            }
            match self.next_timeout() {
                Some(due) if due <= end.max(self.now) => self.advance_to_next_timeout(),
                _ => {
                    self.now = self.now.max(end);
                    return;
                }
            }
        }
        panic!("always something due");
    }
}

impl Client {
    fn assert_idle(&self) {
        assert!(self.nodes.iter().all(|node| node.ready), "a node that works is not used");
        assert!(self.locks.iter().all(|lock| lock.report_by.is_none()), "a release without an end");
        assert_eq!(self.engine.leases().releasing(), 0);
        self.ledger.assert_all_released();
        let counts = self.engine.counts();
        assert_eq!(usize::try_from(counts.acquired).ok(), Some(self.locks.len()));
        assert_eq!(self.engine.poll_timeout(), None, "nothing is left to do");
    }
}
