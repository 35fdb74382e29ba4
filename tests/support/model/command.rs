//! A parser for the commands that a locker sends.

use quorlock::internal::{
    command::ExtendStep, kind::lost::LOST_MARK, script::Script, semaphore::split_limit,
    snapshot::EMPTY_QUEUE,
};
pub use quorlock::testing::memory::resp::RawCommand;

use super::{batch, call::Call, flush_marker::MarkerCommand, queue::QueueCall, tracking::Track};

/// A parsed Redis command from a locker, classified by its purpose. In the variants for script
/// calls, `by_source` is `true` for `EVAL` and `false` for `EVALSHA`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Command {
    Auth,
    /// The script `batch.lua`, as the extensions and releases that it replaces.
    Batch(Vec<Self>),
    /// `DELEX` or `DELIFEQ`, which release a lock without a script on servers that support them.
    DeleteIf(KeyAndToken),
    /// The script `confirm.lua`, which is the second round of a fenced acquire. It raises the
    /// node's fencing counter to at least `count`, the value that the client proposes as its
    /// fencing token.
    Confirm {
        claim: KeyAndToken,
        counter: Vec<u8>,
        count: u64,
        by_source: bool,
    },
    Extend {
        claim: KeyAndToken,
        ttl_ms: u64,
        step: ExtendStep,
        adopts: bool,
        by_source: bool,
    },
    Hello,
    Info,
    /// `CLIENT SETNAME` or `CLIENT SETINFO`.
    SetClientInfo,
    /// `SCRIPT LOAD`.
    Load,
    /// `CLIENT GETREDIR`, which checks that the connection is not shared through a proxy.
    GetRedir,
    /// The script `release.lua`. If `stay_ms` is set, the key gets that TTL instead of being
    /// deleted.
    Release {
        claim: KeyAndToken,
        stay_ms: Option<u64>,
        /// Whether the script is `serve.lua` instead, which also serves the wait queue.
        serves: bool,
        by_source: bool,
    },
    /// `PTTL`.
    Remaining {
        key: Vec<u8>,
    },
    /// The script `repair.lua`, which restores a held lock on a node that lacks it. For a fenced
    /// lock, `fence` holds the key of the fencing counter and a minimum value for that counter.
    Repair {
        claim: KeyAndToken,
        ttl_ms: u64,
        fence: Option<(Vec<u8>, u64)>,
        /// Whether the value has the mark of a lost guard.
        is_lost: bool,
        by_source: bool,
    },
    /// A script call whose only purpose is to test whether the server lets this client run scripts.
    Probe,
    /// A harmless use of a command such as `EXISTS`. The client sends it only to test
    /// whether its ACL user may run that command.
    PermissionProbe,
    /// The script `queue.lua`, which updates and serves a lock's wait queue.
    Queue(Box<QueueCall>),
    /// `GET`, or a `GETRANGE` that covers a whole lock.
    Read {
        key: Vec<u8>,
    },
    FlushMarker(MarkerCommand),
    /// The `SET` without `NX` that writes or renews a record.
    Record {
        key: Vec<u8>,
        ttl_ms: u64,
    },
    Select,
    Set {
        claim: KeyAndToken,
        ttl_ms: u64,
    },
    /// The script `acquire.lua` for one resource with a fencing counter.
    SetFenced {
        claim: KeyAndToken,
        counter: Vec<u8>,
        ttl_ms: u64,
        /// Number of consecutive fencing tokens to reserve: one for the caller, and one for each
        /// waiter in the same process to which the lock may be handed later.
        holders: u64,
        /// The proposed start of a new counter.
        start: u64,
        by_source: bool,
    },
    /// A script for a shared, semaphore or multi-resource lock, or for a writer that waits for
    /// readers.
    ScriptCall(Call),
    Subscribe {
        channel: String,
    },
    Time,
    Track(Track),
    /// The `SET NX` by which a holder creates an empty wait queue before it watches it.
    CreateQueue {
        queue: Vec<u8>,
        ttl_ms: u64,
    },
    /// The `MGET` by which a holder reads its lock and the lock's wait queue.
    Watch {
        key: Vec<u8>,
        queue: Vec<u8>,
    },
}

