//! The nodes' connections: made, greeted, heard, given up.

use std::{sync::Arc, time::Duration};

use super::{Engine, settings::Settings};
use crate::{
    config::Credentials,
    error::{NodeError, Vote},
    redlock::{
        connection::session::{Command, Output},
        rules::{
            quarantine::Forgotten,
            quorum::{Tally, Verdict},
        },
        util::nodes::{NodeId, NodeSet},
        wire::{
            command::Verb,
            handshake::{Identity, Traits},
            kind::Kind,
        },
    },
    types::time::Time,
};

impl Engine {
    /// How long connecting to this node may take, where that is not as the settings have it.
    pub fn set_connect_timeout(&mut self, node: NodeId, timeout: Duration) {
        self.session(node).set_connect_timeout(timeout);
    }

    /// From now on the node knows us by these: the connection that there is as soon as it has answered what it was asked.
    pub fn set_credentials(&mut self, now: Time, node: NodeId, credentials: Credentials) {
        self.session(node).set_credentials(now, credentials);
    }

    /// What errors call the nodes now.
    pub fn names(&self) -> Arc<[Box<str>]> {
        self.settings.names.clone()
    }

    /// Which server is a node's master from now on, where that changes: errors and statistics name it.
    pub fn led_by(&mut self, node: NodeId, master: &str) {
        self.session(node).meet_another();
        let stats = &mut self.stats.nodes[node.index()];
        stats.master = Some(master.into());
        let mut names = self.settings.names.to_vec();
        names[node.index()] = format!("{} (master {master})", stats.name).into();
        self.settings.names = names.into();
    }

    /// Records how long sentinels have named the node's master, for the next handshake.
    pub fn set_tenure(&mut self, node: NodeId, tenure: Duration) {
        self.session(node).set_tenure(tenure);
    }

    /// The node's name was looked up, or files that it takes were read, and connecting goes on.
    pub fn handle_resolved(&mut self, now: Time, node: NodeId) {
        self.session(node).progressed(now);
    }

    pub fn handle_connected(&mut self, now: Time, node: NodeId) {
        self.session(node).connected(now);
    }

    /// The node is a cluster, and all of its servers are greeted that count.
    pub fn handle_greeted(&mut self, now: Time, node: NodeId, traits: Traits) {
        self.session(node).greeted(now, traits);
        if let Err(error) = self.ready(now, node) {
            self.give_up(now, node, error);
        }
        self.catch_up(now);
    }

    /// `now` is a time after the bytes were read.
    pub fn handle_input(&mut self, now: Time, node: NodeId, bytes: &[u8]) {
        if self.sessions[node.index()].is_ready() {
            self.restarts[node.index()].heard(now);
        }
        if let Err(error) = self.input(now, node, bytes) {
            if matches!(error, NodeError::Protocol(_)) {
                self.stats.protocol_errors += 1;
            }
            self.give_up(now, node, error);
        }
        self.catch_up(now);
    }

    /// The connection is gone, or could not be made.
    pub fn handle_disconnected(&mut self, now: Time, node: NodeId, error: NodeError) {
        self.connects.remove(node);
        self.changes.insert(node);
        let error = self.session(node).explain(error);
        let (min, max) = self.session(node).backoff(now, &error);
        let retry_at = now.after(self.tokens.delay(min, max));
        let was_ready = self.session(node).is_ready();
        let (expected, written) = self.session(node).fail(error.clone(), retry_at);
        // One that has said why it is of no use is of no more use for being connected again.
        let is_hopeless = error.is_permanent() && self.connections().0 == Verdict::NoQuorum;
        if was_ready || is_hopeless {
            self.gone_silent(now, node, !is_hopeless && !matches!(error, NodeError::Server(_)));
        }
        for lost in &expected {
            self.unanswered(now, node, *lost, written, &error);
        }
        for command in self.session(node).take_parked() {
            let command = self.latest(command);
            match command.verb {
                Verb::Release => self.owe(now, node, command),
                _ => self.credit(now, node, command, Vote::NotSent(error.clone())),
            }
        }
        self.catch_up(now);
    }

    /// Why a node was silent that was given up for that, which only the driver can tell.
    pub fn explain_silence(&mut self, node: NodeId, why: NodeError) {
        self.session(node).explain_silence(why);
    }

