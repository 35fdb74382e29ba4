//! Encodes lock commands.

use std::time::Duration;

use bytes::BufMut;
use smallvec::SmallVec;

use super::resp::encode::{self, Decimal, command, command_from_parts};
pub use crate::redlock::kind::{ScriptArgs, Verb, stamp::ExtendStep};
use crate::{
    redlock::kind::{
        LockKind,
        lost::LOST_MARK,
        script::{SET_ABSENT, Script},
        semaphore::LIMIT_PREFIX,
    },
    types::{Token, Ttl},
};

/// The keys and arguments of a lock command. Each operation, such as an acquire or a release, uses
/// only some of them.
#[derive(Clone, Copy, Debug)]
pub struct CommandArgs<'a> {
    pub kind: LockKind,
    /// The lock's key. For a command on several resources, the [encoded list](LockKind::split) of
    /// their keys.
    pub key: &'a [u8],
    /// The key of the counter that generates fencing tokens, or an encoded list of such keys for a
    /// multi-resource lock. Empty for a lock without fencing tokens.
    pub counter: &'a [u8],
    /// How long a fencing counter lives after its last increment.
    pub counter_ttl: Duration,
    pub token: &'a Token,
    /// Text stored in the key after the lock token, so that operators can identify the holder. May
    /// be empty.
    pub label: &'a str,
    pub ttl: Ttl,
    /// The TTL that a release leaves on the lock instead of deleting it, so that the lock lasts for
    /// its minimum hold time. Zero deletes the lock at once.
    pub keep_for: Duration,
    /// The value to raise the node's fencing counter to, or zero for a lock without fencing tokens.
    /// The confirmation round uses it. So does a repair. For an acquire, it is the proposed start
    /// of a new counter, or zero.
    pub count: u64,
    /// An ID that changes when the server restarts or fails over, so that the fencing scripts can
    /// detect either event. It identifies the server process, or the server's current term as
    /// master. Empty if the client cannot be sure of the ID. The script then looks it up.
    ///
    /// It is the last word of every fenced acquire and confirmation, so that the engine can replace
    /// it for the next node.
    pub run_id: &'a str,
    pub script_args: ScriptArgs,
}

/// The Redis command that carries out a lock operation, such as `EVALSHA`, `EVAL` or `DELEX`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Invocation {
    /// `EVALSHA`, or a plain `SET` if the operation has no script.
    Digest,
    /// `EVAL` with the script's source.
    Source,
    /// Redis's `DELEX key IFEQ value`, in place of the release script.
    DelEx,
    /// Valkey's `DELIFEQ key value`, in place of the release script.
    DelIfEq,
    /// `EVALSHA` of the batch script in place of the release script, so that the release also
    /// serves the wait queue.
    Serving,
}

impl Invocation {
    /// Returns `true` for a native compare-and-delete command, which only some servers have.
    pub fn is_native(self) -> bool {
        matches!(self, Self::DelEx | Self::DelIfEq)
    }
}

