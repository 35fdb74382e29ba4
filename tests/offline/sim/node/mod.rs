//! A simulated server with its own clock, which implements the commands that locks need.
//!
//! It shares the fencing scripts and the reply formats with `src/testing/model`. It has its own key
//! store, which uses numbers for speed, expires keys by the node's clock and reports each change to
//! the oracle. Like a real server, it expires keys in whole milliseconds and never before their
//! TTL, and it runs commands that it received on a connection that has since closed.

mod batches;
mod counters;
mod endpoint;
mod failover;
mod lock_kinds;
mod locks;
mod queue;
mod refusals;
mod tracking;
mod watch;

pub use endpoint::Replication;
pub use failover::{Former, Marker};
pub use lock_kinds::{Holder, name};
pub use refusals::Refusal;

use std::collections::HashMap;

use quorlock::internal::{script::Script, time::Time};

use crate::sim::{
    clock::{At, Clock, MS},
    link::{Said, Sent},
    model::{HELLO, NO_SCRIPT, bulk, queue::waiters::Queue, scripts::Counter, server::Server},
    wire::{Command, Step},
    world::{World, trace},
};
use refusals::Does;

#[derive(Clone, Debug)]
pub struct Node {
    pub clock: Clock,
    pub keys: [Option<Key>; KEYS_MAX],
    pub counters: [Counter; KEYS_MAX],
    /// Each counter's latest count, and its expiry on the wall clock.
    counter_expiries: [(i64, i64); KEYS_MAX],
    /// The count of each key's latest fenced grant, which the oracle remembers through data loss.
    granted_counts: [u64; KEYS_MAX],
    /// The store that replaces `keys` and `counters` in schedules with all lock kinds. It has the
    /// wait queues in all schedules.
    pub server: Server,
    /// The wait queues before their latest grant, which a lagging replica may still have.
    lagging_queues: Option<HashMap<Vec<u8>, (Queue, Time)>>,
    /// The links that have subscribed to a channel.
    subscribers: Vec<usize>,
    pub scripts: u32,
    /// The ID of the server process, which changes with each restart.
    pub process: u32,
    pub replication: Replication,
    /// The run that the current script compares with a counter's.
    script_run: u32,
    /// The time of the last restart, if there was one.
    pub started: Option<At>,
    pub up: bool,
    /// Whether this server was promoted in a failover.
    pub is_heir: bool,
    pub marker: Option<Marker>,
    /// Whether the next restart loses all data.
    pub forgets: bool,
    pub stuck_until: At,
    /// The delay of each reply in addition to the network's, in nanoseconds.
    pub slowness: u64,
    pub refusing: Option<Refusal>,
    pub error_next: bool,
    pub wrong_next: bool,
    /// Whether the server lacks `HELLO` and therefore uses RESP2.
    pub plain: bool,
    /// Whether the server accepts tracking but sends no notifications.
    pub mute: bool,
    /// The tracked pairs of link and key.
    trackers: Vec<(usize, u8)>,
    /// The links that track a wait queue, each with its key and the value that it has read.
    queue_trackers: Vec<(usize, u8, Vec<u8>)>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Key {
    pub token: usize,
    /// The last millisecond in which the key exists, on the node's clock.
    pub ends_ms: u64,
}

pub const KEYS_MAX: usize = 4;

impl Node {
    pub fn new(clock: Clock, plain: bool, process: u32) -> Self {
        Self {
            clock,
            keys: [None; KEYS_MAX],
            counters: [Counter::NONE; KEYS_MAX],
            counter_expiries: Default::default(),
            granted_counts: [0; KEYS_MAX],
            server: Server::new(process),
            lagging_queues: None,
            subscribers: Vec::new(),
            scripts: 0,
            process,
            replication: Replication::new(process),
            script_run: process,
            started: None,
            is_heir: false,
            marker: None,
            up: true,
            forgets: false,
            stuck_until: 0,
            slowness: 0,
            refusing: None,
            error_next: false,
            wrong_next: false,
            plain,
            mute: false,
            trackers: Vec::new(),
            queue_trackers: Vec::new(),
        }
    }

    pub fn runs(&self, now: At) -> bool {
        self.up && self.stuck_until <= now
    }

    pub fn now_ms(&self, now: At) -> u64 {
        self.clock.local(now) / MS
    }