    /// How long a node took for an answer that has come since this was last asked, if one was timed.
    pub fn round_trip(&mut self, node: NodeId) -> Option<Duration> {
        self.session(node).round_trip()
    }

    /// How connecting stands, as votes: granted is ready, failed is the last error of a node that is not. Its next try
    /// may be under way by then; pending is its first.
    pub fn connections(&self) -> (Verdict, Vec<Vote>) {
        let votes = self.sessions.iter().map(|session| match session.last_error() {
            _ if session.is_ready() => Vote::Granted,
            error if session.is_down() => Vote::Failed(error.clone()),
            _ => session.ended_by().cloned().map_or(Vote::Pending, Vote::Failed),
        });
        let votes: Vec<_> = votes.collect();
        let count = |is: fn(&Vote) -> bool| {
            u8::try_from(votes.iter().filter(|vote| is(vote)).count()).unwrap_or(u8::MAX)
        };
        let granted = count(|vote| matches!(vote, Vote::Granted));
        let failed = count(|vote| vote.error().is_some_and(NodeError::is_permanent));
        (self.quorum.verdict(Tally { granted, refused: 0, failed }), votes)
    }

    /// The nodes that have no connection, and none in the making.
    pub fn away(&self) -> NodeSet {
        self.nodes().filter(|node| self.sessions[node.index()].is_down()).collect()
    }

    /// For how long yet a node that was restarted is asked for no new lock.
    pub fn stays_away(&self, now: Time, node: NodeId) -> Option<Duration> {
        self.forgotten().stays_away(now, &self.restarts[node.index()])
    }

    /// How long locks may live that a node has forgotten.
    pub fn forgotten(&self) -> Forgotten {
        let Settings { ttl_longest: longest, drift, left_within, .. } = self.settings;
        Forgotten {
            longest,
            prolonged: self.prolonged,
            drift,
            left_within,
            has_other_nodes: self.nodes > 1,
        }
    }

    /// Prepares for a caller that waits until `deadline` for pending releases and may then exit.
    ///
    /// An idle connection that stays silent for half of that time, and for the node timeout, is
    /// replaced. That leaves the other half to resend its releases.
    pub fn expedite_releases(&mut self, now: Time, deadline: Time) {
        let halfway = now.after(deadline.since(now) / 2);
        for lease in self.leases.iter_mut() {
            let at = halfway.max(lease.change.started().after(lease.node_timeout));
            for node in lease.owed.into_iter().filter(|_| at < deadline) {
                self.sessions[node.index()].replace_if_idle(now, at);
            }
        }
    }

    /// Returns `true` if a release on a new connection to `node` could overtake an unanswered acquire.
    pub fn has_claim(&self, node: NodeId) -> bool {
        self.sessions[node.index()].has_claim()
    }

    /// Whether a connection is in the making.
    pub fn is_connecting(&self) -> bool {
        self.sessions.iter().any(|session| !session.is_ready() && !session.is_down())
    }
}

impl Engine {
    pub(super) fn session_timeout(&mut self, now: Time, node: NodeId) {
        self.session(node).excuse(now);
        if !self.session(node).is_due(now) {
            return;
        }
        if self.session(node).is_to_ask_again(now) {
            return self.ask_again(now, node);
        }
        if !self.session(node).is_down() {
            self.give_up(now, node, NodeError::Timeout);
        }
        // One that had worked is connected to again at once.
        if self.session(node).is_due(now) {
            self.session(node).connecting(now);
            self.connects.insert(node);
        }
    }

    /// Ends a connection from our side.
    fn give_up(&mut self, now: Time, node: NodeId, error: NodeError) {
        self.closes.insert(node);
        self.handle_disconnected(now, node, error);
    }

