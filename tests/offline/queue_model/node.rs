//! A node's commands: `lua/queue.lua` for exclusive locks, and the ordinary lock scripts.

use quorlock::Fencing;

use crate::queue_model::{
    config::{Flaw, Model, Restart},
    state::{Command, Entry, Key, Node, Notice, Server, State, StoredOffer, Token},
};

impl Server {
    pub fn holds(&self, c: usize, wanted: Token) -> bool {
        matches!(self.key, Key::Held { client, token, .. } if client == c as u8 && token == wanted)
    }

    pub fn is_vacant(&self) -> bool {
        matches!(self.key, Key::Free | Key::Reserved)
    }

    pub fn front(&self) -> Option<usize> {
        self.queue.iter().position(Option::is_some)
    }
}

impl Node {
    /// Deletes the lock's key. Every waiter tracks the key.
    pub fn delete_key(&mut self) {
        self.server.key = Key::Free;
        self.server.heading = None;
        self.wake(0);
    }

    /// Gives all waiters but the first `skipped` a reason to join again.
    pub fn wake(&mut self, skipped: usize) {
        let queue = self.server.queue;
        for (c, _) in queue.iter().enumerate().filter(|(_, entry)| entry.is_some()).skip(skipped) {
            self.push_once(c, Notice::Changed);
        }
    }

    /// Sends `notice` to client `c`, unless it is a repeat of the last notice in flight.
    pub fn push_once(&mut self, c: usize, notice: Notice) {
        let notices = &mut self.links[c].notices;
        if notices.items().last() != Some(&notice) {
            notices.push(notice);
        }
    }
}

impl Model {
    /// Runs a command of client `c` on node `n`, and returns the reply.
    pub fn run(&self, state: &mut State, c: usize, n: usize, command: Command) -> Option<Notice> {
        let node = &mut state.nodes[n];
        let server = &mut node.server;
        match command {
            Command::Join | Command::Offer { .. } | Command::Claim { .. } => {
                self.join(state, c, n, command)
            }
            Command::Leave => {
                server.queue[c] = None;
                self.serve(state, n, None)
            }
            Command::Acquire { token } if server.key == Key::Free => {
                let count = self.write_token(state, c, n, token);
                Some(Notice::Grant { token, round: 1, count, is_pushed: false })
            }
            Command::Acquire { token } => Some(Notice::Refused { token }),
            Command::Confirm { token, round, number } if server.holds(c, token) => {
                server.counter = server.counter.max(number);
                Some(Notice::Confirmed { token, round, count: server.counter })
            }
            Command::Confirm { token, round, .. } => {
                Some(Notice::Confirmed { token, round, count: 0 })
            }
            Command::Extend { token, round } => {
                let has_key = server.holds(c, token);
                if has_key {
                    server.key = Key::Held { client: c as u8, token, ticks: self.ttl };
                }
                Some(Notice::Extended { round, has_key })
            }
            Command::Repair { token, number } => {
                if server.is_vacant() {
                    server.key = Key::Held { client: c as u8, token, ticks: self.ttl };
                }
                server.holds(c, token).then(|| {
                    server.counter = server.counter.max(number);
                    Notice::Repaired
                })
            }
            Command::Release { token, serves } => {
                if server.holds(c, token) {
                    node.delete_key();
                    if serves {
                        self.serve(state, n, None);
                    }
                }
                None
            }
        }
    }

    /// Runs `join` or `claim`.
    fn join(&self, state: &mut State, c: usize, n: usize, command: Command) -> Option<Notice> {
        let node = &mut state.nodes[n];
        let (token, offer) = match command {
            Command::Offer { token, round, is_new } => {
                let old = node.server.queue[c].and_then(|entry| entry.offer);
                let is_stored = is_new || old.is_some_and(|old| old.token == token);
                (token, is_stored.then_some(StoredOffer { token, round, fresh: self.ttl }))
            }
            Command::Claim { token } => (token, None),
            _ => (0, None),
        };
        node.server.has_seen_oldest |= c == 0 && self.checks_order;
        let holds = node.server.holds(c, token);
        if !holds {
            node.server.queue[c] = Some(Entry { offer, is_called: false });
            if let Some((holder, token)) = node.server.heading {
                let holder = usize::from(holder);
                if c < holder && node.server.holds(holder, token) {
                    node.push_once(holder, Notice::Yield { token });
                }
            }
        }
        let reply = self.serve(state, n, Some(c));
        match (command, reply) {
            (Command::Claim { .. }, Some(_)) => {
                let server = &mut state.nodes[n].server;
                (server.key, server.heading) = (Key::Free, Some((c as u8, token)));
                None
            }
            (Command::Offer { round, .. }, None | Some(Notice::Turn { .. }))
                if holds || offer.is_none() =>
            {
                Some(Notice::NotStored { token, round })
            }
            _ => reply,
        }
    }

    /// Grants the key to the first waiter or calls it. Returns the notice if that waiter is
    /// `caller`, and otherwise pushes it.
    pub fn serve(&self, state: &mut State, n: usize, caller: Option<usize>) -> Option<Notice> {
        let server = &mut state.nodes[n].server;
        let mut reply = None;
        let mut called = None;
        if let (true, Some(c)) = (server.is_vacant(), server.front()) {
            let entry = server.queue[c].unwrap();
            let is_pushed = caller != Some(c);
            let offer = entry.offer.filter(|offer| offer.fresh > 0 || self.has(Flaw::NeverStale));
            let notice = match offer {
                _ if is_pushed && entry.is_called => None,
                Some(StoredOffer { token, round, .. }) => {
                    (server.queue[c], server.heading) = (None, Some((c as u8, token)));
                    if state.faults.can_restart && self.restart == Some(Restart::WithOldQueue) {
                        server.granted_entry = Some((c as u8, entry));
                    }
                    let mut count = self.write_token(state, c, n, token);
                    count -= u8::from(self.has(Flaw::GrantKeepsCounter));
                    state.nodes[n].server.counter = count;
                    Some(Notice::Grant { token, round, count, is_pushed })
                }
                None => Some(Notice::Turn { is_pushed }),
            };
            let node = &mut state.nodes[n];
            if let Some(entry) = &mut node.server.queue[c] {
                (entry.is_called, node.server.key, called) = (true, Key::Reserved, Some(c));
            }
            match notice {
                Some(notice) if is_pushed => node.links[c].notices.push(notice),
                _ => reply = notice,
            }
        } else if server.key == Key::Reserved {
            server.key = Key::Free;
        }
        // The script stops at the first waiter that must go on waiting, and withdraws its call.
        let queue = state.nodes[n].server.queue.iter_mut().enumerate();
        let mut waiting = queue.filter(|(c, _)| Some(*c) != called);
        if let Some(entry) = waiting.find_map(|(_, entry)| entry.as_mut()) {
            entry.is_called = false;
        }
        reply
    }

    /// Writes `token` to the key for a grant or an acquire, and returns the fencing counter.
    fn write_token(&self, state: &mut State, c: usize, n: usize, token: Token) -> u8 {
        self.check_order(state, c, n);
        let server = &mut state.nodes[n].server;
        server.key = Key::Held { client: c as u8, token, ticks: self.ttl };
        server.counter += u8::from(self.fencing != Fencing::Off);
        server.counter
    }
}
