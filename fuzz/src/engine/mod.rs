//! Fuzzes the engines of several clients with arbitrary sequences of caller, node, connection and
//! clock events.
//!
//! An independent oracle (`wire.rs`, `ledger.rs`) records the commands and replies on each
//! connection, and the engines' output is checked against it:
//!
//! - A lock never has two holders, unless a node forged a reply or lost its keys.
//! - A lock or extension is granted only if a quorum of nodes granted its token. Its validity is
//!   positive and at most `ttl - elapsed - drift`. Nodes that got the lock too late do not count
//!   towards an extension.
//! - A fencing token is issued only on request, and only if a quorum supports exactly that number
//!   (rule R in `redlock/rules/fence.rs`). Unless a node forged a reply, tokens are unique and
//!   ordered like their holders, and no holder extends its lock after another has received a higher
//!   token (`fencing.rs`).
//! - A grant from a wait queue counts from when its round of the offer was sent. An offer is marked
//!   as new only if the node cannot have stored it. No notice causes the release of a valid lock.
//! - A member of a batch counts as the command that it replaces. A release that fails in a batch is
//!   sent again.
//! - An attempt reports one vote per node, and every grant or refusal matches a reply.
//! - An invalid reply closes its connection. Otherwise only a timeout or a rejection by the server
//!   does.
//! - Once a lock is released, lost or cancelled, every node that was sent the acquire is sent the
//!   release.
//! - Every operation ends in exactly one event, by its deadline. A lost lock stays lost, and only
//!   its holder can shorten a lock.
//! - Only a kept-alive lock is told that it is expiring, and only within its stop time. A release
//!   is reported as forced only if a node has returned its record.
//! - After an engine has handled its timeouts, nothing else is due at the same time.

mod callers;
mod clock;
mod compound;
mod coverage;
mod events;
mod nodes;
mod notices;
mod recovery;
mod stopping;

use std::{cell::RefCell, collections::VecDeque, rc::Rc, time::Duration};

use quorlock::{
    Drift, Fencing, RestartGuard,
    internal::{
        Credentials, Secret,
        engine::{Engine, SendWindow, Settings},
        handshake::HandshakeConfig,
        ids::{LeaseId, RequestId},
        nodes::NodeId,
        restart::STALE_MASTER_WINDOW,
        time::Time,
        token::Token,
        ttl::Ttl,
    },
};

pub use self::coverage::Coverage;
use super::{
    bytes::Bytes,
    fencing::FencingHistory,
    ledger::{DriftAllowance, Ledger, NODES_MAX},
    model::{command::KeyAndToken, server::Server},
    wire::Wire,
};

pub fn check(data: &[u8]) {
    run(data);
}

/// Checks one input, and returns what it has reached.
pub fn run(data: &[u8]) -> Coverage {
    let mut bytes = Bytes(data);
    let mut world = World::draw(&mut bytes);
    while !bytes.is_empty() {
        world.step(&mut bytes);
    }
    world.heal();
    world.coverage
}

struct World {
    now: Time,
    /// The total time that has passed without the engines handling their timeouts.
    unobserved: Duration,
    drift: Drift,
    servers: Vec<Server>,
    clients: Vec<Client>,
    fencing_history: Rc<RefCell<FencingHistory>>,
    /// Whether a node has lost its keys, in which case a lock may have two holders.
    keys_lost: bool,
    /// Whether flow control may postpone an operation, so that its `Deadline` does not apply.
    may_congest: bool,
    /// Whether a flush marker has paused a node, which postpones tries.
    has_paused: bool,
    /// Whether the clients postpone their writes, so that commands accumulate.
    is_corked: bool,
    coverage: Coverage,
}

struct Client {
    engine: Engine,
    /// The client's connection to each node.
    nodes: Vec<Node>,
    ledger: Ledger,
    requests: Vec<TrackedRequest>,
    locks: Vec<TrackedLock>,
}

