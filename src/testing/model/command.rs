//! The bytes of a client, read as the commands they are.

use std::ops::Deref;

use super::{call::Call, tracking::Track};
use crate::{
    redlock::wire::{contention_marker::WORD_SUFFIX, script::Script},
    types::token::Token,
};

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Command {
    Auth,
    /// `DELEX` or `DELIFEQ`: a release, for servers that have them.
    DeleteIf(Key),
    Confirm {
        claim: Key,
        counter: Vec<u8>,
        count: u64,
        by_source: bool,
    },
    Extend {
        claim: Key,
        ttl_ms: u64,
        by_source: bool,
    },
    Hello,
    Info,
    Introduce,
    Load,
    /// Whether the connection is ours alone.
    Redirection,
    /// `stay_ms` is how long the key is to stay, if it is not to be deleted.
    Release {
        claim: Key,
        stay_ms: Option<u64>,
        by_source: bool,
    },
    Remaining {
        key: Vec<u8>,
    },
    /// With the counter and what it is to stand at, if the lock has a fencing token.
    Repair {
        claim: Key,
        ttl_ms: u64,
        fence: Option<(Vec<u8>, u64)>,
        by_source: bool,
    },
    /// Whether scripts run.
    Probe,
    /// Whether the user may change a key that nobody has.
    ProbeWriting,
    Read {
        key: Vec<u8>,
        /// So much of it at the most.
        len: usize,
    },
    Select,
    Set {
        claim: Key,
        ttl_ms: u64,
    },
    SetFenced {
        claim: Key,
        counter: Vec<u8>,
        ttl_ms: u64,
        /// How many in a row it is counted for.
        holders: u64,
        by_source: bool,
    },
    /// About several locks, or one that several have.
    Together(Call),
    Track(Track),
    /// Somebody waits in vain for the lock with this key.
    LeaveWord {
        key: Vec<u8>,
    },
    /// Whether anybody does.
    TakeWord {
        key: Vec<u8>,
    },
}

/// A key and the token that is to be in it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Key {
    pub key: Vec<u8>,
    pub token: Vec<u8>,
}

impl Command {
    pub fn parse(words: &[&[u8]]) -> Self {
        let unknown = || panic!("an unknown command: {}", words.concat().escape_ascii());
        Self::known(words).unwrap_or_else(unknown)
    }

    /// None for what a lock does not take.
    pub fn known(words: &[&[u8]]) -> Option<Self> {
        Some(match *words {
            [b"AUTH", _] | [b"AUTH", _, _] => Self::Auth,
            [b"HELLO", b"3", ..] => Self::Hello,
            [b"SELECT", _] => Self::Select,
            [b"CLIENT", b"SETNAME", _] | [b"CLIENT", b"SETINFO", _, _] => Self::Introduce,
            [b"CLIENT", b"GETREDIR"] => Self::Redirection,
            [b"CLIENT", b"TRACKING" | b"CACHING", ..] => Self::Track(Track::known(words)?),
            [b"INFO", b"server" | b"memory" | b"replication"] => Self::Info,
            [b"SCRIPT", b"LOAD", _] => Self::Load,
            [b"SET", word, b"1", b"NX", b"PX", _] => Self::LeaveWord { key: beside(word) },
            [b"DEL", word] if word.ends_with(WORD_SUFFIX) => Self::TakeWord { key: beside(word) },
            [b"DELEX", key, b"IFEQ", value] | [b"DELIFEQ", key, value] => {
                Self::DeleteIf(Key::new(key, value))
            }
            [b"GET", key] => Self::Read { key: key.into(), len: usize::MAX },
            [b"GETRANGE", key, b"0", last] => Self::Read {
                key: key.into(),
                len: usize::try_from(number(last) + 1).expect("a few"),
            },
            [b"PEXPIRE", _, b"1"] | [b"DEL", _] => Self::ProbeWriting,
            // Permission probes, whose values the client ignores.
            [b"EXISTS" | b"HGET" | b"HMGET" | b"HSET" | b"TIME", ..] => Self::ProbeWriting,
            [b"PTTL", key] => Self::Remaining { key: key.into() },
            [b"SET", key, token, b"NX", b"PX", millis] => {
                Self::Set { claim: Key::new(key, token), ttl_ms: number(millis) }
            }
            // About no key, or about one where scripts have to be.
            [b"EVAL" | b"EVALSHA", _, b"0"] | [b"EVAL" | b"EVALSHA", _, b"1", _] => Self::Probe,
            [eval @ (b"EVAL" | b"EVALSHA"), body, ref rest @ ..] => {
                Self::of_script(known_script(body)?, eval == b"EVAL", rest)
            }
            _ => return None,
        })
    }

