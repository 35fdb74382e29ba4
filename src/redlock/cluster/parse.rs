//! Parses a session's commands to find their keys, their destination and their effect on locks.
//!
//! The input comes from this crate's own encoder, so it is always an array of bulk strings,
//! although it may be incomplete.

use smallvec::SmallVec;

use crate::redlock::{
    kind::script::Script,
    util::hash_slot::slot_of,
    wire::{flush_marker, hold_record, queue::Ticket},
};

/// One command, split into its name and arguments.
#[derive(Debug)]
pub(super) struct ParsedCommand<'a> {
    args: SmallVec<&'a [u8], 12>,
    /// The length of the encoded command in bytes.
    pub(super) len: usize,
}

/// The destination of a command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Target {
    /// Every connected server, because the command has no key. Most such commands configure the
    /// connection.
    All,
    /// No server, because the command's keys are in different slots.
    CrossSlot,
    /// Every connected server, without waiting for replies, because the command loads a script.
    ScriptCache,
    /// The same server as the next command, because this is a `CLIENT CACHING` that applies to that
    /// command.
    WithNext,
    /// The master that owns this slot.
    Slot(u16),
}

/// The effect that a command has on a lock if it succeeds.
///
/// A cluster server may have been replaced as master, or may have lost locks in a failover. The
/// effect determines which of these must be ruled out before the server's reply counts as a vote.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Effect {
    /// The command acquires or adopts a lock, or is not known to be harmless. Its success cannot be
    /// trusted if the server may have lost another holder's lock.
    Acquires,
    /// The command writes a holder's lock where it is absent. Its success is trusted no more than an
    /// acquire's, but a quarantined server gets it too, so that the key keeps others out.
    Repairs,
    /// The command keeps a lock that the client already holds, as an extension does.
    Keeps,
    /// The command deletes or reads keys, or writes a record. No lock holder relies on the reply, so
    /// it is not checked.
    None,
}

impl Effect {
    /// Returns `true` if the command can create a lock's key.
    pub(super) fn creates_lock(self) -> bool {
        matches!(self, Self::Acquires | Self::Repairs)
    }
}

