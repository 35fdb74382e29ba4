//! A router that presents a Redis Cluster to a session as if it were one server.
//!
//! The session writes its commands to the router and reads the replies in order. The router sends
//! each command to the master that owns its key and follows redirections. It performs no I/O: the
//! driver executes the actions from [`poll_action`](Cluster::poll_action) and moves the bytes.
//!
//! The router keeps three invariants. A command on a key is outstanding at only one server at a
//! time. `ASKING` is sent only after the slot's owner, according to the slot map, has redirected
//! that same command with `ASK`, because the importing server would otherwise accept a key that the
//! owner may still hold. A command waits for earlier commands of its slot unless they take the same
//! route, so a release never overtakes its acquire.

mod commands;
mod dating;
mod discovery;
mod flushes;
mod history;
mod ids;
mod map;
mod notices;
mod parse;
mod probing;
mod routing;
mod server;
mod stalls;
mod survey;
mod trust;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::BytesMut;

pub use self::ids::ServerId;
use self::{
    commands::Commands,
    history::Moment,
    ids::{CommandNumber, Witness},
    notices::ShardPush,
    routing::Answer,
    server::{Purpose, Server},
};
pub use crate::redlock::wire::cluster::endpoint::Endpoint;
#[cfg(feature = "internals")]
pub use crate::redlock::wire::cluster::{POSTPONED, RESUMED, TAKES_LOCK};
use crate::{
    config::{Credentials, RestartGuard},
    error::{NodeError, ProtocolError},
    redlock::{
        connection::{Closing, Input, LateHandshake, State},
        rules::{KeyTtl, KeyTtls, QuarantinePolicy},
        wire::{
            cluster::{map::parse_shards, probe::Step},
            handshake::{HandshakeConfig, NodeCapabilities, Progress},
        },
    },
    types::{
        Time,
        node_timeout::{stall_timeout, widen},
    },
};

/// The configuration of `Cluster`, this crate's client-side router for a Redis Cluster.
#[derive(Debug, Default)]
pub struct Settings {
    /// The servers from which the first slot map is requested.
    pub seeds: Vec<Endpoint>,
    /// The handshake settings for every server. They include the names of keys that the handshake
    /// uses. For a master, each name normally gets a hash tag, so that the key is in a slot that
    /// the master owns.
    pub handshake: HandshakeConfig,
    pub restart_guard: RestartGuard,
    pub connect_timeout: Duration,
    /// How long commands wait for a server to become usable.
    ///
    /// Two other waits end after three quarters of this time. One is for a slow command that blocks
    /// the replies to later commands. The other is for evidence that a reply may count as a vote,
    /// such as confirmation that its sender is still a master.
    pub node_timeout: Duration,
}

/// A router that lets a whole Redis Cluster act as one Redlock node. It sends each command to the
/// master that owns the command's key, and returns the replies in command order.
#[derive(Debug, Default)]
pub struct Cluster {
    settings: Settings,
    /// The TTL that limits how far `distance` raises the node timeout. `None` if the timeout is
    /// fixed.
    adaptive_ttl: Option<Duration>,
    /// The round-trip time to the farthest server.
    distance: Duration,
    stage: Stage,
    is_urgent: bool,
    /// Whether nobody waits for the outstanding replies, so that they need no nudge.
    is_routine: bool,
    /// The known servers, indexed by [`ServerId`].
    servers: Vec<Server>,
    /// The owner of each hash slot, or [`ServerId::NONE`]. Empty until the first slot map arrives.
    owners: Vec<ServerId>,
    /// The seed addresses that the current search for a slot map has yet to try, in reverse order.
    candidates: Vec<Endpoint>,
    /// Whether the slot map should be requested again.
    is_map_stale: bool,
    /// When the slot map was last requested. Used to limit the rate of refreshes.
    ///
    /// Clients also request the map to update a master's slot record. Those requests do not change
    /// this time.
    map_requested_at: Time,
    /// When the last slot map was applied.
    map_received_at: Time,
    /// When `open` was last called.
    opened_at: Time,
    commands: Commands,
    /// A `CLIENT CACHING` command that must go to the same server as the next command.
    prefix: Option<CommandNumber>,
    /// The latest `CLIENT TRACKING` command passed to `write`. It is sent again on new connections.
    tracking: Vec<u8>,
    /// The policy that determines the length of a server's quarantine, as passed to the last
    /// `write`.
    quarantine_policy: QuarantinePolicy,
    /// Number of observed restarts of servers that are no longer in `servers`. A server's count is
    /// added here when its entry is reused for another address.
    restarts: u64,
    /// Whether a master has been disconnected or replaced since the driver last asked.
    is_interrupted: bool,
    /// Whether a master's handshake has shown a new process since the driver last asked.
    has_new_process: bool,
    /// The latest time at which a flush may have deleted a master's failover marker, if the driver
    /// has yet to ask for it.
    flushed_at: Option<Time>,
    /// When the router first accepted commands. An earlier flush has deleted none of its locks.
    first_opened_at: Option<Time>,
    /// Whether the router must find flushes itself, because the session gets no notices.
    checks_flushes: bool,
    /// Whether it has found one since the driver last asked.
    has_flush_notice: bool,
    /// The time of the latest failover that this client has found on any master. It comes from the
    /// failover marker.
    latest_failover: Option<Moment>,
    /// The long TTLs of the keys whose queues were joined, by hash slot. They apply to the grants
    /// that a server publishes.
    joined_ttls: BTreeMap<u16, KeyTtl>,
    actions: VecDeque<IoAction>,
    event: Option<Event>,
    /// See [`take_missing_scripts`](Self::take_missing_scripts).
    missing_scripts: u32,
    /// Encoded replies and push messages that the router's caller has yet to read.
    replies: BytesMut,
    /// The cached time of the next timeout. It excludes the deadlines for abandoning slow commands
    /// and replacing idle connections, which `poll_timeout` computes on each call.
    due: Option<Time>,
    /// Whether `due` must be recomputed.
    is_timer_stale: bool,
}

