//! Sends each command to the master that owns its key, follows redirections and returns the reply.

use std::{io, time::Duration};

use smallvec::SmallVec;

use super::{
    Cluster, Stage,
    commands::{Route, Status},
    ids::{CommandNumber, ServerId, Witness},
    parse::{Effect, ParsedCommand, Target, is_refusal},
    server::{Purpose, Server},
    trust::Verdict,
};
use crate::{
    error::NodeError,
    redlock::{
        connection::{LateEffect, State},
        wire::{
            cluster::{
                endpoint::{Endpoint, Redirection},
                router_error::{self, Fate},
            },
            notification::TRACK_NEXT,
            resp::decode::{Reply, ReplyKind},
            server_error::strip_script_wrapper,
        },
    },
    text::quoted,
    types::Time,
};

/// A Redis Cluster server's response to a forwarded command: a redirection or an ordinary reply.
#[derive(Debug)]
pub(super) enum Answer {
    /// A `MOVED`, `ASK` or `TRYAGAIN` error.
    Redirected(Redirection),
    /// A reply that is not a redirection, as raw RESP bytes to pass on to the command's sender.
    Reply(SmallVec<u8, 64>),
}

impl Answer {
    /// Classifies a reply from the server `by`. An error other than a redirection gets the server's
    /// endpoint appended.
    pub(super) fn read(reply: Reply<'_>, by: &Endpoint) -> Self {
        let (ReplyKind::Error(text) | ReplyKind::BulkError(text)) = reply.kind() else {
            return Self::Reply(SmallVec::from(reply.raw()));
        };
        if let Some(redirection) = Redirection::parse(text, by) {
            return Self::Redirected(redirection);
        }
        let by = format!(" [{by}]\r\n");
        let parts = [b"-", strip_script_wrapper(text), by.as_bytes()];
        Self::Reply(parts.into_iter().flatten().copied().collect())
    }
}

// Sending commands.
impl Cluster {
    /// Sends a newly parsed command to its destination, or queues or rejects it.
    pub(super) fn route(&mut self, now: Time, number: CommandNumber) {
        self.commands.get(number).is_tracked = self.prefix.is_some();
        self.follow_poll(now, number);
        let target = self.commands.get(number).target;
        match target {
            Target::WithNext => self.prefix = Some(number),
            Target::All => self.send_to_all(now, number),
            Target::ScriptCache => self.load_script(now, number),
            Target::CrossSlot => {
                let reason = cross_slot_error(self.commands.bytes(number));
                self.not_sent(now, number, &reason);
            }
            Target::Slot(slot) if self.commands.waits_for_another(number, slot) => {
                self.drop_prefix();
                self.detour(number, Status::Queued);
            }
            Target::Slot(slot) => self.send_to_owner(now, number, slot),
        }
    }

    /// Sends a command to every connected server. A `CLIENT TRACKING` command is also kept for
    /// servers that connect later.
    fn send_to_all(&mut self, now: Time, number: CommandNumber) {
        let bytes = self.commands.bytes(number);
        if bytes.windows(TRACKING.len()).any(|window| window == TRACKING) {
            self.tracking = bytes.to_vec();
        }
        let mut count = 0;
        for server in self.servers.iter_mut().filter(|server| server.is_ready()) {
            server.send_encoded(now, Purpose::Command(number), bytes);
            count += 1;
        }
        self.commands.get(number).status = Status::Broadcast(count);
        if count == 0 {
            self.end_broadcast(now, number);
        }
    }

    /// Completes a command that was meant for all servers, using the replies received so far.
    pub(super) fn end_broadcast(&mut self, now: Time, number: CommandNumber) {
        let reply = self.commands.take_reply(number);
        if !reply.is_empty() {
            self.settle(now, number, &reply);
        } else if ParsedCommand::read(self.commands.bytes(number)).is_some_and(|it| it.is_setting())
        {
            // A server applies the setting when it catches up or reconnects.
            self.settle(now, number, b"+OK\r\n");
        } else {
            self.not_sent(now, number, &NodeError::Timeout);
        }
    }

