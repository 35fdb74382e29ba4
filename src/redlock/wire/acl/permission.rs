//! The ACL rules, and the commands that test whether a user has them.

use smallvec::SmallVec;

use self::Permission as P;
use super::{FENCING, HOLDER_LISTS, MULTI_RESOURCE, WAIT_QUEUE};
use crate::{
    error::ProtocolError,
    redlock::{
        kind::script::{PROBE, probe_digest},
        wire::{
            resp::decode::{Reply, ReplyKind},
            server_error::ServerError,
        },
    },
};

/// One ACL rule.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Permission {
    Asking,
    Auth,
    ClientCaching,
    ClientGetredir,
    ClientSetinfo,
    ClientSetname,
    ClientTracking,
    ClusterSlots,
    /// The ACL key pattern for fencing counters in cluster mode. If a lock's key has no hash tag,
    /// the counter uses that whole key as its tag. The counter's name then starts with `{`, so the
    /// pattern for the lock keys does not cover it.
    CounterKeys,
    Del,
    Delex,
    Delifeq,
    Eval,
    Evalsha,
    Exists,
    Get,
    Getrange,
    Hello,
    Hget,
    Hincrby,
    Hmget,
    Hset,
    Info,
    Mget,
    Pexpire,
    Pttl,
    Publish,
    Scan,
    ScriptLoad,
    Select,
    SentinelAddress,
    SentinelMaster,
    Set,
    Spublish,
    Ssubscribe,
    Subscribe,
    SwitchMasterChannel,
    Time,
    /// The ACL channel pattern that covers every locker's channel.
    WakeChannels,
    Zadd,
    Zlexcount,
    Zrangebylex,
    Zremrangebylex,
}

/// Assigns each [`Permission`] its ACL rule and the command, if any, that tests whether the user
/// has it.
macro_rules! permissions {
    ($($name:ident $rule:literal [$($word:expr),*],)+) => {
        impl Permission {
            /// All permissions, in the order in which `quorlock check` tests those that have a test
            /// command. Commands that a proxy may not know come last.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the rule in `ACL SETUSER` syntax.
            pub fn rule(self) -> &'static str {
                match self {
                    $(Self::$name => $rule,)+
                }
            }

            fn probe_template(self) -> &'static [&'static str] {
                match self {
                    $(Self::$name => &[$($word),*],)+
                }
            }
        }
    };
}

permissions! {
    Set "+set" [],
    Get "+get" ["GET", KEY],
    Pexpire "+pexpire" ["PEXPIRE", KEY, "1"],
    Del "+del" ["DEL", KEY],
    ScriptLoad "+script|load" ["SCRIPT", "LOAD", PROBE],
    Eval "+eval" ["EVAL", PROBE, "0"],
    Evalsha "+evalsha" ["EVALSHA", DIGEST, "0"],
    Exists "+exists" ["EXISTS", KEY],
    Hget "+hget" ["HGET", KEY, "count"],
    Hmget "+hmget" ["HMGET", KEY, "count"],
    // The server rejects the field without a value after its ACL check, so no key is created.
    Hset "+hset" ["HSET", KEY, "count", "0", "run"],
    // The server rejects the increment after its ACL check, so no key is created.
    Hincrby "+hincrby" ["HINCRBY", KEY, "count", "x"],
    Pttl "+pttl" ["PTTL", KEY],
    Mget "+mget" ["MGET", KEY],
    Getrange "+getrange" ["GETRANGE", KEY, "0", "0"],
    // The server rejects the score after its ACL check, so no key is created.
    Zadd "+zadd" ["ZADD", KEY, "x", ""],
    Zlexcount "+zlexcount" ["ZLEXCOUNT", KEY, "-", "+"],
    Zrangebylex "+zrangebylex" ["ZRANGEBYLEX", KEY, "-", "+"],
    Zremrangebylex "+zremrangebylex" ["ZREMRANGEBYLEX", KEY, "-", "+"],
    Time "+time" ["TIME"],
    Info "+info" ["INFO", "server"],
    ClientCaching "+client|caching" ["CLIENT", "CACHING", "YES"],
    ClientGetredir "+client|getredir" ["CLIENT", "GETREDIR"],
    ClientTracking "+client|tracking" ["CLIENT", "TRACKING", "OFF"],
    Scan "+scan" ["SCAN", "0", "MATCH", KEY, "COUNT", "1"],
    Asking "+asking" ["ASKING"],
    CounterKeys "~{PREFIX*" ["GET", KEY],
    Auth "+auth" [],
    ClientSetinfo "+client|setinfo" [],
    ClientSetname "+client|setname" [],
    ClusterSlots "+cluster|slots" [],
    Delex "+delex" [],
    Delifeq "+delifeq" [],
    Hello "+hello" [],
    Publish "+publish" [],
    Select "+select" [],
    SentinelAddress "+sentinel|get-master-addr-by-name" [],
    SentinelMaster "+sentinel|master" [],
    Spublish "+spublish" [],
    Ssubscribe "+ssubscribe" [],
    Subscribe "+subscribe" [],
    SwitchMasterChannel "&+switch-master" [],
    WakeChannels "&quorlock:wake:*" [],
}

