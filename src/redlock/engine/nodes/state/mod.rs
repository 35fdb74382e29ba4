//! The state of the nodes, and the calls about them that cannot affect a request or a lease.

mod demand;
mod quarantine;

use std::{
    ops::{Index, IndexMut},
    time::Duration,
};

use smallvec::SmallVec;

pub(in crate::redlock::engine) use self::demand::Demand;
use crate::{
    config::{Credentials, RestartGuard},
    error::{Attempt, NodeError, Vote},
    redlock::{
        connection::{
            LateHandshake,
            session::{Closing, Session},
        },
        engine::{SendWindow, Settings},
        lease::Reporting,
        quarantines::Quarantines,
        quorum::{Quorum, Tally, Verdict},
        rules::KeyTtls,
        util::{NodeId, NodeSet},
        wire::handshake::{HandshakeConfig, Identity},
    },
    types::{Time, Token},
};

/// The session and the quarantine of each node, their quorum, and the connections that the driver must
/// open or close.
#[derive(Debug)]
pub struct Nodes {
    sessions: Vec<Session>,
    quorum: Quorum,
    quarantines: Quarantines,
    demand: Demand,
    send_window: SendWindow,
    /// The nodes without a configured node timeout. Their distance can raise the default, and they
    /// are awaited through a short stall.
    adaptive: NodeSet,
    /// For each node whose connection attempt waits for a DNS lookup, the error that says so.
    lookups: Vec<Option<NodeError>>,
    connects: NodeSet,
    closes: NodeSet,
    /// The nodes whose connection state has changed.
    changes: NodeSet,
}

impl Nodes {
    pub(in crate::redlock::engine) fn new(
        settings: &Settings,
        handshakes: Vec<HandshakeConfig>,
        now: Time,
    ) -> Self {
        let quarantines = Quarantines::new(settings, &handshakes, now);
        let timeout = settings.connect_timeout;
        let mut sessions: Vec<_> =
            handshakes.into_iter().map(|config| Session::new(config, timeout, now)).collect();
        if settings.restart_guard != RestartGuard::Off {
            sessions
                .iter_mut()
                .for_each(|session| session.enable_flush_marker(&settings.key_prefix));
        }
        assert_eq!(sessions.len(), settings.names.len(), "each node needs one handshake");
        Self {
            quorum: Quorum::of(
                u8::try_from(sessions.len()).expect("the configuration caps the nodes"),
            ),
            quarantines,
            demand: Demand::new(),
            send_window: settings.send_window,
            adaptive: NodeSet::default(),
            lookups: vec![None; sessions.len()],
            connects: NodeSet::default(),
            closes: NodeSet::default(),
            changes: NodeSet::default(),
            sessions,
        }
    }

    pub(in crate::redlock::engine) fn ids(
        &self,
    ) -> impl ExactSizeIterator<Item = NodeId> + Clone + use<> {
        NodeId::all(u8::try_from(self.sessions.len()).unwrap_or(u8::MAX))
    }

    #[inline]
    pub(in crate::redlock::engine) fn quorum(&self) -> Quorum {
        self.quorum
    }

    #[inline]
    pub(in crate::redlock::engine) fn sessions(&self) -> &[Session] {
        &self.sessions
    }

    #[inline]
    pub(in crate::redlock::engine) fn sessions_mut(&mut self) -> &mut [Session] {
        &mut self.sessions
    }

    /// Borrows the parts that waiters and inquiries use at the same time.
    pub(in crate::redlock::engine) fn parts(
        &mut self,
    ) -> (&mut [Session], &Quarantines, &mut Demand) {
        (&mut self.sessions, &self.quarantines, &mut self.demand)
    }

    /// Returns the nodes without a configured node timeout.
    pub(in crate::redlock::engine) fn adaptive(&self) -> NodeSet {
        self.adaptive
    }

    /// Returns the connected nodes whose reply deadline has passed.
    pub(crate) fn overdue(&self, now: Time) -> NodeSet {
        self.ids()
            .filter(|node| self[*node].is_ready() && !self[*node].is_responsive(now))
            .collect()
    }

