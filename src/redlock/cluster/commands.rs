//! The session's commands, in its order: where each of them is, and its reply, which is given back once those before it have
//! theirs.

use std::collections::VecDeque;

use bytes::{Buf, BytesMut};
use smallvec::SmallVec;

use super::{
    ids::{Number, ServerId},
    words::{Effect, Target, Words},
};
use crate::{redlock::wire::cluster::CLAIM, types::time::Time};

#[derive(Debug)]
pub(super) struct Command {
    pub(super) target: Target,
    pub(super) effect: Effect,
    pub(super) place: Place,
    /// Whether it is not simply with the master that has its slot, so that those of the slot that come later wait for it:
    /// a release must not overtake what it undoes.
    pub(super) is_astray: bool,
    /// What it was sent on for already.
    pub(super) was_asked: bool,
    pub(super) was_moved: bool,
    pub(super) was_retried: bool,
    /// Where in the session's stream it starts and ends.
    start: u64,
    end: u64,
    reply: SmallVec<[u8; 32]>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Place {
    /// Its reply is there.
    Answered,
    /// It waits for an earlier one of its slot.
    Behind,
    /// Its reply arrived at this time and awaits a verdict.
    Held(Route, Time),
    /// It waits for that server, until then at the latest.
    Parked { server: ServerId, asked_by: Option<ServerId>, until: Time },
    /// It is sent again then.
    Paused(Time),
    /// It is with the last server of this route.
    Sent(Route),
    /// It is with so many servers.
    SentTo(usize),
    /// Nobody has looked yet where it belongs.
    Unsent,
}

/// The servers on which the reply to a command depends.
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

    pub(super) fn servers(self) -> impl Iterator<Item = ServerId> {
        std::iter::once(self.owner).chain(self.importer)
    }
}

#[derive(Debug, Default)]
pub(super) struct Commands {
    /// Invariant: begins with the first command that has no reply, and the others follow. At the end there may be one that
    /// is not all there.
    bytes: BytesMut,
    commands: VecDeque<Command>,
    /// How many came before the first of these.
    over: u64,
    /// Where in the stream the bytes start, and up to where they are taken apart.
    start: u64,
    end: u64,
    /// How many are astray.
    astray: usize,
    /// Number of replies that await a verdict.
    held: usize,
    /// Number of replies that wait for an earlier command's.
    blocked: usize,
}

impl Commands {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Takes the next command apart, if it is all there.
    pub(super) fn next(&mut self) -> Option<Number> {
        let is_claim = self.bytes.get(self.at(self.end)) == Some(&CLAIM);
        let start = self.end + u64::from(is_claim);
        let words = Words::read(&self.bytes[self.at(start)..])?;
        let effect = if is_claim { Effect::Takes } else { words.effect() };
        let target = words.target();
        self.end = start + count(words.len);
        self.commands.push_back(Command {
            target,
            effect,
            place: Place::Unsent,
            is_astray: false,
            was_asked: false,
            was_moved: false,
            was_retried: false,
            start,
            end: self.end,
            reply: SmallVec::new(),
        });
        Some(Number(self.next_number() - 1))
    }

    /// All that have no reply yet, or wait for earlier ones to have theirs.
    pub(super) fn numbers(&self) -> impl Iterator<Item = Number> + use<> {
        (self.over..self.next_number()).map(Number)
    }

    pub(super) fn get(&mut self, number: Number) -> &mut Command {
        let index = self.index(number);
        &mut self.commands[index]
    }

    /// The same for one that may have its reply by now.
    pub(super) fn find(&mut self, number: Number) -> Option<&mut Command> {
        (number.0 >= self.over).then(|| self.get(number))
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Place> + '_ {
        self.commands.iter().map(|command| command.place)
    }

    pub(super) fn oldest(&self) -> Option<(Number, Place)> {
        self.commands.front().map(|command| (Number(self.over), command.place))
    }