/// How far the client has got in connecting to a Redis Cluster as a whole.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Stage {
    /// There are no connections.
    #[default]
    Closed,
    /// The router waits for a slot map. It tries the next seed address at `next_at`.
    Discovering { next_at: Time },
    /// The slot map has arrived, and connections to the masters are being opened. `until` is the
    /// time at which to stop waiting for slow masters. It is `None` once that time has passed.
    Connecting { until: Option<Time> },
    /// The router accepts commands.
    Open,
}

/// A request to open or close the connection to one server of a cluster. `Cluster` does no I/O, so
/// the driver, which owns the sockets, carries out the request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum IoAction {
    /// Close the connection to this server, if there is one.
    Close(ServerId),
    /// Connect to this server at the given endpoint.
    Open(ServerId, Endpoint),
}

/// A notification that the cluster as a whole has connected or disconnected. The cluster counts as
/// one node, so its `Session` handles this as if a single server had connected or disconnected.
#[derive(Clone, Debug)]
pub enum Event {
    /// The cluster accepts commands. The value holds the capabilities that all connected masters
    /// share.
    ///
    /// Its `identity` is copied from one connected master, preferably the owner of slot 0. However,
    /// `identity.evicts` is set if any connected master evicts keys.
    Ready(Box<NodeCapabilities>),
    /// All connections were closed because of this error.
    Ended(NodeError),
}

impl Cluster {
    /// Creates a `Cluster` without connections. Call `open` to start connecting.
    pub fn new(settings: Settings) -> Self {
        Self { settings, ..Self::default() }
    }

    /// Lets the measured round trip raise the node timeout, within the limit for this `ttl`.
    pub fn adapt_timeout(&mut self, ttl: Duration) {
        self.adaptive_ttl = Some(ttl);
    }

    /// Sets whether an unreachable server is tried again soon.
    pub(crate) fn set_urgent(&mut self, is_urgent: bool) {
        // A command that may wait for a whole connection attempt learns why its server is
        // unavailable only during the backoff.
        let needs_backoff = self.node_timeout() >= self.settings.connect_timeout;
        self.is_urgent = is_urgent && !needs_backoff;
    }

    /// Sets whether the next timeouts omit their nudges, because nobody waits for a reply.
    pub(crate) fn set_routine(&mut self, is_routine: bool) {
        self.is_routine = is_routine;
    }

    /// Returns the round-trip time to the farthest server, or zero if none has replied.
    pub fn distance(&self) -> Duration {
        self.distance
    }

    /// Returns the milliseconds by which a master's clock, on a command's arrival, is ahead of this
    /// machine's when it was sent. The lowest reading is the least delayed one.
    pub fn clock_offset(&self) -> Option<i64> {
        let probed = self.servers.iter().filter(|it| matches!(it.probe.last, Some((_, Ok(())))));
        probed.map(|server| server.history.clock_offset.1).min()
    }

