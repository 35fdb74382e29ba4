//! One server of a cluster: a connection that is made and greeted, and what is asked over it.

use std::ops::{Range, RangeInclusive};

use bytes::BytesMut;

use super::{
    history::History,
    ids::{Number, ServerId},
    probing::Probe,
};
use crate::{
    error::NodeError,
    redlock::{
        connection::{Connection, Pending, State},
        util::hash_slot::name_in,
        wire::{
            cluster::{
                endpoint::Endpoint,
                map::{LIMITS, QUESTION},
                probe::Step,
            },
            handshake::{Greeting, Handshake},
            resp::encode::command,
        },
    },
    types::time::Time,
};

#[derive(Debug)]
pub(super) struct Server {
    pub(super) endpoint: Endpoint,
    /// What it has as a master. None, and it is one that we were sent to, or that is asked for the map.
    pub(super) slots: Vec<RangeInclusive<u16>>,
    pub(super) connection: Connection<Expected>,
    /// When the last connection ended.
    pub(super) disconnected_at: Time,
    /// When others were last asked who said that it is a master.
    pub(super) named_at: Option<Time>,
    /// Whether it was greeted as a master, on a key of its own.
    pub(super) is_greeted: bool,
    /// Why it was not reached the last time. `None` once it was.
    pub(super) error: Option<NodeError>,
    /// Whether it has timed out, or failed twice in a row. The router does not wait for it then.
    pub(super) is_unreachable: bool,
    /// Whether a command was abandoned and no reply has arrived since.
    pub(super) is_stalled: bool,
    pub(super) history: History,
    pub(super) probe: Probe,
    pub(super) survey: Option<Survey>,
    /// When its slot map was last requested for a survey.
    pub(super) surveyed_at: Option<Time>,
    /// When it last replied, or was sent a command while idle.
    active_at: Time,
    /// When it last replied.
    pub(super) replied_at: Time,
    /// Period in which the connection is replaced if it is silent. Cleared by any reply.
    pub(super) replace_during: Option<Range<Time>>,
}

/// A pending update of one master's slot record.
#[derive(Debug)]
pub(super) struct Survey {
    /// The slots that the master reported as its own.
    pub(super) slots: Vec<RangeInclusive<u16>>,
    /// All masters in that report.
    pub(super) masters: Vec<ServerId>,
    pub(super) started_at: Time,
}

