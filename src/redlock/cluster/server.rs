//! The router's state for one server of a cluster.

use std::{
    io,
    ops::{Range, RangeInclusive},
    time::Duration,
};

use bytes::BytesMut;

use super::{
    history::History,
    ids::{CommandNumber, ServerId},
    notices::Channel,
    probing::Probe,
};
use crate::{
    error::NodeError,
    redlock::{
        connection::{Closing, Connection, LateEffect, Patience, Pending, State},
        util::hash_slot::key_in_slots,
        wire::{
            cluster::{
                endpoint::Endpoint,
                map::{LIMITS, SLOTS_COMMAND},
                probe::Step,
            },
            handshake::{Handshake, HandshakeConfig},
            resp::encode::command,
        },
    },
    types::Time,
};

/// One server of a cluster, with its connection, slots and health.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) endpoint: Endpoint,
    /// The slots that the server owns according to the last slot map. Empty for a seed or
    /// redirection target that is not known to be a master.
    pub(super) slots: Vec<RangeInclusive<u16>>,
    pub(super) connection: Connection<Expected>,
    pub(super) patience: Patience,
    /// When the last connection ended.
    pub(super) disconnected_at: Time,
    /// How the driver must close the connection that has ended last.
    pub(super) last_closing: Closing,
    /// When another server last confirmed that this one is a master. This is the send time of the
    /// request, not the arrival time of the reply. A cluster's only master may confirm itself.
    pub(super) witnessed_at: Option<Time>,
    /// Whether this connection has started a handshake with the server already known to be a
    /// master. Only such a handshake tests the ACL user's permissions, because the test needs a key
    /// in the server's slots.
    pub(super) has_master_handshake: bool,
    /// The error with which a connection or connection attempt last failed. Cleared by a successful
    /// handshake and at the start of discovery.
    pub(super) error: Option<NodeError>,
    /// The error that names the DNS lookup for which the connection attempt waits, if any.
    pub(super) lookup: Option<NodeError>,
    /// Whether the server is presumed down, because it has timed out, stayed silent for long or
    /// failed twice in a row.
    ///
    /// Connecting to the cluster then finishes without this server. A command that is waiting for
    /// this server to connect does not hold up the replies to later commands.
    pub(super) is_unreachable: bool,
    /// Whether this server has left a command unanswered for the stall timeout, and no reply has
    /// arrived since.
    pub(super) is_stalled: bool,
    pub(super) history: History,
    pub(super) probe: Probe,
    pub(super) channel: Channel,
    pub(super) survey: Option<Survey>,
    /// When this server was last asked for its slot map in order to update its slot record.
    pub(super) surveyed_at: Option<Time>,
    /// When the server's current silence began: at its last reply, or when it was sent a command
    /// with no reply outstanding. This time moves forward until the oldest unanswered command is
    /// fully written.
    active_at: Time,
    /// When the last message from the server arrived.
    pub(super) replied_at: Time,
    /// Set if this server's connection was idle and so may have been dropped silently. If the
    /// server leaves a forwarded command unanswered during this period, all connections to the
    /// cluster are closed. Any reply clears it.
    pub(super) replace_during: Option<Range<Time>>,
}

/// A pending update of a master's slot record.
///
/// A slot that is new to this master may have migrated from any other. The update therefore waits
/// until each master has been checked for failovers or has proved unavailable.
#[derive(Debug)]
pub(super) struct Survey {
    /// The slots that the master reported as its own.
    pub(super) slots: Vec<RangeInclusive<u16>>,
    /// The servers to check for failovers: all that were masters at `started_at`.
    pub(super) masters: Vec<ServerId>,
    pub(super) started_at: Time,
}

/// The reason for which a command was sent to a server, which determines how its reply is used.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Purpose {
    /// A command that the node's `Session` submitted to the cluster. The reply is passed back to
    /// that session.
    Command(CommandNumber),
    /// A command whose reply is discarded.
    Discard,
    /// A read of the failover marker in this slot, which shows whether the server was flushed.
    FlushCheck(u16),
    /// A request for the slot map, sent at the given time.
    Map(Time),
    /// One command of a probe.
    Probe(Step),
    /// `SSUBSCRIBE`, which has a reply only if it fails.
    Subscribe,
}

/// An entry in a server's queue of unanswered commands.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    pub(super) purpose: Purpose,
    /// Unlike `purpose`, this does not change when the command is abandoned.
    late_effect: LateEffect,
    /// The offset in the outgoing stream at which the command ends.
    end: u64,
}

impl Pending for Expected {
    fn end(&self) -> u64 {
        self.end
    }
}