struct Node {
    id: NodeId,
    link: Link,
    /// Whether the handshake has completed on this connection.
    ready: bool,
    connecting_since: Time,
    /// Whether a command is waiting to be written or to get its reply.
    awaits_reply: bool,
    /// Whether bytes were left to write when the output was last processed.
    has_unwritten: bool,
    /// The maximum number of bytes that one write accepts.
    window: usize,
    wire: Wire,
    /// Whether the server has run `SUBSCRIBE` for this connection.
    is_subscribed: bool,
    /// The undelivered rest of a partly delivered reply, and undelivered pushes.
    late: Vec<u8>,
    /// Whether the reply being delivered comes from the fuzz input instead of the server model.
    forged: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Link {
    Connecting,
    Down,
    Up,
}

struct TrackedRequest {
    id: RequestId,
    key: Vec<u8>,
    ttl_ms: u64,
    deadline: Option<Time>,
    started_at: Time,
    settled_by: Deadline,
    /// Replaces `settled_by` once a node has refused an acquire.
    tie_settled_by: Deadline,
    min_validity: Duration,
    watched: bool,
    keep_alive_interval: Option<Duration>,
    fencing: Fencing,
    finished: bool,
}

struct TrackedLock {
    id: LeaseId,
    resource: Vec<u8>,
    token: Token,
    key: KeyAndToken,
    watched: bool,
    /// The longest interval that the lock's keep-alive may have, if it has one.
    keep_alive_interval: Option<Duration>,
    /// The end of the latest validity that an event has reported. Work may go on until then.
    promised_until: Time,
    lost: bool,
    /// Whether the engine has reported that its release was forced.
    is_forced: bool,
    /// Whether the lock was released. `report_by` is the deadline for the resulting event, if one
    /// was requested.
    released: bool,
    report_by: Option<Deadline>,
    /// The caller's extensions that have not completed yet.
    extending: VecDeque<TrackedExtension>,
}

struct TrackedExtension {
    settled_by: Deadline,
    timeout: Duration,
    /// Whether it writes a minimum hold, and so keeps the validity.
    is_min_hold: bool,
}

/// The time by which an operation must finish.
///
/// It is extended by twice the unobserved time that passes after it is set, because an engine that
/// finds a reply overdue after a pause waits for it once more.
#[derive(Clone, Copy)]
struct Deadline {
    at: Time,
    unobserved: Duration,
}

/// The last input to an engine, which determines the connections that it may close.
#[derive(Clone, Copy)]
enum Cause {
    Caller,
    Input { node: usize, legal: bool },
    Timeout,
}

impl World {
    fn draw(bytes: &mut Bytes<'_>) -> Self {
        let (size, flags) = (usize::from(bytes.byte()), bytes.byte());
        let (count, clients) = (1 + size % NODES_MAX, 1 + size / NODES_MAX % CLIENTS_MAX);
        let now = Time::from_nanos(1_000_000_000);
        let (ppm, constant) = if flags & 1 == 0 { (10_000, 2) } else { (0, 0) };
        let constant = Duration::from_millis(constant);
        let drift = Drift::new(ppm, constant);
        let allowance = DriftAllowance { ppm: ppm.into(), constant };
        let fencing_history = Rc::new(RefCell::new(FencingHistory::default()));
        let client = |seed: usize| {
            let seed = [flags.wrapping_add(u8::try_from(seed).expect("few clients")); 32];
            let mut engine =
                Engine::new(settings(count, flags, drift), handshakes(count, flags), seed, now);
            engine.node_ids().for_each(|node| engine.nodes_mut()[node].set_nudges(true));
            Client {
                nodes: engine.node_ids().map(|id| Node::new(id, now)).collect(),
                engine,
                ledger: Ledger::new(count, allowance, flags & 128 != 0, fencing_history.clone()),
                requests: Vec::new(),
                locks: Vec::new(),
            }
        };
        let clients = (0..clients).map(client).collect();
        let servers = (1..=count).map(Server::new).collect();
        let (unobserved, keys_lost, may_congest) = (Duration::ZERO, false, may_congest(flags));
        let mut world = Self {
            now,
            unobserved,
            drift,
            servers,
            clients,
            fencing_history,
            keys_lost,
            may_congest,
            has_paused: false,
            is_corked: false,
            coverage: Coverage::default(),
        };
        if flags & 64 == 0 {
            world.run_healthy(ms(1));
        }
        world
    }

