//! The query by which a refused attempt finds out who is in the lock's key or its wait queue.

use bytes::BufMut;
use smallvec::SmallVec;

use super::{
    queries::{key_list::HolderList, key_query::is_quorlock_token, queue_query},
    resp::{
        decode::{Reply, ReplyKind},
        encode::command,
    },
    server_error::ServerError,
};
use crate::{
    error::ProtocolError,
    redlock::kind::Sharing,
    types::{KeyState, Token},
};

/// The clients in a lock's key on one node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Occupants {
    pub sharing: Sharing,
    /// Empty if the key is absent or could not be read. Other data counts as one client.
    pub ids: SmallVec<RivalId, 2>,
    /// `true` if the key lists permits that may all be withdrawn, even if a quorum lists them.
    pub is_tentative: bool,
    pub reservation: Reservation,
    /// `true` if the key is an exclusive lock whose token has a label or mark. Other libraries can
    /// store a bare token too.
    pub is_signed: bool,
}

/// Whether a key shows that a waiter is next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reservation {
    Absent,
    /// A wait queue has a waiter.
    Queued,
    /// A lock is reserved for a waiter that arrived at this time, in Unix milliseconds.
    Since(u64),
}

/// The start of a client's token, which identifies that client on all nodes. It is longer than the
/// digits that the tokens of a reader group have in common.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct RivalId(u128);

impl RivalId {
    pub fn of(value: &[u8]) -> Self {
        Self(u128::from_be_bytes(std::array::from_fn(|at| value.get(at).copied().unwrap_or(0))))
    }

    /// Returns one ID for `members`, which fill a holder list only together.
    pub fn of_holders(members: impl IntoIterator<Item = Self>) -> Self {
        Self(members.into_iter().fold(0, |id, member| id.wrapping_add(member.0)))
    }
}

/// Appends the query. It reads enough for the longest holder list, but not all of a foreign value.
pub fn encode(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"GETRANGE", key, b"0", b"65535"]);
}

/// Parses the reply to [`encode`] for the key of a wait queue.
pub fn parse_queue(reply: Reply<'_>) -> Result<Occupants, ProtocolError> {
    let reservation = if has_waiter(reply)? { Reservation::Queued } else { Reservation::Absent };
    Ok(Occupants {
        sharing: Sharing::None,
        ids: SmallVec::new(),
        is_tentative: false,
        reservation,
        is_signed: false,
    })
}

/// Returns `true` if the reply to [`encode`] for the key of a wait queue lists a waiter.
pub fn has_waiter(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    Ok(queue_query::has_waiter(value_of(reply)?))
}

/// Returns `true` if the reply to [`encode`] for the key of a lock shows a client.
pub fn has_holder(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    Ok(!parse(reply)?.ids.is_empty())
}

/// Returns the value in the reply to [`encode`], with a placeholder for a key of another type.
fn value_of(reply: Reply<'_>) -> Result<&[u8], ProtocolError> {
    match reply.kind() {
        ReplyKind::Bulk(value) => Ok(value),
        ReplyKind::Error(text) if ServerError::classify(text) == ServerError::NotALock => Ok(b"?"),
        ReplyKind::Null | ReplyKind::Error(_) | ReplyKind::BulkError(_) => Ok(b""),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Does the same as [`parse`], but returns `None` if the user may not read the key.
pub fn parse_unless_denied(reply: Reply<'_>) -> Result<Option<Occupants>, ProtocolError> {
    match reply.kind() {
        ReplyKind::Error(text) if text.starts_with(b"NOPERM") => Ok(None),
        _ => parse(reply).map(Some),
    }
}

/// Parses the reply to [`encode`] for the key of a lock.
pub fn parse(reply: Reply<'_>) -> Result<Occupants, ProtocolError> {
    let value = value_of(reply)?;
    let list = HolderList::parse(value);
    let reserved_since = list.as_ref().and_then(HolderList::reserved_since);
    let reservation = reserved_since.map_or(Reservation::Absent, Reservation::Since);
    let (sharing, holders) = match list.map(|list| list.state(None)) {
        Some(KeyState::Shared { holders, .. }) => (Sharing::Readers, holders),
        Some(KeyState::Permits { holders, .. }) => (Sharing::Permits, holders),
        _ => {
            let ids = value.first().map(|_| RivalId::of(value)).into_iter().collect();
            let is_signed =
                value.get(Token::LEN) == Some(&b' ') && is_quorlock_token(&value[..Token::LEN]);
            return Ok(Occupants {
                sharing: Sharing::None,
                ids,
                is_tentative: false,
                reservation,
                is_signed,
            });
        }
    };
    let ids = holders.iter().map(|holder| RivalId::of(holder.token.as_bytes()));
    // An applicant for a permit can be listed on a quorum and still withdraw. There are two
    // exceptions. An applicant that has been alone on the nodes does not withdraw. If the same
    // applicants fill each list, at least one of them stays.
    let limit = holders.iter().filter_map(|holder| holder.permits).min().unwrap_or(1);
    let is_full = u32::try_from(holders.len()).unwrap_or(u32::MAX) >= limit;
    let is_tentative =
        sharing == Sharing::Permits && !is_full && !value.starts_with(b"permits:1\np 0 ");
    Ok(Occupants { sharing, ids: ids.collect(), is_tentative, reservation, is_signed: false })
}