impl Server {
    pub(super) fn new(endpoint: Endpoint, handshake: Handshake) -> Self {
        Self {
            endpoint,
            slots: Vec::new(),
            connection: Connection::new(handshake, LIMITS, Time::from_nanos(0)),
            patience: Patience::default(),
            disconnected_at: Time::from_nanos(0),
            last_closing: Closing::Graceful,
            witnessed_at: None,
            has_master_handshake: false,
            error: None,
            lookup: None,
            is_unreachable: false,
            is_stalled: false,
            history: History::default(),
            probe: Probe::default(),
            channel: Channel::None,
            survey: None,
            surveyed_at: None,
            active_at: Time::from_nanos(0),
            replied_at: Time::from_nanos(0),
            replace_during: None,
        }
    }

    pub(super) fn is_master(&self) -> bool {
        !self.slots.is_empty()
    }

    pub(super) fn is_disconnected(&self) -> bool {
        self.connection.is_disconnected()
    }

    pub(super) fn is_ready(&self) -> bool {
        self.connection.is_ready()
    }

    /// Returns `true` if the server is disconnected and owns no slots. Its place in the list of
    /// servers may then be reused once no command refers to it.
    pub(super) fn is_reusable(&self) -> bool {
        self.is_disconnected() && !self.is_master()
    }

    /// Returns `true` if no reply is outstanding.
    pub(super) fn is_idle(&self) -> bool {
        self.connection.pending().is_empty()
    }

    /// Returns the purposes of the unanswered commands, oldest first.
    fn purposes(&self) -> impl Iterator<Item = Purpose> {
        self.connection.pending().iter().map(|expected| expected.purpose)
    }

    /// Returns the time since which the server has been silent with a reply outstanding.
    pub(super) fn silent_since(&self) -> Option<Time> {
        (!self.is_idle()).then_some(self.active_at)
    }

    /// Returns when the server's silence began, if the oldest unanswered command is one that the
    /// node's `Session` does not time out. Returns `None` otherwise.
    ///
    /// Such a command is either internal, like a slot map request, or was passed to `abandon`.
    pub(super) fn awaited_since(&self) -> Option<Time> {
        let is_routers = !matches!(self.purposes().next()?, Purpose::Command(_));
        is_routers.then_some(self.active_at)
    }

    /// Restarts the measurement of how long the server has been silent, if the oldest unanswered
    /// command is not fully written yet. The server cannot reply before then.
    pub(super) fn restart_silence_if_unwritten(&mut self, now: Time) {
        let oldest = self.connection.pending().front();
        if oldest.is_some_and(|command| command.end > self.connection.written()) {
            self.active_at = self.active_at.max(now);
        }
    }

    /// Returns `true` if this server has yet to answer a command from the node's `Session`. A
    /// command that has stalled counts only until the server's next reply.
    pub(super) fn has_unanswered_command(&self) -> bool {
        self.is_stalled || self.purposes().any(|it| matches!(it, Purpose::Command(_)))
    }

    /// Returns `true` if the router is waiting for this server's reply to command `number`.
    pub(super) fn awaits_reply(&self, number: CommandNumber) -> bool {
        self.purposes().any(|purpose| purpose == Purpose::Command(number))
    }

    /// Stops waiting for the reply to command `number`, which is discarded when it arrives. Returns
    /// `false` if that reply is not outstanding.
    pub(super) fn abandon(&mut self, number: CommandNumber) -> bool {
        let purpose = Purpose::Command(number);
        let Some(expected) = self.connection.find_mut(|it| it.purpose == purpose) else {
            return false;
        };
        expected.purpose = Purpose::Discard;
        true
    }

    /// Returns the send time of the oldest unanswered slot map request.
    pub(super) fn map_pending_since(&self) -> Option<Time> {
        self.purposes().find_map(|purpose| match purpose {
            Purpose::Map(requested_at) => Some(requested_at),
            _ => None,
        })
    }

    /// Returns `true` if the server is ready and has no unanswered slot map request.
    pub(super) fn can_request_map(&self) -> bool {
        self.is_ready() && self.map_pending_since().is_none()
    }

    /// Returns the start time of the connection attempt or handshake in progress.
    pub(super) fn connecting_since(&self) -> Option<Time> {
        match self.connection.state() {
            State::Connecting { since } | State::Handshaking { since } => Some(since),
            State::Disconnected { .. } | State::Ready => None,
        }
    }

    /// Returns `true` while the transport is being opened.
    pub(super) fn awaits_transport(&self) -> bool {
        matches!(self.connection.state(), State::Connecting { .. })
    }

    /// Records that the connection is about to be closed because the server has exceeded `timeout`.
    pub(super) fn record_timeout(&mut self, now: Time, timeout: Duration) {
        if !self.awaits_transport() {
            self.patience.record_timeout(now, timeout);
        }
    }

