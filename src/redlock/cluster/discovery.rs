//! Discovers the servers of a cluster, connects to them and handles their failures and timeouts.

use std::{io, time::Duration};

use super::{
    Cluster, Event, IoAction, Stage, id_of,
    ids::ServerId,
    server::{Purpose, Server},
};
use crate::{
    error::NodeError,
    redlock::{
        connection::State,
        wire::{
            cluster::endpoint::Endpoint,
            compare_commands::CompareDeleteSupport,
            handshake::{Handshake, HandshakeConfig},
        },
    },
    types::Time,
};

// Discovery and connections.
impl Cluster {
    /// Starts looking for a slot map. Connects to all previously known masters at once, and then to
    /// the seeds one at a time.
    pub(super) fn start_discovery(&mut self, now: Time) {
        self.candidates = self.settings.seeds.clone();
        for id in self.servers() {
            let server = &mut self.servers[id.index()];
            server.error = None;
            if server.is_master() {
                self.candidates.retain(|seed| *seed != server.endpoint);
                self.connect(now, id);
            }
        }
        self.candidates.reverse();
        if self.servers.iter().all(Server::is_disconnected) {
            return self.try_next_seed(now);
        }
        self.stage = Stage::Discovering { next_at: now.after(self.seed_delay()) };
    }

    /// Connects to the next untried seed. Ends discovery with an error if no seed is left and every
    /// connection has failed.
    fn try_next_seed(&mut self, now: Time) {
        self.is_timer_stale = true;
        self.stage = Stage::Discovering { next_at: now.after(self.seed_delay()) };
        match self.candidates.pop() {
            Some(endpoint) => {
                self.server_at(now, &endpoint);
            }
            None if self.servers.iter().all(Server::is_disconnected) => {
                self.end(now, self.discovery_error())
            }
            None => {}
        }
    }

    /// Returns how long to wait for a slot map before trying the next seed address.
    fn seed_delay(&self) -> Duration {
        let others = u32::try_from(self.candidates.len()).unwrap_or(u32::MAX);
        (self.settings.connect_timeout / others.saturating_add(1)).min(SEED_DELAY_MAX)
    }

