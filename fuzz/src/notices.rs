//! Interprets and generates the notices of the wait queue. Like `wire.rs`, it is written
//! independently of the parsers that it checks.

use std::time::Duration;

use quorlock::internal::{
    queue::{Absence, Answer, Granted, Message, Notice, Place, State, Ticket},
    resp::decode::{Reply, ReplyKind},
    token::Token,
};

use super::bytes::Bytes;

/// Interprets the text of a reply from the queue script, or returns `None` if it is malformed.
pub fn answer(text: &[u8]) -> Option<Answer> {
    let words = words(text);
    let (micros, rest) = words.split_first()?;
    Some(Answer::Notice { micros: number(micros)?, notice: notice(rest)? })
}

/// Interprets a push, or returns `None` if it is not a well-formed published notice.
pub fn message(push: Reply<'_>) -> Option<Message> {
    let parts: Vec<_> = push.children().map(|part| part.kind()).collect();
    let [ReplyKind::Bulk(kind @ (b"message" | b"smessage")), _, ReplyKind::Bulk(payload), ..] =
        parts[..]
    else {
        return None;
    };
    let mut lines = payload.splitn(2, |byte| *byte == b'\n');
    let (words, key) = (words(lines.next()?), lines.next()?);
    let (first, rest) = words.split_first()?;
    Some(Message {
        key: key.into(),
        ticket: ticket(first)?,
        notice: notice(rest)?,
        is_trusted: kind[0] == b'm',
    })
}

/// Returns `true` if a push confirms a subscription.
pub fn confirms_subscription(push: Reply<'_>) -> bool {
    matches!(push.children().next().map(|part| part.kind()), Some(ReplyKind::Bulk(b"subscribe")))
}

/// Interprets the 40 digits of a ticket.
pub fn ticket(digits: &[u8]) -> Option<Ticket> {
    let digits: &[u8; 40] = digits.try_into().ok()?;
    let (micros, locker, serial) = (&digits[..16], &digits[16..34], &digits[34..]);
    Some(Ticket { micros: number(micros)?, locker: number(locker)?, serial: number(serial)? })
}

fn notice(words: &[&[u8]]) -> Option<Notice> {
    Some(match *words {
        [b"left"] => Notice::Left,
        [b"vanished"] => Notice::Vanished(Absence::Unexplained),
        [b"deserted"] => Notice::Vanished(Absence::Deserted),
        [b"released"] => Notice::Vanished(Absence::Released),
        [b"yield", digits] => Notice::Yield { token: token(digits)? },
        [b"grant", digits, round, count] | [b"grant", digits, round, count, b"among"] => {
            Notice::Grant(Granted {
                token: token(digits)?,
                round: number(round)?,
                count: number(count).filter(|count| *count < 1 << 53)?,
                has_rivals: words.len() == 5,
            })
        }
        [state, position, ttl, flags] => {
            let state = match state {
                b"turn" => State::Turn,
                b"reserved" => State::Reserved,
                b"listed" => State::Listed,
                b"held" => State::Held,
                _ => return None,
            };
            let ttl = match ttl {
                b"-1" => None,
                b"-2" => Some(Duration::ZERO),
                millis => Some(Duration::from_millis(number(millis)?)),
            };
            let flags: u8 = number(flags)?;
            Notice::Place(Place {
                state,
                position: number(position)?,
                ttl,
                is_managed: flags % 2 == 1,
                is_subscribed: flags / 2 % 2 == 1,
                is_relayed: flags / 8 % 2 == 1,
                has_offer: flags / 4 % 2 == 1,
            })
        }
        _ => return None,
    })
}

fn words(text: &[u8]) -> Vec<&[u8]> {
    text.split(|byte| *byte == b' ').collect()
}

fn token(digits: &[u8]) -> Option<Token> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn number<T: TryFrom<u64>>(digits: &[u8]) -> Option<T> {
    let append = |number: u64, digit: &u8| {
        number.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into())
    };
    digits.iter().try_fold(0, append).filter(|_| !digits.is_empty())?.try_into().ok()
}

/// Generates a notice, which is usually well-formed. A grant or a request to yield names `token`,
/// and a grant also names `round`.
pub fn draw(bytes: &mut Bytes<'_>, token: &str, round: &str) -> String {
    match bytes.below(8) {
        0 | 1 => format!("grant {token} {round} {}", draw_number(bytes)),
        2 => format!("grant {token} {round} {} among", draw_number(bytes)),
        3 => format!("yield {token}"),
        4 => bytes.pick(&["vanished", "left", "turn", "left "]).into(),
        _ => {
            let state = bytes.pick(&["turn", "reserved", "listed", "held"]);
            let (position, ttl) = (draw_number(bytes), draw_number(bytes));
            format!("{state} {position} {ttl} {}", bytes.pick(FLAGS))
        }
    }
}

/// Generates a small number, or one at the limits of the types that store numbers.
pub fn draw_number(bytes: &mut Bytes<'_>) -> String {
    match bytes.byte() {
        small @ ..128 => small.to_string(),
        choice => EXTREMES[usize::from(choice) % EXTREMES.len()].into(),
    }
}

const FLAGS: &[&str] = &["0", "1", "2", "3", "4", "5", "6", "7", "255", "256"];

const EXTREMES: &[&str] = &[
    "",
    "-1",
    "-2",
    "-3",
    "+1",
    "999",
    "65535",
    "65536",
    "4294967295",
    "4294967296",
    "9007199254740991",
    "9007199254740992",
    "9223372036854775807",
    "9223372036854775808",
    "18446744073709551615",
    "18446744073709551616",
];
