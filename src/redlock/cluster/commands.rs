//! The queue of the session's commands. It tracks the status of each command and returns the
//! replies in command order, unless it is told to postpone one.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, BytesMut};
use smallvec::SmallVec;

use super::{
    ids::{CommandNumber, ServerId},
    parse::{Effect, ParsedCommand, Target},
};
use crate::{
    redlock::{
        rules::{KeyTtl, KeyTtls},
        wire::cluster::{POSTPONED, RESUMED, TAKES_LOCK},
    },
    types::Time,
};

/// One command for a Redis Cluster: where it must go, how far it has got, and which redirections it
/// has followed.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub(super) struct Command {
    pub(super) target: Target,
    pub(super) effect: Effect,
    /// The long TTLs of the command's keys, which can lengthen a quarantine for it.
    pub(super) key_ttl: KeyTtl,
    /// The ID of the locker, if the command joins a wait queue.
    pub(super) joiner: Option<u64>,
    pub(super) status: Status,
    /// The server to which the command was last sent, if it has a slot.
    pub(super) server: Option<ServerId>,
    /// Whether the command is off its normal route: it is waiting to be sent or was redirected,
    /// instead of being outstanding at its slot's owner. Later commands for the slot wait for it,
    /// so that a release cannot overtake its acquire.
    pub(super) is_detoured: bool,
    /// Whether the command has followed an `ASK` redirection since its last `TRYAGAIN`.
    pub(super) followed_ask: bool,
    /// How often the command was resent to its slot's owner after `MOVED`, or after an `ASK` that
    /// could not be followed. An `ASK` is followed only if it comes from the slot's owner, and only
    /// once per try.
    pub(super) resends: u8,
    /// The latest server that has answered the command with `MOVED`.
    pub(super) moved_from: Option<ServerId>,
    /// Whether the command was retried after `TRYAGAIN`.
    pub(super) was_retried: bool,
    /// Whether the command is a read that must follow `CLIENT CACHING` wherever it is sent.
    pub(super) is_tracked: bool,
    /// Whether the session has been sent `POSTPONED` for the command.
    is_postponed: bool,
    /// The offset at which the command starts, counted over all bytes ever added to `Commands`.
    start: u64,
    /// The offset at which the command ends, counted over all bytes ever added to `Commands`.
    end: u64,
    /// The command's reply, stored until it can be returned. A reply may have to wait for:
    ///
    /// - the decision whether it counts as a vote on a lock,
    /// - other servers' replies to the same command, or
    /// - the replies to earlier commands.
    reply: SmallVec<u8, 32>,
    /// The push messages that must follow the reply.
    pushes: Vec<u8>,
}

/// The stage that a command for a Redis Cluster has reached, from unsent to answered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Status {
    /// The reply is final and waits for the replies to earlier commands.
    Answered,
    /// The command is not sent yet, because an earlier command for the same hash slot is being
    /// delayed or redirected and must run first.
    Queued,
    /// The reply arrived at the given time, but is held back. It counts as a vote on a lock only
    /// after checks, such as whether the server is still a master.
    Held(Route, Time),
    /// The command waits for `server` to become usable. By `until` it is sent, fails or is made
    /// to wait again.
    ///
    /// `redirected_by` is the slot's owner, if that owner redirected the command to `server` with
    /// `ASK`.
    Parked { server: ServerId, redirected_by: Option<ServerId>, until: Time },
    /// The command got `TRYAGAIN` and will be sent again at the given time. An `ASK` from the
    /// slot's owner counts as `TRYAGAIN` if the command creates several keys.
    Paused(Time),
    /// The command was sent along this route and awaits its reply: from the importing server after
    /// an `ASK`, and otherwise from the slot's owner.
    Sent(Route),
    /// The command has no key and is outstanding at this number of servers.
    Broadcast(usize),
    /// The command has not been routed yet.
    Unsent,
}

/// The path of one command through the cluster: its hash slot, the slot's owner and, after an `ASK`
/// redirection, the server that is importing the slot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Route {
    pub(super) slot: u16,
    pub(super) owner: ServerId,
    /// The server to which the owner redirected the command with `ASK`.
    pub(super) importer: Option<ServerId>,
    pub(super) sent_at: Time,
}

impl Route {
    /// Returns the server that runs the command.
    pub(super) fn server(self) -> ServerId {
        self.importer.unwrap_or(self.owner)
    }

    /// Returns the slot's owner, followed by the server that is importing the slot if the command
    /// was redirected there.
    pub(super) fn servers(self) -> impl Iterator<Item = ServerId> {
        std::iter::once(self.owner).chain(self.importer)
    }
}