/// Placeholder for the key argument of a command that tests a permission.
const KEY: &str = "KEY";
/// Placeholder for the SHA-1 digest in the `EVALSHA` command that tests a permission. The digest is
/// that of a script without effect.
const DIGEST: &str = "DIGEST";

impl Permission {
    /// Returns the permissions that a handshake tests: those of the wait queue, of fencing tokens
    /// and of some kinds of lock.
    pub fn probed() -> impl Iterator<Item = Self> {
        let needs = [FENCING.needs, HOLDER_LISTS.needs, MULTI_RESOURCE.needs, WAIT_QUEUE.needs];
        Self::ALL.iter().copied().filter(move |one| needs.iter().any(|all| all.contains(one)))
    }

    /// Returns the rule in `ACL SETUSER` syntax. If the rule is a key pattern, `prefix` is inserted
    /// as its key prefix.
    pub fn rule_for(self, prefix: &[u8]) -> String {
        self.rule().replace("PREFIX", &prefix.escape_ascii().to_string())
    }

    /// Returns the name of the command that tests this permission, or an empty string if there is
    /// none.
    pub fn command(self) -> &'static str {
        self.probe_template().first().copied().unwrap_or_default()
    }

    /// Returns a command that tests whether the user has this permission. The command may delete
    /// `key` but never creates it.
    ///
    /// The command is empty for permissions that are tested in another way or not at all.
    pub fn probe(self, key: &[u8]) -> SmallVec<&[u8], 6> {
        let args = self.probe_template().iter().map(|word| match *word {
            KEY => key,
            DIGEST => probe_digest(),
            word => word.as_bytes(),
        });
        args.collect()
    }
}

/// Formats permissions as arguments of `ACL SETUSER`.
pub fn rules(permissions: impl IntoIterator<Item = Permission>) -> String {
    permissions.into_iter().map(Permission::rule).collect::<Vec<_>>().join(" ")
}

/// Interprets the reply to the command that tests `permission`. Returns `Some(true)` if the ACL
/// denies the command, `Some(false)` if it does not, and `None` if the reply is inconclusive.
///
/// Only a `NOPERM` for the command itself is a denial. A rejection by a proxy is not, because
/// scripts may still be able to call the command. Nor is a `NOPERM` for the test's key, because the
/// user may still have access to the keys of its locks.
///
/// Fails if the command cannot have such a reply, because the connection is then out of step.
pub fn denies(permission: Permission, reply: Reply<'_>) -> Result<Option<bool>, ProtocolError> {
    let is_expected = match (permission, reply.kind()) {
        (_, ReplyKind::Error(text) | ReplyKind::BulkError(text)) => {
            return Ok(match ServerError::classify(text) {
                ServerError::Denied => Some(true),
                ServerError::KeyDenied => Some(false),
                _ => text.starts_with(b"ERR").then_some(false),
            });
        }
        (P::Time, ReplyKind::Array(_)) => reply.children().count() == 2,
        (P::Hmget, ReplyKind::Array(_)) => reply.children().all(|it| it.kind() == ReplyKind::Null),
        (P::Zrangebylex, ReplyKind::Array(_)) => reply.children().count() == 0,
        (P::Asking, ReplyKind::Simple(_))
        | (P::Zadd | P::Zlexcount | P::Zremrangebylex, ReplyKind::Integer(_))
        | (P::Info, ReplyKind::Bulk(_) | ReplyKind::Verbatim(_))
        | (P::Hget | P::Hmget | P::Zrangebylex, ReplyKind::Null)
        | (P::Exists | P::Hincrby | P::Hset | P::Pttl, ReplyKind::Integer(_)) => true,
        _ => false,
    };
    is_expected.then_some(Some(false)).ok_or(ProtocolError::UnexpectedReply)
}
