//! A master that is late by less than the stall timeout fails no command.

use quorlock::internal::{
    cluster::{POSTPONED, RESUMED},
    command::Verb,
    hash_slot::slot_of,
    resp::encode::command,
};
use test_support::world::NODE_TIMEOUT;

use super::{KEY, Layout, Masters, OTHER, OWNER};

/// A key of the other master.
const OTHER_KEY: &[u8] = b"{a}";
const NO_TTL: &[u8] = b":-2\r\n";
const PUSH: &[u8] = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\n{a}\r\n";

impl Masters {
    fn with_silent(port: u16) -> Self {
        assert!(slot_of(OTHER_KEY) > slot_of(KEY));
        Self { silent: Some(port), ..Self::new(Layout::Split) }
    }

    fn ask(&mut self, words: &[&[u8]]) {
        let mut bytes = Vec::new();
        command(&mut bytes, words);
        self.write(&bytes);
    }

    fn push(&mut self, port: u16) {
        self.router.handle_input(self.now, self.servers[&port].0, PUSH);
    }

    /// Lets the silent master answer.
    fn recover(&mut self) {
        self.silent = None;
        self.settle();
    }

    #[track_caller]
    fn assert_replies(&mut self, expected: &[&[u8]]) {
        let replies = self.router.replies().escape_ascii().to_string();
        assert_eq!(replies, expected.concat().escape_ascii().to_string());
        self.router.clear_replies();
    }
}

/// The router cannot postpone `CLIENT CACHING`, and answers it after less than a node timeout.
#[test]
fn acquire_waits_for_a_master_that_is_late_with_a_tracked_read() {
    let mut masters = Masters::with_silent(OWNER);
    masters.ask(&[b"CLIENT", b"CACHING", b"YES"]);
    masters.ask(&[b"PTTL", KEY]);
    masters.ask(&[b"PTTL", OTHER_KEY]);
    masters.pass(NODE_TIMEOUT);
    masters.assert_replies(&[b"+OK\r\n", POSTPONED, NO_TTL]);
    masters.send(Verb::Acquire, b"");
    masters.recover();
    masters.assert_replies(&[RESUMED, NO_TTL, b"+OK\r\n"]);
}

#[test]
fn silent_master_delays_no_push_of_another() {
    let mut masters = Masters::with_silent(OWNER);
    masters.ask(&[b"PTTL", KEY]);
    masters.ask(&[b"PTTL", OTHER_KEY]);
    masters.pass(NODE_TIMEOUT);
    masters.push(OTHER);
    masters.assert_replies(&[POSTPONED, NO_TTL, PUSH]);
}
