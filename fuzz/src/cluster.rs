//! Fuzzes the cluster adapter, which presents a Redis Cluster as a single node.
//!
//! The input is a sequence of events: commands from the session, server replies (correct, wrong or
//! arbitrary bytes), disconnects and elapsed time. The adapter must not panic, must behave the same
//! however each reply is chunked, must not return more replies than there were commands, and must
//! not send `ASKING` more often than servers replied `ASK`.
//!
//! Whether two replies share a read may matter, because the adapter acts once per read. For example,
//! it can open after the first reply, and then handles a failure differently. The runs that are
//! compared therefore end a read at each line feed.

use std::{collections::VecDeque, time::Duration};

use quorlock::{
    NodeError, RestartGuard,
    internal::{
        Credentials,
        cluster::{Cluster, Endpoint, Event, IoAction, ServerId, Settings},
        handshake::HandshakeConfig,
        key_ttls::KeyTtls,
        quarantine::QuarantinePolicy,
        resp::{
            decode::{Decoder, Limits},
            encode::command,
        },
        time::Time,
    },
};

use super::{
    bytes::Bytes,
    model::{
        bulk,
        command::{Command, RawCommand},
        server::Server,
    },
};

pub fn check(data: &[u8]) {
    Scenario::new(None).run(Bytes(data));
    let by_line = Scenario::new(Some(usize::MAX)).run(Bytes(data));
    for piece in [1, 3, 7] {
        assert_eq!(Scenario::new(Some(piece)).run(Bytes(data)), by_line, "in pieces of {piece}");
    }
}

struct Scenario {
    cluster: Cluster,
    now: Time,
    /// The commands that each server has received and not yet replied to.
    pending: Vec<VecDeque<Vec<Vec<u8>>>>,
    /// All bytes that each server has sent. `asking` counts the `ASKING` commands sent to any
    /// server.
    received: Vec<Vec<u8>>,
    asking: usize,
    outstanding: usize,
    answers: Decoder,
    /// The chunk size in which each line is delivered, or `None` to deliver all bytes at once.
    piece: Option<usize>,
    transcript: String,
}

impl Scenario {
    fn new(piece: Option<usize>) -> Self {
        let handshake = HandshakeConfig {
            credentials: Credentials::default(),
            db: 0,
            client_name: "quorlock".into(),
            uses_tls: false,
            tracking: false,
            persistence: false,
            is_cluster_member: true,
            probe_key: None,
            marker: None,
            plain_marker: None,
            ..HandshakeConfig::default()
        };
        let settings = Settings {
            seeds: vec![Endpoint::new("a", 1)],
            handshake,
            restart_guard: RestartGuard::AfterChange,
            connect_timeout: Duration::from_secs(1),
            node_timeout: Duration::from_millis(50),
        };
        Self {
            cluster: Cluster::new(settings),
            now: Time::from_nanos(1_000_000_000),
            pending: Vec::new(),
            received: Vec::new(),
            asking: 0,
            outstanding: 0,
            answers: Decoder::new(Limits::default()),
            piece,
            transcript: String::new(),
        }
    }

    fn run(mut self, mut bytes: Bytes<'_>) -> String {
        self.cluster.open(self.now);
        self.settle();
        for _ in 0..STEPS_MAX {
            if bytes.is_empty() {
                break;
            }
            self.step(&mut bytes);
            self.settle();
        }
        self.transcript
    }

    fn step(&mut self, bytes: &mut Bytes<'_>) {
        let choice = bytes.byte();
        let server = bytes.index(self.pending.len().max(1));
        match choice % 8 {
            0 => self.send_command(bytes),
            1 => self.wait(bytes),
            2 => self.disconnect(server),
            3 => {
                let len = bytes.index(40);
                self.deliver(server, bytes.take(len));
            }
            _ => self.reply_from(server, bytes),
        }
    }

    /// Writes a command to the adapter, as a session would.
    fn send_command(&mut self, bytes: &mut Bytes<'_>) {
        let key = bytes.pick(&[&b"{x}1"[..], b"{x}2", b"y"]);
        let words: &[&[u8]] = match bytes.below(6) {
            0 => &[b"SET", key, b"t", b"NX", b"PX", b"1000"],
            1 => &[b"PTTL", key],
            2 => &[b"EVALSHA", b"digest", b"2", key, b"{x}3", b"t"],
            3 => &[b"CLIENT", b"TRACKING", b"ON", b"NOLOOP"],
            4 => &[b"AUTH", b"password"],
            _ => &[b"EVAL", b"source", b"1", key],
        };
        let mut written = Vec::new();
        command(&mut written, words);
        let (policy, key_ttls) = (QuarantinePolicy::default(), KeyTtls::default());
        let taken = self.cluster.write(self.now, &written, policy, &key_ttls);
        assert!(taken == 0 || taken == written.len());
        self.outstanding += usize::from(taken > 0);
    }

    fn wait(&mut self, bytes: &mut Bytes<'_>) {
        let millis = 1 << bytes.below(12);
        self.now = self.now.after(Duration::from_millis(millis));
        if let Some(due) = self.cluster.poll_timeout().filter(|due| *due <= self.now) {
            self.cluster.handle_timeout(self.now);
            let next = self.cluster.poll_timeout();
            // A timeout that stays due would make the driver spin.
            assert!(next.is_none_or(|next| next > due), "due again: {next:?}");
        }
    }

