//! The cluster router against model masters, without an engine.

mod redirects;
mod slow_masters;

use std::{collections::BTreeMap, time::Duration};

use quorlock::{
    RestartGuard,
    internal::{
        cluster::{Cluster, Endpoint, Event, IoAction, ServerId, Settings},
        command::{CommandArgs, Invocation, ScriptArgs, Verb, encode},
        handshake::HandshakeConfig,
        hash_slot::slot_of,
        key_ttls::KeyTtls,
        kind::LockKind,
        quarantine::QuarantinePolicy,
        time::Time,
        token::Token,
    },
};
use test_support::{
    model::{bulk, command::RawCommand, server::Server},
    world::{CONNECT_TIMEOUT, NODE_TIMEOUT, TTL, World, ttl},
};

const KEY: &[u8] = b"{r}";

/// The ports of the master that owns the slot of `KEY`, and of another one.
const OWNER: u16 = 7000;
const OTHER: u16 = 7001;

#[derive(Clone, Copy, PartialEq)]
enum Layout {
    /// The owner has all slots, and redirects every command for `KEY` to the other master.
    Migrating,
    /// The other master has the slots above that of `KEY`.
    Split,
}

impl Layout {
    fn slot_map(self) -> String {
        let range = |first: u16, last: u16, port: u16| {
            format!("*3\r\n:{first}\r\n:{last}\r\n*2\r\n$4\r\nnode\r\n:{port}\r\n")
        };
        let slot = slot_of(KEY);
        match self {
            Self::Migrating => format!("*1\r\n{}", range(0, 16383, OWNER)),
            Self::Split => {
                format!("*2\r\n{}{}", range(0, slot, OWNER), range(slot + 1, 16383, OTHER))
            }
        }
    }
}

/// A router and its model servers, by port.
struct Masters {
    router: Cluster,
    layout: Layout,
    now: Time,
    /// The port of a master that does not answer.
    silent: Option<u16>,
    servers: BTreeMap<u16, (ServerId, Server)>,
    /// The ports that have received a command for `KEY`, in order.
    route: Vec<u16>,
}

impl Masters {
    fn new(layout: Layout) -> Self {
        let mut router = Cluster::new(Settings {
            seeds: [Endpoint::new("node", OWNER)].into(),
            handshake: HandshakeConfig { is_cluster_member: true, ..World::greetings(1).remove(0) },
            restart_guard: RestartGuard::Off,
            connect_timeout: CONNECT_TIMEOUT,
            node_timeout: NODE_TIMEOUT,
        });
        router.adapt_timeout(TTL);
        let now = Time::from_nanos(1_000_000_000);
        router.open(now);
        let mut masters =
            Self { router, layout, now, silent: None, servers: BTreeMap::new(), route: Vec::new() };
        masters.settle();
        let event = masters.router.poll_event();
        assert!(matches!(event, Some(Event::Ready { .. })), "{event:?}");
        masters
    }

    fn send(&mut self, verb: Verb, counter: &[u8]) {
        let args = CommandArgs {
            kind: LockKind::Exclusive,
            script_args: ScriptArgs::default(),
            key: KEY,
            counter,
            counter_ttl: TTL,
            token: &Token::NONE,
            label: "",
            ttl: ttl(TTL),
            keep_for: Duration::ZERO,
            count: 0,
            run_id: "0",
        };
        let mut bytes = Vec::new();
        encode(&mut bytes, verb, Invocation::Digest, args);
        self.write(&bytes);
    }

    fn write(&mut self, bytes: &[u8]) {
        self.router.write(self.now, bytes, QuarantinePolicy::default(), &KeyTtls::default());
        self.settle();
    }

    /// Advances the time, and runs the router's timers when they are due.
    fn pass(&mut self, time: Duration) {
        let end = self.now.after(time);
        while let Some(due) = self.router.poll_timeout().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.router.handle_timeout(self.now);
            self.settle();
        }
        self.now = end;
    }

    /// Opens connections and answers commands until the router has nothing to send.
    fn settle(&mut self) {
        for _ in 0..100 {
            while let Some(action) = self.router.poll_action() {
                if let IoAction::Open(id, Endpoint { port, .. }) = action {
                    self.servers.insert(port, (id, Server::new(port)));
                    self.router.handle_connected(id);
                }
            }
            let is_busy =
                |port, id| self.silent != Some(port) && !self.router.outgoing(id).is_empty();
            match self.servers.iter().find(|(port, (id, _))| is_busy(**port, *id)) {
                Some((&port, _)) => self.answer(port),
                None => return,
            }
        }
        panic!("the router keeps sending");
    }

    fn answer(&mut self, port: u16) {
        let (id, server) = self.servers.get_mut(&port).unwrap();
        let bytes = self.router.outgoing(*id).to_vec();
        self.router.wrote(self.now, *id, bytes.len());
        let mut rest = bytes.as_slice();
        while let Some(words) = RawCommand::next(&mut rest) {
            if words.contains(&KEY) {
                self.route.push(port);
            }
            let reply = match words[..] {
                [b"INFO", b"replication"] => bulk("role:master\r\n"),
                [b"TIME"] => b"*2\r\n$1\r\n1\r\n$1\r\n0\r\n".into(),
                [b"ASKING"] | [b"CLIENT", b"CACHING", _] => b"+OK\r\n".into(),
                [b"CLUSTER", b"SLOTS"] => self.layout.slot_map().into(),
                _ if self.layout == Layout::Migrating && port == OWNER && words.contains(&KEY) => {
                    format!("-ASK {} node:{OTHER}\r\n", slot_of(KEY)).into()
                }
                _ => server.execute(self.now, &words),
            };
            self.router.handle_input(self.now, *id, &reply);
        }
    }
}
