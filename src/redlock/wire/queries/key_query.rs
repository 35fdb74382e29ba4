//! The read-only query for the state of one lock key on one node.

use std::{collections::BTreeMap, time::Duration};

use bytes::BufMut;

use super::key_list::HolderList;
use crate::{
    error::{NodeError, ProtocolError},
    redlock::{
        kind::{lost::strip_lost_mark, stamp::strip_stamp},
        wire::{
            cluster::router_error,
            notification::RemainingTtl,
            resp::{
                decode::{Reply, ReplyKind},
                encode::command,
            },
            server_error::{ServerError, sanitize},
        },
    },
    text::ascii,
    types::{Holder, KeyState, Token, Waiter},
};

/// Appends `GET` and `PTTL` for `key`. Parse their replies with [`parse_value`] and [`parse_pttl`],
/// in that order.
pub(crate) fn encode(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"GET", key]);
    command(out, &[b"PTTL", key]);
}

/// The content of a lock key, as returned by `GET`.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Value {
    /// The key does not exist.
    None,
    /// The holder list of a shared lock or a semaphore.
    List(HolderList),
    /// A string that is not a list of holders, and is therefore taken as a lock token.
    Token(Box<[u8]>),
    /// A value of another Redis type, such as a hash.
    NotAString,
}

impl Value {
    /// Returns the state of a key with this value that expires after `remaining`, or never.
    fn into_state(self, remaining: Option<Duration>) -> KeyState {
        match self {
            Self::None => KeyState::Free,
            Self::List(list) => list.state(remaining),
            Self::Token(value) => {
                let (token, label) = split_label(value.strip_prefix(FORCED).unwrap_or(&value));
                let token = token.escape_ascii().to_string().into();
                KeyState::Held { token, label: label.map(|label| ascii(label).into()), remaining }
            }
            Self::NotAString => KeyState::NotALock,
        }
    }
}

/// The start of the stand-in that a forced release leaves for an exclusive lock. Its token follows.
const FORCED: &[u8] = b"forced:1\nw ";

/// Parses the reply to `GET`.
pub(crate) fn parse_value(reply: Reply<'_>) -> Result<Value, NodeError> {
    match reply.kind() {
        ReplyKind::Null => Ok(Value::None),
        ReplyKind::Bulk(value) => Ok(match HolderList::parse(value) {
            Some(list) => Value::List(list),
            None => Value::Token(value.into()),
        }),
        ReplyKind::Error(text) | ReplyKind::BulkError(text)
            if ServerError::classify(text) == ServerError::NotALock =>
        {
            Ok(Value::NotAString)
        }
        kind => Err(to_error(kind)),
    }
}

/// The start of a lock's key on one node, or the reason why the node did not return it.
#[derive(Debug)]
pub struct KeyStart(Result<Value, NodeError>);

impl KeyStart {
    /// Returns the state of the key. If its `ttl` is unknown, the state has no expiry times, and
    /// includes the expired entries of a holder list.
    pub(crate) fn into_state(self, ttl: RemainingTtl) -> KeyState {
        match (self.0, ttl) {
            (Err(error), _) => KeyState::Unknown(error),
            (Ok(_), RemainingTtl::Gone) => KeyState::Free,
            (Ok(value), RemainingTtl::ExpiresIn(remaining)) => value.into_state(Some(remaining)),
            (Ok(value), RemainingTtl::NoExpiry | RemainingTtl::Unknown) => value.into_state(None),
        }
    }
}

/// Parses the reply to `GETRANGE` from the start of a lock's key.
pub(crate) fn parse_start(reply: Reply<'_>) -> Result<KeyStart, ProtocolError> {
    match (parse_value(reply), reply.kind()) {
        (_, ReplyKind::Bulk([])) => Ok(KeyStart(Ok(Value::None))),
        (Ok(value), _) => Ok(KeyStart(Ok(value))),
        (Err(_), ReplyKind::Error(text) | ReplyKind::BulkError(text)) => {
            let routed = router_error::parse(text).map(|(_, error)| error);
            let error = routed.unwrap_or_else(|| ServerError::classify(text).to_node_error(text));
            Ok(KeyStart(Err(error)))
        }
        (Err(_), _) => Err(ProtocolError::UnexpectedReply),
    }
}

/// Returns `true` if `error`, from reading the reply to `GET`, means that the value is too large to
/// be a lock. The connection cannot be used after that.
pub(crate) fn is_oversized(error: &NodeError) -> bool {
    matches!(error, NodeError::Protocol(ProtocolError::ReplyTooLarge))
}

/// Parses the reply to `PTTL`: a time in milliseconds, -1 for no expiry, or -2 for a missing key.
pub(crate) fn parse_pttl(reply: Reply<'_>) -> Result<i64, NodeError> {
    match reply.kind() {
        ReplyKind::Integer(millis) => Ok(millis),
        kind => Err(to_error(kind)),
    }
}