    /// Returns the ID of the server at `endpoint`, adding the server if it is unknown. Starts
    /// connecting to it unless its last connection failed.
    pub(super) fn server_at(&mut self, now: Time, endpoint: &Endpoint) -> ServerId {
        let known = self.servers.iter().position(|server| server.endpoint == *endpoint);
        let is_free =
            |id: ServerId| self.servers[id.index()].is_reusable() && !self.commands.involves(id);
        let existing = known.or_else(|| self.servers().position(is_free));
        let index = existing.unwrap_or(self.servers.len());
        if known.is_none() {
            let config = HandshakeConfig {
                probe_key: None,
                marker: None,
                ..self.settings.handshake.clone()
            };
            let mut server = Server::new(endpoint.clone(), Handshake::new(config));
            match self.servers.get_mut(index) {
                Some(unused) => {
                    self.restarts += unused.history.restarts;
                    // The driver may have yet to close the previous server's connection.
                    server.last_closing = unused.last_closing;
                    *unused = server;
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

    /// Starts connecting to a server if it is disconnected.
    fn connect(&mut self, now: Time, id: ServerId) {
        let server = &mut self.servers[id.index()];
        if server.is_disconnected() {
            server.connection.start_connecting(now);
            self.actions.push_back(IoAction::Open(id, server.endpoint.clone()));
            self.is_timer_stale = true;
        }
    }

    /// Closes the connection to a server, if there is one, without increasing its reconnect
    /// backoff.
    pub(super) fn disconnect(&mut self, now: Time, id: ServerId) {
        let server = &mut self.servers[id.index()];
        if !server.is_disconnected() {
            server.reset(now, self.is_urgent);
            self.actions.push_back(IoAction::Close(id));
        }
    }

    /// Puts a server to use after its handshake has completed.
    pub(super) fn handle_ready(&mut self, now: Time, id: ServerId) {
        self.is_timer_stale = true;
        match self.stage {
            Stage::Closed => {}
            Stage::Discovering { .. } | Stage::Connecting { .. } => {
                self.request_initial_map(now, id)
            }
            Stage::Open => {
                if !self.tracking.is_empty() {
                    self.servers[id.index()].send_encoded(now, Purpose::Discard, &self.tracking);
                    // Keys may have changed without notification while it was disconnected.
                    self.replies.extend_from_slice(ALL_CHANGED);
                }
                self.send_waiting(now);
            }
        }
    }

    /// Handles a server's closed connection or failed connection attempt.
    pub(super) fn failed(&mut self, now: Time, id: ServerId, error: NodeError) {
        self.is_timer_stale = true;
        let server = &mut self.servers[id.index()];
        self.is_interrupted |= server.is_master() && server.is_ready();
        let is_in_doubt = server.failed(now, error, self.is_urgent);
        self.actions.push_back(IoAction::Close(id));
        match self.stage {
            Stage::Closed => {}
            Stage::Discovering { .. } => self.try_next_seed(now),
            Stage::Connecting { .. } => self.try_open(now),
            // Unanswered commands may or may not have run. Report a disconnect, which the session
            // already handles that way.
            Stage::Open if is_in_doubt || !self.servers.iter().any(Server::is_ready) => {
                let reason = self.servers[id.index()].named_error().unwrap_or(NodeError::Closed);
                self.end(now, reason);
            }
            Stage::Open => {
                self.mark_map_stale(now);
                self.send_waiting(now);
            }
        }
    }

    /// Closes all connections and queues an [`Event::Ended`] with `error`.
    fn end(&mut self, now: Time, error: NodeError) {
        let replies = std::mem::take(&mut self.replies);
        self.close(now);
        // Replies that arrived before the failure are still delivered.
        self.replies = replies;
        self.event = Some(Event::Ended(error));
    }

    /// Returns a timeout error that names the servers still connecting, or `None` if there are
    /// none.
    pub fn timeout_reason(&self) -> Option<NodeError> {
        let silent = self.servers.iter().filter(|server| server.connecting_since().is_some());
        let names: Vec<_> = silent.map(|server| server.endpoint.to_string()).collect();
        let text = format!("timed out waiting for {}", names.join(", "));
        (!names.is_empty()).then(|| io::Error::new(io::ErrorKind::TimedOut, text).into())
    }

    /// Returns the error for a failed discovery: the first permanent error, or else a list of all
    /// errors.
    fn discovery_error(&self) -> NodeError {
        let errors: Vec<_> = self.servers.iter().filter_map(Server::named_error).collect();
        if let Some(error) = errors.iter().find(|error| error.is_permanent()) {
            return error.clone();
        }
        let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
        io::Error::new(io::ErrorKind::NotConnected, texts.join(", ")).into()
    }
}

// Opening the router.
impl Cluster {
    /// Starts accepting commands once the cluster is usable.
    ///
    /// At least one master must be ready. In addition, every master must have finished its initial
    /// checks or be unavailable, but the wait for this has a time limit. If any master has a
    /// permanent error, closes all connections instead.
    pub(super) fn try_open(&mut self, now: Time) {
        let Stage::Connecting { until } = self.stage else {
            return;
        };
        let masters = || self.servers.iter().filter(|server| server.is_master());
        let unusable =
            masters().find(|server| server.error.as_ref().is_some_and(NodeError::is_permanent));
        if let Some(reason) = unusable.and_then(Server::named_error) {
            return self.end(now, reason);
        }
        let is_settled = |server: &Server| match server.is_ready() {
            true => server.is_idle() && server.probe.last.is_some() && server.survey.is_none(),
            false => server.error.is_some() || server.is_unreachable,
        };
        let is_waiting = until.is_some_and(|until| now < until) && !masters().all(is_settled);
        if is_waiting {
            return;
        }
        self.is_timer_stale = true;
        let ready = || masters().filter(|server| server.is_ready());
        let Some(first_ready) = ready().next() else {
            self.stage = Stage::Connecting { until: until.filter(|until| now < *until) };
            return;
        };
        let owner = self.owner(0).map(|owner| &self.servers[owner.index()]);
        let source = owner.filter(|owner| owner.is_ready()).unwrap_or(first_ready);
        let mut capabilities = source.connection.capabilities().clone();
        for server in ready() {
            let other = server.connection.capabilities();
            capabilities.identity.evicts |= other.identity.evicts;
            capabilities.identity.replaces_other_types |= other.identity.replaces_other_types;
            capabilities.supports_tracking &= other.supports_tracking;
            capabilities.cached_scripts &= other.cached_scripts;
            capabilities.denied.merge(&other.denied);
            if capabilities.compare_delete_support != other.compare_delete_support {
                capabilities.compare_delete_support = CompareDeleteSupport::default();
            }
        }
        self.stage = Stage::Open;
        self.first_opened_at.get_or_insert(now);
        self.note_unreachable(now);
        self.event = Some(Event::Ready(Box::new(capabilities)));
    }

    /// Marks each server as unreachable that has kept this client waiting for half of the connect
    /// timeout. The wait can be for the connection to be set up, or for any reply while one is
    /// outstanding.
    ///
    /// A server is exempt if its connection was idle and was scheduled to be replaced.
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

// Timeouts.
impl Cluster {
    /// Handles all timeouts that are due at `now`.
    pub fn handle_timeout(&mut self, now: Time) {
        for _ in 0..TIMEOUT_PASSES_MAX {
            if self.next_timer().is_none_or(|due| due > now) {
                break;
            }
            self.run_timers(now);
        }
        for server in &mut self.servers {
            server.connection.nudge(now, self.is_routine);
        }
    }

    /// Runs each timer that is due. That can start another whose time has already passed.
    fn run_timers(&mut self, now: Time) {
        self.is_timer_stale = true;
        if self.next_replacement().is_some_and(|due| due <= now) {
            return self.end(now, NodeError::Timeout);
        }
        self.abandon_stalled(now);
        for id in self.servers() {
            let server = &self.servers[id.index()];
            if self.deadline(server).is_some_and(|deadline| deadline <= now) {
                self.servers[id.index()].record_timeout(now, self.settings.connect_timeout);
                self.failed(now, id, NodeError::Timeout);
            } else if server.is_master() && is_due(server, now) && self.stage != Stage::Closed {
                self.connect(now, id);
                self.mark_map_stale(now);
            }
        }
        match self.stage {
            Stage::Discovering { next_at } if next_at <= now => self.try_next_seed(now),
            Stage::Connecting { .. } => self.try_open(now),
            Stage::Open => {
                self.send_waiting(now);
                self.refresh_map(now);
            }
            _ => {}
        }
        self.advance(now);
    }

    /// Returns when the connection to `server` times out.
    ///
    /// There is such a deadline while the connection is being set up. There is also one if the
    /// oldest unanswered command is one that `Cluster` itself created or has given up on. The
    /// node's `Session` times out all other commands.
    pub(super) fn deadline(&self, server: &Server) -> Option<Time> {
        let since = server.connecting_since().or_else(|| server.awaited_since())?;
        let deadline = since.after(self.settings.connect_timeout);
        Some(if server.awaits_transport() { deadline } else { server.patience.extend(deadline) })
    }

    /// Does any work that has become possible, such as returning held-back replies and starting
    /// handshakes.
    ///
    /// A probe is sent last. Its result then also applies to the commands that were queued for that
    /// server before it.
    pub(super) fn advance(&mut self, now: Time) {
        self.servers().for_each(|id| self.continue_survey(now, id));
        self.review_held(now);
        for id in self.servers() {
            let server = &mut self.servers[id.index()];
            server.restart_silence_if_unwritten(now);
            if server.is_master()
                && server.is_ready()
                && !server.has_master_handshake
                && server.is_idle()
            {
                server.start_handshake(now, &self.settings.handshake);
                self.is_timer_stale = true;
            }
            self.send_probe(now, id);
        }
        self.try_open(now);
        self.update_timer();
    }

    /// Recomputes the time of the next timeout if it may have changed.
    pub(super) fn update_timer(&mut self) {
        if !std::mem::take(&mut self.is_timer_stale) && !self.commands.has_detoured() {
            return;
        }
        let stage = match self.stage {
            Stage::Closed => {
                self.due = None;
                return;
            }
            Stage::Discovering { next_at } => Some(next_at),
            Stage::Connecting { until } => until,
            Stage::Open => self.next_map_request(),
        };
        let servers = self.servers.iter().filter_map(|server| match server.connection.state() {
            State::Disconnected { retry_at } => server.is_master().then_some(retry_at),
            _ => {
                let read_at = Time::earliest(server.next_contact(), server.probe.flush_check.due);
                Time::earliest(self.deadline(server), read_at)
            }
        });
        self.due = servers.chain(stage).chain(self.next_waiting()).min();
    }
}

/// Returns `true` if a disconnected server's backoff has ended.
fn is_due(server: &Server, now: Time) -> bool {
    matches!(server.connection.state(), State::Disconnected { retry_at } if retry_at <= now)
}

/// The most passes over the timers in one call of `handle_timeout`. A pass can make another timer
/// overdue, as opening the router does to the map refresh. The value only bounds the loop: a timer
/// that is still due afterwards runs in the next call.
const TIMEOUT_PASSES_MAX: usize = 4;

/// A push message that invalidates all tracked keys, but reports no flush.
const ALL_CHANGED: &[u8] = b">2\r\n$10\r\ninvalidate\r\n*0\r\n";

/// The longest wait for a slot map before trying the next seed address. It equals the delay between
/// connection attempts to the different addresses of one host name.
const SEED_DELAY_MAX: Duration = Duration::from_millis(250);
