//! Handshake commands that are omitted after a disconnect, and when they are tried again.

use std::{cell::RefCell, rc::Rc, time::Duration};

use quorlock::internal::{engine::Event, handshake::HandshakeConfig};
use test_support::world::{CONNECT_TIMEOUT, World, ms, spec};

use crate::engine::model::command::RawCommand;

/// One node behind a peer that can disconnect at chosen commands.
struct Peer {
    world: World,
    /// The start of each command that has reached the node.
    log: Rc<RefCell<Vec<String>>>,
}

fn name(words: &[impl AsRef<[u8]>]) -> String {
    let words = words.iter().take(2).map(|word| String::from_utf8_lossy(word.as_ref()));
    words.collect::<Vec<_>>().join(" ")
}

impl Peer {
    fn new() -> Self {
        let probe_key = Some(b"nobody".as_slice().into());
        let config = HandshakeConfig { probe_key, ..World::greetings(1).remove(0) };
        let mut peer = Self { world: World::with_greetings(vec![config]), log: Rc::default() };
        peer.reject("none");
        peer
    }

    /// Makes the node reply with an error to the commands that start with `rejected`.
    fn reject(&mut self, rejected: &'static str) {
        let log = self.log.clone();
        self.world.nodes[0].instead = Some(Box::new(move |command| {
            log.borrow_mut().push(name(command));
            name(command).starts_with(rejected).then(|| b"-ERR unknown command\r\n".into())
        }));
    }

    /// Answers the next pipeline up to the first command that starts with an entry of `fatal`, and
    /// disconnects there. Returns `true` if it disconnected.
    fn answer(&mut self, fatal: &[&str]) -> bool {
        while self.world.nodes[0].inbox.is_empty() {
            let due = self.world.engine.poll_timeout().unwrap();
            self.world.pass(due.since(self.world.now));
        }
        let inbox = std::mem::take(&mut self.world.nodes[0].inbox);
        let (mut rest, mut len) = (inbox.as_slice(), 0);
        let is_answered =
            |words: &RawCommand<'_>| !fatal.iter().any(|it| name(words).starts_with(it));
        while RawCommand::next(&mut rest).filter(is_answered).is_some() {
            len = inbox.len() - rest.len();
        }
        self.world.nodes[0].inbox = inbox[..len].into();
        self.world.answer(0);
        if len < inbox.len() {
            self.world.cut(0);
        }
        len < inbox.len()
    }

    /// Answers until the connection is ready, and returns the number of disconnects.
    fn connect(&mut self, fatal: &[&str]) -> usize {
        let mut disconnects = 0;
        for _ in 0..30 {
            disconnects += usize::from(self.answer(fatal));
            if self.world.ready() == 1 {
                return disconnects;
            }
        }
        panic!("never ready behind a peer without {fatal:?}");
    }

    /// Returns `true` if the last pipeline was the whole handshake.
    fn has_omitted_nothing(&self) -> bool {
        let mut healthy = Self::new();
        healthy.connect(&[]);
        self.log.borrow().ends_with(&healthy.log.take())
    }
}

#[test]
fn disconnects_during_the_handshake_leave_no_fallback() {
    for command in ["HELLO", "GET", "PEXPIRE", "DEL", "DELEX", "CLIENT", "SCRIPT", "HGET", "INFO"] {
        for (was_connected, disconnects) in [(false, 1), (false, 2), (true, 1), (true, 2)] {
            let mut peer = Peer::new();
            if was_connected {
                peer.connect(&[]);
                peer.world.cut(0);
            }
            for _ in 0..disconnects {
                peer.answer(&[command]);
            }
            peer.connect(&[]);
            assert!(peer.has_omitted_nothing(), "{command} {was_connected} {disconnects}");
        }
    }
}

#[test]
fn silence_during_the_first_handshake_leaves_no_fallback() {
    let mut peer = Peer::new();
    peer.world.pass(CONNECT_TIMEOUT - ms(1));
    peer.world.nodes[0].inbox.clear();
    peer.world.pass(ms(1));
    // A distant server needs most of the connect timeout for each pipeline.
    for _ in 0..2 {
        peer.world.pass(CONNECT_TIMEOUT * 3 / 4);
        peer.world.answer(0);
    }
    assert_eq!(peer.world.ready(), 1);
    assert!(peer.has_omitted_nothing());
}

#[test]
fn only_the_commands_that_a_proxy_lacks_are_omitted() {
    let mut peer = Peer::new();
    peer.answer(&["HELLO"]);
    peer.connect(&["SCRIPT"]);
    assert!(peer.world.engine.stats().nodes[0].tells);
}

#[test]
fn omitted_commands_return_after_the_proxy_is_replaced() {
    let mut peer = Peer::new();
    peer.connect(&["HELLO", "CLIENT", "SCRIPT", "INFO"]);
    peer.world.cut(0);
    peer.connect(&[]);
    assert!(peer.has_omitted_nothing());
}

#[test]
fn resp3_is_used_after_the_server_is_upgraded() {
    let mut peer = Peer::new();
    peer.reject("HELLO");
    peer.connect(&[]);
    peer.reject("none");
    peer.world.cut(0);
    peer.connect(&[]);
    assert!(peer.has_omitted_nothing());
}

#[test]
fn trying_omitted_commands_again_fails_no_request() {
    let (mut peer, fatal) = (Peer::new(), ["HELLO", "CLIENT"]);
    peer.connect(&fatal);
    // A connection that has lasted is reopened without backoff.
    peer.world.live(ms(1000));
    peer.world.cut(0);
    peer.world.acquire(spec("r"));
    let started = peer.world.now;
    assert_eq!(peer.connect(&fatal), fatal.len());
    assert_eq!(peer.world.now.since(started), Duration::ZERO);
    peer.world.settle();
    let events = &peer.world.events;
    assert!(events.iter().any(|event| matches!(event, Event::Acquired { .. })), "{events:?}");
}
