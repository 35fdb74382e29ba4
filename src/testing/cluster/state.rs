//! What one node knows and answers: what a server in good order would, with locks as the test wants them.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use super::outcome::Outcome;
use crate::{
    driver::near::Answers,
    testing::model::{command::Command, invalidation, server::Server},
    types::{time::Time, token::Token},
};

#[derive(Debug)]
pub(super) struct State {
    server: Server,
    outcome: Outcome,
    /// Who wants to hear of which key, once.
    trackers: Vec<(Vec<u8>, Weak<Answers>)>,
}

impl State {
    /// `run_id` is one that no other node has.
    pub(super) fn new(run_id: impl ToString) -> Self {
        let (server, outcome) = (Server::new(run_id), Outcome::default());
        Self { server, outcome, trackers: Vec::new() }
    }

    pub(super) fn set(&mut self, outcome: Outcome) {
        self.outcome = outcome;
        let others = self.server.keys.iter().filter(|(_, (token, _))| *token == SOMEBODY);
        let others: Vec<_> = others.map(|(key, _)| key.clone()).collect();
        others.iter().for_each(|key| self.take_away(key));
    }

    pub(super) fn take_away(&mut self, key: &[u8]) {
        self.server.keys.remove(key);
        self.tell(key, None);
    }

    pub(super) fn remember(&mut self, key: &[u8], to_tell: &Arc<Answers>) {
        self.trackers.push((key.into(), Arc::downgrade(to_tell)));
    }

    /// `by` is who asks.
    pub(super) fn answer(&mut self, now: Time, command: &Command, by: &Arc<Answers>) -> Vec<u8> {
        let Some(key) = command.key() else {
            return self.server.execute(now, command);
        };
        if self.outcome == Outcome::NoQuorum && takes_memory(command) {
            return NO_MEMORY.into();
        }
        let before = self.server.live(now, key).cloned();
        self.prepare(now, key, command);
        let answer = self.server.execute(now, command);
        if let Outcome::LostAfter(time) = self.outcome {
            let end = before.as_ref().map_or_else(|| now.after(time), |(_, end)| *end);
            self.end(key, end);
        }
        if self.server.live(now, key) != before.as_ref() {
            self.tell(key, Some(by));
        }
        answer
    }

    /// Has the lock be as the outcome takes it.
    fn prepare(&mut self, now: Time, key: &[u8], command: &Command) {
        let keys = &mut self.server.keys;
        match (self.outcome, command) {
            (Outcome::Granted, Command::Set { .. } | Command::SetFenced { .. }) => {
                keys.remove(key);
            }
            (Outcome::Granted, _) => {
                let token = command.claim().map(|claim| claim.token.clone());
                keys.extend(token.map(|token| (key.to_vec(), (token, now.after(LONG)))));
            }
            (Outcome::Contended, _) if self.server.live(now, key).is_none() => {
                self.server.keys.insert(key.into(), (SOMEBODY.into(), now.after(LONG)));
            }
            _ => {}
        }
    }

    /// A key ends then at the latest.
    fn end(&mut self, key: &[u8], end: Time) {
        if let Some((_, until)) = self.server.keys.get_mut(key) {
            *until = end.min(*until);
        }
    }

    /// Tells all who want to hear of a key, once, but the one who has changed it.
    fn tell(&mut self, key: &[u8], by: Option<&Arc<Answers>>) {
        self.trackers.retain(|(of, who)| {
            let is_other = by.is_none_or(|by| !std::ptr::eq(Arc::as_ptr(by), who.as_ptr()));
            let listener = who.upgrade().filter(|_| of == key && is_other);
            listener.iter().for_each(|listener| listener.add_unasked(&invalidation(key)));
            of != key
        });
    }
}

fn takes_memory(command: &Command) -> bool {
    command.claim().is_some() && !matches!(command, Command::Release { .. })
}

const NO_MEMORY: &[u8] = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";

/// As good as any token, and never drawn.
const SOMEBODY: [u8; Token::LEN] = [b'0'; Token::LEN];

/// Longer than any test waits.
const LONG: Duration = Duration::from_secs(60 * 60);
