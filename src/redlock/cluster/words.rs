//! A command of the session's, taken apart: which keys it is about, and so to whom it goes.
//!
//! We have written it ourselves: an array of bulks, and all of it there, or more to come.

use smallvec::SmallVec;

use crate::redlock::{util::hash_slot::slot_of, wire::script::Script};

#[derive(Debug)]
pub(super) struct Words<'a> {
    words: SmallVec<[&'a [u8]; 12]>,
    /// How long the command is on the wire.
    pub(super) len: usize,
}

/// To whom a command goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Target {
    /// To every server alike: it is about the connection.
    All,
    /// To nobody, as its keys are in several slots.
    Apart,
    /// To every server, without waiting for a reply: it loads a script.
    Cache,
    /// To whoever gets the next one, which it is about.
    Next,
    /// To the master that has this slot.
    Slot(u16),
}

/// What a successful reply to a command means for a lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Effect {
    /// The caller has a new lock, which is wrong if the server has lost another holder's.
    Takes,
    /// The caller still has its lock.
    Keeps,
    /// No holder relies on the reply: a release or a read.
    None,
}

impl<'a> Words<'a> {
    /// Reads the first command, if all of it is there.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let (count, mut rest) = header(bytes)?;
        let mut words = SmallVec::new();
        for _ in 0..count {
            let (len, behind) = header(rest)?;
            words.push(behind.get(..len)?);
            rest = behind.get(len + LINE_END..)?;
        }
        Some(Self { words, len: bytes.len() - rest.len() })
    }

    /// Scripts say how many there are. All else that has any begins with one.
    pub(super) fn keys(&self) -> &[&'a [u8]] {
        match self.words[..] {
            [b"EVAL" | b"EVALSHA", _, count, ref rest @ ..] => {
                &rest[..digits(count).unwrap_or(0).min(rest.len())]
            }
            [b"AUTH" | b"CLIENT" | b"INFO" | b"SCRIPT", ..] => &[],
            [b"DEL", ref keys @ ..] => keys,
            [_, ref rest @ ..] => &rest[..rest.len().min(1)],
            [] => &[],
        }
    }

    pub(super) fn target(&self) -> Target {
        let mut slots = self.keys().iter().map(|key| slot_of(key));
        match slots.next() {
            None if self.words.get(1) == Some(&&b"CACHING"[..]) => Target::Next,
            None if self.words.first() == Some(&&b"SCRIPT"[..]) => Target::Cache,
            None => Target::All,
            Some(first) if slots.all(|slot| slot == first) => Target::Slot(first),
            Some(_) => Target::Apart,
        }
    }

    /// Returns `true` if the command changes a setting of the connection.
    pub(super) fn is_setting(&self) -> bool {
        matches!(self.words[..], [b"AUTH" | b"CLIENT", ..])
    }

    /// Returns `true` if the command acquires or repairs a fenced or multi-resource lock.
    pub(super) fn creates_several_keys(&self) -> bool {
        self.keys().len() > 1 && self.effect() == Effect::Takes
    }

    /// Classifies the command. Only those listed as harmless skip the failover checks.
    pub(super) fn effect(&self) -> Effect {
        match self.words[..] {
            [b"EVAL" | b"EVALSHA", script, ..] => match Script::named(script) {
                Some(
                    Script::Release
                    | Script::ReleaseAll
                    | Script::ReleaseAny
                    | Script::ReleaseListed,
                ) => Effect::None,
                Some(script) if !script.takes_locks() => Effect::Keeps,
                _ => Effect::Takes,
            },
            [b"DEL" | b"DELEX" | b"DELIFEQ", ..]
            | [b"EXISTS" | b"GET" | b"GETRANGE" | b"HGET" | b"HMGET" | b"MGET" | b"PTTL", ..] => {
                Effect::None
            }
            _ => Effect::Takes,
        }
    }
}

/// Returns `true` if the reply is an error or a refusal, which cannot create a second holder.
pub(super) fn is_refusal(reply: &[u8]) -> bool {
    match reply {
        [b'-' | b'_', ..] | [b':' | b'$', b'-', ..] => true,
        _ => said(reply).is_some_and(|it| it.starts_with(b"taken ") || it.starts_with(b"gone ")),
    }
}

/// What a number or a text says.
fn said(reply: &[u8]) -> Option<&[u8]> {
    let (kind, rest) = reply.split_first()?;
    let mut lines = rest.split(|byte| *byte == b'\r');
    let first = lines.next()?;
    if *kind == b'$' { lines.next()?.strip_prefix(b"\n") } else { Some(first) }
}

/// The number behind a type byte, and what comes behind its line.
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
    fn a_command_goes_where_its_keys_are() {
        let foo = Target::Slot(12182);
        for (text, target) in [
            ("SET foo token NX PX 1000", foo),
            ("GET foo", foo),
            ("PTTL foo", foo),
            ("PEXPIRE foo 1", foo),
            ("DEL foo", foo),
            ("DEL foo {foo}:a", foo),
            ("DEL foo bar", Target::Apart),
            ("EVALSHA digest 1 foo bar", foo),
            ("EVAL source 2 foo {foo}:c bar", foo),
            ("EVAL source 3 foo {foo}:c bar", Target::Apart),
            ("EVAL source 0 foo", Target::All),
            ("SCRIPT LOAD source", Target::Cache),
            ("AUTH user password", Target::All),
            ("CLIENT TRACKING ON NOLOOP", Target::All),
            ("CLIENT CACHING YES", Target::Next),
        ] {
            let bytes = written(text);
            let words = Words::read(&bytes).unwrap();
            assert_eq!((words.target(), words.len), (target, bytes.len()), "{text}");
        }
    }

    #[test]
    fn what_is_not_all_there_is_no_command_yet() {
        let bytes = written("GET a\r\n$1");
        for len in 0..bytes.len() {
            assert!(Words::read(&bytes[..len]).is_none(), "{len}");
        }
        let two = [&bytes[..], &written("DEL b")].concat();
        assert_eq!(Words::read(&two).map(|words| words.len), Some(bytes.len()));
    }

    #[test]
    fn only_releases_and_reads_skip_the_failover_checks() {
        let call = |script: Script| format!("EVALSHA {} 1 foo", script.digest().escape_ascii());
        for (text, expected) in [
            ("SET foo token NX PX 1000", Effect::Takes),
            (&call(Script::Acquire), Effect::Takes),
            ("EVALSHA unknown 1 foo", Effect::Takes),
            ("UNKNOWN foo", Effect::Takes),
            (&call(Script::Extend), Effect::Keeps),
            (&call(Script::Confirm), Effect::Keeps),
            (&call(Script::Release), Effect::None),
            ("DELIFEQ foo token", Effect::None),
            ("PTTL foo", Effect::None),
        ] {
            assert_eq!(Words::read(&written(text)).unwrap().effect(), expected, "{text}");
        }
        let mut source = Vec::new();
        command(&mut source, &[b"EVAL", Script::Release.source().as_bytes(), b"1", b"foo"]);
        assert_eq!(Words::read(&source).unwrap().effect(), Effect::None);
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
