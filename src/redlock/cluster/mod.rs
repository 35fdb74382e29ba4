//! A cluster of servers, spoken to as if it were one.
//!
//! A node's session writes its commands here and reads the replies, in order, as from a server. Behind that each command goes
//! to the master that has its key, and is sent on where that says so. Knows no lock, no socket and no session: a driver does
//! what [`poll_wish`](Cluster::poll_wish) wants, and moves bytes.
//!
//! Invariants: a command is with one server at a time. `ASKING` is said to a server only when the master that has the slot, by the
//! map, has just answered this very command by `ASK`: it makes the other one take what its own master may still hold. And
//! a command waits for earlier ones of its slot unless they are on the same way, so that a release stays behind what it undoes.

mod commands;
mod gathering;
mod history;
mod ids;
mod map;
mod probing;
mod routing;
mod server;
mod stalls;
mod survey;
mod trust;
mod words;

use std::{collections::VecDeque, time::Duration};

use bytes::BytesMut;

pub use self::ids::ServerId;
use self::{
    commands::Commands,
    history::Moment,
    ids::{Number, Word},
    routing::Answer,
    server::{Asked, Server},
};
#[cfg(feature = "internals")]
pub use crate::redlock::wire::cluster::CLAIM;
pub use crate::redlock::wire::cluster::endpoint::Endpoint;
use crate::{
    config::{Credentials, RestartGuard},
    error::{NodeError, ProtocolError},
    redlock::{
        connection::{Input, State},
        rules::quarantine::Forgotten,
        wire::{
            cluster::{map::shards, probe::Step},
            handshake::{Greeting, Progress, Traits},
        },
    },
    types::time::Time,
};

/// What a cluster is told once.
#[derive(Debug)]
pub struct Settings {
    /// Some of its servers, to be asked which others there are.
    pub seeds: Vec<Endpoint>,
    /// For each of its servers alike. Its key is a name that each gets one of its own behind.
    pub greeting: Greeting,
    pub restart_guard: RestartGuard,
    pub connect_timeout: Duration,
    /// How long a command waits for a connection, or its reply for a verdict.
    pub patience: Duration,
}

#[derive(Debug)]
pub struct Cluster {
    settings: Settings,
    stage: Stage,
    servers: Vec<Server>,
    /// Which server has each slot, if any.
    owners: Vec<ServerId>,
    /// Who is still to be asked for the map, the next one at the end.
    candidates: Vec<Endpoint>,
    /// Whether it is known to be old, when somebody was last asked for it, and when the last one came.
    wants_map: bool,
    asked_at: Time,
    map_at: Time,
    /// When it was last begun to connect.
    begun_at: Time,
    commands: Commands,
    /// What goes out with the next command.
    prefix: Option<Number>,
    /// What the session has last said of what servers are to remember.
    tracking: Vec<u8>,
    /// How long locks may live that one of them has forgotten, as far as the session was last told.
    forgotten: Forgotten,
    /// How often servers were seen to have been restarted that are forgotten.
    restarts: u64,
    /// The latest failover that this client has read from any marker.
    latest_failover: Option<Moment>,
    wishes: VecDeque<Wish>,
    event: Option<Event>,
    answers: BytesMut,
    due: Option<Time>,
    /// Whether that may have changed.
    is_restless: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stage {
    Closed,
    /// Somebody is to say which masters there are. If nobody does, one more is asked then.
    Looking {
        next_at: Time,
    },
    /// They are connected to. Those that are late are waited for until then, and no more if it is over.
    Gathering {
        until: Option<Time>,
    },
    Open,
}

/// What the driver is to do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Wish {
    /// To end the connection, if there is one.
    Close(ServerId),
    /// To connect there.
    Open(ServerId, Endpoint),
}

/// What became of the connection that the session asked for.
#[derive(Clone, Debug)]
pub enum Event {
    /// The servers are greeted, and this is what they are together. They are known by the master that has the first slot.
    Ready(Box<Traits>),
    Ended(NodeError),
}

impl Cluster {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            stage: Stage::Closed,
            servers: Vec::new(),
            owners: Vec::new(),
            candidates: Vec::new(),
            wants_map: false,
            asked_at: Time::from_nanos(0),
            map_at: Time::from_nanos(0),
            begun_at: Time::from_nanos(0),
            commands: Commands::default(),
            prefix: None,
            tracking: Vec::new(),
            forgotten: Forgotten::default(),
            restarts: 0,
            latest_failover: None,
            wishes: VecDeque::new(),
            event: None,
            answers: BytesMut::new(),
            due: None,
            is_restless: false,
        }
    }

    /// From now on its servers know us by these.
    pub fn set_credentials(&mut self, credentials: &Credentials) {
        self.settings.greeting.credentials = credentials.clone();
        for server in &mut self.servers {
            server.connection.handshake_mut().set_credentials(credentials.clone());
        }
    }
}

// What the session wants.
impl Cluster {
    /// Looks for the masters and connects to them. Ends in an event.
    pub fn open(&mut self, now: Time) {
        self.close(now);
        self.begun_at = now;
        self.look(now);
        self.rest();
    }