    /// Ends the round-trip measurements in progress, because no input was read after `polled_at`.
    pub fn interrupt_measurements(&mut self, polled_at: Time) {
        self.servers
            .iter_mut()
            .for_each(|server| server.connection.timer_mut().interrupt(polled_at));
    }

    fn node_timeout(&self) -> Duration {
        let base = self.settings.node_timeout;
        self.adaptive_ttl.map_or(base, |ttl| widen(base, self.distance, ttl))
    }

    /// Returns how long a command may wait for a server that is not known to be down. That time
    /// ends before the session would close its connection to the whole cluster.
    fn stall_timeout(&self) -> Duration {
        let longest = self.settings.connect_timeout.saturating_sub(self.node_timeout());
        let stall = self.adaptive_ttl.map_or(Duration::ZERO, stall_timeout);
        stall.min(longest).max(self.node_timeout())
    }

    /// Sets the credentials for all later handshakes with the cluster's servers.
    pub fn set_credentials(&mut self, credentials: &Credentials) {
        self.settings.handshake.credentials = credentials.clone();
        for server in &mut self.servers {
            server.connection.handshake_mut().set_credentials(credentials.clone());
        }
    }
}

// The session's side.
impl Cluster {
    /// Starts discovering the masters and connecting to them. [`poll_event`](Self::poll_event)
    /// reports the outcome.
    pub fn open(&mut self, now: Time) {
        self.close(now);
        self.opened_at = now;
        self.start_discovery(now);
        self.update_timer();
    }

    /// Closes all connections and discards unread replies. Outstanding commands get no reply.
    pub fn close(&mut self, now: Time) {
        self.note_unreachable(now);
        self.servers().for_each(|id| self.disconnect(now, id));
        self.stage = Stage::Closed;
        self.commands = Commands::default();
        self.replies.clear();
        self.prefix = None;
        self.event = None;
        self.is_map_stale = false;
        self.tracking.clear();
        self.is_timer_stale = true;
        self.update_timer();
    }

    /// Routes the commands in `bytes` to the cluster's servers, and returns the number of bytes
    /// accepted. Returns zero if the cluster is not open, or if a server's write buffer is too
    /// full.
    ///
    /// `quarantine_policy` determines how long a server is quarantined, and `key_ttls` lengthens
    /// that time for some keys.
    pub fn write(
        &mut self,
        now: Time,
        bytes: &[u8],
        quarantine_policy: QuarantinePolicy,
        key_ttls: &KeyTtls,
    ) -> usize {
        if self.stage != Stage::Open || self.is_full() {
            return 0;
        }
        self.quarantine_policy = quarantine_policy;
        self.commands.add(bytes);
        while let Some(number) = self.commands.next(key_ttls) {
            self.route(now, number);
        }
        self.advance(now);
        bytes.len()
    }

    /// Returns the encoded replies that the router has produced since the last
    /// [`clear_replies`](Self::clear_replies), in command order.
    pub fn replies(&self) -> &[u8] {
        &self.replies
    }

    /// Discards the buffered replies. Call this after processing the bytes from `replies`.
    pub fn clear_replies(&mut self) {
        self.replies.clear();
    }

    /// Returns `true` if the router has replies or an event that its caller has yet to read.
    pub fn has_output(&self) -> bool {
        !self.replies.is_empty()
            || self.event.is_some()
            || self.is_interrupted
            || self.has_new_process
    }

    /// Returns `true` if some server's write buffer is too full, so that `write` must refuse more
    /// commands. Ignores a stalled server (one whose overdue reply is no longer awaited), so that
    /// it cannot block the others. The same goes for the short time in which a reply is postponed.
    fn is_full(&self) -> bool {
        self.commands.oldest_postponed().is_none()
            && self.servers.iter().any(|server| {
                !server.is_stalled && server.connection.outgoing().len() > UNWRITTEN_BYTES_MAX
            })
    }
}