    /// Sets the connect timeout of `node`, overriding the timeout shared by all nodes.
    pub fn set_connect_timeout(&mut self, node: NodeId, timeout: Duration) {
        self[node].set_connect_timeout(timeout);
    }

    /// Lets the measured round trip of `node` raise the node timeout of every operation, and lets
    /// an operation that lacks a quorum wait through a short stall of `node`.
    pub fn adapt_timeout_to(&mut self, node: NodeId) {
        self.adaptive.insert(node);
    }

    /// Reports the round-trip time to the farthest server of the cluster node `node`.
    pub fn set_cluster_distance(&mut self, node: NodeId, distance: Duration) {
        if self[node].is_ready() {
            self[node].set_distance(distance);
        }
    }

    /// Records that a master of the cluster `node` lacks the bit set `scripts`.
    pub(crate) fn add_missing_scripts(&mut self, node: NodeId, scripts: u32) {
        self[node].add_missing_scripts(scripts);
    }

    /// Reports that the event loop has not run since `polled_at`. Replies may have waited unread,
    /// so the round trips in progress cannot be measured.
    pub fn interrupt_measurements(&mut self, polled_at: Time) {
        self.sessions.iter_mut().for_each(|session| session.interrupt_measurement(polled_at));
    }

    /// Dates the input that has been read so far to `time` at the latest.
    pub(crate) fn backdate_input(&mut self, time: Time) {
        self.sessions.iter_mut().for_each(|session| session.backdate_input(time));
    }

    /// Returns the round-trip time from which the default node timeout is derived.
    ///
    /// The farthest node decides, because a quorum needs it as soon as a closer one fails.
    pub(in crate::redlock::engine) fn distance(&self) -> Duration {
        let distances = self.adaptive.map(|node| self[node].distance());
        distances.max().unwrap_or_default()
    }

    /// Replaces a node's credentials. If they include a password, an open connection logs in again
    /// after its queued commands.
    pub fn set_credentials(&mut self, now: Time, node: NodeId, credentials: Credentials) {
        self[node].set_credentials(now, credentials);
    }

    /// Records for how long the sentinels have reported the node's current master. The next
    /// handshake uses this to detect a recent failover.
    pub fn set_tenure(&mut self, node: NodeId, tenure: Duration) {
        self[node].set_tenure(tenure);
    }

    /// Passes `lookup_error` to the next handshake with `node`. See
    /// [`Handshake::set_lookup_error`](crate::redlock::wire::handshake::Handshake::set_lookup_error).
    pub fn set_lookup_error(&mut self, node: NodeId, lookup_error: Option<NodeError>) {
        self[node].set_lookup_error(lookup_error);
    }

    /// Passes the client's `address` to the next handshake with `node`. See
    /// [`Handshake::set_local_address`](crate::redlock::wire::handshake::Handshake::set_local_address).
    pub fn set_local_address(&mut self, node: NodeId, address: Option<Box<str>>) {
        self[node].set_local_address(address);
    }

    /// Reports progress in connecting to `node`: its host name was resolved, or the files that it
    /// needs, such as credentials, were read.
    pub fn handle_resolved(&mut self, now: Time, node: NodeId) {
        self[node].record_connect_progress(now);
    }

    /// Reports that `node` has answered a handshake after its timeout.
    pub fn record_late(&mut self, now: Time, node: NodeId, handshake: LateHandshake) {
        self[node].record_late(now, handshake);
    }

    /// Reports that the attempt to open the transport to `node` has begun anew.
    pub fn handle_restarted(&mut self, now: Time, node: NodeId) {
        self[node].restart_connecting(now);
    }

    /// Reports that the transport to `node` is open, which starts the handshake.
    pub fn handle_connected(&mut self, now: Time, node: NodeId) {
        self[node].connected(now);
    }

    /// Returns how to close the connection to `node` that has ended last.
    pub fn last_closing(&self, node: NodeId) -> Closing {
        self[node].last_closing
    }

    /// Replaces the last connection error of `node` with `cause`, if that error was a plain
    /// timeout. The I/O driver calls this after it closes a connection, if it knows a more specific
    /// cause.
    pub fn explain_silence(&mut self, node: NodeId, cause: NodeError) {
        self[node].set_timeout_reason(cause);
    }