    fn of_script(script: Script, by_source: bool, words: &[&[u8]]) -> Self {
        let [count, rest @ ..] = words else { panic!("without keys") };
        let (keys, rest) = rest.split_at(number(count).try_into().expect("a few"));
        let is_fenced = match script {
            Script::Acquire | Script::Repair => rest.len() > 2,
            Script::Confirm | Script::ConfirmShared => true,
            Script::AcquireShared | Script::AcquireWriting => rest.len() > 3,
            _ => false,
        };
        let is_one_lock = match script {
            Script::Acquire | Script::Confirm => is_fenced && keys.len() == 2,
            Script::Extend | Script::Release => true,
            Script::Repair => keys.len() == 1 + usize::from(is_fenced),
            _ => false,
        };
        if is_one_lock {
            return Self::of_one(script, by_source, words);
        }
        let (keys, counters) = keys.split_at(if is_fenced { keys.len() / 2 } else { keys.len() });
        let owned = |keys: &[&[u8]]| keys.iter().map(|key| key.to_vec()).collect();
        let (token, rest) = (&rest[0][..Token::LEN], &rest[1..]);
        // Last stands the server's run.
        let numbers = &rest[..rest.len() - usize::from(is_fenced && script != Script::Repair)];
        Self::Together(Call {
            script,
            keys: owned(keys),
            counters: owned(counters),
            token: String::from_utf8_lossy(token).into(),
            rest: numbers.iter().map(|word| number(word)).collect(),
            by_source,
        })
    }

    fn of_one(script: Script, by_source: bool, words: &[&[u8]]) -> Self {
        let (counter, claim, rest) = match *words {
            [b"1", key, token, ref rest @ ..] => (None, Key::new(key, token), rest),
            [b"2", key, counter, token, ref rest @ ..] => {
                (Some(counter.to_vec()), Key::new(key, token), rest)
            }
            _ => panic!("one key or two"),
        };
        // Behind the numbers stands the server's run, which is always the same here.
        let numbers = match script {
            Script::Acquire | Script::Confirm => &rest[..rest.len() - 1],
            _ => rest,
        };
        let rest: Vec<_> = numbers.iter().map(|word| number(word)).collect();
        match (script, counter, &rest[..]) {
            (Script::Acquire, Some(counter), &[ttl_ms, _, ref holders @ ..]) => {
                let holders = holders.first().copied().unwrap_or(1);
                Self::SetFenced { claim, counter, ttl_ms, holders, by_source }
            }
            (Script::Confirm, Some(counter), &[count]) => {
                Self::Confirm { claim, counter, count, by_source }
            }
            (Script::Extend, None, &[ttl_ms]) => Self::Extend { claim, ttl_ms, by_source },
            (Script::Release, None, stay_ms @ ([] | [_])) => {
                Self::Release { claim, stay_ms: stay_ms.first().copied(), by_source }
            }
            (Script::Repair, None, &[ttl_ms]) => {
                Self::Repair { claim, ttl_ms, fence: None, by_source }
            }
            (Script::Repair, Some(counter), &[ttl_ms, count, _]) => {
                Self::Repair { claim, ttl_ms, fence: Some((counter, count)), by_source }
            }
            _ => panic!("{script:?} with {} numbers", rest.len()),
        }
    }

