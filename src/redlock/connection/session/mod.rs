//! One node's connection, as far as it is bytes: connecting and greeting, what goes out, and whose what comes back is.
//!
//! Knows no socket. It is told what happened to the transport, and says what to write to it and when to give it up.
mod expected;
mod parked;
mod permissions;
mod sending;
mod tracking;

use std::{collections::VecDeque, time::Duration};

use self::{expected::unasked, parked::Parked, tracking::Tracking};
pub use self::{
    expected::{Asked, Command, Expected, Output, Question},
    parked::Delivery,
};
use super::{Connection, Input, State};
use crate::{
    error::NodeError,
    redlock::wire::{
        ballot::{Ballot, granted},
        command::Verb,
        compare_commands::Comparing,
        handshake::{Greeting, Handshake, Identity, Progress, Traits},
        notification,
        resp::decode::Limits,
        script::Script,
        server_error::ServerError,
    },
    types::time::Time,
};

#[derive(Debug)]
pub struct Session {
    connection: Connection<Expected>,
    parked: Parked,
    connect_timeout: Duration,
    /// When the current connection attempt times out. It covers the handshake too.
    connect_deadline: Time,
    /// Whether the deadline of the oldest unanswered command has already been extended.
    is_excused: bool,
    /// When the last reply arrived, or when a command was delivered with no reply outstanding.
    silent_since: Time,
    /// The end offset and send time of the command being timed. As in TCP, one sample at a time is
    /// enough.
    timed: Option<(u64, Time)>,
    /// The latest round-trip sample, until the engine takes it.
    round_trip: Option<Duration>,
    last_error: NodeError,
    ever_ended: bool,
    /// Whether the credentials were changed behind a greeting's back.
    is_to_log_in: bool,
    login_error: Option<NodeError>,
    /// Why this connection is to be ended once all is answered.
    stale: Option<NodeError>,
    tracking: Tracking,
    /// The scripts that it was given since it was greeted.
    given: Vec<Script>,
    /// Whether several servers are behind it, of which each may fail by itself.
    is_cluster: bool,
    /// How often it has kept quiet, since it last told, of a key that changed.
    kept_quiet: u8,
    /// Time of the last input.
    input_at: Time,
    /// Time at which the connection is replaced, unless input arrives first.
    replace_at: Option<Time>,
    /// The number of permission probes that await a reply.
    pending_probes: usize,
}

impl Session {
    /// Not connected yet, and due to be.
    pub fn new(greeting: Greeting, connect_timeout: Duration, now: Time) -> Self {
        Self {
            connection: Connection::new(Handshake::new(greeting), Limits::default(), now),
            parked: Parked::default(),
            connect_timeout,
            connect_deadline: now,
            is_excused: false,
            silent_since: now,
            timed: None,
            round_trip: None,
            last_error: NodeError::Timeout,
            ever_ended: false,
            is_to_log_in: false,
            login_error: None,
            stale: None,
            tracking: Tracking::default(),
            given: Vec::new(),
            is_cluster: false,
            kept_quiet: 0,
            input_at: now,
            replace_at: None,
            pending_probes: 0,
        }
    }

    pub fn is_ready(&self) -> bool {
        self.connection.is_ready()
    }

    /// Backing off: no connection, and none being made.
    pub fn is_down(&self) -> bool {
        self.connection.is_disconnected()
    }

    /// Whether `bytes` of what it was sent are still to be answered, or too much is kept for it.
    pub fn is_full(&self, bytes: u64) -> bool {
        if !self.is_ready() {
            return self.parked.is_full();
        }
        self.oldest().is_some_and(|first| self.connection.position() - first.start >= bytes)
    }

    /// Whether it has owed an answer for so long, and given none.
    pub fn is_silent(&self, now: Time, node_timeout: Duration) -> bool {
        self.is_awaiting() && now.since(self.silent_since) >= node_timeout
    }

    pub fn is_awaiting(&self) -> bool {
        !self.connection.pending().is_empty()
    }

