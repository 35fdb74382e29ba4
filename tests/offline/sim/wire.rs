//! Parses a client's bytes into `Copy` commands, in which keys and tokens are numbers.
//!
//! Unlike `src/testing/model`, this also accepts a `SET` without `NX` or `PX`, so that the oracle
//! can detect mutants that send one.

use quorlock::internal::{
    failover::marker::MARKER_SCRIPT,
    lease::COUNTER_SUFFIX,
    queue::{CHANNEL_PREFIX, Ticket},
    resp::encode,
    script::Script,
};

use crate::sim::model::{
    self,
    call::Call,
    command::{RawCommand, number, script},
    queue::{Operation, Waiter},
    tracking::Track,
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    Auth,
    Hello,
    Info,
    Introduce,
    /// `CLIENT GETREDIR`, which checks that no proxy shares the connection.
    Redirection,
    Load(Script),
    Time,
    /// A test of a permission on [`PROBE_KEY`], with its reply.
    Permission(&'static str),
    /// The script that raises lagging fencing counters.
    Align {
        token: u128,
    },
    /// The `GETRANGE` of an attempt in a tie.
    Occupants {
        key: u8,
    },
    /// The `GETRANGE` by which such an attempt reads a wait queue.
    Waiters {
        key: u8,
    },
    /// The `SET` and the `MGET` of a holder that watches its lock.
    CreateQueue {
        key: u8,
        ttl_ms: u64,
    },
    Watch {
        key: u8,
    },
    Pttl {
        key: u8,
    },
    /// `EVALSHA`, or `EVAL` if `by_source` is set.
    Run {
        /// The exclusive-lock script with the same role as the one that was sent. The second round
        /// for a permit counts as `Extend`.
        script: Script,
        by_source: bool,
        key: u8,
        token: u128,
        /// The TTL argument, or 0 if there is none, as in a release that deletes the key.
        ttl_ms: u64,
        /// The fencing token to confirm or repair, or 0. For an acquire, the number of tokens to
        /// reserve.
        count: u64,
        /// The start that an acquire proposes for a new counter, or 0.
        start: u64,
        /// The server process that the command's run ID names, if it has one.
        process: Option<u32>,
        /// Whether this is a release by the batch script, which also serves the wait queue.
        serves: bool,
    },
    Set {
        key: u8,
        token: u128,
        nx: bool,
        px: Option<u64>,
    },
    /// The failover marker script, which returns the current master's run and its age.
    Mark,
    /// The probe for scripting support.
    Probe,
    /// An optional command that the simulated servers do not support.
    Unknown,
    Track(Track),
    /// The wait queue script.
    Queue {
        key: u8,
        ticket: Ticket,
        step: Step,
        process: Option<u32>,
    },
    /// Subscribes to the channel of the locker with this ID.
    Subscribe(u64),
}

/// The operation of a call of the wait queue script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// A `join` without an offer.
    Join,
    Offer {
        token: u128,
        is_new: bool,
    },
    Claim,
    Leave,
}

impl Command {
    /// Returns the lock token that the command carries, if any.
    pub fn token(self) -> Option<u128> {
        match self {
            Self::Queue { step: Step::Offer { token, .. }, .. }
            | Self::Align { token }
            | Self::Run { token, .. }
            | Self::Set { token, .. } => Some(token),
            _ => None,
        }
    }

    /// Returns `true` if the command reads or changes a lock's key.
    pub fn is_about_a_key(self) -> bool {
        matches!(
            self,
            Self::Occupants { .. }
                | Self::Waiters { .. }
                | Self::Pttl { .. }
                | Self::Queue { .. }
                | Self::Run { .. }
                | Self::Set { .. }
        )
    }

    /// Returns `true` if the command is a call of the queue script that can add or remove an entry.
    pub fn has_ticket(self) -> bool {
        matches!(self, Self::Queue { ticket, .. } if ticket != Ticket::NONE)
    }

    /// Returns `true` if the command can create the lock's key.
    pub fn sets(self) -> bool {
        match self {
            Self::Set { .. } => true,
            Self::Run { script, .. } => matches!(script, Script::Acquire | Script::Repair),
            _ => false,
        }
    }
}