    /// Loads a script on every connected server. On a server that does not get the script, later
    /// calls of it fall back to `EVAL`.
    fn load_script(&mut self, now: Time, number: CommandNumber) {
        for server in self.servers.iter_mut().filter(|server| server.is_ready()) {
            server.send_encoded(now, Purpose::Discard, self.commands.bytes(number));
        }
        self.is_timer_stale = true;
        self.settle(now, number, b"$0\r\n\r\n");
    }

    /// Sends a command to the owner of `slot`, or rejects it if the slot has none.
    fn send_to_owner(&mut self, now: Time, number: CommandNumber, slot: u16) {
        match self.owner(slot) {
            Some(owner) => self.send(number, Route { slot, owner, importer: None, sent_at: now }),
            None => {
                self.mark_map_stale(now);
                self.not_sent(now, number, &unavailable(format!("no master owns slot {slot}")));
            }
        }
    }

    /// Sends a command to the server that `route` names.
    ///
    /// If that server is unavailable but may become available in time, the command waits. If it is
    /// unavailable and waiting would not help, the command is answered with an error.
    fn send(&mut self, number: CommandNumber, route: Route) {
        let now = route.sent_at;
        let to = route.server();
        let effect = self.commands.get(number).effect;
        let key_ttl = self.commands.get(number).key_ttl;
        if self.commands.get(number).joiner.is_some() {
            self.record_join(route.slot, key_ttl);
        }
        let available = self.check_available(to, effect);
        let available = available
            .and_then(|()| self.prepare(route, effect, key_ttl).map_err(|reason| (None, reason)));
        if let Err((until, reason)) = available {
            self.drop_prefix();
            let redirected_by = route.importer.map(|_| route.owner);
            // The replies for all other masters would wait behind the marker's.
            let command = ParsedCommand::read(self.commands.bytes(number));
            let may_wait = !command.is_some_and(|command| command.is_for_flush_marker());
            return match until.filter(|until| may_wait && now < *until) {
                Some(until) => {
                    self.detour(number, Status::Parked { server: to, redirected_by, until })
                }
                None => self.not_sent(now, number, &reason),
            };
        }
        if effect == Effect::Acquires {
            self.guard_against_flush(now, to);
        }
        let channel = self.commands.get(number).joiner.and_then(|it| self.subscribe(now, to, it));
        let server = &mut self.servers[to.index()];
        if route.importer.is_some() {
            server.send(now, Purpose::Discard, &[b"ASKING"]);
        } else if let Some(prefix) = self.prefix.take() {
            server.send_encoded(now, Purpose::Command(prefix), self.commands.bytes(prefix));
            self.commands.get(prefix).status = Status::Broadcast(1);
        } else if self.commands.get(number).is_tracked {
            server.send(now, Purpose::Discard, TRACK_NEXT);
        }
        match channel {
            Some(channel) => self.send_join(now, to, number, channel),
            None => server.send_encoded(now, Purpose::Command(number), self.commands.bytes(number)),
        }
        let late_effect = match (effect, self.commands.get(number).joiner) {
            (Effect::None, None) => LateEffect::Wanted,
            _ => LateEffect::Harmful,
        };
        self.servers[to.index()].set_late_effect(late_effect);
        self.commands.get(number).status = Status::Sent(route);
        self.commands.get(number).server = Some(to);
    }

    /// Checks that a command with this `effect` on a lock can be sent to the server `id` now.
    ///
    /// The error holds the time until which it is worth waiting for the server, if any, and the
    /// reason why the server is unavailable.
    fn check_available(
        &self,
        id: ServerId,
        effect: Effect,
    ) -> Result<(), (Option<Time>, NodeError)> {
        let node_timeout = self.node_timeout();
        let Server { ref connection, disconnected_at, has_master_handshake, is_stalled, .. } =
            self.servers[id.index()];
        match connection.state() {
            State::Ready => {}
            State::Connecting { since } | State::Handshaking { since } => {
                let is_down = self.servers[id.index()].is_unreachable;
                let timeout = if is_down { node_timeout } else { self.stall_timeout() };
                return Err((Some(since.after(timeout)), self.unavailable_error(id)));
            }
            // A slot map newer than the disconnect may name a replacement, so wait for one.
            State::Disconnected { .. } => {
                let until = (self.map_received_at < disconnected_at)
                    .then(|| disconnected_at.after(node_timeout));
                return Err((until, self.unavailable_error(id)));
            }
        }
        if !effect.creates_lock() {
            return Ok(());
        }
        if is_stalled {
            return Err((None, unavailable(format!("{} is not replying", self.endpoint(id)))));
        }
        // A new master repeats the handshake as soon as it has no outstanding replies.
        if !has_master_handshake && self.servers[id.index()].is_master() {
            return Err((
                Some(self.map_received_at.after(node_timeout)),
                self.unavailable_error(id),
            ));
        }
        Ok(())
    }

