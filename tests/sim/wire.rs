//! The bytes of a client, read as commands that are cheap to copy: keys and tokens are numbers.
//!
//! Beside what `src/testing/model` reads there are `SET`s that would overwrite, or stay for ever, for the oracle to
//! see.

use quorlock::internal::{failover::marker::MARK, lease::COUNTER_SUFFIX, script::Script};

use crate::model::{
    self,
    call::Call,
    command::{Words, beside, number, script},
    tracking::Track,
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    Auth,
    Hello,
    Info,
    Introduce,
    /// Whether the connection is ours alone.
    Redirection,
    Load(Script),
    Pttl {
        key: u8,
    },
    /// `EVALSHA` or, `by_source`, `EVAL`.
    Run {
        /// One of those for a lock that has one holder. Those of other kinds go by the name of what they do; a later round for a
        /// permit is an extension.
        script: Script,
        by_source: bool,
        key: u8,
        token: u128,
        /// 0 for a key that is to be deleted.
        ttl_ms: u64,
        /// What is to be confirmed, or to be put back with the lock; 0 if nothing is. Or how many holders in a row are counted.
        count: u64,
        /// Which process it is meant for, if it says so.
        process: Option<u32>,
    },
    Set {
        key: u8,
        token: u128,
        nx: bool,
        px: Option<u64>,
    },
    /// Which run is the node's master, and since when.
    Mark,
    /// Whether scripts run.
    Probe,
    /// What only some servers have.
    Unknown,
    Track(Track),
    /// Somebody waits for this key in vain.
    LeaveWord {
        key: u8,
    },
    /// Who has it.
    Get {
        key: u8,
    },
    /// Whether anybody does.
    TakeWord {
        key: u8,
    },
}

impl Command {
    /// Which token it is about.
    pub fn token(self) -> Option<u128> {
        match self {
            Self::Set { token, .. } | Self::Run { token, .. } => Some(token),
            _ => None,
        }
    }

    /// Whether it asks of a key, or changes it.
    pub fn is_about_a_key(self) -> bool {
        matches!(
            self,
            Self::Get { .. }
                | Self::LeaveWord { .. }
                | Self::Pttl { .. }
                | Self::Run { .. }
                | Self::Set { .. }
                | Self::TakeWord { .. }
        )
    }

    /// Whether it gives its token the key.
    pub fn sets(self) -> bool {
        match self {
            Self::Set { .. } => true,
            Self::Run { script, .. } => matches!(script, Script::Acquire | Script::Repair),
            _ => false,
        }
    }
}

/// The first whole command, and how many bytes it is.
pub fn parse(bytes: &[u8]) -> Option<(Command, usize)> {
    let mut rest = bytes;
    let words = Words::next(&mut rest)?;
    Some((read(&words), bytes.len() - rest.len()))
}

fn read(words: &[&[u8]]) -> Command {
    match *words {
        [b"SET", word, b"1", b"NX", b"PX", _] => Command::LeaveWord { key: key_of(&beside(word)) },
        [b"DEL", word] => Command::TakeWord { key: key_of(&beside(word)) },
        [b"DELEX" | b"DELIFEQ", ..] | [b"SET", _, _, b"IFEQ", ..] => Command::Unknown,
        [b"SET", key, token, ref options @ ..] => Command::Set {
            key: key_of(key),
            token: token_of(token),
            nx: options.contains(&b"NX".as_slice()),
            px: options.iter().position(|word| *word == b"PX").map(|at| number(options[at + 1])),
        },
        [b"EVAL" | b"EVALSHA", _, b"0"] => Command::Probe,
        [b"EVAL", script, b"1", _] if script == MARK.as_bytes() => Command::Mark,
        [eval @ (b"EVAL" | b"EVALSHA"), body, ref rest @ ..] => {
            let (script, by_source) = (script(body), eval == b"EVAL");
            let call = if is_plain(script, rest) { None } else { call(words) };
            call.map_or_else(|| run(script, by_source, rest), |call| together(&call, rest))
        }
        [b"GET", key] | [b"GETRANGE", key, ..] => Command::Get { key: key_of(key) },
        [b"PTTL", key] => Command::Pttl { key: key_of(key) },
        [b"CLIENT", b"CACHING" | b"TRACKING", ..] => Command::Track(Track::known(words).unwrap()),
        [b"CLIENT", b"GETREDIR"] => Command::Redirection,
        [b"CLIENT", ..] => Command::Introduce,
        [b"HELLO", ..] => Command::Hello,
        [b"AUTH", ..] => Command::Auth,
        [b"INFO", ..] => Command::Info,
        [b"SCRIPT", b"LOAD", source] => Command::Load(script(source)),
        _ => panic!("an unknown command: {words:?}"),
    }
}