/// Appends the command that performs `verb` to `out`.
pub fn encode(out: &mut impl BufMut, verb: Verb, by: Invocation, args: CommandArgs<'_>) {
    let CommandArgs { kind, key, script_args, .. } = args;
    let ScriptArgs { max_holders, waited, round, fencing_block_len, checks_key, .. } = script_args;
    // The short path of a fenced acquire relies on both `HINCRBY` and `SET NX`.
    let skips_short_path = script_args.lacks_hincrby || checks_key;
    let token = args.token.as_bytes();
    let run = args.run_id.as_bytes();
    let is_annotated = script_args.stores_limit || script_args.is_lost || !args.label.is_empty();
    let annotated = is_annotated.then(|| annotated(args));
    let value = annotated.as_deref().unwrap_or(token);
    let ttl = || number(args.ttl.millis());
    let counter_ttl = || millis(args.counter_ttl);
    let count = || number(args.count);
    let Some(script) = Script::of(kind, verb) else {
        return encode_set_absent(out, key, value, ttl().as_bytes(), checks_key);
    };
    let counter = if script.takes_counter_keys() { args.counter } else { &[] };
    let keys = kind.split(key).chain(kind.split(counter));
    let count_of_keys = number(keys.clone().count());
    let mut words: SmallVec<&[u8], WORDS> = match by {
        Invocation::DelEx => return command(out, &[b"DELEX", key, b"IFEQ", value]),
        Invocation::DelIfEq => return command(out, &[b"DELIFEQ", key, value]),
        Invocation::Serving => return encode_serving(out, args),
        Invocation::Digest => SmallVec::from([&b"EVALSHA"[..], &script.digest()[..]]),
        Invocation::Source => SmallVec::from([&b"EVAL"[..], script.source().as_bytes()]),
    };
    words.push(count_of_keys.as_bytes());
    words.extend(keys);
    let mut run_with = |arguments: &[&[u8]]| command_from_parts(out, &words, arguments);
    match script {
        Script::Acquire | Script::Repair if counter.is_empty() => {
            run_with(&[value, ttl().as_bytes()])
        }
        Script::Acquire => {
            let numbers = [ttl(), counter_ttl(), number(fencing_block_len.max(1)), count()];
            let [ttl, counter_ttl, step, start] = numbers.each_ref().map(Decimal::as_bytes);
            let has_shortcut = if skips_short_path { b"0" } else { b"1" };
            run_with(&[value, ttl, counter_ttl, step, start, has_shortcut, run]);
        }
        Script::AcquireShared => {
            let len = if counter.is_empty() { 3 + usize::from(checks_key) } else { 7 };
            let numbers = [ttl(), number(max_holders), counter_ttl(), count()];
            let [ttl, limit, counter_ttl, start] = numbers.each_ref().map(Decimal::as_bytes);
            run_with(&[value, ttl, limit, b"1", counter_ttl, start, run][..len]);
        }
        Script::Permit => {
            let numbers = [ttl(), number(max_holders), millis(waited), number(round)];
            let [ttl, max, waited, round] = numbers.each_ref().map(Decimal::as_bytes);
            run_with(&[value, ttl, max, waited, round, b"1"][..5 + usize::from(checks_key)]);
        }
        Script::Confirm | Script::ConfirmShared => {
            run_with(&[value, count().as_bytes(), counter_ttl().as_bytes(), run])
        }
        Script::Extend | Script::ExtendAll | Script::ExtendListed => {
            with_step(&[token, ttl().as_bytes()], verb, script_args, run_with);
        }
        Script::ExtendPermit => {
            let round = number(round);
            with_step(&[token, ttl().as_bytes(), round.as_bytes()], verb, script_args, run_with);
        }
        Script::RepairListed => with_stand_ins([value, ttl().as_bytes()], args, run_with),
        Script::ReleaseAny => run_with(&[token]),
        Script::Release | Script::ReleaseAll | Script::ReleaseListed => with_hold(args, run_with),
        Script::Align | Script::Batch | Script::Queue => unreachable!("no verb uses this script"),
        Script::Repair => {
            let ttl = ttl();
            let count = count();
            let counter_ttl = counter_ttl();
            run_with(&[value, ttl.as_bytes(), count.as_bytes(), counter_ttl.as_bytes()]);
        }
    }
}

fn encode_serving(out: &mut impl BufMut, args: CommandArgs<'_>) {
    encode_serving_release(out, args.kind, args.key, args.token, args.run_id);
}

/// Calls `run` with the arguments of a holder list's repair: the entry's `value` and TTL, any
/// number of permits, and any stand-ins.
fn with_stand_ins([value, ttl]: [&[u8]; 2], args: CommandArgs<'_>, mut run: impl FnMut(&[&[u8]])) {
    let ScriptArgs { max_holders, stand_ins, stand_in_ttl, .. } = args.script_args;
    let is_permit = args.kind.has_admission_rule();
    let len = if stand_ins > 0 { 5 } else { 2 + usize::from(is_permit) };
    let permits = number(if is_permit { max_holders } else { 0 });
    let count = number(stand_ins);
    let lifetime = millis(stand_in_ttl);
    run(&[value, ttl, permits.as_bytes(), count.as_bytes(), lifetime.as_bytes()][..len]);
}

