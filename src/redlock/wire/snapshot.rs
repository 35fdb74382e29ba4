//! The commands by which a holder reads its lock and the lock's wait queue.

use std::time::Duration;

use bytes::BufMut;
use smallvec::SmallVec;

use super::{
    occupants::{self, RivalId},
    queue::Ticket,
    queue_query,
    resp::{
        decode::{Reply, ReplyKind},
        encode::{Decimal, command},
    },
};
use crate::{error::ProtocolError, types::Ttl};

/// The value of a wait queue without entries.
pub const EMPTY_QUEUE: &[u8] = b"queue:1 0 - -";

/// The longest life of an empty queue. Waiters that join it keep its expiry.
const EMPTY_QUEUE_TTL_MAX: Duration = Duration::from_secs(60);

/// The state of a lock and its wait queue on one node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Snapshot {
    pub holders: SmallVec<RivalId, 2>,
    /// The first two waiters whose turn has not come, or `None` if there is no queue.
    pub waiters: Option<SmallVec<Ticket, 2>>,
}

/// Returns the TTL of the empty queue of a lock with `ttl`.
pub fn empty_queue_ttl(ttl: Ttl) -> Ttl {
    ttl.capped_at(EMPTY_QUEUE_TTL_MAX).unwrap_or(ttl)
}

/// Appends the command that creates an empty `queue` for a lock with `ttl`, unless it exists.
///
/// A server remembers a tracked name until that key changes, so a holder must not track an absent
/// key. The lock's release deletes an empty queue.
pub fn encode_create_queue(out: &mut impl BufMut, queue: &[u8], ttl: Ttl) {
    let millis = Decimal::new(empty_queue_ttl(ttl).millis());
    command(out, &[b"SET", queue, EMPTY_QUEUE, b"NX", b"PX", millis.as_bytes()]);
}

/// Appends the command that reads the lock `key` and its `queue`.
pub fn encode_read(out: &mut impl BufMut, key: &[u8], queue: &[u8]) {
    command(out, &[b"MGET", key, queue]);
}

/// Parses the reply to [`encode_read`]. Returns `None` for an error reply.
pub fn parse(reply: Reply<'_>) -> Result<Option<Snapshot>, ProtocolError> {
    let mut values = reply.children();
    let (lock, queue) = match (reply.kind(), values.next(), values.next()) {
        (ReplyKind::Error(_) | ReplyKind::BulkError(_), ..) => return Ok(None),
        (ReplyKind::Array(2), Some(lock), Some(queue)) => (lock, queue),
        _ => return Err(ProtocolError::UnexpectedReply),
    };
    let waiters = match (lock.kind(), queue.kind()) {
        // A proxy reports the failure of a backend for each key.
        (ReplyKind::Error(_), _) | (_, ReplyKind::Error(_)) => return Ok(None),
        (_, ReplyKind::Bulk(value)) => queue_query::blocked(value).map(|it| it.take(2).collect()),
        (_, ReplyKind::Null) => None,
        _ => return Err(ProtocolError::UnexpectedReply),
    };
    Ok(Some(Snapshot { holders: occupants::parse(lock)?.ids, waiters }))
}
