//! The reply to `TIME`.

use super::{
    ballot::digits,
    resp::decode::{Reply, ReplyKind},
};

/// Returns the time in Unix microseconds, or `None` for any other reply.
pub(crate) fn parse_micros(reply: Reply<'_>) -> Option<u64> {
    let mut numbers = reply.children().map(|part| match part.kind() {
        ReplyKind::Bulk(text) => digits::<u64>(text),
        _ => None,
    });
    numbers.next()??.checked_mul(1_000_000)?.checked_add(numbers.next()??)
}
