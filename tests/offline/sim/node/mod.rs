//! A simulated server with its own clock, which implements the commands that locks need.
//!
//! The server in `src/testing/memory` stores the keys and runs the scripts. The node adds faults,
//! key tracking and failovers, and reports each change to the oracle. Like a real server, it
//! expires keys in whole milliseconds and never before their TTL, and it runs commands that it
//! received on a connection that has since closed.

mod batches;
mod commands;
mod counters;
mod endpoint;
mod failover;
mod flush;
mod holders;
pub mod labels;
mod queue;
mod refusals;
mod tracking;
mod watch;

pub use endpoint::Replication;
pub use failover::{Former, Marker};
pub use holders::{Holder, index_of, name};
pub use refusals::Refusal;

use std::time::Duration;

use quorlock::testing::memory::Keys;

use crate::sim::{
    clock::{At, Clock, MS},
    link::{Said, Sent},
    model::{NO_SCRIPT, bulk, queue::waiters::Queue, server::Server},
    wire::{Command, ForceRecord},
    world::World,
};

#[derive(Clone, Debug)]
pub struct Node {
    pub clock: Clock,
    /// The date at which `clock` would show zero, in whole milliseconds.
    pub epoch: Duration,
    /// The count of each key's latest fenced grant, which the oracle remembers through data loss.
    granted_counts: [u64; KEYS_MAX],
    pub server: Server,
    /// The wait queues before their latest grant, which a lagging replica may still have.
    lagging_queues: Option<Keys<Queue>>,
    /// The links that have subscribed to a channel.
    subscribers: Vec<usize>,
    pub scripts: u32,
    /// The ID of the server process, which changes with each restart.
    pub process: u32,
    pub replication: Replication,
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
    /// The records of forced releases, which outlast any schedule.
    force_records: Vec<ForceRecord>,
    /// The tracked pairs of link and key.
    trackers: Vec<(usize, u8)>,
    marker_trackers: Vec<usize>,
    /// The links that track a wait queue, each with its key and the value that it has read.
    queue_trackers: Vec<(usize, u8, Vec<u8>)>,
}

pub const KEYS_MAX: usize = 4;

impl Node {
    pub fn new(clock: Clock, epoch: Duration, plain: bool, process: u32) -> Self {
        Self {
            clock,
            epoch,
            granted_counts: [0; KEYS_MAX],
            server: Server::new(process),
            lagging_queues: None,
            subscribers: Vec::new(),
            scripts: 0,
            process,
            replication: Replication::new(process),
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
            force_records: Vec::new(),
            trackers: Vec::new(),
            marker_trackers: Vec::new(),
            queue_trackers: Vec::new(),
        }
    }

    pub fn runs(&self, now: At) -> bool {
        self.up && self.stuck_until <= now
    }

    pub fn now_ms(&self, now: At) -> u64 {
        self.clock.local(now) / MS
    }

    /// Returns `true` if the node behaves like Redis 8, which sends the pushes that a command
    /// causes for its own connection after the reply. Redis 6 sends them first.
    fn is_modern(&self) -> bool {
        !self.process.is_multiple_of(3)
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
                | Command::HoldRecord(_)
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
                Command::Read { key: Some(key) } => {
                    if is_remembered {
                        self.remember(l, key);
                    }
                    self.note_snapshot(l, key, sent.command);
                }
                Command::FlushMarker(_) if is_remembered => self.nodes[n].marker_trackers.push(l),
                Command::Watch { key } if is_remembered => self.track_watch(l, key),
                _ => {}
            }
            self.execute(l, sent);
        }
    }

    fn execute(&mut self, l: usize, sent: Sent) {
        let n = self.links[l].node;
        let reply: &[u8] = match sent.command {
            Command::Info => return self.say_who(l),
            Command::Time => return self.say_time(l),
            Command::FlushMarker(_) => return self.use_flush_marker(l, sent),
            Command::Mark => return self.mark(l),
            Command::Hello if self.nodes[n].plain => b"-ERR unknown command `HELLO`\r\n",
            Command::Unknown => b"-ERR unknown command\r\n",
            // A record at most shortens a wait, so the node keeps none.
            Command::HoldRecord(_) | Command::ReleaseRecord | Command::UptimeRecord => b"+OK\r\n",
            Command::ForceRecord(record) => {
                self.nodes[n].force_records.push(record);
                b"+OK\r\n"
            }
            Command::FindForceRecord(it) if self.nodes[n].force_records.contains(&it) => {
                b"$1\r\n1\r\n"
            }
            Command::FindForceRecord(_) => b"$0\r\n\r\n",
            Command::FindUptimeRecord => b":-2\r\n",
            Command::Permission(reply) => reply.as_bytes(),
            Command::Track(told) => self.links[l].tracking.apply(told),
            Command::Find(script) if self.nodes[n].scripts & script.bit() == 0 => NO_SCRIPT,
            Command::Find(_) => b":1\r\n",
            Command::Load(script) => {
                self.nodes[n].scripts |= script.bit();
                b"$3\r\nsha\r\n"
            }
            _ => {
                let call = self.calls[sent.call.expect("it is parsed")].0.clone();
                return self.run_call(l, sent, &call);
            }
        };
        self.links[l].say(reply, Said::Courtesy);
    }

    fn say_who(&mut self, l: usize) {
        let n = self.links[l].node;
        let Node { clock, epoch, started, .. } = self.nodes[n];
        // The node measures its uptime with its own clock.
        let local = |at| (epoch + Duration::from_nanos(clock.local(at))).as_secs();
        let uptime = match started {
            Some(at) => local(self.now) - local(at),
            None => local(self.now) + 1000,
        };
        let mut info = format!("uptime_in_seconds:{uptime:04}\r\n{}", self.identity(n));
        if !self.nodes[n].plain {
            info += &format!("server_time_usec:{}\r\n", self.wall_clock(n));
        }
        self.links[l].say(&bulk(&info), Said::Courtesy);
    }

    /// Returns the lines of `INFO` that name the run of node `n`.
    fn identity(&self, n: usize) -> String {
        let mut info = format!("run_id:n{n}-{:08}\r\n", self.nodes[n].process);
        if self.plan.mode.is_endpoint() {
            info += &self.nodes[n].replication.info();
        }
        info
    }
}