// Events, I/O actions and timeouts.
impl Cluster {
    /// Takes the pending connect or disconnect event. The caller must process the buffered
    /// [`replies`](Self::replies) first.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.event.take()
    }

    /// Returns `true` if a master has been disconnected or replaced since the last call, so that it
    /// may have lost locks, or if notices may have been lost. The caller must process the buffered
    /// [`replies`](Self::replies) first.
    pub fn take_interruption(&mut self) -> bool {
        std::mem::take(&mut self.is_interrupted)
    }

    /// Returns `true`, once, if a master's handshake has shown that it was restarted.
    /// [`restarts`](Self::restarts) counts that only when the master accepts a probe.
    pub fn take_new_process(&mut self) -> bool {
        std::mem::take(&mut self.has_new_process)
    }

    /// Returns, once, the latest time at which a master may have been flushed before this client
    /// read its failover marker. The caller must process this ahead of the
    /// [`replies`](Self::replies).
    pub fn take_flush(&mut self) -> Option<Time> {
        self.flushed_at.take()
    }

    /// Returns the bit set of the scripts that a master's handshake has not found since the last
    /// call. A restarted or promoted master may lack scripts that the others have.
    pub(crate) fn take_missing_scripts(&mut self) -> u32 {
        std::mem::take(&mut self.missing_scripts)
    }

    /// Takes the next I/O action. The driver must perform the actions in order.
    pub fn poll_action(&mut self) -> Option<IoAction> {
        self.actions.pop_front()
    }

    /// Returns how to close the current connection to `server`.
    pub(crate) fn closing(&self, server: ServerId) -> Closing {
        self.servers[server.index()].closing()
    }

    /// Returns how to carry out an [`IoAction::Close`] for `server`.
    pub(crate) fn last_closing(&self, server: ServerId) -> Closing {
        self.servers[server.index()].last_closing
    }

    /// Returns the IDs of all known servers.
    pub fn servers(&self) -> impl Iterator<Item = ServerId> + use<> {
        (0..self.servers.len()).map(id_of)
    }

    /// Returns the bytes that the driver has yet to write to `server`.
    pub fn outgoing(&self, server: ServerId) -> &[u8] {
        self.servers[server.index()].connection.outgoing()
    }

    /// Records that the driver has written the first `bytes` of [`outgoing`](Self::outgoing).
    pub fn wrote(&mut self, now: Time, server: ServerId, bytes: usize) {
        self.servers[server.index()].connection.wrote(now, bytes);
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Time> {
        let nudges = self.servers.iter().map(|server| server.connection.nudge_at());
        Time::earliest(self.next_timer(), nudges.filter(|at| *at != Time::NEVER).min())
    }

    /// Returns when the router's own next timer is due.
    fn next_timer(&self) -> Option<Time> {
        self.due.into_iter().chain(self.next_stall()).chain(self.next_replacement()).min()
    }
}

// Transport events.
impl Cluster {
    /// Passes `lookup_error` to the next handshake with `server`. See
    /// [`Handshake::set_lookup_error`](crate::redlock::wire::handshake::Handshake::set_lookup_error).
    pub fn set_lookup_error(&mut self, server: ServerId, lookup_error: Option<NodeError>) {
        self.servers[server.index()].connection.handshake_mut().set_lookup_error(lookup_error);
    }

    /// Records that `server` has answered a handshake after its timeout.
    pub(crate) fn record_late(&mut self, now: Time, server: ServerId, handshake: LateHandshake) {
        let patience = &mut self.servers[server.index()].patience;
        patience.record_late(now, handshake, self.settings.connect_timeout);
    }

    /// Records that the attempt to open the transport to `server` has begun anew.
    pub(crate) fn handle_restarted(&mut self, now: Time, server: ServerId) {
        self.servers[server.index()].connection.restart_connecting(now);
    }

    /// Starts the handshake with a server whose transport has connected.
    pub fn handle_connected(&mut self, server: ServerId) {
        let server = &mut self.servers[server.index()];
        if let State::Connecting { since } = server.connection.state() {
            server.start_handshake(since, &self.settings.handshake);
        }
    }

    /// Passes the client's `address` to the next handshake with `server`. See
    /// [`Handshake::set_local_address`](crate::redlock::wire::handshake::Handshake::set_local_address).
    pub fn set_local_address(&mut self, server: ServerId, address: Option<Box<str>>) {
        self.servers[server.index()].connection.handshake_mut().set_local_address(address);
    }

    /// Handles a closed connection or a failed connection attempt.
    pub fn handle_disconnected(&mut self, now: Time, server: ServerId, error: NodeError) {
        if !self.servers[server.index()].is_disconnected() {
            self.failed(now, server, error);
        }
        self.advance(now);
    }