    /// Replaces the last connection error of `node` with the `cause` that delays the current
    /// attempt.
    pub(crate) fn explain_delay(&mut self, node: NodeId, cause: NodeError) {
        self[node].set_last_error(cause);
    }

    /// Sets the error to report if the connection attempt to `node` takes too long while it waits
    /// for a DNS lookup. `None` means that it waits for none.
    pub fn set_pending_lookup(&mut self, node: NodeId, error: Option<NodeError>) {
        self.lookups[node.index()] = error;
    }

    /// Explains each vote whose command still waits for a connection. The reason is a DNS lookup
    /// or, if the other nodes have already failed the `attempt`, the node's last error.
    pub(in crate::redlock::engine) fn explain_unconnected(&self, attempt: &mut Attempt) {
        let is_outage = attempt.lacks_quorum();
        let explain = |(node, vote): (NodeId, &Vote)| {
            let session = &self[node];
            let lookup = self.lookups[node.index()].as_ref();
            let error = match vote {
                Vote::NotSent(NodeError::Connecting) => lookup,
                // A permanent error would end the request, although the reconnect may cure it.
                Vote::Pending if is_outage && !session.is_ready() => {
                    session.disconnect_reason().filter(|error| !error.is_permanent())
                }
                _ => None,
            };
            error.cloned().map_or_else(|| vote.clone(), Vote::NotSent)
        };
        if is_outage || self.lookups.iter().any(Option::is_some) {
            attempt.votes = self.ids().zip(attempt.votes.iter()).map(explain).collect();
        }
    }

    /// Takes the latest error of the wait queue's script on any node, if there is a new one.
    pub fn poll_queue_error(&mut self) -> Option<(NodeId, NodeError)> {
        self.ids().find_map(|node| Some((node, self[node].queue_errors.untraced.take()?)))
    }

    /// Takes the round-trip time of `node`, if one was measured since the last call.
    pub fn round_trip(&mut self, node: NodeId) -> Option<Duration> {
        self[node].take_round_trip()
    }

    /// Returns whether a quorum of the nodes is connected, and each node's connection state as a
    /// `Vote`.
    ///
    /// A ready node is `Granted`, and a node on its first connection attempt is `Pending`. Any
    /// other node is `Failed` with its last error. The `Verdict` counts only permanent errors
    /// against the quorum.
    pub fn connections(&self) -> (Verdict, Vec<Vote>) {
        let votes = self.sessions.iter().map(|session| match session.last_error() {
            _ if session.is_ready() => Vote::Granted,
            error if session.is_disconnected() => Vote::Failed(error.clone()),
            _ => session.disconnect_reason().cloned().map_or(Vote::Pending, Vote::Failed),
        });
        let votes: Vec<_> = votes.collect();
        let count = |is: fn(&Vote) -> bool| {
            u8::try_from(votes.iter().filter(|vote| is(vote)).count()).unwrap_or(u8::MAX)
        };
        let granted = count(|vote| matches!(vote, Vote::Granted));
        let failed = count(|vote| vote.error().is_some_and(NodeError::is_permanent));
        (self.quorum.verdict(Tally { granted, refused: 0, failed }), votes)
    }

    /// Returns the nodes that are neither connected nor connecting.
    pub fn disconnected_nodes(&self) -> NodeSet {
        self.ids().filter(|node| self[*node].is_disconnected()).collect()
    }

    /// Returns `true` if the connection to `node` has an unanswered command that acquires, adopts
    /// or repairs a lock. The connection should then be kept, because a release on a new connection
    /// could overtake that command.
    pub fn may_take_lock(&self, node: NodeId) -> bool {
        self[node].may_take_lock()
    }

    /// Returns `true` if the handshake with `node` has completed.
    pub fn is_ready(&self, node: NodeId) -> bool {
        self[node].is_ready()
    }

    /// Returns `true` if any node is connecting or in its handshake.
    pub fn is_connecting(&self) -> bool {
        self.sessions.iter().any(|session| !session.is_ready() && !session.is_disconnected())
    }