impl<'a> ParsedCommand<'a> {
    /// Parses the first command in `bytes`, or returns `None` if it is incomplete.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let (count, mut rest) = header(bytes)?;
        let mut args = SmallVec::new();
        for _ in 0..count {
            let (len, after) = header(rest)?;
            args.push(after.get(..len)?);
            rest = after.get(len + LINE_END..)?;
        }
        Some(Self { args, len: bytes.len() - rest.len() })
    }

    /// Returns the command's keys. A script call declares their number, `DEL` takes only keys, and
    /// any other command with a key has it as its first argument.
    pub(super) fn keys(&self) -> &[&'a [u8]] {
        match self.args[..] {
            [b"EVAL" | b"EVALSHA", _, count, ref rest @ ..] => {
                &rest[..digits(count).unwrap_or(0).min(rest.len())]
            }
            [b"AUTH" | b"CLIENT" | b"INFO" | b"SCRIPT", ..] => &[],
            [b"DEL", ref keys @ ..] => keys,
            [_, ref rest @ ..] => &rest[..rest.len().min(1)],
            [] => &[],
        }
    }

    /// Returns the arguments of a script call that follow its keys.
    fn script_args(&self) -> &[&'a [u8]] {
        self.args.get(3 + self.keys().len()..).unwrap_or_default()
    }

    /// Returns the ID of the locker, if the command adds or refreshes its entry in a wait queue.
    pub(super) fn joiner(&self) -> Option<u64> {
        let [b"join" | b"rejoin" | b"claim", ticket, _, _, b"pull", ..] = self.script_args() else {
            return None;
        };
        Some(Ticket::parse(std::str::from_utf8(ticket).ok()?)?.locker)
    }

    /// Returns `true` if the command serves a wait queue, and concerns no entry of this client.
    pub(super) fn only_serves_queue(&self) -> bool {
        matches!(self.script_args(), [b"leave", ticket, ..] if ticket.iter().all(|it| *it == b'0'))
    }

    /// Returns the words of a command that has a [`joiner`](Self::joiner), with another `wake`.
    pub(super) fn with_wake(mut self, wake: &'a [u8]) -> SmallVec<&'a [u8], 12> {
        let index = self.args.len() - self.script_args().len() + WAKE_ARG;
        self.args[index] = wake;
        self.args
    }

    /// Returns the destination that follows from the command's keys.
    pub(super) fn target(&self) -> Target {
        let mut slots = self.keys().iter().map(|key| slot_of(key));
        match slots.next() {
            None if self.args.get(1) == Some(&&b"CACHING"[..]) => Target::WithNext,
            None if self.args.first() == Some(&&b"SCRIPT"[..]) => Target::ScriptCache,
            None => Target::All,
            Some(first) if slots.all(|slot| slot == first) => Target::Slot(first),
            Some(_) => Target::CrossSlot,
        }
    }

    pub(super) fn is_for_flush_marker(&self) -> bool {
        self.keys().first().is_some_and(|key| key.ends_with(flush_marker::NAME))
    }

    /// Returns `true` if the command changes a setting of the connection.
    pub(super) fn is_setting(&self) -> bool {
        matches!(self.args[..], [b"AUTH" | b"CLIENT", ..])
    }

    /// Returns `true` if the command can create a lock and has several keys, as the acquire of a
    /// fenced or multi-resource lock does.
    pub(super) fn creates_several_keys(&self) -> bool {
        self.keys().len() > 1 && self.effect().creates_lock()
    }

    /// Returns the command's effect on a lock if it succeeds.
    ///
    /// An unknown command counts as an acquire, so its reply is distrusted after a failover. Only
    /// commands that are known to be harmless skip that check.
    pub(super) fn effect(&self) -> Effect {
        match self.args[..] {
            _ if self.is_for_flush_marker() => Effect::None,
            [b"EVAL" | b"EVALSHA", script, ..] => match Script::named(script) {
                // Only the reply to an offer can be a grant to the caller.
                Some(Script::Queue) if self.script_args().len() > TERMS_ARG => Effect::Acquires,
                Some(
                    Script::Queue
                    | Script::Align
                    | Script::Release
                    | Script::ReleaseAll
                    | Script::ReleaseAny
                    | Script::ReleaseListed,
                ) => Effect::None,
                Some(Script::Repair | Script::RepairListed) => Effect::Repairs,
                Some(script) if !script.takes_locks() => Effect::Keeps,
                _ => Effect::Acquires,
            },
            [b"SET", _, hold_record::VALUE, ..]
            | [b"DEL" | b"DELEX" | b"DELIFEQ", ..]
            | [b"EXISTS" | b"GET" | b"GETRANGE" | b"HGET" | b"HMGET" | b"MGET" | b"PTTL", ..] => {
                Effect::None
            }
            _ => Effect::Acquires,
        }
    }
}

/// Returns `true` if the encoded reply is an error, or reports that the lock is taken, gone or only
/// stamped. Such a reply cannot give a lock a second holder.
pub(super) fn is_refusal(reply: &[u8]) -> bool {
    match reply {
        [b'-' | b'_', ..] | [b':' | b'$', b'-', ..] => true,
        _ => payload(reply).is_some_and(|it| {
            it.starts_with(b"taken ") || it.starts_with(b"gone ") || it.starts_with(b"stamped ")
        }),
    }
}

/// Returns the content of an encoded integer or string reply.
fn payload(reply: &[u8]) -> Option<&[u8]> {
    let (kind, rest) = reply.split_first()?;
    let mut lines = rest.split(|byte| *byte == b'\r');
    let first = lines.next()?;
    if *kind == b'$' { lines.next()?.strip_prefix(b"\n") } else { Some(first) }
}

/// Parses a RESP length line. Returns the length and the bytes after the line.
fn header(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let len = bytes.iter().position(|byte| *byte == b'\r')?;
    Some((digits(bytes.get(1..len)?)?, bytes.get(len + LINE_END..)?))
}

