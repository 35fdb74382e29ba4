//! Looking for locks among all keys of a node: the bytes, and what the replies mean.
//!
//! Of a key that may be anybody's no more is read than shows whether it is a lock.

use bytes::BufMut;

use super::{
    key_list::is_list,
    key_query::{is_ours, refusal},
};
use crate::{
    error::{NodeError, ProtocolError},
    redlock::wire::{
        resp::{
            decode::{Kind, Reply},
            encode::command,
        },
        server_error::ServerError,
    },
    types::token::Token,
};

/// Where a search begins.
pub(crate) const START: &[u8] = b"0";

/// Some of the names that fit, or none.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Page {
    pub(crate) names: Vec<Box<[u8]>>,
    /// Where the next one begins, if there is one.
    pub(crate) next: Option<Box<[u8]>>,
}

/// Appends the question for the next page of names that begin with the prefix.
pub(crate) fn ask_names(out: &mut impl BufMut, cursor: &[u8], prefix: &[u8]) {
    command(out, &[b"SCAN", cursor, b"MATCH", &pattern(prefix), b"COUNT", NAMES]);
}

pub(crate) fn page(reply: Reply<'_>) -> Result<Page, NodeError> {
    let bulk = |reply: Reply<'_>| match reply.kind() {
        Kind::Bulk(text) => Ok(text.into()),
        _ => Err(ProtocolError::UnexpectedReply),
    };
    let mut parts = reply.children();
    match (reply.kind(), parts.next(), parts.next()) {
        (Kind::Array(2), Some(cursor), Some(names)) => {
            let names: Result<_, _> = names.children().map(bulk).collect();
            let next: Box<[u8]> = bulk(cursor)?;
            Ok(Page { names: names?, next: (*next != *START).then_some(next) })
        }
        (kind, ..) => Err(refusal(kind)),
    }
}

/// Appends the question whether there is a lock in the key.
pub(crate) fn ask_start(out: &mut impl BufMut, key: &[u8]) {
    // The token, and what is behind it; or what a list begins with.
    command(out, &[b"GETRANGE", key, b"0", b"40"]);
}

pub(crate) fn is_lock(reply: Reply<'_>) -> Result<bool, NodeError> {
    match reply.kind() {
        Kind::Bulk(start) => {
            let (token, behind) = start.split_at(start.len().min(Token::LEN));
            Ok(is_list(start) || is_ours(token) && matches!(behind, b"" | b" "))
        }
        Kind::Error(text) | Kind::BulkError(text)
            if matches!(ServerError::of(text), ServerError::NotALock | ServerError::KeyDenied) =>
        {
            Ok(false)
        }
        kind => Err(refusal(kind)),
    }
}

/// What only names that begin so fit.
fn pattern(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::with_capacity(prefix.len() + 1);
    for byte in prefix {
        if b"*?[]\\".contains(byte) {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    pattern.push(b'*');
    pattern
}

/// Of so many the longest that a resource can have fit into what is read of a reply.
const NAMES: &[u8] = b"400";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_means_something_in_a_pattern_stands_for_itself() {
        assert_eq!(pattern(b""), b"*");
        assert_eq!(pattern(br"a*?[b]\c"), br"a\*\?\[b\]\\c*");
    }
}
