//! The list of those who have a lock together, as a key has it. `lua/parts/list.lua` says what is in it.
//!
//! It may be anybody's bytes. What is no entry is nobody to the scripts, and so it is here.

use std::time::Duration;

use crate::types::key_state::{Holder, KeyState};

/// What stands above the entries, and says what those have.
const SHARED: &[u8] = b"shared:1\n";
const PERMITS: &[u8] = b"permits:1\n";

/// Whether a key that begins so has a list.
pub(crate) fn is_list(start: &[u8]) -> bool {
    start.starts_with(SHARED) || start.starts_with(PERMITS)
}

/// Those who are in the key.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct List {
    is_shared: bool,
    /// Who came first is first.
    entries: Vec<Entry>,
}

#[derive(Debug, Eq, PartialEq)]
struct Entry {
    waits: bool,
    /// In milliseconds of the server's clock, as `since` is.
    ends: u64,
    since: u64,
    token: Box<str>,
    label: Option<Box<str>>,
}

impl List {
    /// Nothing if the key has no list.
    pub(crate) fn read(value: &[u8]) -> Option<Self> {
        if !is_list(value) {
            return None;
        }
        let mut entries: Vec<_> =
            value.split(|byte| *byte == b'\n').skip(1).filter_map(Entry::read).collect();
        entries.sort_by(|one, other| one.token.cmp(&other.token));
        entries.dedup_by(|one, other| one.token == other.token);
        entries.sort_by_key(|entry| entry.since);
        Some(Self { is_shared: value.starts_with(SHARED), entries })
    }

    /// Who is there, where the key lives for another `left`; for ever if there is none.
    ///
    /// The server's clock is not asked: the key ends within a millisecond after the last who has the lock, or who waits if nobody
    /// has, so that all others end as long before that as they are apart.
    pub(crate) fn state(self, left: Option<Duration>) -> KeyState {
        let last = |waits| {
            let entries = self.entries.iter().filter(|entry| entry.waits == waits);
            entries.map(|entry| entry.ends).max()
        };
        let last = last(false).or_else(|| last(true)).unwrap_or(0);
        let (mut holders, mut waiting) = (Vec::new(), Vec::new());
        for Entry { waits, ends, token, label, .. } in self.entries {
            let remaining = left.map(|left| {
                let millis = left.as_millis().saturating_add(ends.into());
                let millis = millis.saturating_sub(u128::from(last) + 1);
                Duration::from_millis(millis.try_into().unwrap_or(u64::MAX))
            });
            // Who is past his end is not there.
            if remaining != Some(Duration::ZERO) {
                let list = if waits { &mut waiting } else { &mut holders };
                list.push(Holder { token, label, remaining });
            }
        }
        match self.is_shared {
            true => KeyState::Shared { holders, waiting },
            false => KeyState::Permits { holders, waiting },
        }
    }
}

impl Entry {
    /// Reads "KIND END SINCE TOKEN LABEL", of which the label may be missing.
    fn read(line: &[u8]) -> Option<Self> {
        let mut words = line.splitn(5, |byte| *byte == b' ');
        let kind = words.next().filter(|kind| matches!(kind, [b'a'..=b'z']))?;
        let (ends, since) = (number(words.next()?)?, number(words.next()?)?);
        let token = words.next().filter(|token| !token.is_empty())?;
        let escaped = |text: &[u8]| text.escape_ascii().to_string().into();
        let (token, label) = (escaped(token), words.next().map(escaped));
        Some(Self { waits: kind == b"w", ends, since, token, label })
    }
}

/// One that is too large is as large as can be.
fn number(digits: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(digits).ok()?;
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each with how long it has yet, in milliseconds; who waits behind the others.
    fn shown(value: &str, left: Option<u64>) -> Option<String> {
        let state = List::read(value.as_bytes())?.state(left.map(Duration::from_millis));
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
    fn each_has_his_own_time() {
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

    #[test]
    fn what_is_no_entry_is_nobody() {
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
}
