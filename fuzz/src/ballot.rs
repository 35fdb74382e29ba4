//! Fuzzes the parsers of the replies to lock commands and batches.
//!
//! Each reply is parsed for every lock kind, operation and invocation:
//!
//! - The result equals that of a reference parser, which matches whole replies against a table.
//! - An error is never a vote, and its text cannot put control characters into a message.
//! - The short paths accept exactly the replies that the full parsers read as a plain grant.
//!
//! The first byte selects the meaning of the rest: a RESP stream, the text of a reply, or the
//! choices from which that text is generated.

use quorlock::{
    ProtocolError,
    internal::{
        ballot::{Ballot, ballot, strip_grant},
        batch::{ALL_DONE, LEN_MAX, Outcome, Results},
        command::{ExtendStep, Invocation},
        kind::{LockKind, Verb},
        resp::decode::{Decoder, Limits, Reply, ReplyKind},
    },
};

use super::{
    bytes::Bytes,
    model::command::{Command, ID_LEN, KeyAndToken},
    notices::draw_number,
    wire::{Meaning, batch_meanings},
};

pub fn check(data: &[u8]) {
    let mut bytes = Bytes(data);
    match bytes.below(3) {
        0 => check_stream(bytes.0),
        1 => check_text(bytes.0),
        _ => check_text(draw_text(&mut bytes).as_bytes()),
    }
}

/// Generates a sequence of the words that replies consist of.
fn draw_text(bytes: &mut Bytes<'_>) -> String {
    let mut words = vec![bytes.pick(FIRST_WORDS).to_owned()];
    while !bytes.is_empty() {
        words.push(match bytes.below(5) {
            0 => "0a1b2c3d".into(),
            1 => draw_number(bytes),
            2 => format!("{}+{}", draw_number(bytes), draw_number(bytes)),
            3 => format!("{}:{:040x}", draw_number(bytes), bytes.byte()),
            _ => bytes.pick(FIRST_WORDS).into(),
        });
    }
    words.join(" ")
}