    /// Ends the extra time for replies soon if the latest round trip was short.
    pub(super) fn record_recovery(&mut self, now: Time, timeout: Duration) {
        self.patience.record_reply(now, || self.connection.timer().latest(), timeout);
    }

    /// Returns the server's last error, with its endpoint prefixed to the message.
    pub(super) fn named_error(&self) -> Option<NodeError> {
        let error = self.error.as_ref()?;
        let text = format!("{}: {error}", self.endpoint);
        Some(match error {
            NodeError::Auth(_) => NodeError::Auth(text.into()),
            NodeError::Config(_) => NodeError::Config(text.into()),
            NodeError::Server(_) => NodeError::Server(text.into()),
            NodeError::Io(error) => io::Error::new(error.kind(), text).into(),
            _ => io::Error::new(io::ErrorKind::NotConnected, text).into(),
        })
    }

    /// Starts the handshake, which on a master tests the user's permissions on a key.
    pub(super) fn start_handshake(&mut self, since: Time, config: &HandshakeConfig) {
        self.has_master_handshake = self.is_master();
        if self.is_master() {
            self.connection.handshake_mut().find_scripts();
        }
        let key = config.probe_key.as_ref().and_then(|key| key_in_slots(&self.slots, key));
        self.connection.handshake_mut().set_keys(key, None);
        self.probe.set_slots(&self.slots, config.marker.as_deref());
        self.connection.start_handshake(since);
    }

    /// Queues a command that is already encoded.
    pub(super) fn send_encoded(&mut self, now: Time, purpose: Purpose, bytes: &[u8]) {
        self.expect(now, purpose, |out| out.extend_from_slice(bytes));
    }

    /// Encodes and queues a command that `Cluster` sends for its own use, such as a slot map
    /// request.
    pub(super) fn send(&mut self, now: Time, purpose: Purpose, args: &[&[u8]]) {
        self.expect(now, purpose, |out| command(out, args));
    }

    /// Queues a request for the slot map.
    pub(super) fn request_map(&mut self, now: Time) {
        self.send(now, Purpose::Map(now), SLOTS_COMMAND);
    }

    fn expect(&mut self, now: Time, purpose: Purpose, encode: impl FnOnce(&mut BytesMut)) {
        let was_idle = self.is_idle();
        let entry = |Range { end, .. }| Expected { purpose, late_effect: LateEffect::None, end };
        let end = self.connection.send(encode, entry);
        if was_idle {
            self.active_at = now;
            self.connection.timer_mut().start(now, end);
        }
    }

    /// Sets the effect that the command just queued has if it runs late.
    pub(super) fn set_late_effect(&mut self, effect: LateEffect) {
        if let Some(newest) = self.connection.pending_mut().next_back() {
            newest.late_effect = effect;
        }
    }

    /// Returns how to close the current connection.
    pub(super) fn closing(&self) -> Closing {
        Closing::of(self.connection.pending().iter().map(|expected| expected.late_effect))
    }

    /// Removes the oldest command from the queue after its reply has arrived.
    pub(super) fn complete_oldest(&mut self, now: Time) {
        self.connection.pop(now);
        self.active_at = now;
        self.is_stalled = false;
    }

    /// Resets the reconnect backoff and marks the server as reachable, after it has passed a probe.
    pub(super) fn succeeded(&mut self) {
        self.connection.backoff_mut().record_success();
        self.is_unreachable = false;
    }

    /// Records a closed connection or a failed connection attempt.
    ///
    /// Returns `true` if a command from the node's `Session` was still awaiting this server's
    /// reply. That command may or may not have run.
    pub(super) fn failed(&mut self, now: Time, error: NodeError, is_urgent: bool) -> bool {
        let error = self.connection.diagnose(error);
        let is_in_doubt = self.purposes().any(|it| matches!(it, Purpose::Command(_)));
        self.reset(now, is_urgent);
        let backoff = self.connection.backoff_mut();
        let is_timeout = matches!(error, NodeError::Timeout);
        self.is_unreachable |= backoff.has_failed() || is_timeout;
        backoff.record_failure();
        self.error = match self.lookup.take() {
            Some(lookup_error) if is_timeout => Some(lookup_error),
            _ => Some(error),
        };
        is_in_doubt
    }

    /// Discards the connection's state and sets when the next attempt is due, without counting a
    /// failure.
    pub(super) fn reset(&mut self, now: Time, is_urgent: bool) {
        let delay = self.connection.backoff_mut().jittered_delay(now);
        let delay = self.connection.adapt_delay(now, delay, is_urgent);
        self.last_closing = self.closing();
        self.connection.close(now.after(delay));
        self.disconnected_at = now;
        self.channel = Channel::None;
        self.has_master_handshake = false;
        self.is_stalled = false;
        self.probe = Probe::default();
        self.survey = None;
        self.surveyed_at = None;
    }
}
