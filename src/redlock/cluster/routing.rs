//! Each command's way: to the master that has its key, on from there if that says so, and its reply back.

use std::{io, time::Duration};

use bytes::BytesMut;
use smallvec::SmallVec;

use super::{
    Cluster, Stage,
    commands::{Place, Route},
    ids::{Number, ServerId, Word},
    server::{Asked, Server},
    trust::Verdict,
    words::{Effect, Target, Words, is_refusal},
};
use crate::{
    error::NodeError,
    redlock::{
        connection::State,
        wire::{
            cluster::{
                endpoint::{Endpoint, Redirection},
                router_error,
            },
            resp::decode::{Kind, Reply},
            server_error::unwrapped,
        },
    },
    types::time::Time,
};

#[derive(Debug)]
pub(super) enum Answer {
    SentOn(Redirection),
    /// As it goes to the session.
    Said(SmallVec<[u8; 64]>),
}

impl Answer {
    /// Who has said an error stands behind it.
    pub(super) fn read(reply: Reply<'_>, by: &Endpoint) -> Self {
        let (Kind::Error(text) | Kind::BulkError(text)) = reply.kind() else {
            return Self::Said(SmallVec::from_slice(reply.raw()));
        };
        if let Some(redirection) = Redirection::read(text, by) {
            return Self::SentOn(redirection);
        }
        let by = format!(" [{by}]\r\n");
        Self::Said([b"-", unwrapped(text), by.as_bytes()].into_iter().flatten().copied().collect())
    }
}

// On their way out.
impl Cluster {
    /// Sends a new command to whom it is for.
    pub(super) fn route(&mut self, now: Time, number: Number) {
        let target = self.commands.get(number).target;
        match target {
            Target::Next => self.prefix = Some(number),
            Target::All => self.send_to_all(now, number),
            Target::Cache => self.load_script(now, number),
            Target::Apart => {
                let why = apart(self.commands.bytes(number));
                self.not_sent(now, number, &why);
            }
            Target::Slot(slot) if self.commands.waits_for_another(number, slot) => {
                self.drop_prefix();
                self.stray(number, Place::Behind);
            }
            Target::Slot(slot) => self.send_to_owner(now, number, slot),
        }
    }

    fn send_to_all(&mut self, now: Time, number: Number) {
        let bytes = self.commands.bytes(number);
        if bytes.windows(TRACKING.len()).any(|window| window == TRACKING) {
            self.tracking = bytes.to_vec();
        }
        let mut count = 0;
        for server in self.servers.iter_mut().filter(|server| server.is_ready()) {
            server.ask(now, Asked::Command(number), bytes);
            count += 1;
        }
        self.commands.get(number).place = Place::SentTo(count);
        if count == 0 {
            self.end_broadcast(now, number);
        }
    }

    /// Settles a command for all servers with the replies received so far.
    pub(super) fn end_broadcast(&mut self, now: Time, number: Number) {
        let reply = self.commands.take_reply(number);
        if !reply.is_empty() {
            self.settle(now, number, &reply);
        } else if Words::read(self.commands.bytes(number)).is_some_and(|it| it.is_setting()) {
            // A server applies the setting when it catches up or reconnects.
            self.settle(now, number, b"+OK\r\n");
        } else {
            self.not_sent(now, number, &NodeError::Timeout);
        }
    }

    /// Loads a script on every connected server. The `EVAL` fallback covers any that misses it.
    fn load_script(&mut self, now: Time, number: Number) {
        for server in self.servers.iter_mut().filter(|server| server.is_ready()) {
            server.ask(now, Asked::Courtesy, self.commands.bytes(number));
        }
        self.is_restless = true;
        self.settle(now, number, b"$0\r\n\r\n");
    }

    fn send_to_owner(&mut self, now: Time, number: Number, slot: u16) {
        match self.owner(slot) {
            Some(owner) => self.send(number, Route { slot, owner, importer: None, sent_at: now }),
            None => {
                self.want_map(now);
                self.not_sent(now, number, &away(format!("no master has slot {slot}")));
            }
        }
    }

    /// Sends a command along a route, at once or as soon as the server can be used.
    fn send(&mut self, number: Number, route: Route) {
        let (now, to, effect) = (route.sent_at, route.server(), self.commands.get(number).effect);
        let fit = self.is_fit(to, effect);
        let fit = fit.and_then(|()| self.prepare(route, effect).map_err(|why| (None, why)));
        if let Err((until, why)) = fit {
            self.drop_prefix();
            let asked_by = route.importer.map(|_| route.owner);
            return match until.filter(|until| now < *until) {
                Some(until) => self.stray(number, Place::Parked { server: to, asked_by, until }),
                None => self.not_sent(now, number, &why),
            };
        }
        let server = &mut self.servers[to.index()];
        if route.importer.is_some() {
            server.send(now, Asked::Courtesy, &[b"ASKING"]);
        } else if let Some(prefix) = self.prefix.take() {
            server.ask(now, Asked::Command(prefix), self.commands.bytes(prefix));
            self.commands.get(prefix).place = Place::SentTo(1);
        }
        server.ask(now, Asked::Command(number), self.commands.bytes(number));
        self.commands.get(number).place = Place::Sent(route);
    }