/// Checks `text` as a bulk string and as an error.
fn check_text(text: &[u8]) {
    for sign in ['$', '!'] {
        check_stream(&[format!("{sign}{}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat());
    }
}

fn check_stream(stream: &[u8]) {
    let mut decoder = Decoder::new(Limits::default());
    if decoder.feed(stream).is_err() {
        return;
    }
    let reply = decoder.decode().ok().flatten();
    for (kind, verb) in KINDS.into_iter().flat_map(|kind| VERBS.map(|verb| (kind, verb))) {
        let expected = reply.and_then(|reply| reference(kind, verb, reply.kind()));
        let is_granted = expected == Some(Parsed::Granted);
        if let Some(rest) = strip_grant(kind, verb, stream) {
            let line = stream.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
            assert!(is_granted && rest == &stream[line.len()..], "{kind:?} {verb:?}");
        } else {
            // A number has other encodings, such as `:01`, which take the full path.
            assert!(!is_granted || !GRANTS.iter().any(|it| stream.starts_with(it)), "{verb:?}");
        }
        let Some(reply) = reply else {
            continue;
        };
        for by in INVOCATIONS {
            let parsed = ballot(kind, verb, by, reply).map(|ballot| summarize(&ballot));
            let expected = match (verb, by, reply.kind()) {
                (Verb::Release, _, ReplyKind::Integer(8))
                    if matches!(kind, LockKind::Shared | LockKind::Permit) =>
                {
                    Ok(Parsed::SharedEntry)
                }
                (Verb::Release, Invocation::Serving, ReplyKind::Bulk(text))
                    if text.starts_with(b"batch 1 ") =>
                {
                    Ok(Parsed::Granted)
                }
                _ => expected.clone().ok_or(ProtocolError::UnexpectedReply),
            };
            assert_eq!(parsed, expected, "{kind:?} {verb:?} {by:?}");
        }
    }
    if stream.starts_with(ALL_DONE) {
        assert_eq!(reply.map(|reply| Results::parse(reply, 2)), Some(Ok(Results::ALL_DONE)));
    }
    reply.into_iter().for_each(check_batch);
}

/// Checks `reply` as the reply to batches whose lengths are at or near the one that it implies.
fn check_batch(reply: Reply<'_>) {
    let implied = match reply.kind() {
        ReplyKind::Bulk(text) => text.split(|byte| *byte == b' ').nth(1).map_or(0, <[u8]>::len),
        _ => LEN_MAX,
    };
    for len in (implied.saturating_sub(1)..=implied + 1).filter(|len| (2..=LEN_MAX).contains(len)) {
        let claim = KeyAndToken { key: Vec::new(), token: Vec::new() };
        let members = vec![
            Command::Extend {
                claim,
                ttl_ms: 1,
                step: ExtendStep::Raise,
                adopts: false,
                by_source: false
            };
            len
        ];
        let meanings = Results::parse(reply, len).ok().map(|results| {
            let meaning = |index| match results.outcome(index) {
                Outcome::Done => Meaning::Granted,
                Outcome::NotHeld => Meaning::Refused,
                Outcome::Failed => Meaning::Failed,
            };
            (0..).take(len).map(meaning).collect()
        });
        assert_eq!(meanings, batch_meanings(&members, reply.kind()), "a batch of {len}");
    }
}

/// The content of a valid reply.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Parsed {
    Error,
    Granted,
    SharedEntry,
    Refused,
    Stamped(u64),
    Counted { count: u64, id: Vec<u8> },
    Listed { round: u32, id: Vec<u8>, detail: u16, others: Vec<(u64, String)> },
    RefusedByScript { id: Vec<u8>, detail: u16 },
}

/// Converts `ballot` for the comparison, and checks the message if it is an error.
fn summarize(ballot: &Ballot) -> Parsed {
    match *ballot {
        Ballot::Failed(ref error) | Ballot::Unsent(ref error) => {
            let message = error.to_string();
            assert!(!message.contains(char::is_control), "a control character in {message:?}");
            Parsed::Error
        }
        Ballot::NoScript => Parsed::Error,
        Ballot::Granted => Parsed::Granted,
        Ballot::SharedEntry => Parsed::SharedEntry,
        Ballot::Refused => Parsed::Refused,
        Ballot::Stamped(stamp) => Parsed::Stamped(stamp),
        Ballot::Counted { count, id } => Parsed::Counted { count, id: id.into() },
        Ballot::Listed { id, ref entry, detail } => {
            let others = entry.others.iter().map(|it| (it.waited, it.token.to_string())).collect();
            Parsed::Listed { round: entry.round, id: id.into(), detail, others }
        }
        Ballot::RefusedByScript { id, detail } => Parsed::RefusedByScript { id: id.into(), detail },
    }
}

/// Interprets the reply to `verb` on a lock of `kind`, or returns `None` if it is not valid.
fn reference(kind: LockKind, verb: Verb, reply: ReplyKind<'_>) -> Option<Parsed> {
    use Verb::{Acquire, Adopt, Extend, Release, Repair};
    let is_set = verb == Acquire && matches!(kind, LockKind::Exclusive | LockKind::AnySlot);
    let is_permit = kind == LockKind::Permit;
    let extends = matches!(verb, Adopt | Extend) || is_permit && verb == Verb::Confirm;
    match (verb, reply) {
        (_, ReplyKind::Error(_) | ReplyKind::BulkError(_)) => Some(Parsed::Error),
        (_, ReplyKind::Simple(b"OK")) if is_set => Some(Parsed::Granted),
        (_, ReplyKind::Null) if is_set => Some(Parsed::Refused),
        (Adopt | Extend, ReplyKind::Integer(2)) if !is_permit => Some(Parsed::Granted),
        (Adopt | Extend, ReplyKind::Integer(-2 | -3)) if !is_permit => Some(Parsed::Refused),
        (Release, ReplyKind::Integer(1)) | (Repair, ReplyKind::Integer(4)) => Some(Parsed::Granted),
        (Release, ReplyKind::Integer(0 | -1)) | (Repair, ReplyKind::Integer(-4)) => {
            Some(Parsed::Refused)
        }
        (Release | Repair, _) => None,
        (_, ReplyKind::Bulk(text)) if extends && text.starts_with(b"stamped ") => {
            number(&text[8..]).map(Parsed::Stamped)
        }
        (_, ReplyKind::Bulk(text)) if !is_set => reference_text(kind, verb, text),
        _ => None,
    }
}

fn reference_text(kind: LockKind, verb: Verb, text: &[u8]) -> Option<Parsed> {
    let is_permit = kind == LockKind::Permit;
    let (granted, refused): (&[u8], &[u8]) = match verb {
        Verb::Acquire | Verb::AcquireFenced => (b"set", b"taken"),
        Verb::Confirm => (b"count", b"gone"),
        _ if is_permit => (b"in", b"gone"),
        _ => return None,
    };
    let id = |id: &[u8]| (id.len() == ID_LEN).then(|| id.to_vec());
    let words: Vec<_> = text.split(|byte| *byte == b' ').collect();
    Some(match words[..] {
        [word, own] if word == refused => Parsed::RefusedByScript { id: id(own)?, detail: 0 },
        [word, own, detail] if word == refused && kind != LockKind::Exclusive => {
            Parsed::RefusedByScript { id: id(own)?, detail: number(detail)? }
        }
        [word, sum, own] if word == granted && !is_permit => {
            let terms = sum.splitn(2, |byte| *byte == b'+');
            let count = terms.map(|it| number::<u64>(it).map(u128::from)).sum::<Option<u128>>()?;
            // Only a lock without a fencing counter reports the count 0.
            let is_valid = count < 1 << 53 && (count > 0 || verb == Verb::Acquire);
            Parsed::Counted { count: count.try_into().ok().filter(|_| is_valid)?, id: id(own)? }
        }
        [b"in", round, own, ref rest @ ..] if is_permit => {
            let limit = rest.first().and_then(|word| number(word));
            let others = rest[usize::from(limit.is_some())..].iter().map(|word| other(word));
            let (others, detail) = (others.collect::<Option<_>>()?, limit.unwrap_or(0));
            Parsed::Listed { round: number(round)?, id: id(own)?, detail, others }
        }
        _ => return None,
    })
}

/// Interprets `WAITED:TOKEN`.
fn other(word: &[u8]) -> Option<(u64, String)> {
    let (waited, token) = std::str::from_utf8(word).ok()?.split_once(':')?;
    let is_token = token.len() == 40 && token.chars().all(|it| "0123456789abcdef".contains(it));
    Some((number(waited.as_bytes()).filter(|_| is_token)?, token.into()))
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
}

const KINDS: [LockKind; 5] = [
    LockKind::Exclusive,
    LockKind::MultiResource,
    LockKind::Shared,
    LockKind::Permit,
    LockKind::AnySlot,
];

const VERBS: [Verb; 7] = [
    Verb::Acquire,
    Verb::AcquireFenced,
    Verb::Adopt,
    Verb::Confirm,
    Verb::Extend,
    Verb::Release,
    Verb::Repair,
];

/// The invocations that the parser distinguishes.
const INVOCATIONS: [Invocation; 3] = [Invocation::Digest, Invocation::DelEx, Invocation::Serving];

/// The replies by which a server reports a plain success.
const GRANTS: [&[u8]; 4] = [b"+OK\r\n", b":1\r\n", b":2\r\n", b":4\r\n"];

/// The words that start a reply or an error, including those of the cluster router's errors.
const FIRST_WORDS: &[&str] = &[
    "set",
    "taken",
    "count",
    "gone",
    "in",
    "batch",
    "",
    "NOSCRIPT",
    "WRONGTYPE",
    "NOPERM",
    "DONE",
    "UNSENT",
    "away",
    "config",
    "restarted",
    "timeout",
    "\u{1b}[2J",
    "stamped",
];
