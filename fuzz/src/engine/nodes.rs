//! Node and connection events: correct, wrong and forged replies, and disconnects.

use std::{io, time::Duration};

use quorlock::{
    NodeError,
    internal::queue::{Answer, Granted, Message, Notice},
};

use super::{
    super::{
        bytes::Bytes,
        ledger::is_record,
        model::{bulk, command::Command, invalidation},
        wire::{Input, Meaning, Sent},
    },
    Cause, Client, Link, Node, World, ms,
};

impl World {
    pub(super) fn reply_correctly(&mut self, c: usize, node: usize) {
        let Node { late, wire, .. } = &self.clients[c].nodes[node];
        if !late.is_empty() {
            return self.feed(c, node, b"");
        }
        let Some(sent) = wire.front().cloned() else {
            return;
        };
        let reply = self.execute(c, node, &sent.words());
        self.feed(c, node, &reply);
    }

    pub(super) fn reply_to_all(&mut self, c: usize) {
        for node in 0..self.servers.len() {
            let mut answers = 0;
            while !self.clients[c].nodes[node].is_quiet() {
                answers += 1;
                assert!(answers < 1_000, "never quiet");
                self.reply_correctly(c, node);
            }
        }
    }

    /// Delivers the first `cut` bytes of a forged reply now, and the rest with the next delivery.
    pub(super) fn reply(&mut self, c: usize, node: usize, reply: &[u8], cut: usize) {
        let (now, later) = reply.split_at(cut.min(reply.len()));
        let link = &mut self.clients[c].nodes[node];
        link.forged = link.link == Link::Up;
        self.feed(c, node, now);
        let link = &mut self.clients[c].nodes[node];
        if link.link == Link::Up {
            link.late = later.to_vec();
            link.forged |= !later.is_empty();
        }
    }

    /// Forges a reply to a fenced command, possibly with a wrong count or another client's token
    /// ID.
    pub(super) fn forge(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        let (node, choice, small) = (self.node(bytes), bytes.byte(), bytes.byte());
        let front = self.clients[c].nodes[node].wire.front().map(Sent::as_exclusive);
        let proposed = match front {
            Some(Command::Confirm { count, .. }) => *count,
            _ => small.into(),
        };
        let count = match choice >> 3 & 7 {
            0 => proposed + 1,
            1 => proposed.saturating_sub(1),
            2 => (1 << 53) - 1,
            3 => 1 << 53,
            4 => small.into(),
            _ => proposed,
        };
        let id = match front.and_then(Command::claim) {
            Some(claim) if choice < 192 && !is_record(claim) => claim.id(),
            _ => b"00000000",
        };
        let id = id.escape_ascii();
        let text = match choice & 7 {
            0 => format!("taken {id}"),
            1 => format!("gone {id}"),
            2 => return self.reply(c, node, b":4\r\n", usize::MAX),
            3 => return self.reply(c, node, b":-4\r\n", usize::MAX),
            4 | 5 => format!("set {count} {id}"),
            _ => format!("count {count} {id}"),
        };
        self.reply(c, node, &bulk(&text), usize::MAX);
    }

    /// Simulates another client that takes a free key by writing a holder list, which may be
    /// malformed.
    pub(super) fn write_holder_list(&mut self, bytes: &mut Bytes<'_>) {
        let (node, key, count) = (self.node(bytes), self.key(bytes), bytes.below(5));
        let mut list = bytes.pick(LIST_HEADERS).to_vec();
        let now_ms = self.servers[node].date(self.now);
        for _ in 0..count {
            let (kind, left, token) = (bytes.pick(ENTRY_KINDS), bytes.byte(), bytes.byte());
            let ends = match left {
                250.. => bytes.pick(INVALID_EXPIRIES).to_owned(),
                _ => (now_ms + u64::from(left) * 4).to_string(),
            };
            let (end, times) = (bytes.pick(LINE_ENDINGS), bytes.pick(&[1, 1, 1, 500]));
            let line = format!("{kind} {ends} {now_ms} {token:040x}{end}");
            list.extend(line.repeat(times).into_bytes());
        }
        let len = bytes.index(8);
        list.extend_from_slice(bytes.take(len));
        let until = self.now.after(ms(u64::from(bytes.byte()) * 4));
        // Write the key under both prefixes that clients can use.
        for key in [&b""[..], b"lock:"].map(|prefix| [prefix, &key].concat()) {
            let server = &mut self.servers[node];
            if server.live(self.now, &key).is_none() {
                server.write(&key, Some((list.clone(), until)));
            }
        }
    }