    /// Returns the earliest true time at which the key has expired.
    pub fn end_of(&self, key: Key) -> At {
        if key.ends_ms == u64::MAX { At::MAX } else { self.clock.at((key.ends_ms + 1) * MS) }
    }

    /// Returns `true` if the node behaves like Redis 8, which sends the pushes that a command
    /// causes for its own connection after the reply. Redis 6 sends them first.
    fn is_modern(&self) -> bool {
        self.process % 3 != 0
    }

    /// Resets the state that does not survive a restart.
    pub fn restart(&mut self) {
        self.up = true;
        self.replication = Replication::new(self.process);
        self.scripts = 0;
        self.refusing = None;
        self.error_next = false;
        self.wrong_next = false;
    }
}

impl World {
    /// Runs the commands that have arrived on link `l`, and sends the replies.
    pub fn serve(&mut self, l: usize) {
        let n = self.links[l].node;
        while self.nodes[n].runs(self.now) && self.links[l].node_open {
            let Some(sent) = self.links[l].next_command() else {
                break;
            };
            self.do_command(l, sent);
        }
        self.answer(l);
    }

    /// Runs the commands that have arrived on all links to node `n`, interleaved at random.
    pub fn serve_all(&mut self, n: usize) {
        while self.nodes[n].runs(self.now) {
            let mut waiting = std::mem::take(&mut self.scratch);
            waiting.clear();
            let leads_here = |l: &usize| {
                self.links[*l].node == n && self.links[*l].is_former == self.is_at_former
            };
            let of_node = |l: &usize| leads_here(l) && self.links[*l].has_work();
            waiting.extend((0..self.links_used).filter(of_node));
            let chosen = waiting.get(self.rng.below(waiting.len() as u64) as usize).copied();
            self.scratch = waiting;
            let Some(l) = chosen else {
                return;
            };
            if let Some(sent) = self.links[l].next_command() {
                self.do_command(l, sent);
            }
            self.answer(l);
        }
    }

    fn do_command(&mut self, l: usize, sent: Sent) {
        let n = self.links[l].node;
        let is_remembered = self.links[l].tracking.tracks_next_command();
        self.expire(n);
        self.expire_counters(n);
        if !self.links[l].client_open {
            self.tally.run_after_close += 1;
        }
        let before_reply = self.links[l].down.len();
        if sent.batch_len > 1 {
            self.run_batch(l, sent);
        } else {
            self.run_or_refuse(l, sent, is_remembered);
        }
        self.expire_counters(n);
        self.notify_queue_trackers(n, l);
        self.replicate(n, 60);
        let link = &mut self.links[l];
        self.tally.echoes += link.echoes.len() as u64;
        link.insert_echoes(if self.nodes[n].is_modern() { link.down.len() } else { before_reply });
    }

    fn run_or_refuse(&mut self, l: usize, sent: Sent, is_remembered: bool) {
        let n = self.links[l].node;
        let refusal =
            self.nodes[n].refusing.filter(|by| by.applies(sent.command, self.does(n, sent)));
        if let Some(refusal) = refusal {
            self.refuse(l, sent, refusal.text(), refusal.is_stale(), true);
        } else if matches!(
            sent.command,
            Command::Align { .. }
                | Command::Queue { .. }
                | Command::Run { .. }
                | Command::Set { .. }
        ) && std::mem::take(&mut self.nodes[n].error_next)
        {
            self.tally.errors += 1;
            self.refuse(l, sent, b"-ERR something went wrong\r\n", false, false);
        } else if self.nodes[n].wrong_next && self.links[l].ready {
            self.nodes[n].wrong_next = false;
            self.answer_wrongly(l, sent);
        } else {
            match sent.command {
                Command::Pttl { key } if is_remembered => self.remember(l, key),
                Command::Watch { key } if is_remembered => self.track_watch(l, key),
                _ => {}
            }
            self.execute(l, sent);
        }
    }

    /// Replies with the value of `key`. A token's number stands for the token.
    fn say_value(&mut self, l: usize, key: u8) {
        let node = &self.nodes[self.links[l].node];
        let held = node.keys[usize::from(key)].map(|found| found.token.to_string());
        let listed = node.server.live(node.time(self.now), name(key));
        let value = held.or_else(|| Some(String::from_utf8_lossy(&listed?.0).into()));
        self.links[l].say(&bulk(&value.unwrap_or_default()), Said::Courtesy);
    }

