//! Which servers there are: asked of any of them, connected to, and looked for again when they are not where they were.

use std::{io, time::Duration};

use super::{
    Cluster, Event, Stage, Wish, id_of,
    ids::ServerId,
    server::{Asked, Server},
};
use crate::{
    error::NodeError,
    redlock::{
        connection::State,
        wire::{
            cluster::endpoint::Endpoint,
            compare_commands::Comparing,
            handshake::{Greeting, Handshake},
        },
    },
    types::time::Time,
};

// Connections.
impl Cluster {
    /// Begins to look for the map: at the masters that were there before, all at once, and then at one seed after another.
    pub(super) fn look(&mut self, now: Time) {
        self.candidates = self.settings.seeds.clone();
        for index in 0..self.servers.len() {
            let server = &mut self.servers[index];
            server.error = None;
            if server.is_master() {
                self.candidates.retain(|seed| *seed != server.endpoint);
                self.connect(now, id_of(index));
            }
        }
        self.candidates.reverse();
        if self.servers.iter().all(Server::is_away) {
            return self.look_further(now);
        }
        self.stage = Stage::Looking { next_at: now.after(self.look_pause()) };
    }

    /// Asks one more, if there is one.
    fn look_further(&mut self, now: Time) {
        self.is_restless = true;
        self.stage = Stage::Looking { next_at: now.after(self.look_pause()) };
        match self.candidates.pop() {
            Some(endpoint) => {
                self.server_at(now, &endpoint);
            }
            None if self.servers.iter().all(Server::is_away) => self.end(now, self.why_nobody()),
            None => {}
        }
    }

    /// How long to wait for those that were asked before one more is.
    fn look_pause(&self) -> Duration {
        let others = u32::try_from(self.candidates.len()).unwrap_or(u32::MAX);
        (self.settings.connect_timeout / others.saturating_add(1)).min(LOOK_PAUSE_MAX)
    }

    /// The place of this server, which is connected to if it is not.
    pub(super) fn server_at(&mut self, now: Time, endpoint: &Endpoint) -> ServerId {
        let known = self.servers.iter().position(|server| server.endpoint == *endpoint);
        let is_free =
            |id: ServerId| self.servers[id.index()].is_forgotten() && !self.commands.involves(id);
        let place = known.or_else(|| self.servers().position(is_free));
        let index = place.unwrap_or(self.servers.len());
        if known.is_none() {
            let greeting =
                Greeting { nobodys_key: None, marker: None, ..self.settings.greeting.clone() };
            let server = Server::new(endpoint.clone(), Handshake::new(greeting));
            match self.servers.get_mut(index) {
                Some(forgotten) => {
                    self.restarts += forgotten.history.restarts;
                    *forgotten = server;
                }
                None => self.servers.push(server),
            }
        }
        let id = id_of(index);
        if self.servers[index].error.is_none() {
            self.connect(now, id);
        }
        id
    }

    fn connect(&mut self, now: Time, id: ServerId) {
        let server = &mut self.servers[id.index()];
        if server.is_away() {
            server.connection.start_connecting(now);
            self.wishes.push_back(Wish::Open(id, server.endpoint.clone()));
            self.is_restless = true;
        }
    }

    /// A server can be used.
    pub(super) fn greeted(&mut self, now: Time, id: ServerId) {
        self.is_restless = true;
        match self.stage {
            Stage::Closed => {}
            Stage::Looking { .. } | Stage::Gathering { .. } => self.ask_newcomer(now, id),
            Stage::Open => {
                if !self.tracking.is_empty() {
                    self.servers[id.index()].ask(now, Asked::Courtesy, &self.tracking);
                    // Whatever has changed there meanwhile, it has told nobody.
                    self.answers.extend_from_slice(ALL_CHANGED);
                }
                self.send_waiting(now);
            }
        }
    }

