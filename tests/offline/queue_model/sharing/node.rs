//! The node, which runs the crate's model of the Lua scripts.
//!
//! The clock stands still, and a tick moves the stored times back instead, so the node has finitely
//! many states. They are numbered, and each command runs only once in each of them.

use std::{collections::HashMap, str};

use quorlock::{
    Token,
    internal::{
        queue::{self, Answer, CHANNEL_PREFIX, Notice, Ticket},
        resp::decode::{Decoder, Limits, Reply},
        script::Script,
        time::Time,
    },
    testing::model::{
        call::Call,
        command::{self, KeyAndToken},
        list::List,
        queue::{
            Operation, QueueCall, Waiter,
            waiters::{Mode, Offer, QueuedWaiter},
        },
        server::Server,
    },
};

use crate::queue_model::sharing::{
    Map,
    config::{Kind, Model, Style},
};

/// The length of a tick in milliseconds: a call's 300, and 2 until a waiter sees it lapse.
pub const TICK: u64 = 302;

/// The server's clock in milliseconds.
const NOW: u64 = 1_000_000;
/// The TTL of every hold. A tick does not shorten it, as if the holder kept extending it.
const TTL: u64 = 60_000;
const KEY: &[u8] = b"lock";
const QUEUE: &[u8] = b"lock:wait-queue";
const RESERVATION: &str = "0000000000000000000000000000000000000000";

/// A command or event, with the client that causes it.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Command {
    Acquire(usize),
    Release(usize),
    Join(usize),
    Claim(usize),
    Leave(usize),
    /// The `leave` without a ticket that follows a release.
    Serve,
    Disconnect(usize),
    Tick,
}

#[derive(Debug, Default)]
pub struct Effect {
    /// The number of the node's next state.
    pub next: u32,
    pub is_acquired: bool,
    /// Whether the lock's key has changed, so that tracking clients are notified.
    pub is_changed: bool,
    /// Whether the script has called a waiter, but not a compatible one behind it that also fits.
    pub has_split_group: bool,
    pub reply: Option<Notice>,
    pub pushes: Vec<(usize, Notice)>,
}

pub struct Node<'a> {
    model: &'a Model,
    /// The states by number. The node starts in the first.
    servers: Vec<Server>,
    numbers: HashMap<String, usize>,
    effects: Map<(u32, Command), Effect>,
}

impl<'a> Node<'a> {
    pub fn new(model: &'a Model) -> Self {
        let mut server = Server::new("run");
        for c in 0..model.clients.len() {
            server.pubsub.subscribe(c, &channel(c));
        }
        let mut node =
            Self { model, servers: Vec::new(), numbers: HashMap::new(), effects: Map::default() };
        node.number(server);
        node
    }

    /// Returns the effect of `command` in the state with the number `at`.
    pub fn run(&mut self, at: u32, command: Command) -> &Effect {
        if !self.effects.contains_key(&(at, command)) {
            let mut server = self.servers[at as usize].clone();
            let mut effect = self.model.execute(&mut server, command);
            let (old, new) = (self.servers[at as usize].keys.get(KEY), server.keys.get(KEY));
            // A tick rewrites the stored times, but a real key changes only if it expires.
            effect.is_changed = old != new && (command != Command::Tick || new.is_none());
            effect.next = self.number(server) as u32;
            self.effects.insert((at, command), effect);
        }
        &self.effects[&(at, command)]
    }

    /// Returns `true` if the lock's key exists in the state with the number `at`.
    pub fn has_key(&self, at: u32) -> bool {
        self.servers[at as usize].keys.contains_key(KEY)
    }

    /// Returns the number of a state. The order of the holders does not matter.
    fn number(&mut self, mut server: Server) -> usize {
        let value = server.keys.get(KEY).map_or(&[][..], |(value, _)| value);
        let mut lines: Vec<_> = str::from_utf8(value).unwrap().lines().collect();
        lines.sort_unstable();
        let queue = server.queues.get(QUEUE).map(|(queue, _)| queue.to_string());
        let mut name = lines.concat() + &queue.unwrap_or_default();
        for c in 0..self.model.clients.len() {
            name.push(if server.pubsub.publish(&channel(c), b"") == Some(1) { '+' } else { '-' });
        }
        server.pubsub.take_pushes();
        *self.numbers.entry(name).or_insert_with(|| {
            self.servers.push(server);
            self.servers.len() - 1
        })
    }
}

impl Model {
    fn execute(&self, server: &mut Server, command: Command) -> Effect {
        let (ticket, operation) = match command {
            Command::Acquire(c) => {
                let reply = server.execute(now(), &self.lock_command(c, true));
                let is_taken = reply == b"_\r\n" || reply.windows(5).any(|word| word == b"taken");
                return Effect { is_acquired: !is_taken, ..Effect::default() };
            }
            Command::Release(c) => {
                server.execute(now(), &self.lock_command(c, false));
                return Effect::default();
            }
            Command::Disconnect(c) => {
                server.pubsub.disconnect(c);
                return Effect::default();
            }
            Command::Tick => {
                tick(server);
                return Effect::default();
            }
            Command::Join(c) => (ticket(c), Operation::Join(self.waiter(c, false))),
            Command::Claim(c) => (ticket(c), Operation::Claim(self.waiter(c, true))),
            Command::Leave(c) => (ticket(c), Operation::Leave),
            Command::Serve => (Ticket::NONE, Operation::Leave),
        };
        let call = QueueCall { ticket, operation, ..QueueCall::serving(KEY) };
        let reply = self.call_queue(server, call);
        let Ok(Answer::Notice { notice, .. }) = decode(&reply, queue::parse_answer) else {
            panic!("the script has failed: {}", reply.escape_ascii())
        };
        let pushes = server.pubsub.take_pushes().into_iter();
        let pushes =
            pushes.filter_map(|(c, push)| Some((c, decode(&push, queue::parse_message)?.notice)));
        Effect {
            has_split_group: self.has_split_group(server),
            reply: Some(notice),
            pushes: pushes.collect(),
            ..Effect::default()
        }
    }