/// Calls `run` with the arguments of a release: the token, any minimum hold and any shared entry.
fn with_hold(args: CommandArgs<'_>, mut run: impl FnMut(&[&[u8]])) {
    let token = args.token.as_bytes();
    let hold = millis(args.keep_for);
    match args.script_args.source {
        Some(source) => run(&[token, hold.as_bytes(), b"shares", source.as_bytes()]),
        None if args.keep_for.is_zero() => run(&[token]),
        None => run(&[token, hold.as_bytes()]),
    }
}

/// Calls `run` with the `leading` arguments of an extension, followed by those of its step.
fn with_step(leading: &[&[u8]], verb: Verb, args: ScriptArgs, mut run: impl FnMut(&[&[u8]])) {
    let mut run_with = |step: &[&[u8]]| {
        run(&leading.iter().chain(step).copied().collect::<SmallVec<&[u8], 6>>());
    };
    let len = 2 + usize::from(verb == Verb::Adopt);
    match (args.source, args.step) {
        (Some(source), _) => run_with(&[b"copy", source.as_bytes()]),
        (None, ExtendStep::Raise) => run_with(&[]),
        (None, ExtendStep::Prepare(stamp)) => {
            run_with(&[b"prepare", number(stamp).as_bytes(), b"adopts"][..len])
        }
        (None, ExtendStep::Commit(stamp)) => {
            run_with(&[b"commit", number(stamp).as_bytes(), b"adopts"][..len])
        }
    }
}

/// Appends a call of `lua/align.lua`. `keys` are the locks, followed by their counters.
pub fn encode_alignment<'a>(
    out: &mut impl BufMut,
    keys: impl Iterator<Item = &'a [u8]> + Clone,
    token: &Token,
    highest: u64,
    counter_ttl: Duration,
) {
    let numbers = [number(keys.clone().count()), number(highest), millis(counter_ttl)];
    let [len, highest, counter_ttl] = numbers.each_ref().map(Decimal::as_bytes);
    let mut words = SmallVec::<&[u8], WORDS>::from([&b"EVALSHA"[..], Script::Align.digest(), len]);
    keys.for_each(|key| words.push(key));
    command_from_parts(out, &words, &[token.as_bytes(), highest, counter_ttl]);
}

/// Appends the acquire of an exclusive lock without fencing: `SET key value NX PX ttl`.
pub fn encode_set(out: &mut impl BufMut, key: &[u8], token: &Token, label: &str, ttl: Ttl) {
    out.put_slice(b"*6\r\n$3\r\nSET\r\n");
    encode::bulk(out, key);
    match label {
        "" => encode::bulk(out, token.as_bytes()),
        _ => encode::bulk(out, &labelled(token, label)),
    }
    out.put_slice(b"$2\r\nNX\r\n$2\r\nPX\r\n");
    encode::number(out, ttl.millis());
}

/// Appends a command that creates `key` for `millis` unless it exists: `SET NX PX` or, if
/// `checks_key`, a script that first rules out a key of another type.
pub fn encode_set_absent(
    out: &mut impl BufMut,
    key: &[u8],
    value: &[u8],
    millis: &[u8],
    checks_key: bool,
) {
    match checks_key {
        true => command(out, &[b"EVAL", SET_ABSENT.as_bytes(), b"1", key, value, millis]),
        false => command(out, &[b"SET", key, value, b"NX", b"PX", millis]),
    }
}

/// Appends the most common release: the same `EVALSHA` as `encode` gives for an exclusive lock
/// without a minimum hold time.
pub fn encode_release(out: &mut impl BufMut, key: &[u8], token: &Token) {
    encode_with_token(out, Script::Release.digest(), key, token);
}

