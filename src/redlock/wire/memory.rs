//! The query that shows whether a write can make a server evict another key.

use super::resp::decode::{Reply, ReplyKind};
use crate::error::ProtocolError;

pub(crate) const QUERY: &[&[u8]] = &[b"INFO", b"memory"];

/// Parses the reply to [`QUERY`]. Returns `true` if the server evicts keys and has used nine tenths
/// of its memory, or does not say.
pub(crate) fn may_evict(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    let text = match reply.kind() {
        ReplyKind::Bulk(text) | ReplyKind::Verbatim(text) => String::from_utf8_lossy(text),
        ReplyKind::Error(_) | ReplyKind::BulkError(_) => return Ok(true),
        _ => return Err(ProtocolError::UnexpectedReply),
    };
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let bytes = |name| field(name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
    let limit = bytes("maxmemory");
    let is_full = limit > 0 && bytes("used_memory") >= limit / 10 * 9;
    Ok(is_full && field("maxmemory_policy") != Some("noeviction"))
}
