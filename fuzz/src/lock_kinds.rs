//! Interprets the scripts and replies of shared, semaphore and multi-resource locks. Like
//! `wire.rs`, it is written independently of the session that it checks.

use quorlock::internal::{resp::decode::ReplyKind, script::Script};

use super::{
    model::{
        call::Call,
        command::{Command, ID_LEN, KeyAndToken},
    },
    wire::Meaning,
};

/// Returns the exclusive-lock command that the release of a holder list entry is equivalent to if
/// the key holds no list.
pub fn exclusive_equivalent(asked: &Command) -> Option<Command> {
    let Command::ScriptCall(Call {
        script: Script::ReleaseListed,
        keys,
        token,
        rest,
        by_source,
        ..
    }) = asked
    else {
        return None;
    };
    let claim = KeyAndToken { key: keys[0].clone(), token: token.clone().into() };
    Some(Command::Release {
        claim,
        stay_ms: rest.first().copied(),
        serves: false,
        by_source: *by_source,
    })
}

pub fn releases(call: &Call) -> bool {
    matches!(call.script, Script::ReleaseAll | Script::ReleaseListed)
}

pub fn repairs(call: &Call) -> bool {
    matches!(call.script, Script::Repair | Script::RepairListed)
}

/// Interprets the reply to `call`, or returns `None` if it is not a valid reply to that script.
pub fn meaning(call: &Call, reply: ReplyKind<'_>, checks_token_ids: bool) -> Option<Meaning> {
    let is_extension = matches!(call.script, Script::ExtendAll | Script::ExtendListed);
    let is_repair = repairs(call);
    match reply {
        ReplyKind::Integer(4) if is_repair => Some(Meaning::Granted),
        ReplyKind::Integer(-4) if is_repair => Some(Meaning::Refused),
        ReplyKind::Integer(2) if is_extension => Some(Meaning::Granted),
        ReplyKind::Integer(-2 | -3) if is_extension => Some(Meaning::Refused),
        ReplyKind::Integer(1) if releases(call) => Some(Meaning::Granted),
        ReplyKind::Integer(0 | -1) if releases(call) => Some(Meaning::Refused),
        // This reply confirms only the release of a reader that shares an entry.
        ReplyKind::Integer(8) if call.script == Script::ReleaseListed => Some(Meaning::Refused),
        ReplyKind::Bulk(text) if is_extension => stamped(text),
        ReplyKind::Bulk(text) if !is_repair && !releases(call) => {
            // A token ID may be any bytes, so each one that is not ASCII keeps its place.
            let ascii = |byte: &u8| if byte.is_ascii() { char::from(*byte) } else { '?' };
            let text: String = text.iter().map(ascii).collect();
            let words: Vec<_> = text.split(' ').collect();
            text_meaning(call, &words, checks_token_ids)
        }
        _ => None,
    }
}

/// Parses `stamped STAMP`.
pub fn stamped(text: &[u8]) -> Option<Meaning> {
    number(std::str::from_utf8(text).ok()?.strip_prefix("stamped ")?).map(Meaning::Stamped)
}

fn text_meaning(call: &Call, words: &[&str], checks_token_ids: bool) -> Option<Meaning> {
    use Script::{Confirm, ConfirmShared, ExtendPermit, Permit};
    let is_id = |id: &str| id.len() == ID_LEN && (!checks_token_ids || call.token.starts_with(id));
    // A lock without a fencing counter reports the count 0.
    let counts = u64::from(!call.counters.is_empty())..1 << 53;
    let counted = |word: &str| count(word).filter(|it| counts.contains(it)).map(Meaning::Counted);
    match (call.script, words) {
        (ExtendPermit | Permit, ["in", round, id, others @ ..]) if is_id(id) => {
            // The entries may be preceded by another client's number of permits.
            let others = match others {
                [limit, rest @ ..] if refused(&[limit]).is_some() => rest,
                _ => others,
            };
            let are_valid = others.iter().all(|other| is_other_entry(other));
            let round = number(round)?.try_into().ok()?;
            are_valid.then_some(Meaning::Entered(round, others.len()))
        }
        (ExtendPermit, ["stamped", stamp]) => number(stamp).map(Meaning::Stamped),
        (Permit, ["set" | "count", ..]) => None,
        (Confirm | ConfirmShared, ["count", count, id]) if is_id(id) => counted(count),
        (Confirm | ConfirmShared | ExtendPermit, ["gone", id, what @ ..]) if is_id(id) => {
            refused(what)
        }
        (Confirm | ConfirmShared | ExtendPermit, _) => None,
        (_, ["set", count, id]) if is_id(id) => counted(count),
        (_, ["taken", id, what @ ..]) if is_id(id) => refused(what),
        _ => None,
    }
}

/// Parses the tail of a refusal, which is empty or one number that fits in a `u16`.
fn refused(what: &[&str]) -> Option<Meaning> {
    let is_small = |what: &&str| number(what).is_some_and(|what| u16::try_from(what).is_ok());
    (what.len() < 2 && what.iter().all(is_small)).then_some(Meaning::Refused)
}

/// Returns `true` if `word` is another client's entry, in the form `WAITED:TOKEN`.
fn is_other_entry(word: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    word.split_once(':').is_some_and(|(waited, token)| {
        number(waited).is_some() && token.len() == 40 && token.bytes().all(is_digit)
    })
}

/// Parses a fencing count, which is a number or the sum of two.
pub fn count(word: &str) -> Option<u64> {
    let (old, step) = word.split_once('+').unwrap_or((word, "0"));
    number(old)?.checked_add(number(step)?)
}

fn number(digits: &str) -> Option<u64> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}