/// Appends a call of `lua/serve.lua`, which releases a lock and serves its wait queues. `key` is as in
/// [`CommandArgs`]. `run_id` may be empty if the script can look it up.
pub fn encode_serving_release(
    out: &mut impl BufMut,
    kind: LockKind,
    key: &[u8],
    token: &Token,
    run_id: &str,
) {
    let digest = Script::Batch.digest();
    let run = run_id.as_bytes();
    let form: &[u8] = match kind {
        LockKind::Exclusive if run.is_empty() => return encode_with_token(out, digest, key, token),
        LockKind::Exclusive => {
            return command(out, &[b"EVALSHA", digest, b"1", key, token.as_bytes(), run]);
        }
        LockKind::Shared | LockKind::Permit => b"listed",
        LockKind::MultiResource => b"all",
        LockKind::AnySlot => b"any",
    };
    let keys = kind.split(key);
    let count = number(keys.clone().count());
    let mut words = SmallVec::<&[u8], WORDS>::from([&b"EVALSHA"[..], digest, count.as_bytes()]);
    keys.for_each(|key| words.push(key));
    command_from_parts(out, &words, &[token.as_bytes(), run, form]);
}

fn encode_with_token(out: &mut impl BufMut, digest: &[u8; 40], key: &[u8], token: &Token) {
    out.put_slice(BEFORE_DIGEST);
    out.put_slice(digest);
    out.put_slice(BEFORE_KEY);
    encode::bulk(out, key);
    encode::bulk(out, token.as_bytes());
}

/// The offset of the key argument in an `EVALSHA` with one key and at most nine words.
pub(super) const KEY_OFFSET: usize = BEFORE_DIGEST.len() + 40 + BEFORE_KEY.len();
const BEFORE_DIGEST: &[u8] = b"*5\r\n$7\r\nEVALSHA\r\n$40\r\n";
const BEFORE_KEY: &[u8] = b"\r\n$1\r\n1\r\n";

/// Returns the value that identifies a holder: the lock token, the mark of a lost guard if any, a
/// space and the label if there is one, and ` limit N` if the entry records the number of permits.
///
/// The extend and release scripts compare only the lock token, so a client with another label can
/// extend and release the lock.
fn annotated(args: CommandArgs<'_>) -> SmallVec<u8, VALUE_LEN_MAX> {
    let mut value = SmallVec::from(args.token.as_bytes());
    if args.script_args.is_lost {
        value.extend_from_slice_copy(LOST_MARK.as_bytes());
    }
    push_label(&mut value, args.label);
    if args.script_args.stores_limit {
        value.extend_from_slice_copy(LIMIT_PREFIX.as_bytes());
        value.extend_from_slice_copy(number(args.script_args.max_holders).as_bytes());
    }
    value
}

fn labelled(token: &Token, label: &str) -> SmallVec<u8, VALUE_LEN_MAX> {
    let mut value = SmallVec::from(token.as_bytes());
    push_label(&mut value, label);
    value
}

fn push_label(value: &mut SmallVec<u8, VALUE_LEN_MAX>, label: &str) {
    if !label.is_empty() {
        value.push(b' ');
        value.extend_from_slice_copy(label.as_bytes());
    }
}

/// Formats a duration as milliseconds, rounded up.
fn millis(time: Duration) -> Decimal {
    Decimal::new(Ttl::round_up(time).millis())
}

fn number(number: impl TryInto<u64>) -> Decimal {
    Decimal::new(number.try_into().unwrap_or(u64::MAX))
}

/// The size of the stack buffer for a lock key's value, which fits a lock token, any default label
/// and a number of permits.
const VALUE_LEN_MAX: usize = 128;