    fn disconnect(&mut self, server: usize) {
        if server < self.pending.len() {
            self.pending[server].clear();
            let server = ServerId::at(server).expect("a few");
            self.cluster.handle_disconnected(self.now, server, NodeError::Closed);
        }
    }

    /// Makes `server` reply to its oldest pending command, either correctly or with a redirect or
    /// error that the input chooses.
    fn reply_from(&mut self, server: usize, bytes: &mut Bytes<'_>) {
        let Some(words) = self.pending.get_mut(server).and_then(VecDeque::pop_front) else {
            return;
        };
        let words: Vec<_> = words.iter().map(Vec::as_slice).collect();
        let port = 1 + bytes.below(4);
        let reply = match (&words[..], bytes.below(8)) {
            ([b"CLUSTER", ..], 1..) => map(bytes),
            ([b"SET" | b"PTTL" | b"EVAL" | b"EVALSHA", ..], 0) => format!("-MOVED 1 b:{port}\r\n"),
            ([b"SET" | b"PTTL" | b"EVAL" | b"EVALSHA", ..], 1) => format!("-ASK 1 :{port}\r\n"),
            ([b"SET" | b"PTTL" | b"EVAL" | b"EVALSHA", ..], 2) => "-TRYAGAIN x\r\n".into(),
            (_, 3) => "-ERR x\r\n".into(),
            ([b"TIME"], _) => "*2\r\n$1\r\n1\r\n$1\r\n0\r\n".into(),
            _ if Command::try_parse(&words).is_none() => "+OK\r\n".into(),
            _ => String::from_utf8(Server::new(server).execute(self.now, &words)).expect("a text"),
        };
        self.deliver(server, reply.as_bytes());
    }

    fn deliver(&mut self, server: usize, bytes: &[u8]) {
        if server >= self.pending.len() {
            return;
        }
        self.received[server].extend_from_slice(bytes);
        let server = ServerId::at(server).expect("a few");
        let reads = bytes.split_inclusive(|byte| *byte == b'\n' && self.piece.is_some());
        for piece in reads.flat_map(|read| read.chunks(self.piece.unwrap_or(usize::MAX))) {
            self.cluster.handle_input(self.now, server, piece);
        }
    }

    /// Opens the requested connections and moves bytes in both directions until the adapter is
    /// idle.
    fn settle(&mut self) {
        for _ in 0..STEPS_MAX {
            let mut opened = Vec::new();
            while let Some(wish) = self.cluster.poll_action() {
                self.transcript.push_str(&format!("{wish:?}\n"));
                match wish {
                    IoAction::Close(server) => self.pending[server.index()].clear(),
                    IoAction::Open(server, _) => {
                        let known = self.pending.len().max(server.index() + 1);
                        self.pending.resize_with(known, VecDeque::new);
                        self.received.resize_with(known, Vec::new);
                        self.pending[server.index()].clear();
                        opened.push(server);
                    }
                }
            }
            opened.iter().for_each(|server| self.cluster.handle_connected(*server));
            self.drain();
            self.read();
            if opened.is_empty() {
                return;
            }
        }
    }

    fn drain(&mut self) {
        for server in self.cluster.servers() {
            let bytes = self.cluster.outgoing(server).to_vec();
            self.cluster.wrote(self.now, server, bytes.len());
            let mut rest = &bytes[..];
            while let Some(words) = RawCommand::next(&mut rest) {
                let words = words.to_vecs();
                self.asking += usize::from(words[0] == b"ASKING");
                self.pending[server.index()].push_back(words);
            }
            assert!(rest.is_empty(), "half a command");
        }
        let redirects = |heard: &Vec<u8>| heard.windows(3).filter(|word| word == b"ASK").count();
        let redirects: usize = self.received.iter().map(redirects).sum();
        assert!(self.asking <= redirects, "ASKING without an ASK redirect");
    }

    fn read(&mut self) {
        self.answers.feed(self.cluster.replies()).expect("as servers answer");
        self.cluster.clear_replies();
        while let Some(reply) = self.answers.decode().expect("as servers answer") {
            let is_push = reply.raw().starts_with(b">");
            self.outstanding =
                self.outstanding.checked_sub(usize::from(!is_push)).expect("a question");
            self.transcript.push_str(&format!("{}\n", reply.raw().escape_ascii()));
        }
        match self.cluster.poll_event() {
            None => {}
            Some(Event::Ready { .. }) => self.transcript.push_str("ready\n"),
            Some(Event::Ended(error)) => {
                self.transcript.push_str(&format!("{error}\n"));
                self.outstanding = 0;
                self.answers.reset();
                self.cluster.open(self.now);
            }
        }
    }
}

/// Returns a `CLUSTER SLOTS` reply with up to three slot ranges and arbitrary masters.
fn map(bytes: &mut Bytes<'_>) -> String {
    let count = bytes.below(4);
    let mut first = 0;
    let ranges = (0..count).map(|_| {
        let last = first + u16::from(bytes.byte()) * 64;
        let host = String::from_utf8(bulk(bytes.pick(&["a", "b", "", "?"]))).expect("a text");
        let range = format!("*3\r\n:{first}\r\n:{last}\r\n*2\r\n{host}:{}\r\n", bytes.below(4));
        first = last + 1;
        range
    });
    format!("*{count}\r\n{}", ranges.collect::<String>())
}

const STEPS_MAX: usize = 200;