    /// Answers a pending `CLIENT CACHING` command with `OK` without sending it.
    ///
    /// `CLIENT CACHING` applies to the next command on the connection, which should be a read. That
    /// read is not being sent now, so the server would apply it to the wrong command. The read gets
    /// a new one when it is sent.
    fn drop_prefix(&mut self) {
        if let Some(prefix) = self.prefix.take() {
            self.commands.settle(prefix, b"+OK\r\n", &mut self.replies);
        }
    }

    /// Delays a command with the given `status`, and makes later commands for the same hash slot
    /// wait so that they cannot overtake it.
    fn detour(&mut self, number: CommandNumber, status: Status) {
        self.commands.get(number).status = status;
        self.commands.set_detoured(number, true);
        self.is_timer_stale = true;
    }

    /// Answers a command with an error that marks it as not executed, so that it may be retried.
    ///
    /// A release or read also gets this error if it was sent but its reply is no longer awaited.
    /// Such a command may still run, but is safe to repeat.
    pub(super) fn not_sent(&mut self, now: Time, number: CommandNumber, reason: &NodeError) {
        self.settle(now, number, router_error::encode(Fate::NotSent, reason).as_bytes());
    }
}

// Handling replies.
impl Cluster {
    /// Handles a server's response to command `number`. A redirection is followed.
    ///
    /// Any other reply is passed on, held back or replaced with an error. It is held back while
    /// evidence is missing that it counts as a vote, for example that the server is still a master.
    pub(super) fn answered(&mut self, now: Time, number: CommandNumber, answer: Answer) {
        let command = self.commands.get(number);
        let effect = command.effect;
        let key_ttl = command.key_ttl;
        match (command.status, answer) {
            (Status::Sent(route), Answer::Reply(reply)) => {
                // A refused acquire is judged too, to report a quarantine instead of contention.
                let is_harmless = match effect {
                    Effect::Acquires | Effect::Repairs => reply.starts_with(b"-"),
                    Effect::Keeps => is_refusal(&reply),
                    Effect::None => true,
                };
                if is_harmless {
                    return self.settle(now, number, &reply);
                }
                match self.verdict(route, effect, key_ttl, now) {
                    Verdict::Counts => self.settle(now, number, &reply),
                    Verdict::Pending(..) => self.commands.hold(now, number, route, &reply),
                    Verdict::Rejected(reason) => self.reject(now, number, &reason),
                }
            }
            (Status::Sent(route), Answer::Redirected(mut redirection)) => {
                match self.resolve(route.server(), &mut redirection) {
                    Ok(()) => self.follow(now, route, number, redirection),
                    Err(reason) => {
                        self.mark_map_stale(now);
                        self.not_sent(now, number, &reason);
                    }
                }
            }
            (_, answer) => {
                let reply = match answer {
                    Answer::Reply(reply) => reply,
                    Answer::Redirected(_) => SmallVec::from(b"-ERR sent on\r\n"),
                };
                if let Some(reply) = self.commands.record_broadcast_reply(number, &reply) {
                    self.settle(now, number, &reply);
                }
            }
        }
    }

    /// Answers a command with the error `reason` in place of the server's reply, which is late or
    /// cannot be trusted. The error marks the command as sent, so it may have run.
    pub(super) fn reject(&mut self, now: Time, number: CommandNumber, reason: &NodeError) {
        self.settle(now, number, router_error::encode(Fate::Sent, reason).as_bytes());
    }

