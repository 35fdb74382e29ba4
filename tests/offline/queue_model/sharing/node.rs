//! The node, which runs the Lua scripts.
//!
//! The clock stands still, and a tick moves the stored times back instead, so the node has finitely
//! many states. They are numbered, and each command runs only once in each of them.

use std::{collections::HashMap, str, time::Duration};

use quorlock::{
    Token,
    internal::{
        queue::{self, Answer, CHANNEL_PREFIX, Notice, Ticket},
        resp::decode::{Decoder, Limits, Reply},
        script::Script,
        time::Time,
    },
};
use test_support::model::{list, queue::waiters::QueuedWaiter, server::Server};

use crate::queue_model::sharing::{
    Map,
    config::{Kind, Model, Style},
};

/// The length of a tick in milliseconds: a call's 300, and 2 until a waiter sees it lapse.
pub const TICK: u64 = 302;

/// The server's clock in milliseconds.
const NOW: u64 = 1_750_000_000_000;
/// The TTL of every hold. A tick does not shorten it, as if the holder kept extending it.
const TTL: u64 = 60_000;
const MS: u64 = 1_000_000;
pub const KEY: &[u8] = b"lock";
const QUEUE: &[u8] = b"lock:wait-queue";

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
        server.epoch = Duration::ZERO;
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
        let queue = server.queue(QUEUE).map(|queue| queue.to_string());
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
        let (ticket, operation, c) = match command {
            Command::Acquire(c) => {
                let reply = execute(server, &self.lock_command(c, true));
                let is_taken = reply == b"_\r\n" || reply.windows(5).any(|word| word == b"taken");
                return Effect { is_acquired: !is_taken, ..Effect::default() };
            }
            Command::Release(c) => {
                execute(server, &self.lock_command(c, false));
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
            Command::Join(c) => (ticket(c), "join", Some(c)),
            Command::Claim(c) => (ticket(c), "claim", Some(c)),
            Command::Leave(c) => (ticket(c), "leave", None),
            Command::Serve => (Ticket::NONE, "leave", None),
        };
        let reply = self.call_queue(server, |limit| {
            let entry = c.map_or_default(|c| self.entry(c, operation == "claim", limit));
            let keys = "3 lock lock:wait-queue lock:fencing-counter";
            format!("{} {keys} {operation} {ticket} run{entry}", eval(Script::Queue))
        });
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

    fn has_split_group(&self, server: &Server) -> bool {
        let room = usize::from(self.limit).saturating_sub(holders(server));
        let entries = entries(server);
        let Some(front) = entries.first().filter(|it| it.is_called && it.mode.kind != 'x') else {
            return false;
        };
        let group = entries.iter().take_while(|entry| entry.mode.kind == front.mode.kind);
        group.take(room).any(|entry| !entry.is_called)
    }

    /// Returns the acquire or the release of client `c`.
    fn lock_command(&self, c: usize, is_acquire: bool) -> String {
        let (token, limit) = (token(c), self.limit);
        let call = |script, args: &str| format!("{} 1 lock {token}{args}", eval(script));
        match (self.clients[c].kind, is_acquire) {
            (Kind::Writer, true) => format!("SET lock {token} NX PX {TTL}"),
            (Kind::Writer, false) => call(Script::Release, ""),
            (Kind::Reader, true) => call(Script::AcquireShared, &format!(" {TTL} {limit}")),
            (Kind::Permit, true) => {
                call(Script::Permit, &format!("~limit~{limit} {TTL} {limit} 0 1"))
            }
            (_, false) => call(Script::ReleaseListed, ""),
        }
    }

    /// Returns the arguments with which client `c` joins or claims one of `limit` places.
    fn entry(&self, c: usize, is_claim: bool, limit: usize) -> String {
        let (role, token) = (self.clients[c], token(c));
        let mode = match role.kind {
            Kind::Writer => "x1".into(),
            Kind::Reader => format!("r{limit}"),
            Kind::Permit => format!("p{limit}"),
        };
        let offer = match role.style {
            _ if is_claim => token.to_string(),
            Style::Offers => format!("{token} 1,{TTL},{FRESH},0,0 1"),
            _ => "-".into(),
        };
        format!(" {mode} push {TTL}  {offer}")
    }
}

fn eval(script: Script) -> String {
    format!("EVALSHA {}", script.digest().escape_ascii())
}

/// Executes the words of `command`, in which `~` stands for a space.
pub fn execute(server: &mut Server, command: &str) -> Vec<u8> {
    let words: Vec<_> = command.split(' ').map(|word| word.replace('~', " ")).collect();
    server.execute(now(), &Vec::from_iter(words.iter().map(String::as_bytes)))
}

/// How long an offer stays fresh, in milliseconds.
const FRESH: u64 = 500;

/// Moves the times in the queue and in its reservation one tick into the past. Times that are
/// equally overdue become equal.
fn tick(server: &mut Server) {
    if entries(server).is_empty() {
        server.delete_queues();
    }
    change_entries(server, |entries| {
        for entry in entries {
            if entry.offer.is_some() {
                entry.seen = (entry.seen - TICK).max(NOW - FRESH - 1);
            }
            if entry.due > 0 {
                entry.due = (entry.due - TICK).max(NOW - 1);
            }
        }
    });
    shorten_reservation(server, TICK);
}

/// Takes `millis` off the queue's reservation, which may end it. It is the first entry of a list.
pub fn shorten_reservation(server: &mut Server, millis: u64) {
    let Some((value, until)) = server.keys.get(KEY).cloned() else { return };
    let Some((heading, rest)) = str::from_utf8(&value).unwrap().split_once("\nw ") else { return };
    let (ends, rest) = rest.split_once(' ').unwrap();
    let ends = ends.parse::<u64>().unwrap().checked_sub(millis).filter(|ends| *ends >= NOW);
    let shortened = match (ends, rest.split_once('\n')) {
        (Some(ends), holders) => {
            let until = if holders.is_some() { until } else { Time::from_nanos((ends + 1) * MS) };
            Some((format!("{heading}\nw {ends} {rest}"), until))
        }
        (None, holders) => holders.map(|(_, holders)| (format!("{heading}\n{holders}"), until)),
    };
    server.write(KEY, shortened.map(|(value, until)| (value.into(), until)));
}

/// Returns the number of readers or permit holders.
pub fn holders(server: &Server) -> usize {
    server.keys.get(KEY).map_or(0, |(value, _)| list::holders(value))
}

pub fn entries(server: &Server) -> Vec<QueuedWaiter> {
    server.queue(QUEUE).map_or_default(|queue| queue.entries)
}

pub fn change_entries(server: &mut Server, change: impl FnOnce(&mut [QueuedWaiter])) {
    let mut queues = server.queues();
    if let Some((queue, _)) = queues.get_mut(QUEUE) {
        change(&mut queue.entries);
    }
    server.set_queues(queues);
}

fn now() -> Time {
    Time::from_nanos(NOW * MS)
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
