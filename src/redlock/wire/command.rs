//! The commands of a lock, and their bytes.

use std::time::Duration;

use bytes::BufMut;
use smallvec::SmallVec;

pub use super::verb::Verb;
use super::{
    kind::Kind,
    resp::encode::{Decimal, command, command_of},
    script::Script,
};
use crate::types::{token::Token, ttl::Ttl};

/// What a command is about. Not every verb uses all of it.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub kind: Kind,
    /// All of the [names](Kind::each), if there are several.
    pub key: &'a [u8],
    /// The keys of the fencing counters, likewise; empty for a lock without.
    pub counter: &'a [u8],
    /// How long those stay after they have counted.
    pub counter_ttl: Duration,
    pub token: &'a Token,
    /// Stands behind the token in the key, for people to read. May be empty.
    pub label: &'a str,
    pub ttl: Ttl,
    /// How long the key is to outlive its release.
    pub outlives: Duration,
    /// The count to be confirmed, or to be put back; zero for a lock without.
    pub count: u64,
    /// Which run of its server the node is at, if that is known for sure; else empty, and the script asks.
    pub run: &'a str,
    pub company: Company,
}

/// What else a command says where several may have the lock at a time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Company {
    /// How many may have it.
    pub most: u32,
    /// For how long he has waited.
    pub waited: Duration,
    /// For how long others are to be kept out, as he goes on waiting: readers, if he is to write.
    pub wish: Duration,
    /// Which of the lease's rounds this is.
    pub round: u32,
    /// For how many holders in a row it is counted; 0 for one.
    pub holders: u32,
}

/// How a server is told what to do: by a script that it has or is given, or by a command of its own that does the same.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum By {
    Digest,
    Source,
    DelEx,
    DelIfEq,
}

impl By {
    /// Whether it is a command that not all servers have.
    pub fn is_special(self) -> bool {
        !matches!(self, Self::Digest | Self::Source)
    }
}

/// Appends the command.
pub fn encode(out: &mut impl BufMut, verb: Verb, by: By, subject: Subject<'_>) {
    let Subject { kind, key, counter, count, outlives, company, .. } = subject;
    let (token, run) = (subject.token.as_bytes(), subject.run.as_bytes());
    let labelled = (!subject.label.is_empty()).then(|| labelled(subject));
    let value = labelled.as_deref().unwrap_or(token);
    let ttl = || number(subject.ttl.millis());
    let Some(script) = Script::of(kind, verb) else {
        return command(out, &[b"SET", key, value, b"NX", b"PX", ttl().as_bytes()]);
    };
    let counter = if script.knows_counters() { counter } else { &[] };
    let keys = kind.each(key).chain(kind.each(counter));
    let count_of_keys = number(keys.clone().count());
    let mut words: SmallVec<[&[u8]; WORDS]> = match by {
        By::DelEx => return command(out, &[b"DELEX", key, b"IFEQ", value]),
        By::DelIfEq => return command(out, &[b"DELIFEQ", key, value]),
        By::Digest => SmallVec::from_slice(&[b"EVALSHA", &script.digest()[..]]),
        By::Source => SmallVec::from_slice(&[b"EVAL", script.source().as_bytes()]),
    };
    words.push(count_of_keys.as_bytes());
    words.extend(keys);
    let mut run_with = |arguments: &[&[u8]]| command_of(out, &words, arguments);
    let stays = || millis(subject.counter_ttl);
    match script {
        Script::Acquire if counter.is_empty() => run_with(&[value, ttl().as_bytes()]),
        Script::Acquire if company.holders > 1 => {
            let numbers = [ttl(), stays(), number(company.holders)];
            let [ttl, stays, holders] = numbers.each_ref().map(Decimal::as_bytes);
            run_with(&[value, ttl, stays, holders, run]);
        }
        Script::Acquire => run_with(&[value, ttl().as_bytes(), stays().as_bytes(), run]),
        Script::AcquireShared | Script::AcquireWriting => {
            let rule = match kind {
                Kind::Shared => number(company.most),
                _ => millis(company.wish),
            };
            let numbers = [ttl(), rule, stays()];
            let [ttl, rule, stays] = numbers.each_ref().map(Decimal::as_bytes);
            let count = if counter.is_empty() { 3 } else { 5 };
            run_with(&[value, ttl, rule, stays, run][..count]);
        }
        Script::Permit => {
            let Company { most, waited, wish, round, .. } = company;
            let numbers = [ttl(), number(most), millis(waited), number(round), millis(wish)];
            let [ttl, most, waited, round, wish] = numbers.each_ref().map(Decimal::as_bytes);
            run_with(&[value, ttl, most, waited, round, wish]);
        }
        Script::Confirm | Script::ConfirmShared => {
            run_with(&[value, number(count).as_bytes(), run]);
        }
        Script::Extend | Script::ExtendAll | Script::ExtendListed => {
            run_with(&[token, ttl().as_bytes()]);
        }
        Script::ExtendPermit => {
            run_with(&[token, ttl().as_bytes(), number(company.round).as_bytes()]);
        }
        Script::RepairListed if kind == Kind::Permit => {
            run_with(&[value, ttl().as_bytes(), number(company.most).as_bytes()]);
        }
        Script::RepairListed => run_with(&[value, ttl().as_bytes()]),
        Script::ReleaseListed if !(outlives.is_zero() && company.wish.is_zero()) => {
            run_with(&[token, millis(outlives).as_bytes(), millis(company.wish).as_bytes()]);
        }
        Script::ReleaseAny | Script::ReleaseListed => run_with(&[token]),
        Script::Release | Script::ReleaseAll if outlives.is_zero() => run_with(&[token]),
        Script::Release | Script::ReleaseAll => run_with(&[token, millis(outlives).as_bytes()]),
        Script::Repair if counter.is_empty() => run_with(&[value, ttl().as_bytes()]),
        Script::Repair => {
            run_with(&[value, ttl().as_bytes(), number(count).as_bytes(), stays().as_bytes()]);
        }
    }
}

