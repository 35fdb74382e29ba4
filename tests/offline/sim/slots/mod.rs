//! Simulates the cluster router (`redlock/cluster`) while slots migrate and masters fail over.
//!
//! Each client holds one lock at a time and uses no quorum, so only the router prevents two holders
//! of one key and keys that are left behind.

mod client;
mod failover;
mod notices;
mod server;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use client::Client;
use quorlock::internal::{cluster::ServerId, time::Time, token::Token};
use server::{BLOCKS, Server, block_of};

use crate::sim::{
    fresh, number,
    oracle::{Check, Violation},
    random::Random,
};

/// Runs one schedule. If `only` is set, violations of other checks are ignored.
pub fn run(seed: u64, only: Option<Check>, traced: bool) -> Result<(), Violation> {
    let mut world = World::new(seed, traced);
    world.only = only;
    while world.violation.is_none() && world.step() {}
    world.violation.map_or(Ok(()), Err)
}

/// Runs fresh schedules for `make soak`: `SCHEDULES` of them, or for `SECONDS`.
#[test]
#[ignore = "runs for SCHEDULES or SECONDS: `make soak`"]
fn soak() {
    let (schedules, seconds) = (number("SCHEDULES"), number("SECONDS"));
    assert!(schedules.or(seconds).is_some(), "set SCHEDULES or SECONDS");
    let (started, first, mut count) = (Instant::now(), fresh(), 0);
    while schedules != Some(count) && seconds.is_none_or(|it| started.elapsed().as_secs() < it) {
        let seed = first + count;
        let result = std::panic::catch_unwind(|| run(seed, None, false).unwrap());
        assert!(result.is_ok(), "SLOTS={seed} make replay");
        count += 1;
    }
    println!("{count} cluster schedules from seed {first}, no violation");
}

/// The parameters of a schedule. Times are in microseconds.
#[derive(Clone, Copy)]
struct Plan {
    fails_over: bool,
    length: u64,
    /// Time after the last fault within which every client must acquire a lock.
    patience: u64,
    /// Mean time between a client's commands.
    pace: u64,
    ttl: Duration,
}

/// Dense traffic, in which commands race with migrations and no key expires.
const MIGRATIONS: Plan = Plan {
    fails_over: false,
    length: 100_000,
    patience: 5_000_000,
    pace: 500,
    ttl: Duration::from_secs(3600),
};

/// Sparse traffic that lasts for several quarantines.
const FAILOVERS: Plan = Plan {
    fails_over: true,
    length: 30_000_000,
    patience: 300_000_000,
    pace: 1_000_000,
    ttl: Duration::from_secs(6),
};

pub struct World {
    plan: Plan,
    now: u64,
    random: Random,
    traced: bool,
    events: BTreeMap<(u64, u64), Event>,
    count: u64,
    servers: Vec<Server>,
    clients: Vec<Client>,
    /// The master of each shard, and the one remaining server.
    masters: [usize; SHARDS],
    spare: usize,
    failovers: u32,
    /// When each block last began to migrate away from each shard.
    departures: BTreeMap<(usize, usize), u64>,
    /// Locks that their holders have left for adoption.
    detached: Vec<(&'static str, Token)>,
    moves: u32,
    only: Option<Check>,
    violation: Option<Violation>,
}

/// One connection of a client. `number` distinguishes it from earlier ones to the same server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Line {
    client: usize,
    server: ServerId,
    number: u64,
}

#[derive(Debug)]
enum Event {
    Act(usize),
    Connected(Line),
    /// A connection breaks.
    Break,
    Demote,
    Failover,
    Move(Move),
    ToClient(Line, Vec<u8>),
    ToServer(Line, Vec<u8>),
}

/// A step in the migration of a block of slots between two shards.
#[derive(Clone, Copy, Debug)]
enum Move {
    Begin,
    Migrate {
        block: usize,
        from: usize,
        to: usize,
    },
    Keys {
        block: usize,
        from: usize,
        to: usize,
    },
    /// The shard `told` learns that the migration is complete. The new owner learns first.
    End {
        block: usize,
        to: usize,
        told: usize,
    },
}

