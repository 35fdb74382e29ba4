//! What is said of locks that several have, or that are on several resources: written apart from the session that reads it, as
//! `wire.rs` is.

use quorlock::internal::{resp::decode::Kind, script::Script};

use super::{
    model::{
        call::Call,
        command::{Command, ID_LEN, Key},
    },
    wire::Meaning,
};

/// What one who waits to write asks, as he would if nobody read.
pub fn alone(asked: &Command) -> Option<Command> {
    let Command::Together(Call { script, keys, counters, token, rest, by_source }) = asked else {
        return None;
    };
    let claim = Key { key: keys[0].clone(), token: token.clone().into() };
    let by_source = *by_source;
    match (script, counters.first().cloned()) {
        (Script::AcquireWriting, None) => Some(Command::Set { claim, ttl_ms: rest[0] }),
        (Script::AcquireWriting, Some(counter)) => {
            Some(Command::SetFenced { claim, counter, ttl_ms: rest[0], holders: 1, by_source })
        }
        (Script::ReleaseListed, _) => Some(Command::Release {
            claim,
            stay_ms: rest.first().copied().filter(|ms| *ms > 0),
            by_source,
        }),
        _ => None,
    }
}

pub fn releases(call: &Call) -> bool {
    matches!(call.script, Script::ReleaseAll | Script::ReleaseListed)
}

/// `None` for a reply that is none to this.
pub fn meaning(call: &Call, reply: Kind<'_>, knows_tokens: bool) -> Option<Meaning> {
    let is_extension = matches!(call.script, Script::ExtendAll | Script::ExtendListed);
    let is_repair = matches!(call.script, Script::Repair | Script::RepairListed);
    match reply {
        Kind::Integer(4) if is_repair => Some(Meaning::Granted),
        Kind::Integer(-4) if is_repair => Some(Meaning::Refused),
        Kind::Integer(2) if is_extension => Some(Meaning::Granted),
        Kind::Integer(-2 | -3) if is_extension => Some(Meaning::Refused),
        Kind::Integer(1) if releases(call) => Some(Meaning::Granted),
        Kind::Integer(0 | -1) if releases(call) => Some(Meaning::Refused),
        Kind::Bulk(text) if !is_extension && !is_repair && !releases(call) => {
            let words: Vec<_> = std::str::from_utf8(text).ok()?.split(' ').collect();
            in_words(call, &words, knows_tokens)
        }
        _ => None,
    }
}

fn in_words(call: &Call, words: &[&str], knows_tokens: bool) -> Option<Meaning> {
    use Script::{Confirm, ConfirmShared, ExtendPermit, Permit};
    let is_id = |id: &str| id.len() == ID_LEN && (!knows_tokens || call.token.starts_with(id));
    // A lock that is not counted has no number, which is 0.
    let counts = u64::from(!call.counters.is_empty())..1 << 53;
    match (call.script, words) {
        (ExtendPermit | Permit, ["in", round, id, others @ ..]) if is_id(id) => {
            let is_all_right = others.iter().all(|other| is_other(other));
            let round = number(round)?.try_into().ok()?;
            is_all_right.then_some(Meaning::Entered(round, others.len()))
        }
        (Permit, ["set" | "count", ..]) => None,
        (Confirm | ConfirmShared, ["count", count, id]) if is_id(id) => {
            Some(Meaning::Counted(number(count).filter(|count| counts.contains(count))?))
        }
        (Confirm | ConfirmShared | ExtendPermit, ["gone", id, what @ ..]) if is_id(id) => {
            refused(what)
        }
        (Confirm | ConfirmShared | ExtendPermit, _) => None,
        (_, ["set", count, id]) if is_id(id) => {
            Some(Meaning::Counted(number(count).filter(|count| counts.contains(count))?))
        }
        (_, ["taken", id, what @ ..]) if is_id(id) => refused(what),
        _ => None,
    }
}

/// What is taken is a small number, if it is said.
fn refused(what: &[&str]) -> Option<Meaning> {
    let is_small = |what: &&str| number(what).is_some_and(|what| u16::try_from(what).is_ok());
    (what.len() < 2 && what.iter().all(is_small)).then_some(Meaning::Refused)
}

/// "WAITED:TOKEN".
fn is_other(word: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    word.split_once(':').is_some_and(|(waited, token)| {
        number(waited).is_some() && token.len() == 40 && token.bytes().all(is_digit)
    })
}

fn number(digits: &str) -> Option<u64> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}