    /// Returns another connected node that has the same identifier as `node`, if any.
    /// `field` selects which of the server's identifiers to compare, such as its run ID.
    pub(in crate::redlock::engine) fn twin(
        &self,
        node: NodeId,
        field: fn(&Identity) -> Option<&str>,
    ) -> Option<NodeId> {
        let value_of = |node: NodeId| field(self[node].identity());
        let own = value_of(node)?;
        let is_twin = |other: &NodeId| {
            let is_ready = self[*other].is_ready();
            *other != node && is_ready && value_of(*other) == Some(own)
        };
        self.ids().find(is_twin)
    }

    /// Reports the [clock offset](crate::redlock::cluster::Cluster::clock_offset) of a cluster node.
    pub fn set_cluster_clock(&mut self, node: NodeId, millis: Option<i64>) {
        self[node].set_clock_offset(millis);
    }

    /// Returns `true` if a new command should be postponed because too many nodes are full.
    ///
    /// A node is full if its unanswered commands have reached a size limit. The limit grows with
    /// the new command's `node_timeout`, within fixed bounds. The command is postponed if a quorum
    /// of nodes is connected or connecting, but no quorum is left without the full ones. A hung
    /// node thus causes no delay if the others can form a quorum and are not full.
    ///
    /// If a caller waits for the outcome, a connected node that has been silent for `node_timeout`
    /// does not count as full. Otherwise that node could keep delaying the command.
    pub(in crate::redlock::engine) fn is_congested(
        &self,
        now: Time,
        node_timeout: Duration,
        reporting: Reporting,
    ) -> bool {
        let least = self.send_window.bytes_min;
        self.sessions.iter().any(|session| session.is_full(least))
            && self.lacks_free_quorum(now, node_timeout, reporting)
    }

    #[inline(never)]
    fn lacks_free_quorum(&self, now: Time, node_timeout: Duration, reporting: Reporting) -> bool {
        let SendWindow { bytes_per_ms, bytes_min, bytes_max } = self.send_window;
        let millis = u64::try_from(node_timeout.as_millis()).unwrap_or(u64::MAX);
        let window = millis.saturating_mul(bytes_per_ms).clamp(bytes_min, bytes_max);
        let mut free = 0;
        let mut full = 0;
        for session in self.sessions.iter().filter(|session| !session.is_disconnected()) {
            let is_hung =
                || reporting == Reporting::Awaited && session.is_silent(now, node_timeout);
            *if session.is_full(window) && !is_hung() { &mut full } else { &mut free } += 1;
        }
        let needed = self.quorum.needed();
        free < needed && free + full >= needed
    }

    /// Returns when the first pause after a flush ends, if only such pauses prevent a quorum or the
    /// attempt `needs_all` nodes.
    ///
    /// A pause that is about to end counts too. Otherwise the first locks after a flush of all nodes
    /// would get a bare quorum.
    #[inline]
    pub(in crate::redlock::engine) fn blocking_pause_end(
        &self,
        now: Time,
        needs_all: impl FnOnce() -> bool,
    ) -> Option<Time> {
        let reachable = self.sessions.iter().filter(|session| !session.is_disconnected());
        let pauses = reachable.clone().filter_map(|session| session.flushes.pause_end(now));
        let end = pauses.clone().min()?;
        let needed = usize::from(self.quorum.needed());
        let reachable = reachable.count();
        let is_blocking = reachable >= needed && reachable - pauses.count() < needed;
        (is_blocking || end.since(now) <= PAUSE_SPREAD || needs_all()).then_some(end)
    }

    /// Returns `true` if a reply from any node is outstanding, not counting handshakes.
    pub fn is_awaiting(&self) -> bool {
        self.sessions.iter().any(Session::has_pending_replies)
    }

    /// Returns a lower bound on the time since `token` was generated, if it has a date.
    pub(in crate::redlock::engine) fn token_age(
        &self,
        now: Time,
        token: &Token,
    ) -> Option<Duration> {
        let secs = self.date(now)?.checked_sub(token.date()?.saturating_add(1))?;
        Some(Duration::from_secs(secs.into()))
    }

