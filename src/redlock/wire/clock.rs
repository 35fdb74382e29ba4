//! The reply to `TIME`.

use super::{
    ballot::digits,
    resp::decode::{Reply, ReplyKind},
};
use crate::error::ProtocolError;

/// Returns the time in Unix microseconds, or `None` if the server has refused the command.
pub(crate) fn parse(reply: Reply<'_>) -> Result<Option<u64>, ProtocolError> {
    match reply.kind() {
        ReplyKind::Error(_) | ReplyKind::BulkError(_) => Ok(None),
        _ => parse_micros(reply).map(Some).ok_or(ProtocolError::UnexpectedReply),
    }
}

/// Returns the time in Unix microseconds, or `None` for any other reply.
pub(crate) fn parse_micros(reply: Reply<'_>) -> Option<u64> {
    let mut numbers = reply.children().map(|part| match part.kind() {
        ReplyKind::Bulk(text) => digits::<u64>(text),
        _ => None,
    });
    numbers.next()??.checked_mul(1_000_000)?.checked_add(numbers.next()??)
}