    /// Which lock it is about.
    pub fn claim(&self) -> Option<&Key> {
        match self {
            Self::Confirm { claim, .. }
            | Self::Extend { claim, .. }
            | Self::Release { claim, .. }
            | Self::Repair { claim, .. }
            | Self::Set { claim, .. }
            | Self::SetFenced { claim, .. } => Some(claim),
            _ => None,
        }
    }

    /// Which key it is about, if that is one that locks have.
    pub fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Read { key, .. } | Self::Remaining { key } => Some(key),
            Self::DeleteIf(claim) => Some(&claim.key),
            Self::Together(call) => call.keys.first().map(|key| &**key),
            _ => self.claim().map(|claim| &*claim.key),
        }
    }

    /// The fencing counter that it may raise.
    pub fn counter(&self) -> Option<&[u8]> {
        match self {
            Self::Confirm { counter, .. }
            | Self::Repair { fence: Some((counter, _)), .. }
            | Self::SetFenced { counter, .. } => Some(counter),
            _ => None,
        }
    }

    pub fn sets_the_key(&self) -> bool {
        matches!(self, Self::Repair { .. } | Self::Set { .. } | Self::SetFenced { .. })
    }
}

impl Key {
    /// A label may stand behind the token. The scripts pass over it.
    fn new(key: &[u8], value: &[u8]) -> Self {
        let token = value.split(|byte| *byte == b' ').next().unwrap_or_default();
        Self { key: key.into(), token: token.into() }
    }

    /// How much of the token a reply repeats.
    pub fn id(&self) -> &[u8] {
        &self.token[..ID_LEN]
    }
}

/// The words of one command.
#[derive(Clone, Copy, Debug)]
pub struct Words<'a> {
    words: [&'a [u8]; WORDS_MAX],
    count: usize,
}

impl<'a> Words<'a> {
    /// Takes one whole command off the front: an array of bulks.
    #[inline(always)] // Avoids copying the array out; the simulator calls this for every command.
    pub fn next(bytes: &mut &'a [u8]) -> Option<Self> {
        let mut rest = *bytes;
        let mut words = [&[][..]; WORDS_MAX];
        let count = length(&mut rest, b'*')?;
        for word in &mut words[..count] {
            let len = length(&mut rest, b'$')?;
            *word = rest.get(..len)?;
            assert!(
                b"\r\n".starts_with(&rest[len..rest.len().min(len + 2)]),
                "a bulk ends in CRLF"
            );
            rest = rest.get(len + 2..)?;
        }
        *bytes = rest;
        Some(Self { words, count })
    }

    pub fn to_vecs(self) -> Vec<Vec<u8>> {
        self.iter().map(|word| word.to_vec()).collect()
    }
}

impl<'a> Deref for Words<'a> {
    type Target = [&'a [u8]];

    fn deref(&self) -> &Self::Target {
        &self.words[..self.count]
    }
}

fn length(bytes: &mut &[u8], sign: u8) -> Option<usize> {
    assert_eq!(*bytes.first()?, sign, "only arrays of bulks are ever sent");
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let value = number(&bytes[1..end]);
    *bytes = &bytes[end + 2..];
    Some(usize::try_from(value).expect("a length"))
}

/// The key of the lock that a word is about.
pub fn beside(word: &[u8]) -> Vec<u8> {
    word.strip_suffix(WORD_SUFFIX).expect("a word").into()
}

/// By its source or its digest. `tests/fencing_model` holds what they do here against real servers.
pub fn script(body: &[u8]) -> Script {
    known_script(body).unwrap_or_else(|| panic!("an unknown script: {}", body.escape_ascii()))
}

fn known_script(body: &[u8]) -> Option<Script> {
    let is = |script: &Script| script.source().as_bytes() == body || script.digest() == body;
    Script::ALL.into_iter().find(is)
}

pub fn number(digits: &[u8]) -> u64 {
    assert!(!digits.is_empty() && digits.iter().all(u8::is_ascii_digit), "a number");
    digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'))
}

/// How much of a token a reply repeats.
pub const ID_LEN: usize = 8;

/// No command has more, but one about many locks.
const WORDS_MAX: usize = 48;
