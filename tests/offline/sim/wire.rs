//! Summaries of the commands that `tests/support/model` has parsed, for the oracle and the faults.
//!
//! In a summary, keys and tokens are numbers, and the scripts of all lock kinds are named by their
//! role.

use quorlock::internal::{
    failover::marker::MARKER_SCRIPT,
    lease::COUNTER_SUFFIX,
    queue::{RELEASE_RECORD_SUFFIX, Ticket},
    script::{PROBE, Script},
};

use crate::sim::model::{
    call::Call,
    command::{self, Command as Parsed, KeyAndToken, number},
    flush_marker::MarkerCommand,
    queue::{Operation, QueueCall, Waiter},
    tracking::Track,
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    Auth,
    Hello,
    Info,
    /// `SUBSCRIBE`, or a `CLIENT` command that does not concern tracking.
    Connection,
    Load(Script),
    Time,
    /// A test of a permission on [`PROBE_KEY`], with its reply.
    Permission(&'static str),
    /// The script that raises lagging fencing counters.
    Align {
        token: u128,
    },
    /// The `GETRANGE` by which an attempt in a tie reads a lock or its wait queue, or a holder
    /// watches for deletion. `key` is `None` for a queue.
    Read {
        key: Option<u8>,
    },
    /// The `SET` and the `MGET` of a holder that watches its lock.
    CreateQueue,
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
    },
    Set {
        key: u8,
        token: u128,
    },
    HoldRecord(HoldRecord),
    /// The `SET` that records a forced release, and the `GETRANGE` that looks for it.
    ForceRecord(ForceRecord),
    FindForceRecord(ForceRecord),
    /// The `SET` that records the release of a lock from before the server's start.
    ReleaseRecord,
    /// The `SET` that marks the server's uptime as false, and the `PTTL` that looks for it.
    UptimeRecord,
    FindUptimeRecord,
    FlushMarker(MarkerCommand),
    /// The failover marker script, which returns the current master's run and its age.
    Mark,
    /// The call that shows whether the node has a script.
    Find(Script),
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
    },
}

/// The `SET` that records that only a minimum hold keeps a lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HoldRecord {
    key: u8,
    /// The first digits of the lock's token.
    pub digits: [u8; 3],
    pub ttl_ms: u64,
}

impl HoldRecord {
    fn parse(name: &[u8], ttl_ms: u64) -> Self {
        let (rest, digits) = name.split_last_chunk().expect("a token's digits");
        let key = rest.strip_suffix(b":quorlock-hold:").expect("the name of a hold record");
        Self { key: key_of(key), digits: *digits, ttl_ms }
    }
}

/// The name of the record of a forced release.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ForceRecord {
    key: u8,
    /// The digits that all tokens of a reader group share.
    digits: [u8; 8],
}

impl ForceRecord {
    fn parse(name: &[u8]) -> Option<Self> {
        let (rest, digits) = name.split_last_chunk()?;
        let key = rest.strip_suffix(b":quorlock-forced:")?;
        Some(Self { key: key_of(key), digits: *digits })
    }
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
    /// Summarizes a command, or one member of a batch. `words` are the command's arguments.
    pub fn of(parsed: &Parsed, words: &[&[u8]]) -> Self {
        if let (Some(key), Some(counter)) = (parsed.key(), parsed.counter()) {
            assert_eq!(counter.strip_prefix(key), Some(COUNTER_SUFFIX));
        }
        let run = |script, claim: &KeyAndToken, by_source: &bool| Self::Run {
            script,
            by_source: *by_source,
            key: key_of(&claim.key),
            token: token_of(&claim.token),
        };
        match parsed {
            Parsed::Auth => Self::Auth,
            Parsed::Hello => Self::Hello,
            Parsed::Info => Self::Info,
            Parsed::GetRedir | Parsed::SetClientInfo | Parsed::Subscribe { .. } => Self::Connection,
            Parsed::Load => Self::Load(command::script(words[2])),
            Parsed::Time => Self::Time,
            Parsed::FlushMarker(command) => Self::FlushMarker(*command),
            Parsed::Probe => Self::Probe,
            Parsed::Track(track) => Self::Track(*track),
            Parsed::Read { key } if let Some(record) = ForceRecord::parse(key) => {
                Self::FindForceRecord(record)
            }
            Parsed::Set { claim, .. } if let Some(record) = ForceRecord::parse(&claim.key) => {
                Self::ForceRecord(record)
            }
            Parsed::Read { key } => {
                Self::Read { key: (key.len() == PREFIX.len() + 1).then(|| key_of(key)) }
            }
            Parsed::CreateQueue { .. } => Self::CreateQueue,
            Parsed::Watch { key, .. } => Self::Watch { key: key_of(key) },
            Parsed::Remaining { key } if key == UPTIME_RECORD => Self::FindUptimeRecord,
            Parsed::Set { claim, .. } if claim.key == UPTIME_RECORD => Self::UptimeRecord,
            Parsed::Set { claim, .. } if claim.key.ends_with(RELEASE_RECORD_SUFFIX) => {
                Self::ReleaseRecord
            }
            Parsed::Record { .. } => Self::ReleaseRecord,
            Parsed::Remaining { key } => Self::Pttl { key: key_of(key) },
            Parsed::Set { claim, ttl_ms } if claim.token == b"1" => {
                Self::HoldRecord(HoldRecord::parse(&claim.key, *ttl_ms))
            }
            Parsed::Set { claim, .. } => {
                Self::Set { key: key_of(&claim.key), token: token_of(&claim.token) }
            }
            Parsed::SetFenced { claim, by_source, .. } => run(Script::Acquire, claim, by_source),
            Parsed::Confirm { claim, by_source, .. } => run(Script::Confirm, claim, by_source),
            Parsed::Extend { claim, by_source, .. } => run(Script::Extend, claim, by_source),
            Parsed::Release { claim, by_source, .. } => run(Script::Release, claim, by_source),
            Parsed::Repair { claim, by_source, .. } => run(Script::Repair, claim, by_source),
            Parsed::ScriptCall(call) => Self::of_call(call),
            Parsed::Queue(call) => Self::of_queue_call(call),
            Parsed::Batch(_) | Parsed::DeleteIf(_) | Parsed::PermissionProbe | Parsed::Select => {
                panic!("an unexpected command: {parsed:?}")
            }
        }
    }