    pub(super) fn invalidate(&mut self, c: usize, node: usize, resource: &[u8]) {
        self.feed(c, node, &invalidation(resource));
    }

    pub(super) fn feed(&mut self, c: usize, node: usize, bytes: &[u8]) {
        // Give every delivery its own timestamp, so that the oracle can order them.
        self.advance_unobserved(Duration::from_nanos(1));
        let Self { clients, fencing_history, now, coverage, .. } = self;
        let Client { engine, nodes, ledger, .. } = &mut clients[c];
        let Node { id, link, wire, late, forged, .. } = &mut nodes[node];
        if *link != Link::Up {
            return;
        }
        let mut input = std::mem::take(late);
        input.extend_from_slice(bytes);
        if input.is_empty() {
            return;
        }
        let has_unwritten = !engine.nodes().outgoing(*id).is_empty();
        let legal = wire.receive(&input, |input| {
            let (notice, reply_to) = match input {
                Input::Reply(sent, meaning) => {
                    let is_decisive =
                        !matches!(meaning, Meaning::Failed | Meaning::NoScript | Meaning::Deferred);
                    fencing_history.borrow_mut().saw_forged_reply |=
                        *forged && is_decisive && sent.as_exclusive().claim().is_some();
                    if sent.is_member {
                        coverage.count_member(meaning);
                    }
                    ledger.answered(*now, (node, has_unwritten), sent, meaning);
                    let Meaning::Queued(Answer::Notice { notice, .. }) = meaning else {
                        return;
                    };
                    if let (Notice::Place(place), Command::Queue(call)) = (notice, &sent.asked) {
                        ledger.place_reported(node, &call.key, place);
                    }
                    (notice, Some(sent))
                }
                Input::Message(Message { notice: Notice::Place(place), key, .. }) => {
                    return ledger.place_reported(node, &key, place);
                }
                Input::Message(message) if message.is_trusted => (message.notice, None),
                Input::Message(_) => return,
                Input::Value { key, value } => return ledger.value_read(node, key, value),
            };
            if let Notice::Grant(Granted { token, round, count, .. }) = notice {
                fencing_history.borrow_mut().saw_forged_reply |= *forged;
                coverage.grants_published += usize::from(!*forged && reply_to.is_none());
                coverage.grants_refreshed += usize::from(!*forged && round > 0);
                ledger.offer_granted(*now, (node, has_unwritten), token, (round, count), reply_to);
            }
        });
        *forged &= wire.is_mid_reply();
        engine.handle_input(*now, *id, &input);
        self.process_output(c, Cause::Input { node, legal });
    }

    pub(super) fn disconnect(&mut self, c: usize, node: usize) {
        let Client { engine, nodes, ledger, .. } = &mut self.clients[c];
        if nodes[node].link == Link::Down {
            return;
        }
        nodes[node].hang_up();
        ledger.disconnected(node, nodes[node].has_unwritten);
        engine.handle_disconnected(self.now, nodes[node].id, NodeError::Closed);
        self.process_output(c, Cause::Caller);
    }

    pub(super) fn advance_connect(&mut self, c: usize, node: usize, choice: u8) {
        let Client { engine, nodes, .. } = &mut self.clients[c];
        if nodes[node].link == Link::Connecting {
            match choice % 3 {
                0 => engine.nodes_mut().handle_resolved(self.now, nodes[node].id),
                1 => self.connect(c, node),
                _ => {
                    nodes[node].hang_up();
                    let refused = io::Error::from(io::ErrorKind::ConnectionRefused).into();
                    engine.handle_disconnected(self.now, nodes[node].id, refused);
                }
            }
        }
        self.process_output(c, Cause::Caller);
    }

    pub(super) fn connect(&mut self, c: usize, node: usize) {
        let Client { engine, nodes, .. } = &mut self.clients[c];
        nodes[node].link = Link::Up;
        engine.nodes_mut().handle_connected(self.now, nodes[node].id);
    }
}

/// First lines of a holder list, including unknown and malformed ones.
const LIST_HEADERS: &[&[u8]] =
    &[b"shared:1\n", b"shared:1\n", b"permits:1\n", b"shared:2\n", b"shared:", b""];
/// Entry types in a holder list, including invalid ones.
const ENTRY_KINDS: &[&str] = &["r", "w", "p", "", "rr"];
/// Invalid expiry times for an entry.
const INVALID_EXPIRIES: &[&str] = &["", "-1", "9x", "99999999999999999999"];
/// Entry terminators, including missing and malformed ones.
const LINE_ENDINGS: &[&str] = &["\n", "\n", "\n", "", " label\n", "\r\n"];