    fn execute(&mut self, l: usize, sent: Sent) {
        let n = self.links[l].node;
        if let Some(call) = sent.call {
            return self.run_call(l, sent, call);
        }
        match sent.command {
            Command::Hello if self.nodes[n].plain => {
                self.links[l].say(b"-ERR unknown command `HELLO`\r\n", Said::Courtesy);
            }
            Command::Hello => self.links[l].say(HELLO, Said::Courtesy),
            Command::Auth | Command::Introduce => {
                self.links[l].say(b"+OK\r\n", Said::Courtesy);
            }
            Command::Redirection => self.links[l].say(b":-1\r\n", Said::Courtesy),
            Command::Track(told) => {
                let answer = self.links[l].tracking.apply(told);
                self.links[l].say(answer, Said::Courtesy);
            }
            Command::Unknown => self.links[l].say(b"-ERR unknown command\r\n", Said::Courtesy),
            Command::Info => self.say_who(l),
            Command::Time => self.say_time(l),
            Command::Permission(reply) => self.links[l].say(reply.as_bytes(), Said::Courtesy),
            Command::Mark => self.mark(l),
            Command::Probe => self.links[l].say(b":1\r\n", Said::Courtesy),
            Command::Load(script) => {
                self.nodes[n].scripts |= script.bit();
                self.links[l].say(&bulk("sha"), Said::Courtesy);
            }
            Command::Occupants { key } => self.say_value(l, key),
            Command::Waiters { key } => {
                let value = self.nodes[n].queue(key).map(Queue::to_string);
                self.links[l].say(&bulk(&value.unwrap_or_default()), Said::Courtesy);
            }
            Command::CreateQueue { key, ttl_ms } => self.create_queue(l, key, ttl_ms),
            Command::Watch { key } => self.say_snapshot(l, key),
            Command::Pttl { key } => self.say_remaining(l, key),
            Command::Align { .. } | Command::Queue { .. } => unreachable!("the model runs it"),
            Command::Subscribe(locker) => self.subscribe(l, locker),
            Command::Set { key, nx, px, .. } => self.set(l, sent.token, key, nx, px),
            Command::Run { script, by_source, key, ttl_ms, process, serves, .. } => {
                let bit = if serves { Script::Batch.bit() } else { script.bit() };
                if by_source {
                    // Servers may evict scripts loaded by `EVAL`, so usually forget it at once.
                    let keeps = self.rng.permille(200);
                    self.nodes[n].scripts |= if keeps { bit } else { 0 };
                    self.tally.by_source += 1;
                } else if self.nodes[n].scripts & bit == 0 {
                    trace!(self, "n{n} has no script for {script:?}");
                    return self.links[l].say(NO_SCRIPT, Said::Courtesy);
                }
                self.check_process(n, process);
                if matches!(script, Script::Extend | Script::Release) {
                    self.script(l, script, sent, key, ttl_ms);
                } else {
                    self.fenced(l, sent);
                }
            }
        }
    }

    /// Returns whether the command would write, without running it.
    fn does(&self, n: usize, sent: Sent) -> Does {
        if let Command::Queue { key, step, .. } = sent.command {
            let is_idle = step == Step::Leave && self.nodes[n].queue(key).is_none();
            return if is_idle { Does::Nothing } else { Does::Write };
        }
        let Command::Run { script, key, .. } = sent.command else {
            return Does::Nothing;
        };
        if let Some(call) = sent.call {
            return self.call_does(n, call);
        }
        match (script, self.nodes[n].keys[usize::from(key)]) {
            (Script::Acquire, None) if !self.nodes[n].is_reserved(key) => Does::Write,
            (Script::Acquire, Some(_)) | (_, None) => Does::Nothing,
            (_, Some(_)) => Does::Write,
        }
    }

    fn say_who(&mut self, l: usize) {
        let n = self.links[l].node;
        let Node { clock, started, process, .. } = self.nodes[n];
        // The node measures its uptime with its own clock.
        let local = |at| clock.local(at) / 1_000_000_000;
        let uptime = started.map_or(1000, |at| local(self.now) - local(at));
        let mut info = format!("uptime_in_seconds:{uptime:04}\r\nrun_id:n{n}-{process:08}\r\n");
        if self.plan.mode.is_endpoint() {
            info += &self.nodes[n].replication.info();
        }
        self.links[l].say(&bulk(&info), Said::Courtesy);
    }
}