    /// Summarizes a command of the handshake that a node answers without the model.
    pub fn of_setup(words: &[&[u8]]) -> Option<Self> {
        Some(match *words {
            [b"DELEX" | b"DELIFEQ", ..] | [b"SET", _, _, b"IFEQ", ..] => Self::Unknown,
            [b"EVAL", script, ..] if script == MARKER_SCRIPT.as_bytes() => Self::Mark,
            [b"EVALSHA", digest, b"0"] => Self::Find(Script::named(digest)?),
            [b"SCRIPT", _, script] if script == PROBE.as_bytes() => {
                Self::Permission("$3\r\nsha\r\n")
            }
            [b"GET" | b"HGET", PROBE_KEY, ..] => Self::Permission("$-1\r\n"),
            [b"HMGET", PROBE_KEY, ..] => Self::Permission("*1\r\n$-1\r\n"),
            [b"ZRANGEBYLEX", PROBE_KEY, ..] => Self::Permission("*0\r\n"),
            [b"HINCRBY" | b"HSET" | b"ZADD", PROBE_KEY, ..] => {
                Self::Permission("-ERR invalid arguments\r\n")
            }
            [_, PROBE_KEY, ..] => Self::Permission(":0\r\n"),
            _ => return None,
        })
    }

    fn of_call(call: &Call) -> Self {
        use Script as S;
        let token = token_of(call.token.as_bytes());
        let script = match call.script {
            S::Acquire | S::AcquireShared | S::Permit => S::Acquire,
            S::Confirm | S::ConfirmShared => S::Confirm,
            S::Extend | S::ExtendAll | S::ExtendListed | S::ExtendPermit => S::Extend,
            S::Release | S::ReleaseAll | S::ReleaseAny | S::ReleaseListed => S::Release,
            S::Repair | S::RepairListed => S::Repair,
            S::Align => return Self::Align { token },
            S::Batch | S::Queue => unreachable!("this script is not parsed as a `Call`"),
        };
        Self::Run { script, by_source: call.by_source, key: key_of(&call.keys[0]), token }
    }

    fn of_queue_call(call: &QueueCall) -> Self {
        let step = match call.operation {
            Operation::Join(Waiter { offer: Some(offer), is_new, .. }) => {
                Step::Offer { token: token_of(offer.token.as_bytes()), is_new }
            }
            Operation::Join(_) => Step::Join,
            Operation::Claim(_) => Step::Claim,
            Operation::Leave => Step::Leave,
        };
        Self::Queue { key: key_of(&call.key), ticket: call.ticket, step }
    }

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

/// Returns the script that a command calls, and `true` if it was sent with `EVAL`.
pub fn script_of(parsed: &Parsed) -> Option<(Script, bool)> {
    let (script, by_source) = match parsed {
        Parsed::SetFenced { by_source, .. } => (Script::Acquire, by_source),
        Parsed::Confirm { by_source, .. } => (Script::Confirm, by_source),
        Parsed::Extend { by_source, .. } => (Script::Extend, by_source),
        Parsed::Release { serves: true, by_source, .. } => (Script::Batch, by_source),
        Parsed::Release { by_source, .. } => (Script::Release, by_source),
        Parsed::Repair { by_source, .. } => (Script::Repair, by_source),
        Parsed::Queue(call) => (Script::Queue, &call.by_source),
        Parsed::ScriptCall(call) if call.serves => (Script::Batch, &call.by_source),
        Parsed::ScriptCall(call) => (call.script, &call.by_source),
        _ => return None,
    };
    Some((script, *by_source))
}

/// Returns the process that a run ID among `words` names. A run ID starts with `n<node>-<process>`.
pub fn process_of(words: &[&[u8]]) -> Option<u32> {
    let run = words.iter().find(|word| matches!(word, [b'n', _, b'-', ..]))?;
    Some(u32::try_from(number(&run[3..11])).expect("a process"))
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
pub const FLUSH_MARKER: &[u8] = b"k:quorlock:flush:fencing-counter:somebody-waits";
const UPTIME_RECORD: &[u8] = b"k:quorlock:false-uptime:fencing-counter:somebody-waits";