/// A lock's key, and the lock token that a command stores in that key or expects to find there.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct KeyAndToken {
    pub key: Vec<u8>,
    pub token: Vec<u8>,
}

impl Command {
    /// Parses a command. Panics if it is unknown.
    pub fn parse(args: &[&[u8]]) -> Self {
        let unknown = || panic!("an unknown command: {}", args.concat().escape_ascii());
        Self::try_parse(args).unwrap_or_else(unknown)
    }

    /// Parses a command, or returns `None` if it is unknown. May panic if a known
    /// command has malformed arguments.
    pub fn try_parse(args: &[&[u8]]) -> Option<Self> {
        if let Some(command) = MarkerCommand::try_parse(args) {
            return Some(Self::FlushMarker(command));
        }
        Some(match *args {
            [b"AUTH", _] | [b"AUTH", _, _] => Self::Auth,
            [b"HELLO", b"3", ..] => Self::Hello,
            [b"SELECT", _] => Self::Select,
            [b"CLIENT", b"SETNAME", _] | [b"CLIENT", b"SETINFO", _, _] => Self::SetClientInfo,
            [b"CLIENT", b"GETREDIR"] => Self::GetRedir,
            [b"CLIENT", b"TRACKING" | b"CACHING", ..] => Self::Track(Track::try_parse(args)?),
            [b"INFO", b"server" | b"memory" | b"replication"] => Self::Info,
            [b"SCRIPT", b"LOAD", _] => Self::Load,
            [b"SUBSCRIBE", channel] => {
                Self::Subscribe { channel: String::from_utf8_lossy(channel).into() }
            }
            [b"DELEX", key, b"IFEQ", value] | [b"DELIFEQ", key, value] => {
                Self::DeleteIf(KeyAndToken::new(key, value))
            }
            [b"GET", key] | [b"GETRANGE", key, b"0", b"65535"] => Self::Read { key: key.into() },
            [b"PEXPIRE", _, b"1"] | [b"DEL", _] => Self::PermissionProbe,
            // Permission probes, whose values the client ignores.
            [b"EXISTS" | b"GETRANGE" | b"HINCRBY" | b"HSET", ..] => Self::PermissionProbe,
            [b"ZADD" | b"ZLEXCOUNT" | b"ZREMRANGEBYLEX", ..] => Self::PermissionProbe,
            [b"HGET" | b"HMGET", key, _] | [b"ZRANGEBYLEX", key, b"-", b"+"] => {
                Self::Read { key: key.into() }
            }
            [b"TIME"] => Self::Time,
            [b"PTTL", key] => Self::Remaining { key: key.into() },
            [b"MGET", key, queue] => Self::Watch { key: key.into(), queue: queue.into() },
            [b"SET", queue, EMPTY_QUEUE, b"NX", b"PX", millis] => {
                Self::CreateQueue { queue: queue.into(), ttl_ms: number(millis) }
            }
            [b"SET", key, token, b"NX", b"PX", millis] => {
                Self::Set { claim: KeyAndToken::new(key, token), ttl_ms: number(millis) }
            }
            [b"SET", key, b"1", b"PX", millis] => {
                Self::Record { key: key.into(), ttl_ms: number(millis) }
            }
            // A probe script takes no arguments and at most two keys.
            [b"EVAL" | b"EVALSHA", _, b"0"]
            | [b"EVAL" | b"EVALSHA", _, b"1", _]
            | [b"EVAL", _, b"2", _, _] => Self::Probe,
            [eval @ (b"EVAL" | b"EVALSHA"), body, ref rest @ ..] => {
                Self::parse_script(Script::named(body)?, eval == b"EVAL", rest)
            }
            _ => return None,
        })
    }

    /// Returns `true` for a repair with the mark of a lost guard.
    pub fn is_marking(&self) -> bool {
        matches!(
            self,
            Self::Repair { is_lost: true, .. } | Self::ScriptCall(Call { is_lost: true, .. })
        )
    }

