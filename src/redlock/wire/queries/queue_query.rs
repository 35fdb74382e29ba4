//! The read-only query for the entries of a wait queue.
//!
//! `docs/formats.md` defines the format. The key may contain arbitrary bytes, so this parser
//! ignores malformed entries, as the script does. It never keeps an entry's offer, which contains a
//! lock token.

use std::{str, time::Duration};

use bytes::BufMut;

use super::key_query::to_error;
use crate::{
    error::NodeError,
    redlock::wire::{
        ballot::digits,
        queue::Ticket,
        resp::{
            decode::{Reply, ReplyKind},
            encode::{Decimal, command},
        },
        server_error::ServerError,
    },
    text::ascii,
    types::{WaitMode, Waiter},
};

/// The start of a queue's first line.
const HEADING: &[u8] = b"queue:1 ";

/// The number of bytes that are read. A full queue has about half as many, so only a foreign value
/// is cut short. Reading all of such a value could exceed the decoder's limit for a string.
const BYTES_MAX: u32 = 512 * 1024;

/// One waiter, as stored on a node.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct StoredWaiter {
    ticket: Ticket,
    mode: WaitMode,
    /// The number of slots that an exclusive waiter can choose from.
    pub(crate) slots: Option<u8>,
    label: Option<Box<str>>,
}

/// Appends the command that reads the wait queue in the key `queue`.
pub(crate) fn encode(out: &mut impl BufMut, queue: &[u8]) {
    let last = Decimal::new((BYTES_MAX - 1).into());
    command(out, &[b"GETRANGE", queue, b"0", last.as_bytes()]);
}

/// Parses the reply to [`encode`]. Returns the entries in the order in which they are served.
pub(crate) fn parse(reply: Reply<'_>) -> Result<Vec<StoredWaiter>, NodeError> {
    let entries = match reply.kind() {
        // Some servers reply with null instead of an empty string if the key does not exist.
        ReplyKind::Null => Some(Vec::new()),
        ReplyKind::Bulk(value) => parse_value(value),
        ReplyKind::Error(text) | ReplyKind::BulkError(text)
            if ServerError::classify(text) == ServerError::NotALock =>
        {
            None
        }
        kind => return Err(to_error(kind)),
    };
    entries.ok_or_else(|| NodeError::Server("the key of the wait queue holds another value".into()))
}

/// Appends the command that reads the next page of the sorted set `tail`, behind the entry `after`.
pub(crate) fn encode_tail(out: &mut impl BufMut, tail: &[u8], after: Option<&StoredWaiter>) {
    let from = after.map_or_else(|| "-".into(), |entry| format!("(\n{}~", entry.ticket));
    command(out, &[b"ZRANGEBYLEX", tail, from.as_bytes(), b"+", b"LIMIT", b"0", b"5000"]);
}

/// Parses the reply to [`encode_tail`]. The script ignores other data under that name too.
pub(crate) fn parse_tail(reply: Reply<'_>) -> Result<Vec<StoredWaiter>, NodeError> {
    let entry = |member: Reply<'_>| match member.kind() {
        ReplyKind::Bulk([b'\n', line @ ..]) => StoredWaiter::parse(line),
        _ => None,
    };
    match reply.kind() {
        ReplyKind::Array(_) => Ok(reply.children().filter_map(entry).collect()),
        ReplyKind::Error(text) if ServerError::classify(text) == ServerError::NotALock => {
            Ok(Vec::new())
        }
        kind => Err(to_error(kind)),
    }
}

/// Puts `entries` in the order in which they are served, and removes repeated ones.
pub(crate) fn order(entries: &mut Vec<StoredWaiter>) {
    entries.sort_by_key(|entry| entry.ticket);
    entries.dedup_by_key(|entry| entry.ticket);
}

/// Returns `true` if `value` is a wait queue with an entry that does not belong to a try.
pub(crate) fn has_waiter(value: &[u8]) -> bool {
    parse_value(value).is_some_and(|entries| entries.iter().any(|it| !it.ticket.is_of_try()))
}

/// Returns the tickets of the waiters whose turn has not come, or `None` if `value` is no wait queue.
pub(crate) fn blocked(value: &[u8]) -> Option<impl Iterator<Item = Ticket>> {
    let lines = value.strip_prefix(HEADING)?.split(|byte| *byte == b'\n').skip(1);
    let lines = lines.filter(|line| line.split(|byte| *byte == b' ').nth(3) != Some(b"called"));
    Some(
        lines
            .filter_map(StoredWaiter::parse)
            .map(|entry| entry.ticket)
            .filter(|it| !it.is_of_try()),
    )
}