    fn step(&mut self, bytes: &mut Bytes<'_>) {
        let step = bytes.byte();
        if step >= FORGED_NOTICE {
            return self.forge_notice(bytes);
        }
        if step / STEPS == EXTERNAL_CLIENT {
            return self.write_holder_list(bytes);
        }
        if step / STEPS == COMPOUND {
            return self.compound_step(step % STEPS, bytes);
        }
        if step / STEPS == STOPPING {
            return self.stopping_step(step % STEPS, bytes);
        }
        // The client that the event applies to.
        let c = usize::from(step / STEPS) % self.clients.len();
        match step % STEPS {
            0 | 1 => self.acquire(c, bytes),
            2 => self.cancel(c, bytes),
            3 => self.extend(c, bytes),
            4 => self.release(c, bytes),
            5 => self.advance_to_next_timeout(),
            6 => self.advance(Duration::from_micros(u64::from(bytes.byte()) << bytes.below(10))),
            7 => self.advance_unobserved(ms(u64::from(bytes.byte()))),
            8 | 9 => {
                let node = self.node(bytes);
                let count = bytes.below(8);
                (0..count).for_each(|_| self.reply_correctly(c, node));
            }
            10 => self.reply_to_all(c),
            11 | 12 => {
                let (node, reply) = (self.node(bytes), bytes.pick(REPLIES));
                let cut = usize::from(bytes.byte());
                self.reply(c, node, reply, cut);
            }
            13 => {
                let node = self.node(bytes);
                let len = bytes.index(48);
                let raw = bytes.take(len).to_vec();
                self.reply(c, node, &raw, raw.len());
            }
            14 => {
                let node = self.node(bytes);
                self.disconnect(c, node);
            }
            15 => {
                let (node, window) = (self.node(bytes), bytes.byte());
                let window = if window > 200 { usize::MAX } else { window.into() };
                self.clients[c].nodes[node].window = window;
                self.process_output(c, Cause::Caller);
            }
            16 => {
                let (node, choice) = (self.node(bytes), bytes.byte());
                self.servers[node].up = choice & 1 == 0;
                let run_id = if choice & 2 == 0 { 1 + node } else { 0 };
                self.set_run_id(node, run_id);
                self.advance_connect(c, node, choice >> 2);
            }
            17 => {
                let (node, key) = (self.node(bytes), self.key(bytes));
                self.invalidate(c, node, &key);
            }
            18 => self.forge(c, bytes),
            19 => {
                let node = self.node(bytes);
                self.servers[node].delete_locks();
                self.keys_lost = true;
            }
            _ => {
                let node = self.node(bytes);
                self.wipe(node);
            }
        }
    }

    /// Deletes the data of `node`, and advances its clock past all fencing tokens.
    fn wipe(&mut self, node: usize) {
        let highest = |server: &Server| {
            let counts = server.hashes.keys().map(|key| server.count(key).cast_unsigned() / 1000);
            counts.fold(server.date(self.now), u64::max)
        };
        let date = self.servers.iter().map(highest).max().unwrap_or(0) + 1;
        let server = &mut self.servers[node];
        let lag = date - server.date(self.now);
        server.epoch += ms(lag);
        server.wipe();
        self.keys_lost = true;
    }

    /// Sets the run ID of `node`. A new ID simulates a restart that keeps the keys.
    fn set_run_id(&mut self, node: usize, run_id: usize) {
        self.servers[node].set_run_id(run_id);
    }

    fn node(&self, bytes: &mut Bytes<'_>) -> usize {
        bytes.index(self.servers.len())
    }

    fn key(&self, bytes: &mut Bytes<'_>) -> Vec<u8> {
        bytes.pick(RESOURCES).to_vec()
    }

    fn deadline_in(&self, time: Duration) -> Deadline {
        Deadline { at: self.now.after(time), unobserved: self.unobserved }
    }

