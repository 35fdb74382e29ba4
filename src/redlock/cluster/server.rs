//! One server of a cluster: a connection that is made and greeted, and what is asked over it.

use std::{
    collections::VecDeque,
    ops::{Range, RangeInclusive},
    time::Duration,
};

use super::{
    history::History,
    ids::{Number, ServerId},
    probe_state::Probe,
};
use crate::{
    error::{NodeError, ProtocolError},
    redlock::{
        connection::session::outbox::Outbox,
        util::hash_slot::name_in,
        wire::{
            cluster::{
                endpoint::Endpoint,
                map::{LIMITS, QUESTION},
                probe::Step,
            },
            handshake::{Greeting, Handshake, Progress},
            resp::{
                decode::{Decoder, Kind, Reply},
                encode::command,
            },
        },
    },
    types::time::Time,
};

#[derive(Debug)]
pub(super) struct Server {
    pub(super) endpoint: Endpoint,
    /// What it has as a master. None, and it is one that we were sent to, or that is asked for the map.
    pub(super) slots: Vec<RangeInclusive<u16>>,
    pub(super) state: State,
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
    pub(super) handshake: Handshake,
    decoder: Decoder,
    outbox: Outbox,
    expected: VecDeque<Expected>,
    /// When it last replied, or was sent a command while idle.
    active_at: Time,
    /// When it last replied.
    pub(super) replied_at: Time,
    /// Period in which the connection is replaced if it is silent. Cleared by any reply.
    pub(super) replace_during: Option<Range<Time>>,
    failures: u32,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum State {
    /// If it is a master, it is tried again then.
    Away {
        since: Time,
        retry_at: Time,
    },
    Connecting {
        since: Time,
    },
    Greeting {
        since: Time,
    },
    Ready,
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
struct Expected {
    asked: Asked,
    /// Where in the connection's stream the command ends.
    end: u64,
}

/// What came of input.
pub(super) enum Said<'a> {
    /// Nothing yet.
    Little,
    /// It can be used from now on.
    Ready,
    /// The last reply to a probe has arrived.
    Probed,
    Push(Reply<'a>),
    Reply {
        asked: Asked,
        reply: Reply<'a>,
        by: &'a Endpoint,
    },
}

impl Server {
    pub(super) fn new(endpoint: Endpoint, handshake: Handshake) -> Self {
        Self {
            endpoint,
            slots: Vec::new(),
            state: State::Away { since: Time::from_nanos(0), retry_at: Time::from_nanos(0) },
            named_at: None,
            is_greeted: false,
            error: None,
            is_unreachable: false,
            is_stalled: false,
            history: History::default(),
            probe: Probe::default(),
            survey: None,
            surveyed_at: None,
            handshake,
            decoder: Decoder::new(LIMITS),
            outbox: Outbox::default(),
            expected: VecDeque::new(),
            active_at: Time::from_nanos(0),
            replied_at: Time::from_nanos(0),
            replace_during: None,
            failures: 0,
        }
    }

    pub(super) fn is_master(&self) -> bool {
        !self.slots.is_empty()
    }

    pub(super) fn is_away(&self) -> bool {
        matches!(self.state, State::Away { .. })
    }

    pub(super) fn is_ready(&self) -> bool {
        self.state == State::Ready
    }

    /// Whether nobody knows of it any more.
    pub(super) fn is_forgotten(&self) -> bool {
        self.is_away() && !self.is_master()
    }

    /// Whether it owes no answer.
    pub(super) fn is_idle(&self) -> bool {
        self.expected.is_empty()
    }

    /// Returns since when a reply has been outstanding without any arriving.
    pub(super) fn silent_since(&self) -> Option<Time> {
        (!self.is_idle()).then_some(self.active_at)
    }

    /// Returns when the silence began that the router must time out. The session times out its
    /// own commands.
    pub(super) fn awaited_since(&self) -> Option<Time> {
        let is_routers = !matches!(self.expected.front()?.asked, Asked::Command(_));
        is_routers.then_some(self.active_at)
    }

    /// Restarts the silence if the driver has not written the oldest command yet.
    pub(super) fn excuse_unwritten(&mut self, now: Time) {
        if self.expected.front().is_some_and(|first| first.end > self.outbox.written()) {
            self.active_at = self.active_at.max(now);
        }
    }

    /// Returns `true` if one of the session's commands is outstanding or was abandoned.
    pub(super) fn has_unanswered_command(&self) -> bool {
        self.is_stalled || self.expected.iter().any(|it| matches!(it.asked, Asked::Command(_)))
    }

    pub(super) fn owes(&self, number: Number) -> bool {
        self.expected.iter().any(|expected| expected.asked == Asked::Command(number))
    }

    /// Discards the reply to a command when it arrives.
    pub(super) fn abandon(&mut self, number: Number) {
        let asked = Asked::Command(number);
        if let Some(expected) = self.expected.iter_mut().find(|it| it.asked == asked) {
            (expected.asked, self.is_stalled) = (Asked::Courtesy, true);
        }
    }

    /// Since when it has owed us the map, if it does.
    pub(super) fn owes_map_since(&self) -> Option<Time> {
        self.expected.iter().find_map(|expected| match expected.asked {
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
        match self.state {
            State::Connecting { since } | State::Greeting { since } => Some(since),
            State::Away { .. } | State::Ready => None,
        }
    }

    /// Starts the handshake, which on a master tests the user's permissions on a key.
    pub(super) fn greet(&mut self, since: Time, greeting: &Greeting) {
        self.is_greeted = self.is_master();
        let key = greeting.nobodys_key.as_ref().and_then(|key| name_in(&self.slots, key));
        self.handshake.set_keys(key, None);
        self.probe.set_slots(&self.slots, greeting.marker.as_deref());
        self.handshake.greet(self.outbox.end());
        self.state = State::Greeting { since };
    }

    pub(super) fn ask(&mut self, now: Time, asked: Asked, bytes: &[u8]) {
        self.outbox.end().extend_from_slice(bytes);
        self.expect(now, asked);
    }

    /// Encodes and queues one of the router's own commands.
    pub(super) fn send(&mut self, now: Time, asked: Asked, words: &[&[u8]]) {
        command(self.outbox.end(), words);
        self.expect(now, asked);
    }

    pub(super) fn request_map(&mut self, now: Time) {
        self.send(now, Asked::Map(now), QUESTION);
    }

    fn expect(&mut self, now: Time, asked: Asked) {
        if self.is_idle() {
            self.active_at = now;
        }
        self.expected.push_back(Expected { asked, end: self.outbox.position() });
    }

    pub(super) fn outgoing(&self) -> &[u8] {
        self.outbox.unwritten()
    }

    pub(super) fn wrote(&mut self, bytes: usize) {
        self.outbox.wrote(bytes);
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        Ok(self.decoder.feed(bytes)?)
    }

    /// What the bytes fed so far amount to, one thing at a time.
    pub(super) fn next(&mut self, now: Time) -> Result<Option<Said<'_>>, NodeError> {
        let Some(reply) = self.decoder.decode()? else {
            return Ok(None);
        };
        (self.replied_at, self.replace_during) = (now, None);
        if matches!(reply.kind(), Kind::Push(_)) {
            return Ok(Some(Said::Push(reply)));
        }
        if let State::Greeting { .. } = self.state {
            match self.handshake.reply(reply, self.outbox.unwritten().len())? {
                Progress::Waiting => return Ok(Some(Said::Little)),
                Progress::Again => {
                    self.handshake.greet(self.outbox.end());
                    return Ok(Some(Said::Little));
                }
                Progress::Done => {}
            }
            self.handshake.unfit().map_or(Ok(()), Err)?;
            (self.state, self.error) = (State::Ready, None);
            return Ok(Some(Said::Ready));
        }
        // To what is not even written there is no reply.
        let written = self.outbox.written();
        let expected = self.expected.pop_front().filter(|expected| expected.end <= written);
        let Expected { asked, .. } = expected.ok_or(ProtocolError::Unasked)?;
        (self.active_at, self.is_stalled) = (now, false);
        if let Asked::Probe(step) = asked {
            self.probe.findings.read(step, reply, &self.handshake)?;
            return Ok(Some(if step == Step::Time { Said::Probed } else { Said::Little }));
        }
        Ok(Some(Said::Reply { asked, reply, by: &self.endpoint }))
    }

    /// Resets the backoff after a successful probe.
    pub(super) fn succeeded(&mut self) {
        (self.failures, self.is_unreachable) = (0, false);
    }

    /// The connection is over, or could not be made. Says whether it took commands with it.
    pub(super) fn failed(&mut self, now: Time, error: NodeError) -> bool {
        let error = match self.state {
            State::Greeting { .. } => self.handshake.broke_off(error),
            _ => error,
        };
        let is_owed = |expected: &Expected| matches!(expected.asked, Asked::Command(_));
        let is_in_doubt = self.expected.iter().any(is_owed);
        self.reset(now);
        self.is_unreachable |= self.failures > 0 || matches!(error, NodeError::Timeout);
        self.error = Some(error);
        self.failures += 1;
        is_in_doubt
    }

    /// There is no connection, and nothing against another one.
    pub(super) fn reset(&mut self, now: Time) {
        self.decoder.reset();
        self.outbox.reset();
        self.expected.clear();
        (self.is_greeted, self.is_stalled) = (false, false);
        (self.probe, self.survey, self.surveyed_at) = (Probe::default(), None, None);
        self.state = State::Away { since: now, retry_at: now.after(self.pause(now)) };
    }

    /// Grows while it is not reached. Each process has its own clock, so that not all come at once.
    fn pause(&self, now: Time) -> Duration {
        if self.failures == 0 {
            return Duration::ZERO;
        }
        let max = PAUSE_MIN.saturating_mul(1 << self.failures.min(10)).min(PAUSE_MAX);
        let nanos = u64::try_from(max.as_nanos() / 2).unwrap_or(1).max(1);
        max / 2 + Duration::from_nanos(now.as_nanos() % nanos)
    }
}

/// Those of a session: a node that works again is to have its vote within a second.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(900);