    /// A server has no connection any more, or none could be made.
    pub(super) fn failed(&mut self, now: Time, id: ServerId, error: NodeError) {
        self.is_restless = true;
        let server = &mut self.servers[id.index()];
        let is_in_doubt = server.failed(now, error);
        self.wishes.push_back(Wish::Close(id));
        match self.stage {
            Stage::Closed => {}
            Stage::Looking { .. } => self.look_further(now),
            Stage::Gathering { .. } => self.look_around(now),
            // What it was sent may have run or not: the session knows what to make of that.
            Stage::Open if is_in_doubt || !self.servers.iter().any(Server::is_ready) => {
                let why = self.why(id);
                self.end(now, why);
            }
            Stage::Open => {
                self.want_map(now);
                self.send_waiting(now);
            }
        }
    }

    /// The connection is over, as far as the session is concerned.
    fn end(&mut self, now: Time, error: NodeError) {
        let answers = std::mem::take(&mut self.answers);
        self.close(now);
        // What was said before counts.
        self.answers = answers;
        self.event = Some(Event::Ended(error));
    }

    /// Who has not answered, where nobody has said anything in time.
    pub fn silence(&self) -> Option<NodeError> {
        let silent = self.servers.iter().filter(|server| server.connecting_since().is_some());
        let names: Vec<_> = silent.map(|server| server.endpoint.to_string()).collect();
        let text = format!("no answer in time from {}", names.join(", "));
        (!names.is_empty()).then(|| io::Error::new(io::ErrorKind::TimedOut, text).into())
    }

    fn why(&self, id: ServerId) -> NodeError {
        let Server { endpoint, error, .. } = &self.servers[id.index()];
        error.as_ref().map_or(NodeError::Closed, |error| named(endpoint, error))
    }

    /// Why there is no map.
    fn why_nobody(&self) -> NodeError {
        let failed = (0..self.servers.len()).filter(|index| self.servers[*index].error.is_some());
        let errors: Vec<_> = failed.map(|index| self.why(id_of(index))).collect();
        if let Some(error) = errors.iter().find(|error| error.is_permanent()) {
            return error.clone();
        }
        let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
        io::Error::new(io::ErrorKind::NotConnected, texts.join(", ")).into()
    }
}

// When there are enough of them.
impl Cluster {
    /// Whether enough of the masters can be used: all but those that have failed, or are late.
    pub(super) fn look_around(&mut self, now: Time) {
        let Stage::Gathering { until } = self.stage else {
            return;
        };
        let masters = || self.servers.iter().filter(|server| server.is_master());
        let unfit =
            masters().find(|server| server.error.as_ref().is_some_and(NodeError::is_permanent));
        if let Some(Server { endpoint, error: Some(error), .. }) = unfit {
            let why = named(endpoint, error);
            return self.end(now, why);
        }
        let is_settled = |server: &Server| match server.is_ready() {
            true => server.is_idle() && server.probe.last.is_some() && server.survey.is_none(),
            false => server.error.is_some() || server.is_unreachable,
        };
        let is_waiting = until.is_some_and(|until| now < until) && !masters().all(is_settled);
        if is_waiting {
            return;
        }
        self.is_restless = true;
        if !masters().any(Server::is_ready) {
            self.stage = Stage::Gathering { until: until.filter(|until| now < *until) };
            return;
        }
        let first = self.owner(0).filter(|owner| self.servers[owner.index()].is_ready());
        let first = first.map(|owner| &self.servers[owner.index()]);
        let first = first.or_else(|| masters().find(|server| server.is_ready()));
        let Some(mut traits) = first.map(|server| server.connection.handshake().traits()) else {
            return;
        };
        for server in masters().filter(|server| server.is_ready()) {
            let of_one = server.connection.handshake().traits();
            traits.identity.evicts |= of_one.identity.evicts;
            traits.tells &= of_one.tells;
            traits.denied.merge(&of_one.denied);
            if traits.comparing != of_one.comparing {
                traits.comparing = Comparing::default();
            }
        }
        self.stage = Stage::Open;
        self.note_unreachable(now);
        self.event = Some(Event::Ready(Box::new(traits)));
    }

