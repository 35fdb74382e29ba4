//! A model of the holder list that `lua/parts/list.lua` stores in the key of a shared lock or
//! semaphore.
//!
//! The value is a heading (`shared:1` or `permits:1`) followed by one `KIND END SINCE TOKEN LABEL`
//! line per entry. Times are in milliseconds of the server's clock.

use std::{
    fmt::{self, Write},
    time::Duration,
};

use crate::{redlock::kind::semaphore::split_limit, types::Time};

/// The unexpired entries that a shared lock or semaphore stores in its key: holders, and waiters'
/// reservations. The calling client's entry is kept apart from the others.
#[derive(Debug, Default)]
pub struct List {
    /// The entries of all other clients.
    lines: Vec<Line>,
    /// The entry of the client that runs the script. It is written back to the key only if it is
    /// appended again with `add`.
    pub own: Option<Line>,
}

/// The end of a stand-in's token.
const STAND_IN_SUFFIX: &str = "00000000000000000000000000000000";

/// One entry in the holder list of a shared lock or semaphore.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Line {
    /// `r` for a reader, `p` for a permit holder, or `w` for a waiter that has reserved its turn.
    pub kind: char,
    /// The time at which the entry expires.
    pub ends: u64,
    /// The time at which the client started waiting.
    pub since: u64,
    pub token: String,
    /// The unparsed end of the line: the time at which the client started waiting, its lock token
    /// and its label, if any.
    pub rest: String,
}

impl List {
    /// Parses the holder list in `value`, which comes from a key that expires at `until`. Drops
    /// expired entries, and stores the entry with the lock token `token` in `own`.
    pub fn read(now: Time, (value, until): (&[u8], Time), token: &str) -> Self {
        let text = String::from_utf8_lossy(value);
        let (heading, lines) = text.split_once('\n').unwrap_or_default();
        let lines = lines.split('\n').enumerate().filter_map(|(index, line)| {
            let line = Line::read(line)?;
            let is_short_form = index == 0 && line.ends == 0 && is_heading(heading);
            Some(if is_short_form { line.expand(until) } else { line })
        });
        let lines = lines.filter(|line| line.ends >= millis(now));
        let (own, lines): (Vec<_>, Vec<_>) = lines.partition(|line| line.token == token);
        Self { lines, own: own.into_iter().next_back() }
    }

    /// Returns the lock token if `value` is a holder list with exactly one entry, even if that
    /// entry has expired.
    pub fn sole_token(value: &[u8]) -> Option<String> {
        let (heading, line) = std::str::from_utf8(value).ok()?.split_once('\n')?;
        let line = Some(line).filter(|line| is_heading(heading) && !line.contains('\n'))?;
        Line::read(line).map(|line| line.token)
    }

    /// Returns `true` if `value` is a holder list without holders, in which every entry belongs to
    /// a waiter that has reserved its turn.
    pub fn has_only_reservations(value: &[u8]) -> bool {
        String::from_utf8_lossy(value).split_once("\nw ").is_some_and(|(heading, rest)| {
            is_heading(heading)
                && rest.split_terminator('\n').skip(1).all(|line| line.starts_with('w'))
        })
    }

    pub fn others(&self) -> &[Line] {
        &self.lines
    }

    pub fn retain(&mut self, is_kept: impl Fn(&Line) -> bool) {
        self.lines.retain(is_kept);
    }

    /// Returns the number of other clients that hold the lock.
    pub fn holders(&self) -> usize {
        self.lines.iter().filter(|line| line.kind != 'w').count()
    }

    /// Iterates over the numbers of permits that the other clients' entries record.
    pub fn limits(&self) -> impl Iterator<Item = u32> {
        self.lines.iter().filter_map(Line::limit)
    }

    /// Returns when the last of the other clients' reservations expires, or 0 if there are none. A
    /// reservation is a `w` entry, which keeps a waiter's turn.
    pub fn reserved_until(&self) -> u64 {
        self.latest_expiry(|kind| kind == 'w')
    }