impl World {
    fn new(seed: u64, traced: bool) -> Self {
        let mut random = Random(seed);
        let splits = random.coin();
        let servers = (0..SERVERS).map(|place| Server::new(place, splits)).collect();
        let clients = (0..CLIENTS).map(|place| Client::new(place, &mut random)).collect();
        let plan = if random.permille(750) { FAILOVERS } else { MIGRATIONS };
        let mut world = Self {
            plan,
            now: START,
            random,
            traced,
            events: BTreeMap::new(),
            count: 0,
            servers,
            clients,
            masters: std::array::from_fn(|shard| shard),
            spare: SHARDS,
            failovers: 0,
            departures: BTreeMap::new(),
            detached: Vec::new(),
            moves: 0,
            only: None,
            violation: None,
        };
        (0..CLIENTS).for_each(|client| world.after(10, Event::Act(client)));
        let delay = if plan.fails_over { world.random.pick(&[2, 8, 20]) } else { 2 };
        world.after(plan.pace * delay, Event::Move(Move::Begin));
        world.after(plan.pace * 40, Event::Break);
        if plan.fails_over {
            world.after(plan.pace * 7, Event::Failover);
        }
        world
    }

    fn master(&mut self, shard: usize) -> &mut Server {
        &mut self.servers[self.masters[shard]]
    }

    fn end(&self) -> u64 {
        START + self.plan.length * 1000
    }

    fn time(&self) -> Time {
        Time::from_nanos(self.now)
    }

    /// Schedules `event` after a random delay of about `micros` microseconds.
    fn after(&mut self, micros: u64, event: Event) {
        let at = self.now + self.random.about(micros * 1000);
        self.at(at, event);
    }

    fn at(&mut self, at: u64, event: Event) {
        self.count += 1;
        self.events.insert((at, self.count), event);
    }

    fn is_over(&self) -> bool {
        self.now > self.end()
    }

    fn violated(&mut self, check: Check, what: String) {
        self.trace(|| format!("{check:?}: {what}"));
        if self.only.is_none_or(|only| only == check) {
            self.violation.get_or_insert(Violation { check, what });
        }
    }

    fn trace(&self, what: impl FnOnce() -> String) {
        if self.traced {
            println!("{:9.3} {}", self.now as f64 / 1e6 - 1000.0, what());
        }
    }

    /// Runs the next event or timer. Returns `false` when the schedule is over.
    fn step(&mut self) -> bool {
        let due = self.clients.iter().filter_map(|client| client.cluster.poll_timeout()).min();
        let next = self.events.first_key_value().map(|((at, _), _)| *at);
        if let Some(due) = due.map(Time::as_nanos).filter(|due| next.is_none_or(|next| *due < next))
        {
            self.now = self.now.max(due);
            for client in 0..CLIENTS {
                let now = self.time();
                self.clients[client].cluster.handle_timeout(now);
                self.turn(client);
            }
        } else if let Some(((at, _), event)) = self.events.pop_first() {
            self.now = self.now.max(at);
            self.handle(event);
        } else {
            self.now += self.plan.patience * 1000;
        }
        if self.now > self.end() + self.plan.patience * 1000 {
            let busy = self.clients.iter().position(|client| !client.is_done());
            self.violated(Check::Progress, format!("client {busy:?} is not done"));
            return false;
        }
        if self.is_over()
            && self.clients.iter().all(Client::is_done)
            && self.detached.is_empty()
            && self.moves == 0
        {
            self.look_for_leftovers();
            return false;
        }
        true
    }

    fn look_for_leftovers(&mut self) {
        let left = self.servers.iter().flat_map(|server| server.locks()).next();
        if let Some(key) = left.filter(|_| !self.plan.fails_over) {
            self.violated(Check::Leftover, format!("{} is left", key.escape_ascii()));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Act(client) => {
                self.act(client);
                self.turn(client);
            }
            Event::Connected(line) if self.clients[line.client].has(line) => {
                self.clients[line.client].cluster.handle_connected(line.server);
                self.turn(line.client);
            }
            Event::ToServer(line, bytes) if self.clients[line.client].has(line) => {
                let server = self.clients[line.client].place_of(line.server);
                let now = self.time();
                self.trace(|| format!("client {} to server {server}", line.client));
                let replies = self.servers[server].run(now, &bytes, self.traced);
                let at = self.clients[line.client].arrival(line, false, self.now, &mut self.random);
                self.at(at, Event::ToClient(line, replies));
            }
            Event::ToClient(line, bytes) if self.clients[line.client].has(line) => {
                let now = self.time();
                self.clients[line.client].cluster.handle_input(now, line.server, &bytes);
                self.turn(line.client);
            }
            Event::Connected(_) | Event::ToServer(..) | Event::ToClient(..) => {}
            Event::Break => self.break_one(),
            Event::Demote => self.demote(),
            Event::Failover => self.fail_over(),
            Event::Move(step) => self.go_on(step),
        }
    }