    /// Parses a call of `serve.lua` with `count` keys.
    fn parse_serving(by_source: bool, count: &[u8], keys: &[&[u8]], args: &[&[u8]]) -> Self {
        let release = match (keys, args) {
            (_, [_, _, b"listed"]) => Script::ReleaseListed,
            (_, [_, _, b"all"]) => Script::ReleaseAll,
            (_, [_, _, b"any"]) => Script::ReleaseAny,
            ([key], _) => {
                let claim = KeyAndToken::new(key, args[0]);
                return Self::Release { claim, stay_ms: None, serves: true, by_source };
            }
            _ => return Self::Batch(batch::members(keys, args)),
        };
        let args = [&[count], keys, &args[..1]].concat();
        let Self::ScriptCall(call) = Self::parse_script(release, by_source, &args) else {
            unreachable!("these scripts are parsed as a `Call`");
        };
        Self::ScriptCall(Call { serves: true, ..call })
    }

    /// Parses the key count, keys and arguments of a script call.
    fn parse_script(script: Script, by_source: bool, args: &[&[u8]]) -> Self {
        let [count, rest @ ..] = args else { panic!("a script call should have a key count") };
        let (keys, rest) =
            rest.split_at(number(count).try_into().expect("the number should be small"));
        if script == Script::Queue {
            return Self::Queue(Box::new(QueueCall::parse(keys, rest, by_source)));
        }
        if script == Script::Batch {
            return Self::parse_serving(by_source, count, keys, rest);
        }
        let is_fenced = match script {
            Script::Acquire | Script::Repair => rest.len() > 2,
            Script::Align | Script::Confirm | Script::ConfirmShared => true,
            Script::AcquireShared => rest.len() > 4,
            _ => false,
        };
        let is_one_lock = match script {
            Script::Acquire | Script::Confirm => is_fenced && keys.len() == 2,
            Script::Extend | Script::Release => true,
            Script::Repair => keys.len() == 1 + usize::from(is_fenced),
            _ => false,
        };
        let (keys, counters) = keys.split_at(if is_fenced { keys.len() / 2 } else { keys.len() });
        // The last argument of a fenced acquire or confirmation is the server's run ID.
        let has_run_id = is_fenced && !matches!(script, Script::Align | Script::Repair);
        let adopts = rest.ends_with(&[b"adopts"]);
        let is_lost =
            rest[0].get(TOKEN_LEN..).is_some_and(|it| it.starts_with(LOST_MARK.as_bytes()));
        let end = rest.len() - usize::from(has_run_id || adopts);
        let (numbers, step, source) = split_step(&rest[1..end]);
        if !is_one_lock {
            let owned = |keys: &[&[u8]]| keys.iter().map(|key| key.to_vec()).collect();
            return Self::ScriptCall(Call {
                script,
                keys: owned(keys),
                counters: owned(counters),
                token: String::from_utf8_lossy(&rest[0][..TOKEN_LEN]).into(),
                limit: split_limit(rest[0]).1,
                rest: numbers,
                source,
                step,
                adopts,
                is_lost,
                serves: false,
                by_source,
            });
        }
        let [key] = keys else { panic!("a single-resource script should have one lock key") };
        let claim = KeyAndToken::new(key, rest[0]);
        let counter = counters.first().map(|counter| counter.to_vec());
        match (script, counter, &numbers[..]) {
            (Script::Acquire, Some(counter), &[ttl_ms, _, holders, start, _]) => {
                Self::SetFenced { claim, counter, ttl_ms, holders, start, by_source }
            }
            (Script::Confirm, Some(counter), &[count, _]) => {
                Self::Confirm { claim, counter, count, by_source }
            }
            (Script::Extend, None, &[ttl_ms]) => {
                Self::Extend { claim, ttl_ms, step, adopts, by_source }
            }
            (Script::Release, None, stay_ms @ ([] | [_])) => {
                Self::Release { claim, stay_ms: stay_ms.first().copied(), serves: false, by_source }
            }
            (Script::Repair, None, &[ttl_ms]) => {
                Self::Repair { claim, ttl_ms, fence: None, is_lost, by_source }
            }
            (Script::Repair, Some(counter), &[ttl_ms, count, _]) => {
                Self::Repair { claim, ttl_ms, fence: Some((counter, count)), is_lost, by_source }
            }
            _ => panic!("{script:?} with {} numbers", numbers.len()),
        }
    }