    /// Appends `count` stand-ins for holders that have yet to write their entries back.
    pub fn add_stand_ins(&mut self, now: Time, kind: char, count: u64, left: u64) {
        for number in 1..=count {
            self.add(now, kind, left, &format!("{} {number:08x}{STAND_IN_SUFFIX}", millis(now)));
        }
    }

    /// Removes the last stand-in, and returns `true` if there was one.
    pub fn remove_stand_in(&mut self) -> bool {
        let is_stand_in = |line: &Line| line.kind != 'w' && line.token.ends_with(STAND_IN_SUFFIX);
        self.lines.iter().rposition(is_stand_in).map(|index| self.lines.remove(index)).is_some()
    }

    /// Adds an entry that expires in `left` milliseconds. A reservation comes first, as the wait
    /// queue writes it, and any other entry last.
    pub fn add(&mut self, now: Time, kind: char, left: u64, rest: &str) {
        let line = format!("{kind} {} {rest}", millis(now) + left);
        let index = if kind == 'w' { 0 } else { self.lines.len() };
        self.lines.splice(index..index, Line::read(&line));
    }

    /// Serializes the list and returns the key's new value and expiry, or `None` if the list is
    /// empty. The key expires with the last holder's entry or, if there are no holders, with the
    /// last waiter's entry.
    pub fn written(&self, heading: &str) -> Option<(Vec<u8>, Time)> {
        let ends = match self.latest_expiry(|kind| kind != 'w') {
            0 => self.reserved_until(),
            ends => ends,
        };
        let mut text = heading.to_owned();
        for line in &self.lines {
            let _ = write!(text, "{line}");
        }
        let until = Time::from_nanos(0).after(Duration::from_millis(ends + 1));
        (ends > 0).then(|| (text.into(), until))
    }

    fn latest_expiry(&self, matches: impl Fn(char) -> bool) -> u64 {
        self.lines.iter().filter(|line| matches(line.kind)).map(|line| line.ends).max().unwrap_or(0)
    }
}

impl Line {
    /// Returns the number of permits that the entry records, if any.
    pub fn limit(&self) -> Option<u32> {
        split_limit(self.rest.as_bytes()).1
    }

    /// Converts an entry's relative times to absolute times. `until` is when the key expires.
    ///
    /// A script stores relative times when it creates the key. In such an entry, `ends` is 0,
    /// meaning that the entry expires with the key. `since` counts backwards from `until`.
    fn expand(self, until: Time) -> Self {
        let ends = millis(until);
        let since = millis(until).saturating_sub(self.since);
        let (_, token_and_label) = self.rest.split_once(' ').expect("an entry should have a token");
        Self { ends, since, rest: format!("{since} {token_and_label}"), ..self }
    }

    pub(super) fn read(line: &str) -> Option<Self> {
        let (kind, line) = line.split_once(' ')?;
        let (ends, rest) = line.split_once(' ')?;
        let (since, token_and_label) = rest.split_once(' ')?;
        let kind = kind.parse().ok().filter(char::is_ascii_lowercase)?;
        let token = token_and_label
            [..token_and_label.bytes().take_while(u8::is_ascii_hexdigit).count()]
            .to_owned();
        let ends = digits(ends)?;
        let since = digits(since)?;
        let rest = rest.into();
        (!token.is_empty()).then_some(Self { kind, ends, since, token, rest })
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\n{} {} {}", self.kind, self.ends, self.rest)
    }
}

fn is_heading(line: &str) -> bool {
    let word = line.strip_suffix(":1").unwrap_or_default();
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase())
}

fn digits(word: &str) -> Option<u64> {
    if word.starts_with('+') { None } else { word.parse().ok() }
}

pub fn millis(now: Time) -> u64 {
    now.as_nanos() / 1_000_000
}