    fn has_passed(&self, by: Deadline) -> bool {
        !self.may_congest && by.at.after((self.unobserved - by.unobserved) * 2) <= self.now
    }
}

fn settings(count: usize, flags: u8, drift: Drift) -> Settings {
    let prefix = if flags & 2 == 0 { &b""[..] } else { b"lock:" };
    Settings {
        names: (0..count).map(|i| format!("node-{i}").into()).collect(),
        key_prefix: prefix.into(),
        label: Box::default(),
        connect_timeout: CONNECT_TIMEOUT,
        drift,
        recheck: ms(500),
        counter_ttl: Duration::from_secs(60),
        max_handoffs: 0,
        restart_guard: RestartGuard::default(),
        failover_window: STALE_MASTER_WINDOW,
        longest_ttl: None,
        ordinary_ttl_max: Ttl::round_up(Duration::from_secs(1)),
        wait_queue: true,
        send_window: if may_congest(flags) { SendWindow::default() } else { WIDE_WINDOW },
        repair: flags & 128 != 0,
    }
}

/// Returns `true` if the engines use the default send window, which calls that carry the source of
/// the queue script can fill. An operation's timeout starts only when there is room to send it.
fn may_congest(flags: u8) -> bool {
    flags & 4 != 0
}

fn handshakes(count: usize, flags: u8) -> impl Iterator<Item = HandshakeConfig> {
    let password = (flags & 8 != 0).then(|| Secret::new(b"hunter2".to_vec()));
    (0..count).map(move |_| HandshakeConfig {
        credentials: Credentials { user: None, password: password.clone() },
        db: u32::from(flags >> 4 & 1),
        client_name: "quorlock".into(),
        uses_tls: false,
        tracking: flags & 32 == 0,
        persistence: false,
        is_cluster_member: false,
        probe_key: None,
        marker: None,
        plain_marker: None,
        ..HandshakeConfig::default()
    })
}

impl Node {
    fn new(id: NodeId, now: Time) -> Self {
        Self {
            id,
            link: Link::Down,
            ready: false,
            connecting_since: now,
            awaits_reply: false,
            has_unwritten: false,
            window: usize::MAX,
            wire: Wire::checking_token_ids(),
            is_subscribed: false,
            late: Vec::new(),
            forged: false,
        }
    }

    /// Returns `true` if the server has nothing to execute or deliver on this connection.
    fn is_quiet(&self) -> bool {
        self.wire.front().is_none() && self.late.is_empty()
    }

    fn hang_up(&mut self) {
        self.link = Link::Down;
        self.wire = Wire::checking_token_ids();
        self.late.clear();
        self.forged = false;
        self.ready = false;
        self.is_subscribed = false;
    }
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The number of event types.
const STEPS: u8 = 21;
/// The value of `step / STEPS` that selects an event that ends a holder's work.
const STOPPING: u8 = 10;
/// The value of `step / STEPS` that selects a compound event.
const COMPOUND: u8 = 11;
/// The value of `step / STEPS` that selects an event from an unmodelled client. It is the highest
/// possible value, reached by bytes from 252 up.
const EXTERNAL_CLIENT: u8 = 12;
/// The lowest step that forges a notice. It takes precedence over `EXTERNAL_CLIENT`.
const FORGED_NOTICE: u8 = 254;
const CLIENTS_MAX: usize = 3;
const NODE_TIMEOUT_MAX: Duration = Duration::from_millis(50);
const EXTENSION_TIMEOUT: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// A send window that no input can fill.
const WIDE_WINDOW: SendWindow =
    SendWindow { bytes_per_ms: 0, bytes_min: 1 << 30, bytes_max: 1 << 30 };

const RESOURCES: &[&[u8]] = &[b"a", b"b", b"\r\n\0\xff"];

/// Replies that are valid for some commands and invalid for others.
const REPLIES: &[&[u8]] = &[
    b"+OK\r\n",
    b"_\r\n",
    b"$-1\r\n",
    b":2\r\n",
    b":1\r\n",
    b":0\r\n",
    b":-1\r\n",
    b":-2\r\n",
    b":-3\r\n",
    b":500\r\n",
    b"-NOSCRIPT No matching script. Please use EVAL.\r\n",
    b"-LOADING Redis is loading the dataset in memory\r\n",
    b"-BUSY Redis is busy running a script.\r\n",
    b"-MISCONF Redis is configured to save RDB snapshots\r\n",
    b"-READONLY You can't write against a read only replica.\r\n",
    b"-MASTERDOWN Link with MASTER is down\r\n",
    b"-OOM command not allowed when used memory > 'maxmemory'.\r\n",
    b"-NOPERM User default has no permissions\r\n",
    b"-NOAUTH Authentication required.\r\n",
    b"-ERR max number of clients reached\r\n",
    b"-ERR unknown command `HELLO`, with args beginning with: `3`, `AUTH`, `default`, `hunter2`\r\n",
    b"-WRONGPASS invalid username-password pair or user is disabled.\r\n",
    b"!9\r\nERR a\r\nbc\r\n",
    b">2\r\n$10\r\ninvalidate\r\n_\r\n",
    b"%1\r\n$5\r\nproto\r\n:3\r\n",
    b"*2\r\n$5\r\nproto\r\n:2\r\n",
    b"$4\r\ntext\r\n",
    b"=8\r\ntxt:text\r\n",
    b"HTTP/1.1 400 Bad Request\r\n",
];