/// The queue of unfinished commands for one Redis Cluster. A command stays in it until its reply
/// has been returned, which happens in command order.
#[derive(Debug, Default)]
pub(super) struct Commands {
    /// The encoded commands, starting with the oldest in the queue. The last may be incomplete.
    bytes: BytesMut,
    commands: VecDeque<Command>,
    /// The sequence number of the oldest command in the queue.
    first_number: u64,
    /// The offset at which `bytes` starts, counted over all bytes ever added to this queue.
    start: u64,
    /// The offset at which parsing continues, counted over all bytes ever added to this queue.
    end: u64,
    /// Number of commands with `is_detoured` set, that is, those being delayed or redirected.
    detoured: usize,
    /// Number of commands in `Status::Held`.
    held: usize,
    /// Number of final replies that wait for the reply to an earlier command.
    blocked: usize,
    /// Number of postponed commands that have a final reply.
    resumable: usize,
    /// Number of commands at the front whose replies have been returned or postponed.
    passed: usize,
    /// Number of postponed commands in each slot that has any.
    postponed: BTreeMap<u16, usize>,
}

impl Commands {
    /// Appends encoded commands to the buffer, from which [`next`](Self::next) parses them.
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Parses and queues the next command. Returns `None` if no complete command is left.
    pub(super) fn next(&mut self, key_ttls: &KeyTtls) -> Option<CommandNumber> {
        let takes_lock = self.bytes.get(self.at(self.end)) == Some(&TAKES_LOCK);
        let start = self.end + u64::from(takes_lock);
        let parsed = ParsedCommand::read(&self.bytes[self.at(start)..])?;
        let effect = if takes_lock { Effect::Acquires } else { parsed.effect() };
        let target = parsed.target();
        let key_ttl = key_ttls.of(parsed.keys().iter().copied());
        self.end = start + count(parsed.len);
        self.commands.push_back(Command {
            target,
            effect,
            key_ttl,
            joiner: parsed.joiner(),
            status: Status::Unsent,
            server: None,
            is_detoured: false,
            followed_ask: false,
            resends: 0,
            moved_from: None,
            was_retried: false,
            is_tracked: false,
            is_postponed: false,
            start,
            end: self.end,
            reply: SmallVec::new(),
            pushes: Vec::new(),
        });
        Some(CommandNumber(self.next_number() - 1))
    }

    /// Returns the sequence numbers of all commands in the queue, oldest first.
    pub(super) fn numbers(&self) -> impl Iterator<Item = CommandNumber> + use<> {
        (self.first_number..self.next_number()).map(CommandNumber)
    }

    /// Returns the command with this sequence number, which must still be in the queue.
    pub(super) fn get(&mut self, number: CommandNumber) -> &mut Command {
        let index = self.index(number);
        &mut self.commands[index]
    }

    /// Returns a command, or `None` if it has already left the queue.
    pub(super) fn find(&mut self, number: CommandNumber) -> Option<&mut Command> {
        (number.0 >= self.first_number).then(|| self.get(number))
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = Status> + '_ {
        self.commands.iter().map(|command| command.status)
    }

    /// Returns the oldest command that has had no reply and is not postponed.
    pub(super) fn oldest(&self) -> Option<(CommandNumber, Status)> {
        let number = CommandNumber(self.first_number + count(self.passed));
        self.commands.get(self.passed).map(|command| (number, command.status))
    }

    pub(super) fn oldest_postponed(&self) -> Option<(CommandNumber, Status)> {
        let first = self.commands.front().filter(|command| command.is_postponed)?;
        Some((CommandNumber(self.first_number), first.status))
    }