/// Returns `None` if `value` is neither empty nor a wait queue.
fn parse_value(value: &[u8]) -> Option<Vec<StoredWaiter>> {
    if !value.is_empty() && !value.starts_with(HEADING) {
        return None;
    }
    let lines = value.split(|byte| *byte == b'\n').skip(1);
    let mut entries: Vec<_> = lines.filter_map(StoredWaiter::parse).collect();
    order(&mut entries);
    Some(entries)
}

impl StoredWaiter {
    /// Parses a line of the form `TICKET MODE WAKE STATE SEEN DUE OFFER LABEL`.
    fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.splitn(8, |byte| *byte == b' ');
        let ticket = Ticket::parse(str::from_utf8(fields.next()?).ok()?)?;
        let (mode, slots) = match fields.next()? {
            [b'x', count @ ..] => {
                (WaitMode::Exclusive, str::from_utf8(count).ok().and_then(digits))
            }
            [b'r', ..] => (WaitMode::Shared, None),
            [b'p', ..] => (WaitMode::Permit, None),
            _ => return None,
        };
        let label = fields.nth(5)?;
        let label = (!label.is_empty()).then(|| ascii(label).into());
        Some(Self { ticket, mode, slots, label })
    }

    /// Converts the entry to a [`Waiter`]. `now` is the node's time since the Unix epoch.
    pub(crate) fn into_waiter(self, now: Duration) -> Waiter {
        let Self { ticket, mode, label, .. } = self;
        let waited = now.saturating_sub(Duration::from_micros(ticket.micros));
        Waiter { ticket: ticket.to_string().into(), mode, label, waited }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats the waiters in `lines` at 10 s after the epoch. `@N` stands for the ticket of a
    /// request that arrived at `N` seconds.
    fn shown(lines: &str) -> String {
        let value = (1..=99).rev().fold(format!("queue:1 0 - -\n{lines}"), |value, secs| {
            value.replace(&format!("@{secs}"), &Ticket::new(secs * 1_000_000, 7, 0).to_string())
        });
        let show = |entry: StoredWaiter| {
            let Waiter { mode, label, waited, .. } = entry.into_waiter(Duration::from_secs(10));
            format!("{mode:?} {} {waited:?}", label.as_deref().unwrap_or("-"))
        };
        let entries = parse_value(value.as_bytes()).unwrap();
        entries.into_iter().map(show).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn entries_are_listed_by_ticket() {
        let lines = "@3 r100 pull waits 1 0 - \n\
                     @1 x1 push called 1 2 0a0a,1,1000,125,0,60000 ann\n\
                     @99 p3 push waits 1 0 - bob";
        assert_eq!(shown(lines), "Exclusive ann 9s, Shared - 7s, Permit bob 0ns");
    }

    #[test]
    fn malformed_entries_are_ignored() {
        for (lines, expected) in [
            ("\n\n", ""),
            ("@1", ""),
            ("@1 x1 push waits 1 0 0a0a,1,1000", ""),
            ("@1 z1 push waits 1 0 - ann", ""),
            ("@1x x1 push waits 1 0 - ann\n17 x1 push waits 1 0 - bob", ""),
            ("@1 x1 push waits 1 0 - ann\n@1 x1 push waits 1 0 - bob", "Exclusive ann 9s"),
            ("@1 x1 push waits 1 0 - \x1b[2J \u{e4}\r", r"Exclusive \x1b[2J \xc3\xa4\r 9s"),
        ] {
            assert_eq!(shown(lines), expected, "{lines:?}");
        }
    }

    #[test]
    fn foreign_value_is_not_a_queue() {
        assert_eq!(parse_value(b""), Some(Vec::new()));
        for value in ["queue:1", "queue:2 0 - -", "shared:1\n", "0a0a"] {
            assert_eq!(parse_value(value.as_bytes()), None, "{value:?}");
        }
    }

    #[test]
    fn read_covers_a_full_queue() {
        let script = crate::redlock::kind::script::Script::Queue.source();
        assert!(script.contains(&format!("QUEUE_BYTES_MAX={}\n", BYTES_MAX / 2)));
    }
}