    /// Returns `true` if a reply is waiting for the oldest command's.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked > 0
    }

    /// Returns `true` if an unsettled command depends on this server.
    pub(super) fn involves(&self, id: ServerId) -> bool {
        self.places().any(|place| match place {
            Place::Held(route, _) | Place::Sent(route) => route.servers().any(|it| it == id),
            Place::Parked { server, asked_by, .. } => server == id || asked_by == Some(id),
            _ => false,
        })
    }

    /// Stores a reply until it has a verdict.
    pub(super) fn hold(&mut self, now: Time, number: Number, route: Route, reply: &[u8]) {
        self.held += 1;
        let command = self.get(number);
        (command.place, command.reply) = (Place::Held(route, now), SmallVec::from_slice(reply));
    }

    pub(super) fn has_held(&self) -> bool {
        self.held > 0
    }

    pub(super) fn take_reply(&mut self, number: Number) -> SmallVec<[u8; 32]> {
        std::mem::take(&mut self.get(number).reply)
    }

    /// As it goes out.
    pub(super) fn bytes(&self, number: Number) -> &[u8] {
        let Command { start, end, .. } = self.commands[self.index(number)];
        &self.bytes[self.at(start)..self.at(end)]
    }

    /// Later ones of its slot wait for it, or do so no more.
    pub(super) fn set_astray(&mut self, number: Number, is_astray: bool) {
        let command = self.get(number);
        let was_astray = std::mem::replace(&mut command.is_astray, is_astray);
        self.astray = self.astray + usize::from(is_astray) - usize::from(was_astray);
    }

    /// Whether any is.
    pub(super) fn has_astray(&self) -> bool {
        self.astray > 0
    }

    /// Whether one of this slot is that came before.
    pub(super) fn waits_for_another(&self, number: Number, slot: u16) -> bool {
        let mut earlier = self.commands.iter().take(self.index(number));
        self.has_astray()
            && earlier.any(|other| other.is_astray && other.target == Target::Slot(slot))
    }

    /// Whether a later command about the same key may have run by now, or is to run before this one could.
    pub(super) fn is_overtaken(&self, number: Number) -> bool {
        let key = |command: &Command| {
            let words = Words::read(&self.bytes[self.at(command.start)..])?;
            words.keys().first().copied()
        };
        let index = self.index(number);
        let (own, slot) = (&self.commands[index], self.commands[index].target);
        let mut later = self.commands.iter().skip(index + 1).filter(|later| later.target == slot);
        later.any(|later| {
            matches!(later.place, Place::Answered | Place::Held(..) | Place::Sent(_))
                && key(later) == key(own)
        })
    }

    /// The first of a slot that has waited for earlier ones, and does not have to any more.
    pub(super) fn next_behind(&self, slot: u16) -> Option<Number> {
        let mut strays = self
            .numbers()
            .zip(&self.commands)
            .filter(|(_, command)| command.is_astray && command.target == Target::Slot(slot));
        let first = self.has_astray().then(|| strays.next())?;
        first.filter(|(_, command)| command.place == Place::Behind).map(|(number, _)| number)
    }

    /// It has its reply, which is added to the `answers` with those that have waited for it.
    pub(super) fn settle(&mut self, number: Number, reply: &[u8], answers: &mut BytesMut) {
        self.set_astray(number, false);
        let is_first = number.0 == self.over;
        let place = std::mem::replace(&mut self.get(number).place, Place::Answered);
        self.held -= usize::from(matches!(place, Place::Held(..)));
        if !is_first {
            self.get(number).reply = SmallVec::from_slice(reply);
            self.blocked += 1;
            return;
        }
        answers.extend_from_slice(reply);
        self.forget_first();
        while let Some(Command { place: Place::Answered, reply, .. }) = self.commands.front() {
            answers.extend_from_slice(reply);
            self.blocked -= 1;
            self.forget_first();
        }
    }

    /// Forwards a push after the replies that arrived before it.
    ///
    /// An invalidation that overtook the `PTTL` reply for its key would leave the waiter asleep.
    pub(super) fn forward_push(&mut self, push: &[u8], answers: &mut BytesMut) {
        // Bounds the memory that a server can fill with pushes while another server is slow.
        const DELAYED_BYTES_MAX: usize = 1 << 16;
        let is_answered = |command: &&mut Command| command.place == Place::Answered;
        let last = self.is_blocked().then(|| self.commands.iter_mut().rfind(is_answered)).flatten();
        match last.filter(|command| command.reply.len() < DELAYED_BYTES_MAX) {
            Some(command) => command.reply.extend_from_slice(push),
            None => answers.extend_from_slice(push),
        }
    }

    /// What one of several servers has said. Says whether that was the last of them, and what to make of it all: the first
    /// error, if there is one.
    pub(super) fn said_by_one(
        &mut self,
        number: Number,
        reply: &[u8],
    ) -> Option<SmallVec<[u8; 32]>> {
        let command = self.get(number);
        if !command.reply.starts_with(b"-") {
            command.reply = SmallVec::from_slice(reply);
        }
        match &mut command.place {
            Place::SentTo(left @ 2..) => {
                *left -= 1;
                None
            }
            _ => Some(std::mem::take(&mut command.reply)),
        }
    }

    /// There is nobody any more to give replies to.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn forget_first(&mut self) {
        let Some(Command { end, .. }) = self.commands.pop_front() else {
            return;
        };
        self.over += 1;
        let len = self.at(end);
        self.start = end;
        if len == self.bytes.len() {
            // Unlike `advance`, this leaves all of its room to what comes.
            self.bytes.clear();
        } else {
            self.bytes.advance(len);
        }
    }

    /// Where among the bytes that there are a place in the stream is.
    fn at(&self, place: u64) -> usize {
        usize::try_from(place - self.start).unwrap_or(usize::MAX)
    }

    fn index(&self, Number(number): Number) -> usize {
        usize::try_from(number - self.over).unwrap_or(usize::MAX)
    }

    fn next_number(&self) -> u64 {
        self.over + count(self.commands.len())
    }
}