    fn has_split_group(&self, server: &mut Server) -> bool {
        let room = usize::from(self.limit).saturating_sub(holders(server));
        let entries = entries(server);
        let Some(front) = entries.first().filter(|it| it.is_called && it.mode.kind != 'x') else {
            return false;
        };
        let group = entries.iter().take_while(|entry| entry.mode.kind == front.mode.kind);
        group.take(room).any(|entry| !entry.is_called)
    }

    /// Returns the acquire or the release of client `c`.
    fn lock_command(&self, c: usize, is_acquire: bool) -> command::Command {
        let (kind, limit) = (self.clients[c].kind, u64::from(self.limit));
        let claim = KeyAndToken { key: KEY.into(), token: token(c).as_bytes().into() };
        let (script, rest) = match (kind, is_acquire) {
            (Kind::Writer, true) => return command::Command::Set { claim, ttl_ms: TTL },
            (Kind::Writer, false) => {
                let (stay_ms, serves, by_source) = (None, false, false);
                return command::Command::Release { claim, stay_ms, serves, by_source };
            }
            (Kind::Reader, true) => (Script::AcquireShared, vec![TTL, limit]),
            (Kind::Permit, true) => (Script::Permit, vec![TTL, limit, 0, 1]),
            (_, false) => (Script::ReleaseListed, Vec::new()),
        };
        command::Command::ScriptCall(Call {
            serves: false,
            source: None,
            step: Default::default(),
            adopts: false,
            is_lost: false,
            script,
            keys: vec![KEY.into()],
            counters: Vec::new(),
            token: token(c).as_str().into(),
            limit: (kind == Kind::Permit).then_some(self.limit.into()),
            rest,
            by_source: false,
        })
    }

    fn waiter(&self, c: usize, is_claim: bool) -> Waiter {
        let (role, token) = (self.clients[c], token(c));
        let mode = match role.kind {
            Kind::Writer => Mode { kind: 'x', limit: 1 },
            Kind::Reader => Mode { kind: 'r', limit: self.limit.into() },
            Kind::Permit => Mode { kind: 'p', limit: self.limit.into() },
        };
        let offer =
            Offer { token, round: 1, ttl_ms: TTL, fresh_ms: FRESH, block: 0, counter_ttl_ms: 0 };
        let offer = (role.style == Style::Offers && !is_claim).then_some(offer);
        Waiter {
            mode,
            channel: Some(0),
            queue_ttl_ms: TTL,
            label: String::new(),
            token: (is_claim || offer.is_some()).then_some(token),
            offer,
            is_new: true,
        }
    }
}

/// How long an offer stays fresh, in milliseconds.
const FRESH: u64 = 500;

/// Moves the times in the queue and in its reservation one tick into the past. Times that are
/// equally overdue become equal.
fn tick(server: &mut Server) {
    server.queues.retain(|_, (queue, _)| !queue.entries.is_empty());
    for entry in entries(server) {
        if entry.offer.is_some() {
            entry.seen = (entry.seen - TICK).max(NOW - FRESH - 1);
        }
        if entry.due > 0 {
            entry.due = (entry.due - TICK).max(NOW - 1);
        }
    }
    shorten_reservation(server, TICK);
}

/// Takes `millis` off the queue's reservation, which may end it.
pub fn shorten_reservation(server: &mut Server, millis: u64) {
    let Some((heading, mut list)) = list(server) else {
        return;
    };
    if let Some(reservation) = list.own.take() {
        if let Some(left) = (reservation.ends - NOW).checked_sub(millis) {
            list.add(now(), 'w', left, &reservation.rest);
        }
        server.write(KEY, list.written(&heading));
    }
}

/// Returns the number of readers or permit holders.
pub fn holders(server: &Server) -> usize {
    list(server).map_or(0, |(_, list)| list.holders())
}

pub fn entries(server: &mut Server) -> &mut [QueuedWaiter] {
    server.queues.get_mut(QUEUE).map_or(&mut [], |(queue, _)| &mut queue.entries)
}

pub fn now() -> Time {
    Time::from_nanos(NOW * 1_000_000)
}

/// Returns the heading and the entries of the lock's key, if it stores a list.
fn list(server: &Server) -> Option<(String, List)> {
    let (value, until) = server.keys.get(KEY)?;
    let (heading, _) = str::from_utf8(value).unwrap().split_once('\n')?;
    Some((heading.into(), List::read(now(), (value, *until), RESERVATION)))
}

fn ticket(c: usize) -> Ticket {
    Ticket::new(NOW * 1000, c as u64 + 1, 0)
}

fn token(c: usize) -> Token {
    (c + 1).to_string().repeat(40).parse().unwrap()
}

fn channel(c: usize) -> String {
    format!("{CHANNEL_PREFIX}{:018}", c + 1)
}

fn decode<T>(bytes: &[u8], parse: impl FnOnce(Reply<'_>) -> T) -> T {
    let mut decoder = Decoder::new(Limits::default());
    decoder.feed(bytes).unwrap();
    parse(decoder.decode().unwrap().unwrap())
}