    /// Returns the entry of the oldest unanswered command.
    fn oldest(&self) -> Option<&Expected> {
        self.connection.pending().front()
    }

    /// How long the last command that was timed took to be answered, once.
    pub fn round_trip(&mut self) -> Option<Duration> {
        self.round_trip.take()
    }

    pub fn last_error(&self) -> &NodeError {
        &self.last_error
    }

    /// Why the last connection ended, if there was one and it did.
    pub fn ended_by(&self) -> Option<&NodeError> {
        (self.ever_ended).then_some(&self.last_error)
    }

    /// Whether the node tells when keys change, as far as it is to be believed.
    pub fn is_telling(&self) -> bool {
        let tells = self.connection.handshake().tells() && !self.tracking.is_refused;
        self.is_ready() && tells && self.kept_quiet < KEPT_QUIET_MAX
    }

    /// It had promised to tell of a key that changed, and has not.
    pub fn kept_quiet(&mut self) {
        self.kept_quiet = self.kept_quiet.saturating_add(1);
    }

    /// Why the server has refused the credentials that were set last, if it has.
    pub fn login_error(&self) -> Option<&NodeError> {
        self.login_error.as_ref()
    }

    pub fn identity(&self) -> &Identity {
        self.connection.handshake().identity()
    }

    /// Which run of its server this connection leads to; empty where it may come to lead to another.
    pub fn run(&self) -> &str {
        self.connection.handshake().run()
    }

    pub fn is_cluster(&self) -> bool {
        self.is_cluster
    }

    /// What its server does without a script.
    pub fn comparing(&self) -> Comparing {
        self.connection.handshake().comparing()
    }

    pub fn set_connect_timeout(&mut self, timeout: Duration) {
        self.connect_timeout = timeout;
    }
}

// When something is due.
impl Session {
    /// When this session next wants something done if nothing comes: to reconnect, or to be given up.
    pub fn timeout(&self) -> Option<Time> {
        match self.connection.state() {
            State::Disconnected { retry_at } => Some(retry_at),
            State::Connecting { .. } | State::Handshaking { .. } => Some(self.connect_deadline),
            State::Ready => match (self.overdue(), self.parked.ask_again_at) {
                (Some(overdue), Some(again)) => Some(overdue.min(again)),
                (overdue, again) => overdue.or(again),
            },
        }
    }

    pub fn is_due(&self, now: Time) -> bool {
        self.timeout().is_some_and(|at| at <= now)
    }

    /// Whether nothing is due but to ask again for what was put off.
    pub fn is_to_ask_again(&self, now: Time) -> bool {
        self.is_ready() && self.overdue().is_none_or(|at| at > now)
    }

    /// Waits longer for an answer that is overdue, once, if nobody looked in time.
    pub fn excuse(&mut self, now: Time) {
        let Some(first) = self.connection.oldest_mut().filter(|_| !self.is_excused) else {
            return;
        };
        if let Some(until) = first.overdue.excused(now, self.connect_timeout) {
            first.overdue = until;
            self.is_excused = true;
        }
    }

    /// Returns `true` if an acquire, adoption or repair is unanswered.
    pub fn has_claim(&self) -> bool {
        self.connection.pending().iter().any(|it| match it.asked {
            Asked::Command(sent) => sent.verb.is_claim() || sent.verb == Verb::Repair,
            _ => false,
        })
    }

    /// Brings the reply deadline forward to `at` if the connection has been idle.
    ///
    /// A firewall or NAT may have dropped an idle connection without notifying either end. A
    /// connection with an unanswered acquire is kept: a paused server could run that acquire after
    /// the release on the new connection.
    pub fn replace_if_idle(&mut self, now: Time, at: Time) {
        // Time spent waiting for a reply is not idle time: that connection may only be slow.
        let idle_until = self.silent_since.min(now);
        let is_idle = self.is_awaiting() && idle_until.since(self.input_at) >= IDLE_MIN;
        let is_earlier = self.replace_at.is_none_or(|scheduled| at < scheduled);
        if is_idle && is_earlier && !self.has_claim() {
            self.replace_at = Some(at);
        }
    }