fn count(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::wire::resp::encode::command;

    /// So many commands, of which each has a key of its own.
    fn written(commands: &mut Commands, keys: &[&str]) -> Vec<Number> {
        let mut bytes = BytesMut::new();
        keys.iter().for_each(|key| command(&mut bytes, &[b"GET", key.as_bytes()]));
        commands.add(&bytes);
        std::iter::from_fn(|| commands.next()).collect()
    }

    #[test]
    fn replies_come_in_the_order_of_the_commands() {
        let (commands, mut answers) = (&mut Commands::default(), BytesMut::new());
        let [a, b, c] = written(commands, &["a", "b", "c"])[..] else { panic!() };
        commands.settle(c, b"+c", &mut answers);
        assert!(answers.is_empty());
        commands.settle(a, b"+a", &mut answers);
        assert_eq!(&answers[..], b"+a");
        assert_eq!(commands.bytes(b), b"*2\r\n$3\r\nGET\r\n$1\r\nb\r\n");
        let [d] = written(commands, &["d"])[..] else { panic!() };
        commands.settle(b, b"+b", &mut answers);
        assert_eq!(commands.bytes(d), b"*2\r\n$3\r\nGET\r\n$1\r\nd\r\n");
        commands.settle(d, b"+d", &mut answers);
        assert_eq!(&answers[..], b"+a+b+c+d");
        assert!(commands.commands.is_empty() && commands.bytes.is_empty());
    }

    #[test]
    fn who_comes_later_waits_for_one_of_its_slot_that_is_astray() {
        let (commands, mut answers) = (&mut Commands::default(), BytesMut::new());
        let [a, b, again] = written(commands, &["a", "b", "a"])[..] else { panic!() };
        let Target::Slot(slot) = commands.get(a).target else { panic!() };
        assert!(!commands.waits_for_another(again, slot));
        commands.set_astray(a, true);
        commands.set_astray(a, true);
        assert!(commands.waits_for_another(again, slot));
        let Target::Slot(other) = commands.get(b).target else { panic!() };
        assert!(!commands.waits_for_another(b, other));
        commands.settle(a, b"+", &mut answers);
        assert!(!commands.has_astray() && !commands.waits_for_another(again, slot));
    }

    #[test]
    fn of_what_several_say_an_error_counts() {
        let commands = &mut Commands::default();
        let [number] = written(commands, &["a"])[..] else { panic!() };
        commands.get(number).place = Place::SentTo(3);
        assert_eq!(commands.said_by_one(number, b"+OK"), None);
        assert_eq!(commands.said_by_one(number, b"-ERR"), None);
        assert_eq!(commands.said_by_one(number, b"+OK").as_deref(), Some(&b"-ERR"[..]));
    }
}