/// Returns the length of the first command, or `None` if it is incomplete. If it is a batch, also
/// returns the encoded commands that it replaces.
pub fn split(bytes: &[u8]) -> Option<(usize, Vec<Vec<u8>>)> {
    let mut rest = bytes;
    let mut members = Vec::new();
    if let [b"EVALSHA", digest, count, ref args @ .., run] = *RawCommand::next(&mut rest)? {
        let is_batch = digest == Script::Batch.digest() && count != b"1";
        let count = if is_batch { number(count) as usize } else { 0 };
        for index in 0..count {
            let (script, last) = match args.get(2 * count + index) {
                Some(ttl) => (Script::Extend, *ttl),
                None => (Script::Batch, run),
            };
            let (key, token, mut member) = (args[index], args[count + index], Vec::new());
            encode::command(&mut member, &[b"EVALSHA", script.digest(), b"1", key, token, last]);
            members.push(member);
        }
    }
    Some((bytes.len() - rest.len(), members))
}

/// Parses one complete command that is not a batch.
pub fn parse(mut bytes: &[u8]) -> Command {
    read(&RawCommand::next(&mut bytes).unwrap())
}

fn read(words: &[&[u8]]) -> Command {
    match *words {
        [b"DELEX" | b"DELIFEQ", ..] | [b"SET", _, _, b"IFEQ", ..] => Command::Unknown,
        [b"TIME"] => Command::Time,
        [name, PROBE_KEY, ..] => Command::Permission(match name {
            b"GET" | b"HGET" => "$-1\r\n",
            b"HMGET" => "*1\r\n$-1\r\n",
            b"HINCRBY" | b"HSET" => "-ERR invalid arguments\r\n",
            _ => ":0\r\n",
        }),
        [b"EVAL", _, _, key, ..] if key.starts_with(PROBE_KEY) => Command::Probe,
        [b"SET", queue, b"queue:1 0 - -", b"NX", b"PX", millis] => {
            Command::CreateQueue { key: key_of(&queue[..=PREFIX.len()]), ttl_ms: number(millis) }
        }
        [b"MGET", key, _] => Command::Watch { key: key_of(key) },
        [b"SET", key, token, ref options @ ..] => Command::Set {
            key: key_of(key),
            token: token_of(token),
            nx: options.contains(&b"NX".as_slice()),
            px: options.iter().position(|word| *word == b"PX").map(|at| number(options[at + 1])),
        },
        [b"EVAL" | b"EVALSHA", _, b"0"] => Command::Probe,
        [b"EVAL", script, b"1", ..] if script == MARKER_SCRIPT.as_bytes() => Command::Mark,
        [eval @ (b"EVAL" | b"EVALSHA"), body, ref rest @ ..] => {
            let (script, by_source) = (script(body), eval == b"EVAL");
            if script == Script::Queue {
                return queue(words);
            }
            let call = if is_plain(script, rest) { None } else { call(words) };
            call.map_or_else(|| run(script, by_source, rest), |call| together(&call, rest))
        }
        [b"SUBSCRIBE", channel] => Command::Subscribe(number(&channel[CHANNEL_PREFIX.len()..])),
        [b"GETRANGE", key, ..] => match key.strip_suffix(b":wait-queue") {
            Some(key) => Command::Waiters { key: key_of(key) },
            None => Command::Occupants { key: key_of(key) },
        },
        [b"PTTL", key] => Command::Pttl { key: key_of(key) },
        [b"CLIENT", b"CACHING" | b"TRACKING", ..] => {
            Command::Track(Track::try_parse(words).unwrap())
        }
        [b"CLIENT", b"GETREDIR"] => Command::Redirection,
        [b"CLIENT", ..] => Command::Introduce,
        [b"HELLO", ..] => Command::Hello,
        [b"AUTH", ..] => Command::Auth,
        [b"INFO", ..] => Command::Info,
        [b"SCRIPT", b"LOAD", source] => Command::Load(script(source)),
        _ => panic!("an unknown command: {words:?}"),
    }
}

/// Returns `true` if the script call is for an exclusive lock on one resource.
fn is_plain(script: Script, words: &[&[u8]]) -> bool {
    let is_counted = |key: &&[u8]| key.ends_with(COUNTER_SUFFIX);
    match script {
        Script::Acquire | Script::Confirm => words[0] == b"2" && is_counted(&words[2]),
        Script::Batch | Script::Extend | Script::Release => true,
        Script::Repair => words[0] == b"1" || words[0] == b"2" && is_counted(&words[2]),
        _ => false,
    }
}