    /// Ends all connections. What was asked over them has no replies.
    pub fn close(&mut self, now: Time) {
        self.note_unreachable(now);
        for index in 0..self.servers.len() {
            if !self.servers[index].is_away() {
                self.servers[index].reset(now);
                self.wishes.push_back(Wish::Close(id_of(index)));
            }
        }
        self.stage = Stage::Closed;
        self.commands.clear();
        self.answers.clear();
        (self.prefix, self.event, self.wants_map) = (None, None, false);
        self.tracking.clear();
        self.is_restless = true;
        self.rest();
    }

    /// Takes what the session has written, and says how much of it. So long locks may live that a server has `forgotten`.
    pub fn write(&mut self, now: Time, bytes: &[u8], forgotten: Forgotten) -> usize {
        if self.stage != Stage::Open || self.is_full() {
            return 0;
        }
        self.forgotten = forgotten;
        self.commands.add(bytes);
        while let Some(number) = self.commands.next() {
            self.route(now, number);
        }
        self.advance(now);
        bytes.len()
    }

    /// Replies that were not [heard](Self::heard) yet.
    pub fn answers(&self) -> &[u8] {
        &self.answers
    }

    pub fn heard(&mut self) {
        self.answers.clear();
    }

    /// Whether there is anything to be heard, or an event.
    pub fn has_told(&self) -> bool {
        !self.answers.is_empty() || self.event.is_some()
    }

    /// Whether the servers take no more for now.
    fn is_full(&self) -> bool {
        self.servers.iter().any(|server| {
            !server.is_stalled && server.connection.outgoing().len() > UNWRITTEN_BYTES_MAX
        })
    }
}

// What is to be done, and when.
impl Cluster {
    /// What became of it. Its answers come before that.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.event.take()
    }

    /// What is to be done with connections, in order.
    pub fn poll_wish(&mut self) -> Option<Wish> {
        self.wishes.pop_front()
    }

    /// All servers that there may be something to write to.
    pub fn servers(&self) -> impl Iterator<Item = ServerId> + use<> {
        (0..self.servers.len()).map(id_of)
    }

    pub fn outgoing(&self, server: ServerId) -> &[u8] {
        self.servers[server.index()].connection.outgoing()
    }

    pub fn wrote(&mut self, server: ServerId, bytes: usize) {
        self.servers[server.index()].connection.wrote(bytes);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) if nothing comes.
    pub fn poll_timeout(&self) -> Option<Time> {
        let stall = self.next_stall().map(|(_, due)| due);
        self.due.into_iter().chain(stall).chain(self.next_replacement()).min()
    }
}

// What the network did.
impl Cluster {
    pub fn handle_connected(&mut self, server: ServerId) {
        let server = &mut self.servers[server.index()];
        if let State::Connecting { since } = server.connection.state() {
            server.greet(since, &self.settings.greeting);
        }
    }

    pub fn handle_disconnected(&mut self, now: Time, server: ServerId, error: NodeError) {
        if !self.servers[server.index()].is_away() {
            self.failed(now, server, error);
        }
        self.advance(now);
    }

    pub fn handle_input(&mut self, now: Time, server: ServerId, bytes: &[u8]) {
        let from = &mut self.servers[server.index()];
        if from.is_away() {
            return;
        }
        let mut result = from.connection.feed(bytes);
        while result.is_ok() && !self.servers[server.index()].is_away() {
            match self.next(now, server) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => result = Err(error),
            }
        }
        if let Err(error) = result {
            self.failed(now, server, error);
        }
        self.advance(now);
    }

    /// Sees to one thing that a server has said. Says whether there was one.
    fn next(&mut self, now: Time, id: ServerId) -> Result<bool, NodeError> {
        let server = &mut self.servers[id.index()];
        let Some(input) = server.connection.next(now)? else {
            return Ok(false);
        };
        (server.replied_at, server.replace_during) = (now, None);
        match input {
            Input::Handshake(Progress::Waiting | Progress::Again) => {}
            Input::Handshake(Progress::Done) => {
                server.error = None;
                self.greeted(now, id);
            }
            Input::Push(push) => self.commands.forward_push(push.raw(), &mut self.answers),
            Input::Reply { entry: None, .. } => {
                server.connection.pop();
                return Err(ProtocolError::Unasked.into());
            }
            Input::Reply { reply, entry: Some(entry), handshake } => match entry.asked {
                Asked::Courtesy => server.complete_oldest(now),
                Asked::Probe(step) => {
                    server.probe.findings.read(step, reply, handshake)?;
                    server.complete_oldest(now);
                    if step == Step::Time {
                        self.probed(now, id)?;
                    }
                }
                Asked::Map(asked_at) => {
                    let shards = shards(reply, &server.endpoint);
                    server.complete_oldest(now);
                    self.heed_map(now, Word { by: id, asked_at }, shards)?;
                }
                Asked::Command(number) => {
                    let answer = Answer::read(reply, &server.endpoint);
                    server.complete_oldest(now);
                    self.answered(now, number, answer);
                }
            },
        }
        Ok(true)
    }
}

// Getters.
impl Cluster {
    /// How often one of its masters was seen to have been restarted, or replaced.
    pub fn restarts(&self) -> u64 {
        self.restarts + self.servers.iter().map(|server| server.history.restarts).sum::<u64>()
    }
}

fn id_of(index: usize) -> ServerId {
    ServerId::at(index).unwrap_or(ServerId::NONE)
}

/// Some hundred commands. What comes behind them stays with the session, which knows what to make of that.
const UNWRITTEN_BYTES_MAX: usize = 1 << 16;