    /// Returns the key and the lock token of a command for an exclusive lock on one resource. These
    /// are the variants `Set`, `SetFenced`, `Confirm`, `Extend`, `Repair` and `Release`. Returns
    /// `None` for all others, including [`ScriptCall`](Self::ScriptCall).
    pub fn claim(&self) -> Option<&KeyAndToken> {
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

    /// Returns the lock key that the command accesses, or the first one if there are several.
    pub fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Read { key, .. } | Self::Remaining { key } | Self::Watch { key, .. } => Some(key),
            Self::DeleteIf(claim) => Some(&claim.key),
            Self::Queue(call) => Some(&call.key),
            Self::ScriptCall(call) => call.keys.first().map(|key| &**key),
            _ => self.claim().map(|claim| &*claim.key),
        }
    }

    /// Returns the key of the fencing counter that the command may raise. Always returns `None` for
    /// a [`ScriptCall`](Self::ScriptCall); read its `counters` field instead.
    pub fn counter(&self) -> Option<&[u8]> {
        match self {
            Self::Confirm { counter, .. }
            | Self::Repair { fence: Some((counter, _)), .. }
            | Self::SetFenced { counter, .. } => Some(counter),
            _ => None,
        }
    }

    /// Returns `true` if the command can create the key of an exclusive lock on one resource.
    /// Always returns `false` for a [`ScriptCall`](Self::ScriptCall).
    pub fn sets_the_key(&self) -> bool {
        matches!(self, Self::Repair { .. } | Self::Set { .. } | Self::SetFenced { .. })
    }
}

impl KeyAndToken {
    /// Pairs `key` with the lock token at the start of `value`. Like the Lua scripts, this ignores
    /// the holder's label, which may follow the token after a space.
    pub(super) fn new(key: &[u8], value: &[u8]) -> Self {
        let token = value.split(|byte| *byte == b' ').next().unwrap_or_default();
        Self { key: key.into(), token: token.into() }
    }

    /// Returns the first characters of the lock token. Some scripts include them in their replies,
    /// so that the client can match a reply to its call.
    pub fn id(&self) -> &[u8] {
        &self.token[..ID_LEN]
    }
}

/// Splits the arguments after a lock token into numbers, an extension's step and a shared token.
fn split_step(args: &[&[u8]]) -> (Vec<u64>, ExtendStep, Option<String>) {
    let (numbers, step, source) = match args {
        [rest @ .., b"prepare", stamp] => (rest, ExtendStep::Prepare(number(stamp)), None),
        [rest @ .., b"commit", stamp] => (rest, ExtendStep::Commit(number(stamp)), None),
        [rest @ .., b"copy" | b"shares", token] => {
            (rest, ExtendStep::Raise, Some(String::from_utf8_lossy(token).into()))
        }
        _ => (args, ExtendStep::Raise, None),
    };
    (numbers.iter().map(|arg| number(arg)).collect(), step, source)
}

/// Identifies a script by its source or SHA-1 digest, and panics if it is unknown.
pub fn script(body: &[u8]) -> Script {
    Script::named(body).unwrap_or_else(|| panic!("an unknown script: {}", body.escape_ascii()))
}

pub fn number(digits: &[u8]) -> u64 {
    assert!(!digits.is_empty() && digits.iter().all(u8::is_ascii_digit), "expected decimal digits");
    digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'))
}

/// Number of leading characters of the lock token that some scripts include in their replies, so
/// that the client can match a reply to its call.
pub const ID_LEN: usize = 8;
const TOKEN_LEN: usize = 40;