fn queue(words: &[&[u8]]) -> Command {
    let model::command::Command::Queue(call) = model::command::Command::parse(words) else {
        panic!("not a call of the queue script: {words:?}")
    };
    let step = match call.operation {
        Operation::Join(Waiter { offer: Some(offer), is_new, .. }) => {
            Step::Offer { token: token_of(offer.token.as_bytes()), is_new }
        }
        Operation::Join(_) => Step::Join,
        Operation::Claim(_) => Step::Claim,
        Operation::Leave | Operation::Time => Step::Leave,
    };
    // The run ID follows the keys, the operation and the ticket.
    let process = process_of(words[5 + number(words[2]) as usize]);
    Command::Queue { key: key_of(&call.key), ticket: call.ticket, step, process }
}

fn call(words: &[&[u8]]) -> Option<Call> {
    match model::command::Command::parse(words) {
        model::command::Command::ScriptCall(call) => Some(call),
        _ => None,
    }
}

fn together(call: &Call, words: &[&[u8]]) -> Command {
    let script = match call.script {
        Script::Acquire | Script::AcquireShared | Script::Permit => Script::Acquire,
        Script::Confirm | Script::ConfirmShared => Script::Confirm,
        Script::Extend | Script::ExtendAll | Script::ExtendListed | Script::ExtendPermit => {
            Script::Extend
        }
        Script::Release | Script::ReleaseAll | Script::ReleaseAny | Script::ReleaseListed => {
            Script::Release
        }
        Script::Repair | Script::RepairListed => Script::Repair,
        Script::Align => return Command::Align { token: token_of(call.token.as_bytes()) },
        Script::Batch | Script::Queue => {
            unreachable!("this script is not parsed as a `Call`")
        }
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
        start: match (call.script, &call.rest[..]) {
            (Script::Acquire, [_, _, _, start, _])
            | (Script::AcquireShared, [_, _, _, _, start]) => *start,
            _ => 0,
        },
        process: words.last().filter(|_| names_the_run).and_then(|run| process_of(run)),
        serves: false,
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
        Script::Batch | Script::Extend | Script::Release => false,
        Script::Repair => rest.len() > 1,
        _ => panic!("{script:?} of a lock that one holder has"),
    };
    assert_eq!(counts, counted);
    let (ttl_ms, count, run) = match (script, rest) {
        (Script::Acquire, [ttl, _, holders, _, _, run]) => (number(ttl), number(holders), *run),
        (Script::Confirm, [count, _, run]) => (0, number(count), *run),
        (Script::Extend | Script::Release | Script::Repair, [ttl]) => (number(ttl), 0, &b""[..]),
        (Script::Batch | Script::Release, []) => (0, 0, &b""[..]),
        (Script::Batch, [run]) => (0, 0, *run),
        (Script::Repair, [ttl, count, _]) => (number(ttl), number(count), &b""[..]),
        _ => panic!("{script:?} with {rest:?}"),
    };
    let (key, token, process) = (key_of(key), token_of(token), process_of(run));
    let start = if script == Script::Acquire { number(rest[3]) } else { 0 };
    let serves = script == Script::Batch;
    let script = if serves { Script::Release } else { script };
    Command::Run { script, by_source, key, token, ttl_ms, count, start, process, serves }
}

/// Extracts the process number from a run ID, which has the form `n<node>-<process>`. A promoted
/// server's ends in `+r-<replication ID>`, which takes the place of that number.
fn process_of(run: &[u8]) -> Option<u32> {
    let run = run.split(|byte| *byte == b'=').next()?;
    let digits = run.rsplit(|byte| *byte == b'-').next().filter(|digits| !digits.is_empty());
    digits.map(|digits| u32::try_from(number(digits)).expect("a process"))
}

/// Returns the index of a key, which is `PREFIX` followed by one letter.
pub fn key_of(key: &[u8]) -> u8 {
    assert_eq!(key.len(), PREFIX.len() + 1);
    key[PREFIX.len()] - b'a'
}

/// Packs the first 16 digits of a token, which suffice to identify it.
pub fn token_of(digits: &[u8]) -> u128 {
    assert_eq!(digits.len(), 40);
    u128::from_le_bytes(digits[..16].try_into().unwrap())
}

pub const PREFIX: &[u8] = b"k:";
pub const PROBE_KEY: &[u8] = b"k:probe";