    /// Sets the error to report for `server` while its connection attempt waits for a DNS lookup.
    pub fn set_pending_lookup(&mut self, server: ServerId, error: Option<NodeError>) {
        self.servers[server.index()].lookup = error;
    }

    /// Processes bytes that were read from `server`.
    pub fn handle_input(&mut self, now: Time, server: ServerId, bytes: &[u8]) {
        let from = &mut self.servers[server.index()];
        if from.is_disconnected() {
            return;
        }
        let mut result = from.connection.feed(bytes);
        while result.is_ok() && !self.servers[server.index()].is_disconnected() {
            match self.process_message(now, server) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => result = Err(error),
            }
        }
        if let Err(error) = result {
            self.failed(now, server, error);
        }
        if self.servers[server.index()].connection.timer_mut().take_change() {
            let distances = self.servers.iter().map(|server| server.connection.timer().distance());
            self.distance = distances.max().unwrap_or_default();
        }
        self.advance(now);
    }

    /// Processes one buffered message from a server. Returns `false` if more bytes are needed.
    fn process_message(&mut self, now: Time, id: ServerId) -> Result<bool, NodeError> {
        let server = &mut self.servers[id.index()];
        let Some(input) = server.connection.next(now)? else {
            return Ok(false);
        };
        server.replied_at = now;
        server.replace_during = None;
        match input {
            Input::Handshake(Progress::Waiting | Progress::Again) | Input::Nudge => {}
            Input::Handshake(Progress::Done) => {
                server.error = None;
                let identity = &server.connection.capabilities().identity;
                self.has_new_process |=
                    server.is_master() && server.history.is_new_process(identity);
                server.history.record_handshake(now, identity, self.settings.restart_guard);
                if server.has_master_handshake {
                    self.missing_scripts |= !server.connection.capabilities().cached_scripts;
                }
                self.handle_ready(now, id);
            }
            Input::Push(push) => match ShardPush::parse(push) {
                Some(push) => self.handle_shard_push(now, id, push),
                None => self.commands.forward_push(id, push.raw(), &mut self.replies),
            },
            Input::Reply { entry: None, .. } => {
                server.connection.pop(now);
                return Err(ProtocolError::Unasked.into());
            }
            Input::Reply { reply, entry: Some(entry), handshake } => match entry.purpose {
                Purpose::Discard => server.complete_oldest(now),
                Purpose::FlushCheck(slot) => {
                    let reading = flushes::Reading::parse(reply, &server.endpoint);
                    server.complete_oldest(now);
                    self.has_flush_notice |= server.record_flush_check(now, slot, reading);
                    self.is_timer_stale = true;
                }
                Purpose::Subscribe => {
                    let is_lasting =
                        [&b"-ERR"[..], b"-NOPERM"].iter().any(|it| reply.raw().starts_with(it));
                    server.complete_oldest(now);
                    self.subscription_failed(now, id, is_lasting);
                }
                Purpose::Probe(step) => {
                    server.probe.findings.read(step, reply, handshake)?;
                    server.complete_oldest(now);
                    if step == Step::Time {
                        self.probed(now, id)?;
                    }
                }
                Purpose::Map(requested_at) => {
                    let shards = parse_shards(reply, &server.endpoint);
                    server.complete_oldest(now);
                    self.apply_map(now, Witness { by: id, requested_at }, shards)?;
                }
                Purpose::Command(number) => {
                    let answer = Answer::read(reply, &server.endpoint);
                    server.complete_oldest(now);
                    self.answered(now, number, answer);
                }
            },
        }
        self.servers[id.index()].record_recovery(now, self.settings.connect_timeout);
        Ok(true)
    }
}

// Statistics.
impl Cluster {
    /// Returns the number of observed restarts and replacements of masters.
    pub fn restarts(&self) -> u64 {
        self.restarts + self.servers.iter().map(|server| server.history.restarts).sum::<u64>()
    }
}

fn id_of(index: usize) -> ServerId {
    ServerId::at(index).unwrap_or(ServerId::NONE)
}

/// The limit on unwritten bytes for one server of a cluster. It equals a few hundred commands.
///
/// While a server is over the limit, `Cluster::write` accepts no commands. They stay queued in the
/// node's `Session`, which has its own limit. A stalled server (one whose overdue reply is no
/// longer awaited) is exempt.
const UNWRITTEN_BYTES_MAX: usize = 1 << 16;