/// Whether it is about one lock that has one holder.
fn is_plain(script: Script, words: &[&[u8]]) -> bool {
    let is_counted = |key: &&[u8]| key.ends_with(COUNTER_SUFFIX);
    match script {
        Script::Acquire | Script::Confirm => words[0] == b"2" && is_counted(&words[2]),
        Script::Extend | Script::Release => true,
        Script::Repair => words[0] == b"1" || words[0] == b"2" && is_counted(&words[2]),
        _ => false,
    }
}

fn call(words: &[&[u8]]) -> Option<Call> {
    match model::command::Command::parse(words) {
        model::command::Command::Together(call) => Some(call),
        _ => None,
    }
}

fn together(call: &Call, words: &[&[u8]]) -> Command {
    let script = match call.script {
        Script::Acquire | Script::AcquireShared | Script::AcquireWriting | Script::Permit => {
            Script::Acquire
        }
        Script::Confirm | Script::ConfirmShared => Script::Confirm,
        Script::Extend | Script::ExtendAll | Script::ExtendListed | Script::ExtendPermit => {
            Script::Extend
        }
        Script::Release | Script::ReleaseAll | Script::ReleaseAny | Script::ReleaseListed => {
            Script::Release
        }
        Script::Repair | Script::RepairListed => Script::Repair,
    };
    let names_the_run =
        matches!(script, Script::Acquire | Script::Confirm) && !call.counters.is_empty();
    Command::Run {
        script,
        by_source: call.by_source,
        key: key_of(&call.keys[0]),
        token: token_of(call.token.as_bytes()),
        ttl_ms: call.rest.first().copied().unwrap_or_default(),
        count: if call.script == Script::Acquire { call.holders() } else { 0 },
        process: words.last().filter(|_| names_the_run).and_then(|run| process_of(run)),
    }
}

fn run(script: Script, by_source: bool, words: &[&[u8]]) -> Command {
    let (key, token, rest) = match *words {
        [b"1", key, token, ref rest @ ..] => (key, token, rest),
        [b"2", key, counter, token, ref rest @ ..] => {
            assert_eq!(counter.strip_prefix(key), Some(COUNTER_SUFFIX));
            (key, token, rest)
        }
        _ => panic!("one key or two: {words:?}"),
    };
    let counts = words[0] == b"2";
    let counted = match script {
        Script::Acquire | Script::Confirm => true,
        Script::Extend | Script::Release => false,
        Script::Repair => rest.len() > 1,
        _ => panic!("{script:?} of a lock that one holder has"),
    };
    assert_eq!(counts, counted);
    let (ttl_ms, count, run) = match (script, rest) {
        (Script::Acquire, [ttl, _, run]) => (number(ttl), 1, *run),
        (Script::Acquire, [ttl, _, holders, run]) => (number(ttl), number(holders), *run),
        (Script::Confirm, [count, run]) => (0, number(count), *run),
        (Script::Extend | Script::Release | Script::Repair, [ttl]) => (number(ttl), 0, &b""[..]),
        (Script::Release, []) => (0, 0, &b""[..]),
        (Script::Repair, [ttl, count, _]) => (number(ttl), number(count), &b""[..]),
        _ => panic!("{script:?} with {rest:?}"),
    };
    let (key, token, process) = (key_of(key), token_of(token), process_of(run));
    Command::Run { script, by_source, key, token, ttl_ms, count, process }
}

/// Runs are called by their node and its process.
fn process_of(run: &[u8]) -> Option<u32> {
    let digits = run.rsplit(|byte| *byte == b'-').next().filter(|digits| !digits.is_empty());
    digits.map(|digits| u32::try_from(number(digits)).expect("a process"))
}

/// Keys are a prefix and one letter.
fn key_of(key: &[u8]) -> u8 {
    assert_eq!(key.len(), PREFIX.len() + 1);
    key[PREFIX.len()] - b'a'
}

/// Half of the token's digits are enough to tell it from all others.
pub fn token_of(digits: &[u8]) -> u128 {
    assert_eq!(digits.len(), 40);
    u128::from_le_bytes(digits[..16].try_into().unwrap())
}

pub const PREFIX: &[u8] = b"k:";