    fn overdue(&self) -> Option<Time> {
        let overdue = self.oldest()?.overdue;
        Some(self.replace_at.map_or(overdue, |at| at.min(overdue)))
    }
}

// What becomes of the transport.
impl Session {
    pub fn connecting(&mut self, now: Time) {
        self.connection.start_connecting(now);
        self.connect_deadline = now.after(self.connect_timeout);
    }

    /// Connecting has come a step further. A deadline that has passed by then has passed while nobody was
    /// looking, and that is not held against the node.
    pub fn progressed(&mut self, now: Time) {
        if self.connect_deadline <= now {
            self.connect_deadline = now.after(self.connect_timeout);
        }
    }

    /// The next connection leads to another server than the ones before.
    pub fn meet_another(&mut self) {
        self.connection.handshake_mut().meet_another();
    }

    /// Sets the master's tenure for the next handshake.
    pub fn set_tenure(&mut self, tenure: Duration) {
        self.connection.handshake_mut().set_tenure(tenure);
    }

    /// The transport is up: greet. The deadline for connecting covers the greeting too.
    pub fn connected(&mut self, now: Time) {
        self.progressed(now);
        if let State::Connecting { since } = self.connection.state() {
            self.is_to_log_in = false;
            self.login_error = None;
            self.connection.start_handshake(since);
        }
    }

    /// The transport is up, and leads to the servers of a cluster, which are greeted.
    pub fn greeted(&mut self, now: Time, traits: Traits) {
        self.connection.handshake_mut().vouch(traits);
        self.connection.skip_handshake(now);
        (self.is_cluster, self.login_error) = (true, None);
    }

    /// The connection is over, or was never made. Gives back what was expected of it, and how many bytes of
    /// its stream were written.
    pub fn fail(&mut self, error: NodeError, retry_at: Time) -> (VecDeque<Expected>, u64) {
        self.connection.backoff_mut().record_failure();
        self.last_error = error;
        self.ever_ended = true;
        self.stale = None;
        self.replace_at = None;
        self.tracking = Tracking::default();
        self.given.clear();
        self.pending_probes = 0;
        self.kept_quiet = 0;
        self.parked.ask_again_at = None;
        (self.timed, self.is_excused) = (None, false);
        let written = self.connection.written();
        (self.connection.close(retry_at), written)
    }

    /// Why the connection ended, given what was noticed of it: what the peer had said before is better.
    pub fn explain(&mut self, noticed: NodeError) -> NodeError {
        let is_handshaking = matches!(self.connection.state(), State::Handshaking { .. });
        match self.connection.diagnose(noticed) {
            // It refused credentials that are no more.
            NodeError::Auth(_) if is_handshaking && self.is_to_log_in => NodeError::Connecting,
            error => error,
        }
    }

    /// What it may mean that it was given up as nothing came.
    pub fn explain_silence(&mut self, why: NodeError) {
        if matches!(self.last_error, NodeError::Timeout) {
            self.last_error = why;
        }
    }

    /// The span that the next wait before reconnecting is drawn from.
    pub fn backoff(&mut self, now: Time, error: &NodeError) -> (Duration, Duration) {
        if std::mem::take(&mut self.is_to_log_in) {
            return (Duration::ZERO, Duration::ZERO); // It was refused for credentials that are no more.
        }
        let was_ready = self.is_ready();
        self.connection.backoff_mut().delay_range(now, was_ready, error)
    }
}

// What goes out.
impl Session {
    /// What is to be written to the transport.
    pub fn outgoing(&self) -> &[u8] {
        self.connection.outgoing()
    }

    pub fn wrote(&mut self, bytes: usize) {
        self.connection.wrote(bytes);
    }
}