    /// Marks the servers that have been silent for half of the connect timeout.
    pub(super) fn note_unreachable(&mut self, now: Time) {
        let limit = self.settings.connect_timeout / 2;
        for server in &mut self.servers {
            // Silence on an idle connection does not show that a new one would fail.
            if server.replace_during.take().is_some() && server.is_ready() {
                continue;
            }
            let since = server.connecting_since().or_else(|| server.silent_since());
            server.is_unreachable |= since.is_some_and(|since| now.since(since) >= limit);
        }
    }
}

// When something is due.
impl Cluster {
    /// Sees to all that is due.
    pub fn handle_timeout(&mut self, now: Time) {
        if self.poll_timeout().is_none_or(|due| due > now) {
            return;
        }
        self.is_restless = true;
        if self.next_replacement().is_some_and(|due| due <= now) {
            return self.end(now, NodeError::Timeout);
        }
        self.abandon_stalled(now);
        for index in 0..self.servers.len() {
            let server = &self.servers[index];
            if self.deadline(server).is_some_and(|deadline| deadline <= now) {
                self.failed(now, id_of(index), NodeError::Timeout);
            } else if server.is_master() && is_due(server, now) && self.stage != Stage::Closed {
                self.connect(now, id_of(index));
                self.want_map(now);
            }
        }
        match self.stage {
            Stage::Looking { next_at } if next_at <= now => self.look_further(now),
            Stage::Gathering { .. } => self.look_around(now),
            Stage::Open => {
                self.send_waiting(now);
                self.look_again(now);
            }
            _ => {}
        }
        self.advance(now);
    }

    /// Returns when a silent server's connection is closed.
    fn deadline(&self, server: &Server) -> Option<Time> {
        let since = server.connecting_since().or_else(|| server.awaited_since())?;
        Some(since.after(self.settings.connect_timeout))
    }

    /// Does the work that the last input has made possible. Probes are sent last, so that they
    /// follow the commands for which they vouch.
    pub(super) fn advance(&mut self, now: Time) {
        self.servers().for_each(|id| self.continue_survey(now, id));
        self.review_held(now);
        for id in self.servers() {
            let server = &mut self.servers[id.index()];
            server.excuse_unwritten(now);
            if server.is_master() && server.is_ready() && !server.is_greeted && server.is_idle() {
                server.greet(now, &self.settings.greeting);
                self.is_restless = true;
            }
            self.send_probe(now, id);
        }
        self.look_around(now);
        self.rest();
    }

    /// Nothing more is done now: notes when something is due.
    pub(super) fn rest(&mut self) {
        if !std::mem::take(&mut self.is_restless) && !self.commands.has_astray() {
            return;
        }
        let stage = match self.stage {
            Stage::Closed => {
                self.due = None;
                return;
            }
            Stage::Looking { next_at } => Some(next_at),
            Stage::Gathering { until } => until,
            Stage::Open => self.next_question(),
        };
        let servers = self.servers.iter().filter_map(|server| match server.connection.state() {
            State::Disconnected { retry_at } => Some(retry_at).filter(|_| server.is_master()),
            _ => self.deadline(server),
        });
        self.due = servers.chain(stage).chain(self.next_waiting()).min();
    }
}

fn is_due(server: &Server, now: Time) -> bool {
    matches!(server.connection.state(), State::Disconnected { retry_at } if retry_at <= now)
}

/// An error of one server, and which one that is.
fn named(endpoint: &Endpoint, error: &NodeError) -> NodeError {
    let text = format!("{endpoint}: {error}");
    match error {
        NodeError::Auth(_) => NodeError::Auth(text.into()),
        NodeError::Config(_) => NodeError::Config(text.into()),
        NodeError::Server(_) => NodeError::Server(text.into()),
        NodeError::Io(error) => io::Error::new(error.kind(), text).into(),
        _ => io::Error::new(io::ErrorKind::NotConnected, text).into(),
    }
}

/// What a server says that remembers reads, after `FLUSHALL`.
const ALL_CHANGED: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// As for the addresses of a name.
const LOOK_PAUSE_MAX: Duration = Duration::from_millis(250);