    /// Whether a server can be sent a command now, which may take a lock. If not, why, and until when that may change.
    fn is_fit(&self, id: ServerId, effect: Effect) -> Result<(), (Option<Time>, NodeError)> {
        let patience = self.settings.patience;
        let Server { ref connection, disconnected_at, is_greeted, is_stalled, .. } =
            self.servers[id.index()];
        match connection.state() {
            State::Ready => {}
            State::Connecting { since } | State::Handshaking { since } => {
                return Err((Some(since.after(patience)), self.why_away(id)));
            }
            // Another one may be in its place, if nobody was asked since.
            State::Disconnected { .. } => {
                let until =
                    (self.map_at < disconnected_at).then(|| disconnected_at.after(patience));
                return Err((until, self.why_away(id)));
            }
        }
        if effect != Effect::Takes {
            return Ok(());
        }
        if is_stalled {
            return Err((None, away(format!("{} is not replying", self.endpoint(id)))));
        }
        // It is about to be, unless it owes answers.
        if !is_greeted && self.servers[id.index()].is_master() {
            return Err((Some(self.map_at.after(patience)), self.why_away(id)));
        }
        Ok(())
    }

    /// What was to go out with a command that does not go out now would be about another one. It was a courtesy.
    fn drop_prefix(&mut self) {
        if let Some(prefix) = self.prefix.take() {
            self.commands.settle(prefix, b"+OK\r\n", &mut self.answers);
        }
    }

    /// It is not with the master that has its slot.
    fn stray(&mut self, number: Number, place: Place) {
        self.commands.get(number).place = place;
        self.commands.set_astray(number, true);
        self.is_restless = true;
    }

    /// No server was told anything of it.
    pub(super) fn not_sent(&mut self, now: Time, number: Number, why: &NodeError) {
        let mut reply = BytesMut::new();
        router_error::not_sent(&mut reply, why);
        self.settle(now, number, &reply);
    }
}

// On their way back.
impl Cluster {
    pub(super) fn answered(&mut self, now: Time, number: Number, answer: Answer) {
        let command = self.commands.get(number);
        let effect = command.effect;
        match (command.place, answer) {
            (Place::Sent(route), Answer::Said(reply)) => {
                // A refused acquire is judged too, to report a quarantine instead of contention.
                let is_harmless = match effect {
                    Effect::Takes => reply.starts_with(b"-"),
                    Effect::Keeps => is_refusal(&reply),
                    Effect::None => true,
                };
                if is_harmless {
                    return self.settle(now, number, &reply);
                }
                match self.verdict(route, effect, now) {
                    Verdict::Counts => self.settle(now, number, &reply),
                    Verdict::Pending(..) => self.commands.hold(now, number, route, &reply),
                    Verdict::Rejected(why) => self.reject(now, number, &why),
                }
            }
            (Place::Sent(route), Answer::SentOn(mut redirection)) => {
                match self.resolve(route.server(), &mut redirection) {
                    Ok(()) => self.follow(now, route, number, redirection),
                    Err(why) => {
                        self.want_map(now);
                        self.not_sent(now, number, &why);
                    }
                }
            }
            (_, answer) => {
                let said = match answer {
                    Answer::Said(reply) => reply,
                    Answer::SentOn(_) => SmallVec::from_slice(b"-ERR sent on\r\n"),
                };
                if let Some(reply) = self.commands.said_by_one(number, &said) {
                    self.settle(now, number, &reply);
                }
            }
        }
    }

    /// Answers a command that was sent with the reason why it does not count.
    pub(super) fn reject(&mut self, now: Time, number: Number, why: &NodeError) {
        let mut reply = BytesMut::new();
        router_error::done(&mut reply, why);
        self.settle(now, number, &reply);
    }

    /// Fills in the host of a redirection that lacks one.
    fn resolve(&self, by: ServerId, redirection: &mut Redirection) -> Result<(), NodeError> {
        let (Redirection::Ask(to) | Redirection::Moved(to)) = redirection else {
            return Ok(());
        };
        let masters = self.servers.iter().filter(|server| server.is_master());
        to.resolve(self.endpoint(by), masters.map(|server| &server.endpoint))
    }

