//! Parsing of the holder list that a shared lock or a semaphore stores in its key.
//!
//! `lua/parts/list.lua` defines the format. The key may contain arbitrary bytes, so this parser
//! ignores malformed entries, as the scripts do.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    redlock::kind::{lost::strip_lost_mark, semaphore::split_limit, stamp::strip_stamp},
    text::ascii,
    types::{Holder, KeyState, Token},
};

/// First line of the holder list of a shared lock.
const SHARED: &[u8] = b"shared:1\n";
/// First line of the holder list of a semaphore.
const PERMITS: &[u8] = b"permits:1\n";

/// Returns `true` if `start`, the beginning of a key's value, shows that the value is the list of
/// holders of a shared lock or a semaphore.
pub(crate) fn is_list(start: &[u8]) -> bool {
    start.starts_with(SHARED) || start.starts_with(PERMITS)
}

/// The holders and waiters of a shared lock or a semaphore, as stored on one node.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct HolderList {
    is_shared: bool,
    /// The entries in order of arrival.
    entries: Vec<ListEntry>,
}

/// One holder or waiter in the list that a shared lock or a semaphore stores in its key.
#[derive(Debug, Eq, PartialEq)]
struct ListEntry {
    is_waiter: bool,
    /// Expiry time in milliseconds on the server's clock, or 0 for a sole holder that expires with
    /// the key.
    expires_at: u64,
    /// Arrival time in milliseconds on the server's clock. If `expires_at` is 0, it is instead the
    /// time from arrival to expiry.
    since: u64,
    token: Box<str>,
    label: Option<Box<str>>,
    permits: Option<u32>,
}

impl HolderList {
    /// Parses the value of a key. Returns `None` if it is not the list of holders of a shared lock
    /// or a semaphore.
    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        if !is_list(value) {
            return None;
        }
        let mut entries: Vec<_> =
            value.split(|byte| *byte == b'\n').skip(1).filter_map(ListEntry::parse).collect();
        entries.sort_by(|one, other| one.token.cmp(&other.token));
        entries.dedup_by(|one, other| one.token == other.token);
        entries.sort_by_key(|entry| entry.since);
        Some(Self { is_shared: value.starts_with(SHARED), entries })
    }

    /// Returns the arrival time of the first waiter that has a reservation.
    pub(crate) fn reserved_since(&self) -> Option<u64> {
        self.entries.iter().find(|entry| entry.is_waiter).map(|entry| entry.since)
    }

    /// Returns the time from the arrival to the expiry of each entry, by token. Omits an entry of a
    /// reader group if its readers may have arrived before it.
    pub(crate) fn lifetimes(&self) -> BTreeMap<Box<str>, Duration> {
        let millis = |entry: &ListEntry| match entry.expires_at {
            0 => entry.since,
            expires_at => expires_at.saturating_sub(entry.since),
        };
        let is_late = |entry: &ListEntry| {
            self.is_shared && entry.token.parse().is_ok_and(|token: Token| token.is_of_member())
        };
        self.entries
            .iter()
            .filter(|it| !is_late(it))
            .map(|it| (it.token.clone(), Duration::from_millis(millis(it))))
            .collect()
    }

    /// Returns the unexpired holders and waiters. `key_ttl` is the key's remaining TTL, or `None`
    /// if the key never expires.
    ///
    /// This does not need the server's clock. The key expires at most a millisecond after its last
    /// holder expires, so `key_ttl` gives that holder's remaining time. If there are no holders,
    /// the last waiter takes that role. Any other entry's remaining time follows from the
    /// difference between the two stored expiry times.
    pub(crate) fn state(self, key_ttl: Option<Duration>) -> KeyState {
        let last = |is_waiter| {
            let entries = self.entries.iter().filter(|entry| entry.is_waiter == is_waiter);
            entries.map(|entry| entry.expires_at).max()
        };
        let last = last(false).or_else(|| last(true)).unwrap_or(0);
        let mut holders = Vec::new();
        let mut waiting = Vec::new();
        for ListEntry { is_waiter, expires_at, token, label, permits, .. } in self.entries {
            let remaining = key_ttl.map(|key_ttl| {
                let millis = key_ttl.as_millis().saturating_add(expires_at.into());
                let millis = millis.saturating_sub(u128::from(last) + 1);
                Duration::from_millis(millis.try_into().unwrap_or(u64::MAX))
            });
            // Skip expired entries.
            if remaining != Some(Duration::ZERO) {
                let list = if is_waiter { &mut waiting } else { &mut holders };
                list.push(Holder { token, label, remaining, permits });
            }
        }
        match self.is_shared {
            true => KeyState::Shared { holders, waiting },
            false => KeyState::Permits { holders, waiting },
        }
    }
}