    /// Fills in the target host of a `MOVED` or `ASK` reply that gives it as `?`. Uses the host of
    /// the master that has the target port, or else that of the redirecting server `by`. Fails if
    /// the port is ambiguous.
    fn resolve(&self, by: ServerId, redirection: &mut Redirection) -> Result<(), NodeError> {
        let (Redirection::Ask(to) | Redirection::Moved(to)) = redirection else {
            return Ok(());
        };
        let masters = self.servers.iter().filter(|server| server.is_master());
        to.resolve(self.endpoint(by), masters.map(|server| &server.endpoint))
    }

    /// Follows a redirection, or fails the command if it was redirected too often or if resending
    /// it could reorder the commands on a lock.
    ///
    /// A command may follow one `ASK`, be resent a few times to the slot's owner and be retried
    /// once after `TRYAGAIN`, because a slot's migration is normally brief. After `TRYAGAIN`, one
    /// more `ASK` is allowed.
    fn follow(&mut self, now: Time, route: Route, number: CommandNumber, redirection: Redirection) {
        let by = route.server();
        let Route { slot, sent_at, .. } = route;
        let is_owner = self.owner(slot) == Some(by);
        if let Redirection::Ask(to) | Redirection::Moved(to) = &redirection {
            let to = self.server_at(now, to);
            self.record_witness(to, Witness { by, requested_at: sent_at });
            if let Redirection::Moved(_) = redirection {
                self.commands.get(number).moved_from = Some(by);
                if is_owner {
                    self.moved(now, slot, to);
                }
            }
        }
        // A later command on the key, such as its release, was already sent and would run first.
        if self.commands.get(number).effect != Effect::None && self.commands.is_overtaken(number) {
            return self.abort_redirect(now, number, &redirection);
        }
        // Before Redis 7, `ASK` means only that some key is missing. A replaced master may still
        // have the lock, while the importer got the slot from a promoted replica that lost it.
        let is_split = is_owner
            && matches!(redirection, Redirection::Ask(_))
            && ParsedCommand::read(self.commands.bytes(number))
                .is_some_and(|it| it.creates_several_keys());
        let redirection = if is_split { Redirection::TryAgain } else { redirection };
        let command = self.commands.get(number);
        match redirection {
            // `ASKING` and `CLIENT CACHING` cannot both precede a read. A waiter polls if the read
            // fails, but would sleep if it succeeded without tracking.
            Redirection::Ask(ref to)
                if is_owner && !command.followed_ask && !command.is_tracked =>
            {
                command.followed_ask = true;
                let to = self.server_at(now, to);
                self.commands.set_detoured(number, true);
                self.send(number, Route { slot, owner: by, importer: Some(to), sent_at: now });
            }
            Redirection::TryAgain if !command.was_retried => {
                command.was_retried = true;
                command.followed_ask = false;
                self.detour(number, Status::Paused(now.after(RETRY_DELAY)));
            }
            // The sender does not own the slot, or no longer does, so retry at the current owner.
            Redirection::Ask(_) | Redirection::Moved(_) if command.resends < RESENDS_MAX => {
                command.resends += 1;
                self.send_again(now, number, slot);
            }
            _ => self.abort_redirect(now, number, &redirection),
        }
    }

    /// Stops following redirections for a command and reports it as not executed.
    fn abort_redirect(&mut self, now: Time, number: CommandNumber, redirection: &Redirection) {
        self.mark_map_stale(now);
        let reason = match redirection {
            Redirection::Ask(to) | Redirection::Moved(to) => {
                format!("the key's slot is moving to {to}")
            }
            Redirection::TryAgain => SPLIT_KEYS.into(),
        };
        self.not_sent(now, number, &unavailable(reason));
    }

    /// Records the final reply to a command and sends the commands that were waiting for it.
    pub(super) fn settle(&mut self, now: Time, number: CommandNumber, reply: &[u8]) {
        let command = self.commands.get(number);
        let target = command.target;
        let was_detoured = command.is_detoured;
        self.commands.settle(number, reply, &mut self.replies);
        if let (Target::Slot(slot), true) = (target, was_detoured) {
            self.send_queued(now, slot);
        }
    }