    /// Once for each reason: a slot that moves does so for a moment.
    fn follow(&mut self, now: Time, route: Route, number: Number, redirection: Redirection) {
        let (by, Route { slot, sent_at, .. }) = (route.server(), route);
        let is_owner = self.owner(slot) == Some(by);
        if let Redirection::Ask(to) | Redirection::Moved(to) = &redirection {
            let to = self.server_at(now, to);
            self.named(to, Word { by, asked_at: sent_at });
            if is_owner && matches!(redirection, Redirection::Moved(_)) {
                self.moved(now, slot, to);
            }
        }
        // Its release is on its way, and would come first.
        if self.commands.get(number).effect != Effect::None && self.commands.is_overtaken(number) {
            return self.give_back(now, number, &redirection);
        }
        // Before Redis 7, `ASK` means only that some key is missing. A replaced master may still
        // have the lock, while the importer got the slot from a promoted replica that lost it.
        let is_split = is_owner
            && matches!(redirection, Redirection::Ask(_))
            && Words::read(self.commands.bytes(number)).is_some_and(|it| it.creates_several_keys());
        let redirection = if is_split { Redirection::TryAgain } else { redirection };
        let command = self.commands.get(number);
        match redirection {
            Redirection::Ask(ref to) if is_owner && !command.was_asked => {
                command.was_asked = true;
                let to = self.server_at(now, to);
                self.commands.set_astray(number, true);
                self.send(number, Route { slot, owner: by, importer: Some(to), sent_at: now });
            }
            Redirection::TryAgain if !command.was_retried => {
                (command.was_retried, command.was_asked) = (true, false);
                self.stray(number, Place::Paused(now.after(RETRY_PAUSE)));
            }
            // What somebody says who has the slot no more is old: the master that has it knows.
            Redirection::Ask(_) | Redirection::Moved(_) if !command.was_moved => {
                command.was_moved = true;
                self.send_again(now, number, slot);
            }
            _ => self.give_back(now, number, &redirection),
        }
    }

    /// It was sent on too often. Nobody has done it, and somebody will another time.
    fn give_back(&mut self, now: Time, number: Number, redirection: &Redirection) {
        self.want_map(now);
        let why = match redirection {
            Redirection::Ask(to) | Redirection::Moved(to) => format!("its slot is moving to {to}"),
            Redirection::TryAgain => SPLIT_KEYS.into(),
        };
        self.not_sent(now, number, &away(why));
    }

    pub(super) fn settle(&mut self, now: Time, number: Number, reply: &[u8]) {
        let command = self.commands.get(number);
        let (target, was_astray) = (command.target, command.is_astray);
        self.commands.settle(number, reply, &mut self.answers);
        if let (Target::Slot(slot), true) = (target, was_astray) {
            self.let_go_on(now, slot);
        }
    }

    /// Sends those of a slot that have waited for one, as far as they do not wait for another.
    pub(super) fn let_go_on(&mut self, now: Time, slot: u16) {
        while let Some(number) = self.commands.next_behind(slot) {
            self.commands.set_astray(number, false);
            self.send_to_owner(now, number, slot);
        }
    }
}

// When something is due.
impl Cluster {
    /// Sends what has waited for a server, or for a moment, as far as there is nothing more to wait for.
    pub(super) fn send_waiting(&mut self, now: Time) {
        for number in self.commands.numbers() {
            if !self.commands.has_astray() {
                return;
            }
            let Some(command) = self.commands.find(number) else {
                continue;
            };
            let Target::Slot(slot) = command.target else {
                continue;
            };
            match command.place {
                Place::Parked { server, asked_by: Some(owner), .. } => {
                    self.send(number, Route { slot, owner, importer: Some(server), sent_at: now });
                }
                Place::Parked { .. } => self.send_again(now, number, slot),
                Place::Paused(until) if until <= now => self.send_again(now, number, slot),
                _ => {}
            }
        }
    }

    /// Sends a command that has waited, and those behind it.
    fn send_again(&mut self, now: Time, number: Number, slot: u16) {
        self.commands.set_astray(number, false);
        self.send_to_owner(now, number, slot);
        self.let_go_on(now, slot);
    }

    /// When the next command that waits is to be looked at.
    pub(super) fn next_waiting(&self) -> Option<Time> {
        let at = |place| match place {
            Place::Parked { until, .. } | Place::Paused(until) => Some(until),
            _ => None,
        };
        self.commands.has_astray().then(|| self.commands.places().filter_map(at).min())?
    }

    pub(super) fn why_away(&self, id: ServerId) -> NodeError {
        let Server { endpoint, error, .. } = &self.servers[id.index()];
        let why = error.as_ref().map_or_else(|| "still connecting".into(), ToString::to_string);
        away(format!("{endpoint}: {why}"))
    }

    fn endpoint(&self, id: ServerId) -> &Endpoint {
        &self.servers[id.index()].endpoint
    }

    /// Whether commands are taken.
    pub(super) fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }
}

pub(super) fn away(why: String) -> NodeError {
    io::Error::new(io::ErrorKind::NotConnected, why).into()
}

/// The error for a command that no server of a cluster can do.
fn apart(command: &[u8]) -> NodeError {
    let words = Words::read(command);
    let keys = words.iter().flat_map(|words| words.keys());
    let keys: Vec<_> = keys.map(|key| format!("\"{}\"", key.escape_ascii())).collect();
    let text = format!("{} are in different slots of the cluster", keys.join(" and "));
    NodeError::Config(text.into())
}

/// Longer than a few keys take to move. All replies behind it wait as long.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

const SPLIT_KEYS: &str = "its slot is moving, which blocks fenced and multi-resource locks; \
    wait for the migration to end, or finish a stuck one with redis-cli --cluster fix";

const TRACKING: &[u8] = b"\r\nTRACKING\r\n";