fn digits(text: &[u8]) -> Option<usize> {
    text.iter().try_fold(0_usize, |number, digit| {
        let digit = digit.checked_sub(b'0').filter(|digit| *digit < 10)?;
        number.checked_mul(10)?.checked_add(digit.into())
    })
}

const LINE_END: usize = 2;

/// The indices of two arguments of `lua/queue.lua`.
const WAKE_ARG: usize = 4;
const TERMS_ARG: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::wire::resp::encode::command;

    fn written(text: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        command(&mut bytes, &text.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        bytes
    }

    #[test]
    fn target_follows_from_the_keys() {
        let foo = Target::Slot(12182);
        for (text, target) in [
            ("SET foo token NX PX 1000", foo),
            ("GET foo", foo),
            ("PTTL foo", foo),
            ("PEXPIRE foo 1", foo),
            ("DEL foo", foo),
            ("DEL foo {foo}:a", foo),
            ("DEL foo bar", Target::CrossSlot),
            ("EVALSHA digest 1 foo bar", foo),
            ("EVAL source 2 foo {foo}:c bar", foo),
            ("EVAL source 3 foo {foo}:c bar", Target::CrossSlot),
            ("EVAL source 0 foo", Target::All),
            ("SCRIPT LOAD source", Target::ScriptCache),
            ("AUTH user password", Target::All),
            ("CLIENT TRACKING ON NOLOOP", Target::All),
            ("CLIENT CACHING YES", Target::WithNext),
        ] {
            let bytes = written(text);
            let args = ParsedCommand::read(&bytes).unwrap();
            assert_eq!((args.target(), args.len), (target, bytes.len()), "{text}");
        }
    }

    #[test]
    fn incomplete_command_is_not_parsed() {
        let bytes = written("GET a\r\n$1");
        for len in 0..bytes.len() {
            assert!(ParsedCommand::read(&bytes[..len]).is_none(), "{len}");
        }
        let two = [&bytes[..], &written("DEL b")].concat();
        assert_eq!(ParsedCommand::read(&two).map(|args| args.len), Some(bytes.len()));
    }

    #[test]
    fn only_releases_reads_and_records_skip_the_failover_checks() {
        let call = |script: Script| format!("EVALSHA {} 1 foo", script.digest().escape_ascii());
        for (text, expected) in [
            ("SET foo token NX PX 1000", Effect::Acquires),
            (&call(Script::Acquire), Effect::Acquires),
            ("EVALSHA unknown 1 foo", Effect::Acquires),
            ("UNKNOWN foo", Effect::Acquires),
            (&call(Script::Repair), Effect::Repairs),
            (&call(Script::RepairListed), Effect::Repairs),
            (&call(Script::Extend), Effect::Keeps),
            (&call(Script::Confirm), Effect::Keeps),
            (&call(Script::Release), Effect::None),
            ("DELIFEQ foo token", Effect::None),
            ("PTTL foo", Effect::None),
            ("SET foo 1 NX PX 1000", Effect::None),
        ] {
            assert_eq!(ParsedCommand::read(&written(text)).unwrap().effect(), expected, "{text}");
        }
        let mut source = Vec::new();
        command(&mut source, &[b"EVAL", Script::Release.source().as_bytes(), b"1", b"foo"]);
        assert_eq!(ParsedCommand::read(&source).unwrap().effect(), Effect::None);
    }

    #[test]
    fn unknown_replies_are_not_refusals() {
        for reply in ["_", "$-1", ":-2", "-ERR 2", "$6\r\ngone a", "$7\r\ntaken a"] {
            assert!(is_refusal(format!("{reply}\r\n").as_bytes()), "{reply}");
        }
        for reply in ["+OK", ":2", ":4", "$9\r\ncount 7 a", "$8\r\nin 1 a 1", "$3\r\nnew"] {
            assert!(!is_refusal(format!("{reply}\r\n").as_bytes()), "{reply}");
        }
    }
}