    fn input(&mut self, now: Time, node: NodeId, bytes: &[u8]) -> Result<(), NodeError> {
        self.session(node).feed(bytes)?;
        loop {
            if let Some(command) = self.session(node).next_granted(now) {
                let command = self.latest(command);
                let doubt = self.doubted(now, node, command);
                self.voted(now, node, command, doubt.map_or(Vote::Granted, Vote::Failed));
                continue;
            }
            let Some(output) = self.session(node).next(now)? else {
                return Ok(());
            };
            match output {
                Output::Answer { command, by, ballot } => {
                    let command = self.latest(command);
                    self.check(command, &ballot)?;
                    self.answer(now, node, command, by, ballot);
                }
                Output::Invalidated(key) => self.invalidated(now, node, key.as_deref()),
                // The session knows it. It may have been the last answer that one which is to end has waited for.
                Output::Login(_) => self.changes.insert(node),
                Output::Tracking { is_refused: true } => self.tells_no_more(now, node),
                Output::Permission { .. } | Output::Tracking { is_refused: false } => {}
                Output::Ready => self.ready(now, node)?,
                Output::Remaining { question, remaining } => {
                    self.learned(now, node, question, remaining);
                }
                Output::Word(lock) => {
                    lock.into_iter().for_each(|lock| self.retaken.of(lock).is_wanted = true);
                }
                Output::Readers(request) => {
                    // A writer that may not record its intent keeps waiting for a plain lock.
                    let request =
                        request.filter(|_| self.check_permissions(now, Kind::Writing).is_ok());
                    request.into_iter().for_each(|request| self.kept_out_by_readers(now, request));
                }
                Output::WordKept(request) => {
                    let request = request.and_then(|request| self.requests.get_mut(request));
                    request.into_iter().for_each(|request| request.is_next = true);
                }
            }
        }
    }

    /// A node that was reached may be one that has a vote already, under another address, or a copy of it.
    fn ready(&mut self, now: Time, node: NodeId) -> Result<(), NodeError> {
        if let Some(twin) = self.twin(node, |identity| identity.run_id.as_deref()) {
            return Err(NodeError::Config(format!("the same server as {twin}").into()));
        }
        if let Some(twin) = self.twin(node, |identity| identity.replication_id.as_deref()) {
            let text = format!("it and {twin} copy each other: no independent masters");
            return Err(NodeError::Config(text.into()));
        }
        let session = &self.sessions[node.index()];
        // Which of a cluster's servers may have forgotten what, it knows itself.
        if !session.is_cluster() && self.restarts[node.index()].connected(now, session.identity()) {
            self.leases.iter_mut().for_each(|lease| lease.restarted(node));
        }
        self.changes.insert(node);
        self.send_parked(now, node);
        self.spread_to(now, node);
        // Whatever has changed there since it was last connected, it has told nobody.
        self.invalidated(now, node, None);
        Ok(())
    }

    /// The name of another node that is ready and says the same of itself, if this one says anything.
    fn twin(&self, node: NodeId, told: fn(&Identity) -> Option<&str>) -> Option<&str> {
        let told_by = |node: NodeId| told(self.sessions[node.index()].identity());
        let own = told_by(node)?;
        let is_twin = |other: &NodeId| {
            let is_ready = self.sessions[other.index()].is_ready();
            *other != node && is_ready && told_by(*other) == Some(own)
        };
        self.nodes().find(is_twin).map(|twin| &*self.settings.names[twin.index()])
    }

    /// Why a node is not to be asked for a new lock: what it held before it was restarted may still be relied on.
    pub(super) fn forgetful(&self, now: Time, node: NodeId) -> Option<NodeError> {
        self.stays_away(now, node).map(|stays_away| NodeError::Restarted { stays_away })
    }

    /// Why it does not count that a node still holds a lock, if so.
    pub(super) fn doubted(&self, now: Time, node: NodeId, command: Command) -> Option<NodeError> {
        let is_of_before = matches!(command.verb, Verb::Confirm | Verb::Extend);
        let restarts = Some(&self.restarts[node.index()]).filter(|_| is_of_before);
        let doubt = restarts.and_then(|restarts| self.forgotten().doubted(now, restarts));
        doubt.filter(|doubt| !self.outlasts(now, command, doubt))
    }

    /// Returns `true` if an extension that the only node's new master granted counts despite `doubt`.
    ///
    /// The grant is in doubt while clients may still use the old master. If the lock's current
    /// validity outlasts that period, the old master refuses all of them. Counting the grant now is
    /// then equivalent to reading it at the end of the period.
    pub(super) fn outlasts(&self, now: Time, command: Command, doubt: &NodeError) -> bool {
        let NodeError::Restarted { stays_away } = doubt else {
            return false;
        };
        self.nodes == 1
            && command.verb == Verb::Extend
            && now.after(*stays_away) < self.valid_until(command.lease)
    }
}