    fn break_one(&mut self) {
        if self.is_over() {
            return;
        }
        let client = self.random.below(CLIENTS as u64) as usize;
        if let Some(server) = self.clients[client].lose_one(&mut self.random) {
            self.trace(|| format!("client {client} loses a connection"));
            let now = self.time();
            let why = quorlock::NodeError::Closed;
            self.clients[client].cluster.handle_disconnected(now, server, why);
            self.turn(client);
        }
        self.after(self.plan.pace * 40, Event::Break);
    }

    fn begin_move(&mut self) {
        let block = match self.random.below(3) {
            0 => self.random.below(BLOCKS as u64) as usize,
            _ => block_of(self.random.pick(&KEYS).as_bytes()),
        };
        let owners = self.master(0).owners;
        let (from, to) = (owners[block], self.random.below(SHARDS as u64) as usize);
        // After a failover, the guarantees exclude these two if no client observes them.
        let drains = owners.iter().filter(|owner| **owner == from).count() == 1;
        let returns = self.departures.contains_key(&(block, to));
        // Clients would take a new master that absorbs an initial one for its replacement.
        let replaces = drains && from < SHARDS - 1;
        let is_excluded = self.plan.fails_over && (drains || returns);
        if from == to || replaces || is_excluded || self.has_stale_command(block, to) {
            return self.after(self.plan.pace, Event::Move(Move::Begin));
        }
        self.departures.insert((block, from), self.now);
        self.moves = SHARDS as u32;
        self.master(to).importing.insert(block);
        self.after(100, Event::Move(Move::Migrate { block, from, to }));
    }

    /// Returns `true` if a command for `block` may be on its way to a shard that no longer has the
    /// block. The guarantees exclude moving the block back before that command has run.
    fn has_stale_command(&self, block: usize, shard: usize) -> bool {
        // A router holds commands back while it reconnects, so they need not be on the network.
        let left_at = self.departures.get(&(block, shard));
        let is_older = |since: u64| left_at.is_some_and(|left_at| since <= *left_at);
        if self.clients.iter().filter_map(|client| client.waiting_since).any(is_older) {
            return true;
        }
        let keys = || KEYS.iter().map(|key| key.as_bytes()).filter(|key| block_of(key) == block);
        self.events.values().any(|event| match event {
            Event::ToServer(line, bytes) if self.clients[line.client].has(*line) => {
                self.clients[line.client].place_of(line.server) == self.masters[shard]
                    && keys().any(|key| bytes.windows(key.len()).any(|window| window == key))
            }
            _ => false,
        })
    }

    fn go_on(&mut self, step: Move) {
        self.trace(|| format!("{step:?}"));
        match step {
            Move::Begin if self.is_over() => {}
            Move::Begin => self.begin_move(),
            Move::Migrate { block, from, to } => {
                self.master(from).migrating.insert(block, to);
                self.after(self.plan.pace * 2, Event::Move(Move::Keys { block, from, to }));
            }
            Move::Keys { block, from, to } => {
                let now = self.time();
                // Move one key at a time, so that a lock and its counter can be on different
                // servers.
                let key = self.master(from).keys().into_iter().find(|key| block_of(key) == block);
                if let Some(key) = key.cloned() {
                    let data = self.master(from).give(&key);
                    self.master(to).take(now, key, data);
                    return self.after(self.plan.pace / 3, Event::Move(step));
                }
                self.at(self.now, Event::Move(Move::End { block, to, told: to }));
                self.at(self.now + 1, Event::Move(Move::End { block, to, told: from }));
                for told in (0..SHARDS).filter(|told| ![from, to].contains(told)) {
                    self.after(1000, Event::Move(Move::End { block, to, told }));
                }
            }
            Move::End { block, to, told } => {
                self.master(told).end_move(block, to);
                if self.servers[self.spare].masters == self.masters {
                    self.servers[self.spare].end_move(block, to);
                }
                self.moves -= 1;
                if self.moves == 0 {
                    self.after(self.plan.pace * 2, Event::Move(Move::Begin));
                }
            }
        }
    }
}

/// The number of shards. The last one starts without slots.
const SHARDS: usize = 4;
const SERVERS: usize = SHARDS + 1;
const CLIENTS: usize = 3;

/// The lock keys, which hash to two slots.
const KEYS: [&str; 4] = ["{a}1", "{a}2", "{b}1", "{b}2"];

/// The start time of a schedule, in nanoseconds.
const START: u64 = 1_000_000_000;