    /// Returns `true` if a final reply is waiting for the reply to the oldest command.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked > 0
    }

    /// Returns `true` if an unfinished command depends on the server `id`. That is the case if the
    /// command was sent to that server, was redirected by it with `ASK`, or is waiting for it to
    /// become usable. Commands without a key are ignored.
    pub(super) fn involves(&self, id: ServerId) -> bool {
        self.statuses().any(|status| match status {
            Status::Held(route, _) | Status::Sent(route) => route.servers().any(|it| it == id),
            Status::Parked { server, redirected_by, .. } => {
                server == id || redirected_by == Some(id)
            }
            _ => false,
        })
    }

    /// Stores the reply to command `number` and holds it back until it is known to count as a vote.
    pub(super) fn hold(&mut self, now: Time, number: CommandNumber, route: Route, reply: &[u8]) {
        self.held += 1;
        let command = self.get(number);
        command.status = Status::Held(route, now);
        command.reply = SmallVec::from(reply);
    }

    pub(super) fn has_held(&self) -> bool {
        self.held > 0
    }

    pub(super) fn take_reply(&mut self, number: CommandNumber) -> SmallVec<u8, 32> {
        std::mem::take(&mut self.get(number).reply)
    }

    /// Returns the encoded command as it is sent to a server.
    pub(super) fn bytes(&self, number: CommandNumber) -> &[u8] {
        let Command { start, end, .. } = self.commands[self.index(number)];
        &self.bytes[self.at(start)..self.at(end)]
    }

    /// Sets whether later commands of the same slot must wait for this command.
    pub(super) fn set_detoured(&mut self, number: CommandNumber, is_detoured: bool) {
        let command = self.get(number);
        let was_detoured = std::mem::replace(&mut command.is_detoured, is_detoured);
        self.detoured = self.detoured + usize::from(is_detoured) - usize::from(was_detoured);
    }

    /// Returns `true` if any command is being delayed or redirected, and therefore holds up later
    /// commands for its hash slot.
    pub(super) fn has_detoured(&self) -> bool {
        self.detoured > 0
    }

    /// Returns `true` if command `number` must wait, because an earlier command for `slot` is being
    /// delayed or redirected.
    pub(super) fn waits_for_another(&self, number: CommandNumber, slot: u16) -> bool {
        let mut earlier = self.commands.iter().take(self.index(number));
        self.has_detoured()
            && earlier.any(|other| other.is_detoured && other.target == Target::Slot(slot))
    }

    /// Returns `true` if a later command with the same first key has been sent or answered, so
    /// resending command `number` could reverse their order.
    pub(super) fn is_overtaken(&self, number: CommandNumber) -> bool {
        let key = |command: &Command| {
            let parsed = ParsedCommand::read(&self.bytes[self.at(command.start)..])?;
            // Serving a queue again is harmless in any order.
            if parsed.only_serves_queue() { None } else { parsed.keys().first().copied() }
        };
        let index = self.index(number);
        let own = &self.commands[index];
        let slot = self.commands[index].target;
        let mut later = self.commands.iter().skip(index + 1).filter(|later| later.target == slot);
        later.any(|later| {
            matches!(later.status, Status::Answered | Status::Held(..) | Status::Sent(_))
                && key(later) == key(own)
        })
    }

    /// Returns the next queued command for `slot` that can now be sent. Returns `None` if no
    /// command is queued, or if an earlier command for `slot` is still being delayed or redirected.
    pub(super) fn next_queued(&self, slot: u16) -> Option<CommandNumber> {
        let mut detoured = self
            .numbers()
            .zip(&self.commands)
            .filter(|(_, command)| command.is_detoured && command.target == Target::Slot(slot));
        let first = self.has_detoured().then(|| detoured.next())?;
        first.filter(|(_, command)| command.status == Status::Queued).map(|(number, _)| number)
    }

    /// Records the final reply to a command. If it is the oldest command, appends the reply to
    /// `replies`, followed by the final replies that were waiting for it.
    pub(super) fn settle(&mut self, number: CommandNumber, reply: &[u8], replies: &mut BytesMut) {
        self.set_detoured(number, false);
        let is_first = number.0 == self.first_number;
        let status = std::mem::replace(&mut self.get(number).status, Status::Answered);
        self.held -= usize::from(matches!(status, Status::Held(..)));
        if is_first && self.passed == 0 {
            replies.extend_from_slice(reply);
            replies.extend_from_slice(&self.get(number).pushes);
            self.pop_oldest();
        } else {
            self.get(number).reply = SmallVec::from(reply);
            match self.get(number).is_postponed {
                true => self.resumable += 1,
                false => self.blocked += 1,
            }
        }
        self.deliver(replies);
    }

    /// Postpones the reply to the [`oldest`](Self::oldest) command, and appends the replies that
    /// were waiting for it to `replies`.
    pub(super) fn postpone_oldest(&mut self, replies: &mut BytesMut) {
        if let Target::Slot(slot) = self.commands[self.passed].target {
            self.postponed.entry(slot).or_default();
        }
        self.deliver(replies);
    }

    /// Appends the replies that are due to `replies`, and removes the finished commands. The
    /// replies for one slot stay in order, so a postponed command postpones the later ones.
    fn deliver(&mut self, replies: &mut BytesMut) {
        self.deliver_postponed(replies);
        while let Some(command) = self.commands.get_mut(self.passed) {
            let postponed = match command.target {
                Target::Slot(slot) => self.postponed.get_mut(&slot),
                _ => None,
            };
            match (postponed, command.status) {
                (Some(postponed), _) => {
                    *postponed += 1;
                    command.is_postponed = true;
                    self.resumable += usize::from(command.status == Status::Answered);
                    replies.extend_from_slice(POSTPONED);
                }
                (None, Status::Answered) => {
                    replies.extend_from_slice(&command.reply);
                    replies.extend_from_slice(&command.pushes);
                }
                (None, _) => break,
            }
            self.blocked -= usize::from(command.status == Status::Answered);
            self.passed += 1;
        }
        self.deliver_postponed(replies);
    }

    /// Removes the answered commands from the front, and appends their replies if they were
    /// postponed.
    fn deliver_postponed(&mut self, replies: &mut BytesMut) {
        while self.passed > 0 && self.commands[0].status == Status::Answered {
            if let Command {
                is_postponed: true, target: Target::Slot(slot), reply, pushes, ..
            } = &self.commands[0]
            {
                replies.extend_from_slice(RESUMED);
                replies.extend_from_slice(reply);
                replies.extend_from_slice(pushes);
                self.resumable -= 1;
                match self.postponed.get_mut(slot) {
                    Some(left @ 2..) => *left -= 1,
                    _ => drop(self.postponed.remove(slot)),
                }
            }
            self.passed -= 1;
            self.pop_oldest();
        }
    }

    /// Appends a RESP3 push message of the server `from` to `replies`, or delays it to keep it in
    /// order.
    ///
    /// If replies of that server are still waiting, the push is queued after the last of them.
    /// Otherwise it could overtake an older report on its key, and a request that waits for that lock
    /// would stay asleep. The push is not delayed if too many bytes are queued there already.
    pub(super) fn forward_push(&mut self, from: ServerId, push: &[u8], replies: &mut BytesMut) {
        // Bounds the memory that a server can fill with pushes while another server is slow.
        const DELAYED_BYTES_MAX: usize = 1 << 16;
        // During a stall, the commands that have passed are too many to search for every push.
        let skipped = match self.resumable > 0 || self.has_held() {
            true => 0,
            false if self.is_blocked() => self.passed,
            false => self.commands.len(),
        };
        let has_waiting_reply = |(index, command): &(usize, &mut Command)| {
            command.server == Some(from)
                && matches!(command.status, Status::Answered | Status::Held(..))
                && (command.is_postponed || *index >= self.passed)
        };
        let mut candidates = self.commands.iter_mut().enumerate().skip(skipped);
        if let Some((_, last)) = candidates.rfind(has_waiting_reply)
            && last.pushes.len() < DELAYED_BYTES_MAX
        {
            last.pushes.extend_from_slice(push);
        } else {
            replies.extend_from_slice(push);
        }
    }

    /// Records one server's reply to a command that went to several servers.
    ///
    /// After the last one, returns the combined reply: the first error, or else the last reply.
    pub(super) fn record_broadcast_reply(
        &mut self,
        number: CommandNumber,
        reply: &[u8],
    ) -> Option<SmallVec<u8, 32>> {
        let command = self.get(number);
        if !command.reply.starts_with(b"-") {
            command.reply = SmallVec::from(reply);
        }
        match &mut command.status {
            Status::Broadcast(left @ 2..) => {
                *left -= 1;
                None
            }
            _ => Some(std::mem::take(&mut command.reply)),
        }
    }

    /// Removes the oldest command and its bytes.
    fn pop_oldest(&mut self) {
        let Some(Command { end, .. }) = self.commands.pop_front() else {
            return;
        };
        self.first_number += 1;
        let len = self.at(end);
        self.start = end;
        if len == self.bytes.len() {
            // Unlike `advance`, `clear` keeps the whole capacity available.
            self.bytes.clear();
        } else {
            self.bytes.advance(len);
        }
    }

    /// Converts `offset`, which counts all bytes ever added to this queue, to an index into
    /// `bytes`.
    fn at(&self, offset: u64) -> usize {
        usize::try_from(offset - self.start).unwrap_or(usize::MAX)
    }

    fn index(&self, CommandNumber(number): CommandNumber) -> usize {
        usize::try_from(number - self.first_number).unwrap_or(usize::MAX)
    }

    fn next_number(&self) -> u64 {
        self.first_number + count(self.commands.len())
    }
}