/// What stands in the key where there is a label: the token, and that behind it. Whoever has the token can extend and release
/// the lock, whatever his own label is.
fn labelled(subject: Subject<'_>) -> SmallVec<[u8; VALUE_LEN_MAX]> {
    let mut value = SmallVec::from_slice(subject.token.as_bytes());
    value.push(b' ');
    value.extend_from_slice(subject.label.as_bytes());
    value
}

/// None is shorter than it was meant to be.
fn millis(time: Duration) -> Decimal {
    Decimal::new(Ttl::covering(time).millis())
}

fn number(number: impl TryInto<u64>) -> Decimal {
    Decimal::new(number.try_into().unwrap_or(u64::MAX))
}

/// Room for a token and the longest label.
const VALUE_LEN_MAX: usize = 128;

/// Those up to the keys. None but a lock on several resources has more.
const WORDS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{redlock::util::names, types::drift::Drift};

    #[test]
    fn every_command() {
        use Kind::{Exclusive, Permit, Several, Shared, Writing};
        for (kind, verb, counter, outlives_ms, script, arguments) in [
            (Exclusive, Verb::AcquireFenced, "c", 0, Script::Acquire, "2 k c TOKEN 3000 60000 run"),
            (Exclusive, Verb::Confirm, "c", 0, Script::Confirm, "2 k c TOKEN 7 run"),
            (Exclusive, Verb::Adopt, "", 0, Script::Extend, "1 k TOKEN 3000"),
            (Exclusive, Verb::Extend, "c", 0, Script::Extend, "1 k TOKEN 3000"),
            (Exclusive, Verb::Release, "c", 0, Script::Release, "1 k TOKEN"),
            (Exclusive, Verb::Release, "c", 2, Script::Release, "1 k TOKEN 2"),
            (Exclusive, Verb::Repair, "", 0, Script::Repair, "1 k TOKEN 3000"),
            (Exclusive, Verb::Repair, "c", 0, Script::Repair, "2 k c TOKEN 3000 7 60000"),
            (Several, Verb::Acquire, "", 0, Script::Acquire, "2 k1 k2 TOKEN 3000"),
            (
                Several,
                Verb::AcquireFenced,
                "c",
                0,
                Script::Acquire,
                "4 k1 k2 c1 c2 TOKEN 3000 60000 run",
            ),
            (Several, Verb::Confirm, "c", 0, Script::Confirm, "4 k1 k2 c1 c2 TOKEN 7 run"),
            (Several, Verb::Extend, "c", 0, Script::ExtendAll, "2 k1 k2 TOKEN 3000"),
            (Several, Verb::Release, "c", 0, Script::ReleaseAll, "2 k1 k2 TOKEN"),
            (Shared, Verb::Acquire, "", 0, Script::AcquireShared, "1 k TOKEN 3000 100"),
            (
                Shared,
                Verb::AcquireFenced,
                "c",
                0,
                Script::AcquireShared,
                "2 k c TOKEN 3000 100 60000 run",
            ),
            (Shared, Verb::Confirm, "c", 0, Script::ConfirmShared, "2 k c TOKEN 7 run"),
            (Shared, Verb::Extend, "c", 0, Script::ExtendListed, "1 k TOKEN 3000"),
            (Shared, Verb::Release, "c", 2, Script::ReleaseListed, "1 k TOKEN 2 400"),
            (Writing, Verb::Acquire, "", 0, Script::AcquireWriting, "1 k TOKEN 3000 400"),
            (
                Writing,
                Verb::AcquireFenced,
                "c",
                0,
                Script::AcquireWriting,
                "2 k c TOKEN 3000 400 60000 run",
            ),
            (Writing, Verb::Extend, "", 0, Script::Extend, "1 k TOKEN 3000"),
            (Writing, Verb::Release, "", 0, Script::ReleaseListed, "1 k TOKEN 0 400"),
            (Permit, Verb::Acquire, "", 0, Script::Permit, "1 k TOKEN 3000 100 5 2 400"),
            (Permit, Verb::Confirm, "", 0, Script::ExtendPermit, "1 k TOKEN 3000 2"),
            (Permit, Verb::Extend, "", 0, Script::ExtendPermit, "1 k TOKEN 3000 2"),
            (Permit, Verb::Repair, "", 0, Script::RepairListed, "1 k TOKEN 3000 100"),
            (Shared, Verb::Repair, "c", 0, Script::RepairListed, "1 k TOKEN 3000"),
            (Permit, Verb::Release, "", 0, Script::ReleaseListed, "1 k TOKEN 0 400"),
        ] {
            let (key, counter) = (named(kind, "k"), named(kind, counter));
            let outlives = Duration::from_millis(outlives_ms);
            let subject = Subject { kind, key: &key, counter: &counter, outlives, ..subject("") };
            let arguments = arguments.replace("TOKEN", &"0".repeat(Token::LEN));
            for (by, eval, body) in [
                (By::Digest, "EVALSHA", &script.digest()[..]),
                (By::Source, "EVAL", script.source().as_bytes()),
            ] {
                let mut words = vec![eval.as_bytes(), body];
                words.extend(arguments.split(' ').map(str::as_bytes));
                assert_encoded(verb, by, subject, &words);
            }
        }
        let digits = "0".repeat(Token::LEN);
        for (label, value) in [("", digits.clone()), ("me@here:1", digits + " me@here:1")] {
            let set = [b"SET", &b"k"[..], value.as_bytes(), b"NX", b"PX", b"3000"];
            assert_encoded(Verb::Acquire, By::Digest, subject(label), &set);
        }
    }

    /// One name, or two where there are several.
    fn named(kind: Kind, name: &str) -> Vec<u8> {
        if kind != Kind::Several || name.is_empty() {
            return name.into();
        }
        let mut several = Vec::new();
        for number in ["1", "2"] {
            names::push(&mut several, &[name.as_bytes(), number.as_bytes()]);
        }
        several
    }

    fn subject(label: &str) -> Subject<'_> {
        Subject {
            kind: Kind::Exclusive,
            key: b"k",
            counter: b"",
            counter_ttl: Duration::from_secs(60),
            token: &Token::NONE,
            label,
            ttl: Ttl::parse(Duration::from_secs(3), Drift::default()).unwrap(),
            outlives: Duration::ZERO,
            count: 7,
            run: "run",
            company: Company {
                most: 100,
                waited: Duration::from_millis(5),
                wish: Duration::from_millis(400),
                round: 2,
                holders: 1,
            },
        }
    }

    fn assert_encoded(verb: Verb, by: By, subject: Subject<'_>, words: &[&[u8]]) {
        let (mut out, mut expected) = (Vec::new(), Vec::new());
        encode(&mut out, verb, by, subject);
        command(&mut expected, words);
        let (out, expected) = (out.escape_ascii(), expected.escape_ascii());
        assert_eq!(out.to_string(), expected.to_string(), "{verb:?} {:?}", subject.kind);
    }
}