    /// Sends the queued commands for `slot` that no longer wait for an earlier command.
    pub(super) fn send_queued(&mut self, now: Time, slot: u16) {
        while let Some(number) = self.commands.next_queued(slot) {
            self.commands.set_detoured(number, false);
            self.send_to_owner(now, number, slot);
        }
    }
}

// Resending waiting commands.
impl Cluster {
    /// Retries all commands that are waiting for a server to become usable, and those whose delay
    /// after `TRYAGAIN` has passed.
    pub(super) fn send_waiting(&mut self, now: Time) {
        for number in self.commands.numbers() {
            if !self.commands.has_detoured() {
                return;
            }
            let Some(command) = self.commands.find(number) else {
                continue;
            };
            let Target::Slot(slot) = command.target else {
                continue;
            };
            match command.status {
                Status::Parked { server, redirected_by: Some(owner), .. } => {
                    self.send(number, Route { slot, owner, importer: Some(server), sent_at: now });
                }
                Status::Parked { server, .. } => {
                    // A slot map that names the sender of `MOVED` lags behind that reply, unless
                    // the sender has since replaced a server that failed.
                    let is_map_outdated =
                        command.moved_from.is_some_and(|from| self.owner(slot) == Some(from));
                    if is_map_outdated && !self.servers[server.index()].is_disconnected() {
                        self.moved(now, slot, server);
                    }
                    self.send_again(now, number, slot);
                }
                Status::Paused(until) if until <= now => self.send_again(now, number, slot),
                _ => {}
            }
        }
    }

    /// Sends a command to the current owner of `slot`, followed by the commands queued after it.
    fn send_again(&mut self, now: Time, number: CommandNumber, slot: u16) {
        self.commands.set_detoured(number, false);
        self.send_to_owner(now, number, slot);
        self.send_queued(now, slot);
    }

    /// Returns the earliest time at which a delayed command needs attention: its wait for a server
    /// times out, or its delay after `TRYAGAIN` ends.
    pub(super) fn next_waiting(&self) -> Option<Time> {
        let at = |status| match status {
            Status::Parked { until, .. } | Status::Paused(until) => Some(until),
            _ => None,
        };
        self.commands.has_detoured().then(|| self.commands.statuses().filter_map(at).min())?
    }

    /// Returns the error for a server that is not ready, with its endpoint and last failure.
    pub(super) fn unavailable_error(&self, id: ServerId) -> NodeError {
        let Server { endpoint, error, lookup, .. } = &self.servers[id.index()];
        let error = lookup.as_ref().or(error.as_ref());
        let reason = error.map_or_else(|| "still connecting".into(), ToString::to_string);
        unavailable(format!("{endpoint}: {reason}"))
    }

    fn endpoint(&self, id: ServerId) -> &Endpoint {
        &self.servers[id.index()].endpoint
    }

    /// Returns `true` if this cluster client accepts commands.
    pub(super) fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }
}

/// Returns a `NotConnected` error with the given message.
pub(super) fn unavailable(reason: String) -> NodeError {
    io::Error::new(io::ErrorKind::NotConnected, reason).into()
}

/// Returns the error for a command whose keys are in different slots.
fn cross_slot_error(command: &[u8]) -> NodeError {
    let parsed = ParsedCommand::read(command);
    let keys = parsed.iter().flat_map(|parsed| parsed.keys());
    let keys: Vec<_> = keys.map(|key| quoted(key)).collect();
    let hint = crate::redlock::util::hash_slot::HASH_TAG_HINT;
    let text = format!("{} are in different slots of the cluster; {hint}", keys.join(" and "));
    NodeError::Config(text.into())
}

/// The most times that a command is resent to its slot's owner. Just after a migration, another
/// server's outdated slot map can send it back to the previous owner.
const RESENDS_MAX: u8 = 3;

/// The delay before retrying a command after `TRYAGAIN`. It is long enough for a few keys to
/// migrate. It is kept short because replies are delivered in order, so the replies to all later
/// commands wait too.
const RETRY_DELAY: Duration = Duration::from_millis(5);

const SPLIT_KEYS: &str = "the key's slot is moving, which blocks fenced and multi-resource locks; \
    wait for the migration to end, or finish a stuck one with redis-cli --cluster fix";

const TRACKING: &[u8] = b"\r\nTRACKING\r\n";