/// The content of a lock's key on one node.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) state: KeyState,
    /// The wait queue's reservation of the key, if it has one.
    pub(crate) reservation: Option<Holder>,
    /// The token of each holder in a list, and the time since its arrival.
    pub(crate) ages: Vec<(Box<str>, Duration)>,
}

impl Reading {
    /// The reading of a value that [is oversized](is_oversized).
    pub(crate) const OVERSIZED: Self =
        Self { state: KeyState::NotALock, reservation: None, ages: Vec::new() };

    /// Returns the key's state. If the reservation keeps newcomers out of a list of holders, the
    /// state lists the `first` waiter in the queue as its owner.
    pub(crate) fn into_state(self, first: Option<&Waiter>) -> KeyState {
        let mut state = self.state;
        if let KeyState::Shared { holders, waiting } | KeyState::Permits { holders, waiting } =
            &mut state
        {
            let owned = if holders.is_empty() { None } else { self.reservation.zip(first) };
            waiting.extend(owned.map(|(reservation, waiter)| Holder {
                token: waiter.ticket.clone(),
                label: waiter.label.clone(),
                ..reservation
            }));
        }
        state
    }
}

/// Combines the replies to `GET` and `PTTL`, and separates the wait queue's reservation from the
/// clients that the key lists.
pub(crate) fn reading(value: Value, pttl: i64) -> Reading {
    let lifetimes = if let Value::List(list) = &value { list.lifetimes() } else { BTreeMap::new() };
    let mut state = state(value, pttl);
    let age = |holder: Holder| {
        let age = lifetimes.get(&holder.token)?.saturating_sub(holder.remaining?);
        Some((holder.token, age))
    };
    let ages = state.holders().into_iter().filter_map(age).collect();
    let reservation = match &mut state {
        KeyState::Shared { waiting, .. } | KeyState::Permits { waiting, .. } => {
            std::mem::take(waiting).pop()
        }
        _ => None,
    };
    Reading { state, reservation, ages }
}

/// Combines the replies to `GET` and `PTTL` into the state of the key.
///
/// The key may expire or be acquired between the two commands. It is reported as free if either
/// reply shows that it was missing.
fn state(value: Value, pttl: i64) -> KeyState {
    let remaining = match pttl {
        -1 => None,
        // A value below -1 means that the key does not exist.
        _ => match u64::try_from(pttl) {
            Ok(millis) => Some(Duration::from_millis(millis)),
            Err(_) => return KeyState::Free,
        },
    };
    value.into_state(remaining)
}

/// Splits a key's value into a lock token and an optional label. A value that does not start with a
/// token in quorlock's format is treated as a token without a label.
fn split_label(value: &[u8]) -> (&[u8], Option<&[u8]>) {
    match value.split_at_checked(Token::LEN) {
        Some((token, [b' ', label @ ..])) if is_quorlock_token(token) => {
            (token, strip_stamp(label).and_then(strip_lost_mark))
        }
        _ => (value, None),
    }
}

/// Returns `true` if `token` has the format of the lock tokens that quorlock generates.
pub(in crate::redlock::wire) fn is_quorlock_token(token: &[u8]) -> bool {
    token.len() == Token::LEN && token.iter().all(u8::is_ascii_hexdigit)
}

/// Converts an error reply, or a reply of an unexpected type, into a [`NodeError`].
pub(super) fn to_error(kind: ReplyKind<'_>) -> NodeError {
    match kind {
        ReplyKind::Error(text) | ReplyKind::BulkError(text)
            if ServerError::classify(text) == ServerError::NotLoggedIn =>
        {
            NodeError::Auth(sanitize(text))
        }
        ReplyKind::Error(text) | ReplyKind::BulkError(text) => NodeError::Server(sanitize(text)),
        _ => ProtocolError::UnexpectedReply.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Value {
        Value::Token((*b"a").into())
    }

    #[test]
    fn token_with_a_ttl_is_a_held_lock() {
        let KeyState::Held { token, label, remaining } = state(token(), 1500) else {
            panic!("not held");
        };
        let time = Some(Duration::from_millis(1500));
        assert_eq!((&*token, label, remaining), ("a", None, time));
    }

    #[test]
    fn label_is_split_only_from_a_quorlock_token() {
        let ours = "0a".repeat(20);
        for (value, (token, label)) in [
            (format!("{ours} me@here:1"), (&*ours, Some("me@here:1"))),
            (ours.clone(), (&*ours, None)),
            (String::from("host 7"), ("host 7", None)),
        ] {
            assert_eq!(split_label(value.as_bytes()), (token.as_bytes(), label.map(str::as_bytes)));
        }
    }

    #[test]
    fn pttl_of_minus_one_means_no_expiry() {
        assert!(matches!(state(token(), -1), KeyState::Held { remaining: None, .. }));
    }

    #[test]
    fn key_missing_in_either_reply_is_free() {
        assert!(matches!(state(token(), -2), KeyState::Free));
        assert!(matches!(state(Value::NotAString, -2), KeyState::Free));
        assert!(matches!(state(Value::None, 1500), KeyState::Free));
    }
}