impl ListEntry {
    /// Parses one holder or waiter from a line of the form `KIND END SINCE TOKEN LABEL`. `END` is
    /// its expiry time and `SINCE` its arrival time. The label is optional, and a number of permits
    /// may follow it.
    fn parse(line: &[u8]) -> Option<Self> {
        let (line, permits) = split_limit(line);
        let mut fields = line.splitn(5, |byte| *byte == b' ');
        let kind = fields.next().filter(|kind| matches!(kind, [b'a'..=b'z']))?;
        let expires_at = number(fields.next()?)?;
        let since = number(fields.next()?)?;
        let token = fields.next().filter(|token| !token.is_empty())?;
        let token = token.escape_ascii().to_string().into();
        let label = fields.next().and_then(strip_stamp).and_then(strip_lost_mark);
        let label = label.map(|label| ascii(label).into());
        Some(Self { is_waiter: kind == b"w", expires_at, since, token, label, permits })
    }
}

/// Parses an unsigned decimal number, saturating at `u64::MAX`.
fn number(digits: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(digits).ok()?;
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a list as `holders; waiters`, with the token, label and remaining time of each
    /// entry.
    fn shown(value: &str, left: Option<u64>) -> Option<String> {
        let state = HolderList::parse(value.as_bytes())?.state(left.map(Duration::from_millis));
        let shown = |holder: &Holder| {
            let left =
                holder.remaining.map_or_else(|| "for ever".into(), |left| format!("{left:?}"));
            format!("{}/{} {left}", holder.token, holder.label.as_deref().unwrap_or_default())
        };
        let holders = state.holders();
        let lists = [&holders, state.waiting()].map(|list| {
            let shown: Vec<_> = list.iter().map(shown).collect();
            shown.join(", ")
        });
        Some(lists.join("; "))
    }

    #[test]
    fn each_entry_has_its_own_remaining_time() {
        let value = "shared:1\nr 9500 2 bb bob\nr 9000 1 aa\nw 9800 3 cc carl and eve\n";
        for (left, expected) in [
            (Some(2001), "aa/ 1.5s, bb/bob 2s; cc/carl and eve 2.3s"),
            (Some(501), "bb/bob 500ms; cc/carl and eve 800ms"),
            (Some(1), "; cc/carl and eve 300ms"),
            (None, "aa/ for ever, bb/bob for ever; cc/carl and eve for ever"),
        ] {
            assert_eq!(shown(value, left).as_deref(), Some(expected));
        }
        assert_eq!(shown("permits:1\nw 9 1 cc\n", Some(5)).as_deref(), Some("; cc/ 4ms"));
    }

    /// Covers fault L20.
    #[test]
    fn malformed_entries_are_ignored() {
        for (lines, expected) in [
            ("", "; "),
            ("\n\n", "; "),
            ("r 9500 2 ", "; "),
            ("r 9500 2 bb\nr 95", "bb/ 1s; "),
            ("r 0 10000 bb carl", "bb/carl 1s; "),
            ("r 95x0 2 bb\nr -1 2 bb\nr  2 bb\nR 9500 2 bb\n", "; "),
            ("r 9500 2 \nr 9500 2\nrr 9500 2 bb\n", "; "),
            ("r 9500 2 bb\nr 9500 3 bb\n", "bb/ 1s; "),
            ("r 99999999999999999999999999 2 b\x1bb \u{e4}\n", r"b\x1bb/\xc3\xa4 1s; "),
        ] {
            let value = format!("permits:1\n{lines}");
            assert_eq!(shown(&value, Some(1001)).as_deref(), Some(expected), "{lines:?}");
        }
        for value in ["", "shared:1", "shared:2\n", "shared:1 \nr 9 2 bb\n", "0a0a"] {
            assert_eq!(shown(value, Some(1001)), None, "{value:?}");
        }
    }

    #[test]
    fn number_of_permits_is_not_part_of_the_label() {
        for (end, label, permits) in [
            ("", None, None),
            (" limit 5", None, Some(5)),
            (" ann:1 limit 100", Some("ann:1"), Some(100)),
            (" limit limit 2", Some("limit"), Some(2)),
            (" limit", Some("limit"), None),
            (" limit 0", Some("limit 0"), None),
            (" limit 99999999999", Some("limit 99999999999"), None),
        ] {
            let entry = ListEntry::parse(format!("p 9 1 aa{end}").as_bytes()).unwrap();
            let parsed = (&*entry.token, entry.label.as_deref(), entry.permits);
            assert_eq!(parsed, ("aa", label, permits), "{end:?}");
        }
    }
}
