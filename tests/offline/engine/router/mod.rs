//! Which commands the cluster router sends to the importing master after an `ASK` redirection.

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
    model::{
        bulk,
        command::{Command, RawCommand},
        server::Server,
    },
    world::{CONNECT_TIMEOUT, NODE_TIMEOUT, TTL, World, ttl},
};

const KEY: &[u8] = b"{r}";

/// The ports of the master that owns all slots, and of the one that imports the slot of `KEY`.
const OWNER: u16 = 7000;
const IMPORTER: u16 = 7001;

/// A router and its model servers, by port. The owner redirects every command for `KEY`.
struct Migration {
    router: Cluster,
    now: Time,
    servers: BTreeMap<u16, (ServerId, Server)>,
    /// The ports that have received a command for `KEY`, in order.
    route: Vec<u16>,
}

impl Migration {
    fn new() -> Self {
        let mut router = Cluster::new(Settings {
            seeds: [Endpoint::new("node", OWNER)].into(),
            handshake: HandshakeConfig { is_cluster_member: true, ..World::greetings(1).remove(0) },
            restart_guard: RestartGuard::Off,
            connect_timeout: CONNECT_TIMEOUT,
            node_timeout: NODE_TIMEOUT,
        });
        let now = Time::from_nanos(1_000_000_000);
        router.open(now);
        let mut migration = Self { router, now, servers: BTreeMap::new(), route: Vec::new() };
        migration.settle();
        let event = migration.router.poll_event();
        assert!(matches!(event, Some(Event::Ready { .. })), "{event:?}");
        migration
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
        self.router.write(self.now, &bytes, QuarantinePolicy::default(), &KeyTtls::default());
        self.settle();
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
            let is_busy = |id| !self.router.outgoing(id).is_empty();
            match self.servers.iter().find(|(_, (id, _))| is_busy(*id)) {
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
                [b"ASKING"] => b"+OK\r\n".into(),
                [b"CLUSTER", b"SLOTS"] => {
                    format!("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$4\r\nnode\r\n:{OWNER}\r\n").into()
                }
                _ if port == OWNER && words.contains(&KEY) => {
                    format!("-ASK {} node:{IMPORTER}\r\n", slot_of(KEY)).into()
                }
                _ => server.execute(self.now, &Command::parse(&words)),
            };
            self.router.handle_input(self.now, *id, &reply);
        }
    }
}

#[test]
fn acquire_of_one_key_follows_ask() {
    let mut migration = Migration::new();
    migration.send(Verb::Acquire, b"");
    assert_eq!(migration.route, [OWNER, IMPORTER]);
    assert_eq!(migration.router.replies(), b"+OK\r\n");
}

/// Before Redis 7, a master replies `ASK` if any key is missing. It may lack only the counter and
/// still have the lock, so a grant by the importer could create a second holder.
#[test]
fn fenced_acquire_does_not_follow_ask() {
    let mut migration = Migration::new();
    migration.send(Verb::AcquireFenced, b"{r}:fencing-counter");
    assert_eq!(migration.route, [OWNER]);

    // The router asks the owner once more, and then reports an error.
    migration.now = migration.router.poll_timeout().unwrap();
    migration.router.handle_timeout(migration.now);
    migration.settle();
    assert_eq!(migration.route, [OWNER, OWNER]);
    let reply = String::from_utf8_lossy(migration.router.replies());
    assert!(reply.starts_with('-'), "{reply}");
}