    /// Returns the median of the nodes' clocks in Unix seconds, or `None` if none has been read.
    pub(in crate::redlock::engine) fn date(&self, now: Time) -> Option<u32> {
        let clocks = self.sessions.iter().filter_map(|session| session.clock_on_arrival(now));
        let mut clocks: SmallVec<u64, 15> = clocks.collect();
        clocks.sort_unstable();
        (clocks.get(clocks.len() / 2)? / 1_000_000).try_into().ok()
    }

    /// Starts a connection attempt, which the driver must make.
    pub(in crate::redlock::engine) fn connect(&mut self, now: Time, node: NodeId) {
        debug_assert!(self[node].is_disconnected(), "a node has one connection at a time");
        self[node].start_connecting(now);
        self.connects.insert(node);
    }

    /// Asks the driver to close the connection to `node`.
    pub(in crate::redlock::engine) fn close(&mut self, node: NodeId) {
        self.closes.insert(node);
    }

    /// Records that the connection to `node`, or the attempt to make one, has ended.
    pub(in crate::redlock::engine) fn record_end(&mut self, node: NodeId) {
        self.connects.remove(node);
        self.changes.insert(node);
    }

    /// Records that `node` has connected or answered a login.
    pub(in crate::redlock::engine) fn record_change(&mut self, node: NodeId) {
        self.changes.insert(node);
    }

    /// Records that the connection to `node` has timed out, and returns the error that says why.
    pub(in crate::redlock::engine) fn record_timeout(
        &mut self,
        now: Time,
        node: NodeId,
    ) -> NodeError {
        self[node].record_timeout(now);
        self.lookups[node.index()].take().unwrap_or(NodeError::Timeout)
    }

    /// Calls `write` with the outgoing bytes of each node that has some, after merging its releases
    /// and extensions into batches. `write` returns the number of bytes that it has written. It
    /// also gets the TTLs of single keys, which a cluster router needs for its quarantines.
    #[inline]
    pub fn write_output(
        &mut self,
        now: Time,
        mut write: impl FnMut(NodeId, &[u8], &KeyTtls) -> usize,
    ) {
        for (node, session) in self.ids().zip(&mut self.sessions) {
            if !session.outgoing().is_empty() {
                session.form_batches(now);
                let written = write(node, session.outgoing(), self.quarantines.key_ttls());
                session.wrote(now, written);
            }
        }
    }

    /// Returns a node whose connection, if it has one, the driver must close.
    pub fn poll_close(&mut self) -> Option<NodeId> {
        self.closes.pop()
    }

    /// Returns a node that the driver must connect to.
    pub fn poll_connect(&mut self) -> Option<NodeId> {
        let node = self.connects.pop()?;
        debug_assert!(!self[node].is_disconnected(), "an attempt that has ended is withdrawn");
        Some(node)
    }

    /// Returns a node that has connected, failed or answered a login, for telemetry.
    pub fn poll_change(&mut self) -> Option<NodeId> {
        self.changes.pop()
    }
}

/// The three steps of [`write_output`](Self::write_output) for one node,
/// between which a simulated network can act.
#[cfg(feature = "internals")]
impl Nodes {
    /// Merges the releases and extensions that are queued for `node` into batches.
    pub fn form_batches(&mut self, now: Time, node: NodeId) {
        self[node].form_batches(now);
    }

    /// Returns the bytes to write to `node`.
    pub fn outgoing(&self, node: NodeId) -> &[u8] {
        self[node].outgoing()
    }

    /// Records that the first `bytes` of [`outgoing`](Self::outgoing) were written.
    pub fn wrote(&mut self, now: Time, node: NodeId, bytes: usize) {
        self[node].wrote(now, bytes);
    }
}

impl Index<NodeId> for Nodes {
    type Output = Session;

    #[inline]
    fn index(&self, node: NodeId) -> &Session {
        &self.sessions[node.index()]
    }
}

impl IndexMut<NodeId> for Nodes {
    #[inline]
    fn index_mut(&mut self, node: NodeId) -> &mut Session {
        &mut self.sessions[node.index()]
    }
}

/// The time within which the pauses of nodes end that were flushed together.
const PAUSE_SPREAD: Duration = Duration::from_millis(10);
