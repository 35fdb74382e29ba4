//! Asking a node about a key without touching it: the bytes, and what the replies mean.

use std::time::Duration;

use bytes::BufMut;

use super::key_list::List;
use crate::{
    error::{NodeError, ProtocolError},
    redlock::wire::{
        resp::{
            decode::{Kind, Reply},
            encode::command,
        },
        server_error::{ServerError, words},
    },
    types::{key_state::KeyState, token::Token},
};

/// Appends the two questions. Each is answered by one reply, in this order.
pub(crate) fn ask(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"GET", key]);
    command(out, &[b"PTTL", key]);
}

/// What the key holds.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Value {
    None,
    List(List),
    /// A string, escaped.
    Token(Box<str>),
    /// Something that is no string.
    NotAString,
}

pub(crate) fn value(reply: Reply<'_>) -> Result<Value, NodeError> {
    match reply.kind() {
        Kind::Null => Ok(Value::None),
        Kind::Bulk(value) => Ok(match List::read(value) {
            Some(list) => Value::List(list),
            None => Value::Token(value.escape_ascii().to_string().into()),
        }),
        Kind::Error(text) | Kind::BulkError(text)
            if ServerError::of(text) == ServerError::NotALock =>
        {
            Ok(Value::NotAString)
        }
        kind => Err(refusal(kind)),
    }
}

/// The reply to `PTTL`, in milliseconds: -1 is no expiry, and -2 no key.
pub(crate) fn pttl(reply: Reply<'_>) -> Result<i64, NodeError> {
    match reply.kind() {
        Kind::Integer(millis) => Ok(millis),
        kind => Err(refusal(kind)),
    }
}

/// The two answers together. The key may have expired, or been taken, between them: then the later one counts
/// as far as it goes.
pub(crate) fn state(value: Value, pttl: i64) -> KeyState {
    let remaining = match pttl {
        -1 => None,
        // Below -1 there is no key.
        _ => match u64::try_from(pttl) {
            Ok(millis) => Some(Duration::from_millis(millis)),
            Err(_) => return KeyState::Free,
        },
    };
    match value {
        Value::None => KeyState::Free,
        Value::List(list) => list.state(remaining),
        Value::Token(value) => {
            let (token, label) = labelled(&value);
            KeyState::Held { token: token.into(), label: label.map(Into::into), remaining }
        }
        Value::NotAString => KeyState::NotALock,
    }
}

/// What other libraries write is a token as a whole.
fn labelled(value: &str) -> (&str, Option<&str>) {
    let parts = value.split_once(' ').filter(|(token, _)| is_ours(token.as_bytes()));
    parts.map_or((value, None), |(token, label)| (token, Some(label)))
}

/// Whether it looks like a token that we have drawn.
pub(super) fn is_ours(token: &[u8]) -> bool {
    token.len() == Token::LEN && token.iter().all(u8::is_ascii_hexdigit)
}

pub(super) fn refusal(kind: Kind<'_>) -> NodeError {
    match kind {
        Kind::Error(text) | Kind::BulkError(text)
            if ServerError::of(text) == ServerError::NotLoggedIn =>
        {
            NodeError::Auth(words(text))
        }
        Kind::Error(text) | Kind::BulkError(text) => NodeError::Server(words(text)),
        _ => ProtocolError::UnexpectedReply.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Value {
        Value::Token("a".into())
    }

    #[test]
    fn a_token_and_a_time_are_a_lock() {
        let KeyState::Held { token, label, remaining } = state(token(), 1500) else {
            panic!("not held");
        };
        let time = Some(Duration::from_millis(1500));
        assert_eq!((&*token, label, remaining), ("a", None, time));
    }

    #[test]
    fn a_label_stands_behind_a_token_of_ours() {
        let ours = "0a".repeat(20);
        for (value, expected) in [
            (format!("{ours} me@here:1"), (&*ours, Some("me@here:1"))),
            (ours.clone(), (&*ours, None)),
            (String::from("host 7"), ("host 7", None)),
        ] {
            assert_eq!(labelled(&value), expected);
        }
    }

    #[test]
    fn a_time_of_minus_one_is_no_time() {
        assert!(matches!(state(token(), -1), KeyState::Held { remaining: None, .. }));
    }

    #[test]
    fn a_key_that_expires_between_the_questions_is_free() {
        assert!(matches!(state(token(), -2), KeyState::Free));
        assert!(matches!(state(Value::NotAString, -2), KeyState::Free));
        assert!(matches!(state(Value::None, 1500), KeyState::Free));
    }
}