/// The number of leading arguments of a script call that are stored without allocating: the command
/// name, the script, the key count and the keys. Only commands on several resources need more.
const WORDS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{redlock::util::names, types::Drift};

    #[test]
    fn encodes_every_kind_and_verb() {
        use LockKind::{Exclusive, MultiResource, Permit, Shared};
        for (kind, verb, counter, keep_for_ms, script, arguments) in [
            (
                Exclusive,
                Verb::AcquireFenced,
                "c",
                0,
                Script::Acquire,
                "2 k c TOKEN 3000 60000 1 7 1 run",
            ),
            (Exclusive, Verb::Confirm, "c", 0, Script::Confirm, "2 k c TOKEN 7 60000 run"),
            (Exclusive, Verb::Adopt, "", 0, Script::Extend, "1 k TOKEN 3000"),
            (Exclusive, Verb::Extend, "c", 0, Script::Extend, "1 k TOKEN 3000"),
            (Exclusive, Verb::Release, "c", 0, Script::Release, "1 k TOKEN"),
            (Exclusive, Verb::Release, "c", 2, Script::Release, "1 k TOKEN 2"),
            (Exclusive, Verb::Repair, "", 0, Script::Repair, "1 k TOKEN 3000"),
            (Exclusive, Verb::Repair, "c", 0, Script::Repair, "2 k c TOKEN 3000 7 60000"),
            (MultiResource, Verb::Acquire, "", 0, Script::Acquire, "2 k1 k2 TOKEN 3000"),
            (
                MultiResource,
                Verb::AcquireFenced,
                "c",
                0,
                Script::Acquire,
                "4 k1 k2 c1 c2 TOKEN 3000 60000 1 7 1 run",
            ),
            (
                MultiResource,
                Verb::Confirm,
                "c",
                0,
                Script::Confirm,
                "4 k1 k2 c1 c2 TOKEN 7 60000 run",
            ),
            (MultiResource, Verb::Extend, "c", 0, Script::ExtendAll, "2 k1 k2 TOKEN 3000"),
            (MultiResource, Verb::Release, "c", 0, Script::ReleaseAll, "2 k1 k2 TOKEN"),
            (Shared, Verb::Acquire, "", 0, Script::AcquireShared, "1 k TOKEN 3000 100"),
            (
                Shared,
                Verb::AcquireFenced,
                "c",
                0,
                Script::AcquireShared,
                "2 k c TOKEN 3000 100 1 60000 7 run",
            ),
            (Shared, Verb::Confirm, "c", 0, Script::ConfirmShared, "2 k c TOKEN 7 60000 run"),
            (Shared, Verb::Extend, "c", 0, Script::ExtendListed, "1 k TOKEN 3000"),
            (Shared, Verb::Release, "c", 2, Script::ReleaseListed, "1 k TOKEN 2"),
            (Permit, Verb::Acquire, "", 0, Script::Permit, "1 k TOKEN 3000 100 5 2"),
            (Permit, Verb::Confirm, "", 0, Script::ExtendPermit, "1 k TOKEN 3000 2"),
            (Permit, Verb::Extend, "", 0, Script::ExtendPermit, "1 k TOKEN 3000 2"),
            (Permit, Verb::Repair, "", 0, Script::RepairListed, "1 k TOKEN 3000 100"),
            (Shared, Verb::Repair, "c", 0, Script::RepairListed, "1 k TOKEN 3000"),
            (Permit, Verb::Release, "", 0, Script::ReleaseListed, "1 k TOKEN"),
        ] {
            let key = named(kind, "k");
            let counter = named(kind, counter);
            let keep_for = Duration::from_millis(keep_for_ms);
            let args = CommandArgs { kind, key: &key, counter: &counter, keep_for, ..args("") };
            let arguments = arguments.replace("TOKEN", &"0".repeat(Token::LEN));
            for (by, eval, body) in [
                (Invocation::Digest, "EVALSHA", &script.digest()[..]),
                (Invocation::Source, "EVAL", script.source().as_bytes()),
            ] {
                let mut words = vec![eval.as_bytes(), body];
                words.extend(arguments.split(' ').map(str::as_bytes));
                assert_encoded(verb, by, args, &words);
            }
        }
    }

    #[test]
    fn plain_acquire_is_a_set() {
        let digits = "0".repeat(Token::LEN);
        for (label, value) in [("", digits.clone()), ("me@here:1", digits + " me@here:1")] {
            let set = [b"SET", &b"k"[..], value.as_bytes(), b"NX", b"PX", b"3000"];
            assert_encoded(Verb::Acquire, Invocation::Digest, args(label), &set);
            let mut short = Vec::new();
            let mut general = Vec::new();
            encode_set(&mut short, b"k", &Token::NONE, label, args(label).ttl);
            command(&mut general, &set);
            assert_eq!(short, general);
        }
    }

    #[test]
    fn run_id_is_the_last_word_of_every_fenced_acquire_and_confirmation() {
        for kind in [LockKind::Exclusive, LockKind::MultiResource, LockKind::Shared] {
            for (fencing_block_len, lacks_hincrby) in [(1, false), (8, false), (1, true)] {
                let key = &named(kind, "k");
                let counter = &named(kind, "c");
                let script_args =
                    ScriptArgs { fencing_block_len, lacks_hincrby, ..args("").script_args };
                let args = CommandArgs { kind, key, counter, script_args, ..args("") };
                for verb in Verb::ALL.into_iter().filter(|verb| *verb != Verb::Acquire) {
                    let mut out = Vec::new();
                    encode(&mut out, verb, Invocation::Digest, args);
                    assert_eq!(
                        out.ends_with(b"$3\r\nrun\r\n"),
                        verb.includes_run_id(),
                        "{kind:?} {verb:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn short_encoding_of_a_release_equals_the_general_one() {
        for len in [1, 9, 10, 99, 100, 4096] {
            let key = &vec![b'k'; len];
            let mut short = Vec::new();
            let mut general = Vec::new();
            encode_release(&mut short, key, &Token::NONE);
            encode(
                &mut general,
                Verb::Release,
                Invocation::Digest,
                CommandArgs { key, ..args("me") },
            );
            assert_eq!(short, general);
        }
    }

    #[test]
    fn permit_value_ends_in_the_number_of_permits() {
        for (label, suffix) in [("", " limit 100"), ("me@here:1", " me@here:1 limit 100")] {
            let script_args = ScriptArgs { stores_limit: true, ..args(label).script_args };
            let args = CommandArgs { kind: LockKind::Permit, script_args, ..args(label) };
            let value = "0".repeat(Token::LEN) + suffix;
            let digest = &Script::RepairListed.digest()[..];
            let words = [b"EVALSHA", digest, b"1", b"k", value.as_bytes(), b"3000", b"100"];
            assert_encoded(Verb::Repair, Invocation::Digest, args, &words);
        }
    }

    /// Returns `name`, or a list of two names for a multi-resource lock.
    fn named(kind: LockKind, name: &str) -> Vec<u8> {
        if kind != LockKind::MultiResource || name.is_empty() {
            return name.into();
        }
        let mut list = Vec::new();
        for number in ["1", "2"] {
            names::push(&mut list, &[name.as_bytes(), number.as_bytes()]);
        }
        list
    }

    fn args(label: &str) -> CommandArgs<'_> {
        CommandArgs {
            kind: LockKind::Exclusive,
            key: b"k",
            counter: b"",
            counter_ttl: Duration::from_secs(60),
            token: &Token::NONE,
            label,
            ttl: Ttl::parse(Duration::from_secs(3), Drift::default()).unwrap(),
            keep_for: Duration::ZERO,
            count: 7,
            run_id: "run",
            script_args: ScriptArgs {
                max_holders: 100,
                stores_limit: false,
                is_lost: false,
                waited: Duration::from_millis(5),
                round: 2,
                fencing_block_len: 1,
                lacks_hincrby: false,
                checks_key: false,
                stand_ins: 0,
                stand_in_ttl: Duration::ZERO,
                source: None,
                step: ExtendStep::Raise,
            },
        }
    }

    fn assert_encoded(verb: Verb, by: Invocation, args: CommandArgs<'_>, words: &[&[u8]]) {
        let mut out = Vec::new();
        let mut expected = Vec::new();
        encode(&mut out, verb, by, args);
        command(&mut expected, words);
        let out = out.escape_ascii();
        let expected = expected.escape_ascii();
        assert_eq!(out.to_string(), expected.to_string(), "{verb:?} {:?}", args.kind);
    }
}