/// What its next reply is to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Asked {
    Command(Number),
    /// A command whose reply is discarded.
    Courtesy,
    /// For the map, at that time.
    Map(Time),
    Probe(Step),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    pub(super) asked: Asked,
    /// Where in the connection's stream the command ends.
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
            disconnected_at: Time::from_nanos(0),
            named_at: None,
            is_greeted: false,
            error: None,
            is_unreachable: false,
            is_stalled: false,
            history: History::default(),
            probe: Probe::default(),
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

    pub(super) fn is_away(&self) -> bool {
        self.connection.is_disconnected()
    }

    pub(super) fn is_ready(&self) -> bool {
        self.connection.is_ready()
    }

    /// Whether nobody knows of it any more.
    pub(super) fn is_forgotten(&self) -> bool {
        self.is_away() && !self.is_master()
    }

    /// Whether it owes no answer.
    pub(super) fn is_idle(&self) -> bool {
        self.connection.pending().is_empty()
    }

    /// Returns since when a reply has been outstanding without any arriving.
    pub(super) fn silent_since(&self) -> Option<Time> {
        (!self.is_idle()).then_some(self.active_at)
    }

    /// Returns when the silence began that the router must time out. The session times out its
    /// own commands.
    pub(super) fn awaited_since(&self) -> Option<Time> {
        let is_routers = !matches!(self.connection.pending().front()?.asked, Asked::Command(_));
        is_routers.then_some(self.active_at)
    }

    /// Restarts the silence if the driver has not written the oldest command yet.
    pub(super) fn excuse_unwritten(&mut self, now: Time) {
        if !self.is_idle() && self.connection.answerable().is_none() {
            self.active_at = self.active_at.max(now);
        }
    }

    /// Returns `true` if one of the session's commands is outstanding or was abandoned.
    pub(super) fn has_unanswered_command(&self) -> bool {
        self.is_stalled
            || self.connection.pending().iter().any(|it| matches!(it.asked, Asked::Command(_)))
    }

    pub(super) fn owes(&self, number: Number) -> bool {
        self.connection.pending().iter().any(|expected| expected.asked == Asked::Command(number))
    }

    /// Discards the reply to a command when it arrives.
    pub(super) fn abandon(&mut self, number: Number) {
        let asked = Asked::Command(number);
        if let Some(expected) = self.connection.find_mut(|it| it.asked == asked) {
            (expected.asked, self.is_stalled) = (Asked::Courtesy, true);
        }
    }

    /// Since when it has owed us the map, if it does.
    pub(super) fn owes_map_since(&self) -> Option<Time> {
        self.connection.pending().iter().find_map(|expected| match expected.asked {
            Asked::Map(asked_at) => Some(asked_at),
            _ => None,
        })
    }

    /// Whether it can say what it knows of the others, and is not being asked.
    pub(super) fn may_be_asked(&self) -> bool {
        self.is_ready() && self.owes_map_since().is_none()
    }

    /// Since when it is being connected to, if it is.
    pub(super) fn connecting_since(&self) -> Option<Time> {
        match self.connection.state() {
            State::Connecting { since } | State::Handshaking { since } => Some(since),
            State::Disconnected { .. } | State::Ready => None,
        }
    }

    /// Starts the handshake, which on a master tests the user's permissions on a key.
    pub(super) fn greet(&mut self, since: Time, greeting: &Greeting) {
        self.is_greeted = self.is_master();
        let key = greeting.nobodys_key.as_ref().and_then(|key| name_in(&self.slots, key));
        self.connection.handshake_mut().set_keys(key, None);
        self.probe.set_slots(&self.slots, greeting.marker.as_deref());
        self.connection.start_handshake(since);
    }

    pub(super) fn ask(&mut self, now: Time, asked: Asked, bytes: &[u8]) {
        self.expect(now, asked, |out| out.extend_from_slice(bytes));
    }

    /// Encodes and queues one of the router's own commands.
    pub(super) fn send(&mut self, now: Time, asked: Asked, words: &[&[u8]]) {
        self.expect(now, asked, |out| command(out, words));
    }

    pub(super) fn request_map(&mut self, now: Time) {
        self.send(now, Asked::Map(now), QUESTION);
    }

    fn expect(&mut self, now: Time, asked: Asked, encode: impl FnOnce(&mut BytesMut)) {
        if self.is_idle() {
            self.active_at = now;
        }
        self.connection.send(encode, |offsets| Expected { asked, end: offsets.end });
    }

    /// Removes the oldest command from the queue after its reply has arrived.
    pub(super) fn complete_oldest(&mut self, now: Time) {
        self.connection.pop();
        (self.active_at, self.is_stalled) = (now, false);
    }

    /// Resets the backoff after a successful probe.
    pub(super) fn succeeded(&mut self) {
        self.connection.backoff_mut().record_success();
        self.is_unreachable = false;
    }

    /// The connection is over, or could not be made. Says whether it took commands with it.
    pub(super) fn failed(&mut self, now: Time, error: NodeError) -> bool {
        let error = self.connection.diagnose(error);
        let is_owed = |expected: &Expected| matches!(expected.asked, Asked::Command(_));
        let is_in_doubt = self.connection.pending().iter().any(is_owed);
        self.reset(now);
        let backoff = self.connection.backoff_mut();
        self.is_unreachable |= backoff.has_failed() || matches!(error, NodeError::Timeout);
        backoff.record_failure();
        self.error = Some(error);
        is_in_doubt
    }

    /// There is no connection, and nothing against another one.
    pub(super) fn reset(&mut self, now: Time) {
        let delay = self.connection.backoff_mut().jittered_delay(now);
        self.connection.close(now.after(delay));
        self.disconnected_at = now;
        (self.is_greeted, self.is_stalled) = (false, false);
        (self.probe, self.survey, self.surveyed_at) = (Probe::default(), None, None);
    }
}