fn count(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::{
        kind::script::Script,
        wire::{queue::Ticket, resp::encode::command},
    };

    /// Queues one `GET` for each key and returns the commands' sequence numbers.
    fn written(commands: &mut Commands, keys: &[&str]) -> Vec<CommandNumber> {
        let mut bytes = BytesMut::new();
        keys.iter().for_each(|key| command(&mut bytes, &[b"GET", key.as_bytes()]));
        commands.add(&bytes);
        std::iter::from_fn(|| commands.next(&KeyTtls::default())).collect()
    }

    #[test]
    fn replies_come_in_the_order_of_the_commands() {
        let commands = &mut Commands::default();
        let mut replies = BytesMut::new();
        let [a, b, c] = written(commands, &["a", "b", "c"])[..] else { panic!() };
        commands.settle(c, b"+c", &mut replies);
        assert!(replies.is_empty());
        commands.settle(a, b"+a", &mut replies);
        assert_eq!(&replies[..], b"+a");
        assert_eq!(commands.bytes(b), b"*2\r\n$3\r\nGET\r\n$1\r\nb\r\n");
        let [d] = written(commands, &["d"])[..] else { panic!() };
        commands.settle(b, b"+b", &mut replies);
        assert_eq!(commands.bytes(d), b"*2\r\n$3\r\nGET\r\n$1\r\nd\r\n");
        commands.settle(d, b"+d", &mut replies);
        assert_eq!(&replies[..], b"+a+b+c+d");
        assert!(commands.commands.is_empty() && commands.bytes.is_empty());
    }

    /// Postponed replies resume in order, so that of a recovered server can wait for another one.
    #[test]
    fn push_follows_only_the_postponed_replies_of_its_own_server() {
        let commands = &mut Commands::default();
        let mut replies = BytesMut::new();
        let [a, b] = written(commands, &["a", "b"])[..] else { panic!() };
        let [silent, recovered, healthy] = [0, 1, 2].map(|index| ServerId::at(index).unwrap());
        for (number, server) in [(a, silent), (b, recovered)] {
            commands.get(number).server = Some(server);
            commands.postpone_oldest(&mut replies);
        }
        replies.clear();
        commands.settle(b, b"+b", &mut replies);
        commands.forward_push(recovered, b">recovered", &mut replies);
        commands.forward_push(healthy, b">healthy", &mut replies);
        commands.settle(a, b"+a", &mut replies);
        assert_eq!(replies, [b">healthy", RESUMED, b"+a", RESUMED, b"+b>recovered"].concat());
    }

    #[test]
    fn later_command_waits_for_a_detoured_command_of_its_slot() {
        let commands = &mut Commands::default();
        let mut replies = BytesMut::new();
        let [a, b, again] = written(commands, &["a", "b", "a"])[..] else { panic!() };
        let Target::Slot(slot) = commands.get(a).target else { panic!() };
        assert!(!commands.waits_for_another(again, slot));
        commands.set_detoured(a, true);
        commands.set_detoured(a, true);
        assert!(commands.waits_for_another(again, slot));
        let Target::Slot(other) = commands.get(b).target else { panic!() };
        assert!(!commands.waits_for_another(b, other));
        commands.settle(a, b"+", &mut replies);
        assert!(!commands.has_detoured() && !commands.waits_for_another(again, slot));
    }

    #[test]
    fn call_that_only_serves_the_queue_overtakes_nothing() {
        for (ticket, overtakes) in [(Ticket::NONE, false), (Ticket::new(1, 1, 1), true)] {
            let commands = &mut Commands::default();
            let mut bytes = BytesMut::new();
            let script = Script::Queue.source().as_bytes();
            let ticket = ticket.to_string();
            command(&mut bytes, &[b"SET", b"a", b"token"]);
            command(&mut bytes, &[b"EVAL", script, b"1", b"a", b"leave", ticket.as_bytes(), b""]);
            commands.add(&bytes);
            let [acquire, call] = written(commands, &[])[..] else { panic!() };
            commands.settle(call, b"+", &mut bytes);
            assert_eq!(commands.is_overtaken(acquire), overtakes);
        }
    }

    #[test]
    fn broadcast_reports_the_first_error() {
        let commands = &mut Commands::default();
        let [number] = written(commands, &["a"])[..] else { panic!() };
        commands.get(number).status = Status::Broadcast(3);
        assert_eq!(commands.record_broadcast_reply(number, b"+OK"), None);
        assert_eq!(commands.record_broadcast_reply(number, b"-ERR"), None);
        assert_eq!(commands.record_broadcast_reply(number, b"+OK").as_deref(), Some(&b"-ERR"[..]));
    }
}