// What comes in.
impl Session {
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        self.connection.feed(bytes)
    }

    /// The command that the next reply is to, if that says that the node did as asked and nothing else. Most do, and take
    /// no decoding.
    pub fn next_granted(&mut self, now: Time) -> Option<Command> {
        let Asked::Command(command) = self.connection.answerable()?.asked else {
            return None;
        };
        granted(command.kind, command.verb).filter(|reply| self.connection.take_exact(reply))?;
        self.complete_oldest(now);
        self.connection.backoff_mut().record_success();
        Some(command)
    }

    /// What the bytes fed so far amount to, one thing at a time. After an error the session is of no use
    /// until [`fail`](Self::fail) was called.
    pub fn next(&mut self, now: Time) -> Result<Option<Output>, NodeError> {
        (self.input_at, self.replace_at) = (now, None);
        if !self.is_awaiting() {
            self.stale.take().map_or(Ok(()), Err)?;
        }
        while let Some(input) = self.connection.next(now)? {
            let output = match input {
                Input::Push(push) => {
                    let key = notification::invalidated(push);
                    self.kept_quiet = if key.is_some() { 0 } else { self.kept_quiet };
                    key.map(Output::Invalidated)
                }
                Input::Handshake(Progress::Waiting) => None,
                Input::Handshake(Progress::Again) => {
                    self.progressed(now);
                    None
                }
                Input::Handshake(Progress::Done) => {
                    if std::mem::take(&mut self.is_to_log_in) {
                        self.log_in(now);
                    }
                    Some(Output::Ready)
                }
                Input::Reply { reply, entry, .. } => {
                    // After an invalid reply the entry stays queued, so `fail` reports it.
                    let output = entry.ok_or_else(|| unasked(reply))?.answered(reply)?;
                    self.complete_oldest(now);
                    match &output {
                        Output::Answer { command, ballot, .. } => {
                            self.judge(now, command.verb, ballot)
                        }
                        Output::Permission { permission, is_denied } => {
                            self.record_probe(*permission, *is_denied);
                        }
                        Output::Login(result) => self.login_error = result.clone().err(),
                        Output::Tracking { is_refused } => self.tracking.is_refused = *is_refused,
                        _ => {}
                    }
                    Some(output)
                }
            };
            if output.is_some() {
                return Ok(output);
            }
        }
        Ok(None)
    }

    /// Removes the oldest command from the queue after its reply, and updates the timers.
    fn complete_oldest(&mut self, now: Time) {
        let end = self.connection.pop().map(|first| first.end);
        if let Some((_, sent)) = self.timed.take_if(|(timed, _)| Some(*timed) == end) {
            self.round_trip = Some(now.since(sent));
        }
        self.is_excused = false;
        self.silent_since = now;
        // The node is responsive, so the next command is not overdue just because it was queued.
        if let Some(next) = self.connection.oldest_mut() {
            next.overdue = next.overdue.max(now.after(self.connect_timeout));
        }
    }

    /// What a command's answer tells of the node. That it answers is not enough: a replica does, and a server that is
    /// busy.
    fn judge(&mut self, now: Time, verb: Verb, ballot: &Ballot) {
        // Where nothing can be released nothing is to be locked. The next greeting sees to that.
        let is_stale = |error: ServerError| {
            error.is_stale() || verb == Verb::Release && error == ServerError::Denied
        };
        match ballot {
            Ballot::Failed(error) if ServerError::told(error).is_some_and(is_stale) => {
                self.stale = Some(error.clone());
            }
            Ballot::Failed(error) if ServerError::told(error) == Some(ServerError::Denied) => {
                self.refresh_permissions(now);
            }
            Ballot::Granted | Ballot::Counted { .. } | Ballot::Entered { .. } => {
                self.connection.backoff_mut().record_success()
            }
            // A replica says so of any key that is not there, but to a `SET`.
            Ballot::Refused if verb == Verb::Acquire => {
                self.connection.backoff_mut().record_success()
            }
            _ => {}
        }
    }
}

/// Once may be a chance: `SWAPDB` changes keys that no server tells of.
const KEPT_QUIET_MAX: u8 = 2;

/// A connection with more recent input is assumed to be slow rather than dropped.
pub(crate) const IDLE_MIN: Duration = Duration::from_secs(1);
