//! Those who have a lock together, as `lua/parts/list.lua` keeps them in its key.

use std::{fmt::Write, time::Duration};

use crate::types::time::Time;

/// Who is there, but for one who is asked about.
#[derive(Debug, Default)]
pub struct List {
    lines: Vec<Line>,
    pub own: Option<Line>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Line {
    pub kind: char,
    pub ends: u64,
    pub since: u64,
    pub token: String,
    /// "SINCE TOKEN LABEL".
    pub rest: String,
}

impl List {
    /// Of a key that ends then.
    pub fn read(now: Time, (value, until): (&[u8], Time), token: &str) -> Self {
        let text = String::from_utf8_lossy(value);
        let (heading, lines) = text.split_once('\n').unwrap_or_default();
        let lines = lines.split('\n').enumerate().filter_map(|(place, line)| {
            let line = Line::read(line)?;
            let is_alone = place == 0 && line.ends == 0 && is_heading(heading);
            Some(if is_alone { line.until(until) } else { line })
        });
        let lines = lines.filter(|line| line.ends >= millis(now));
        let (own, lines): (Vec<_>, Vec<_>) = lines.partition(|line| line.token == token);
        Self { lines, own: own.into_iter().next_back() }
    }

    /// The token of the only one in it, be he past his end.
    pub fn alone(value: &[u8]) -> Option<String> {
        let (heading, line) = std::str::from_utf8(value).ok()?.split_once('\n')?;
        let line = Some(line).filter(|line| is_heading(heading) && !line.contains('\n'))?;
        Line::read(line).map(|line| line.token)
    }

    /// Returns `true` if `value` is a list in which every line is a reservation.
    pub fn has_only_reservations(value: &[u8]) -> bool {
        String::from_utf8_lossy(value).split_once("\nw ").is_some_and(|(heading, rest)| {
            is_heading(heading)
                && rest.split_terminator('\n').skip(1).all(|line| line.starts_with('w'))
        })
    }

    pub fn others(&self) -> &[Line] {
        &self.lines
    }

    pub fn keep(&mut self, is_kept: impl Fn(&Line) -> bool) {
        self.lines.retain(is_kept);
    }

    /// Since when the first of those who wait has done so.
    pub fn first(&self) -> Option<u64> {
        self.lines.iter().filter(|line| line.kind == 'w').map(|line| line.since).min()
    }

    /// How many have the lock.
    pub fn holders(&self) -> usize {
        self.lines.iter().filter(|line| line.kind != 'w').count()
    }

    /// Until when somebody waits to write.
    pub fn wish(&self) -> u64 {
        self.last(|kind| kind == 'w')
    }

    pub fn add(&mut self, now: Time, kind: char, left: u64, rest: &str) {
        let line = format!("{kind} {} {rest}", millis(now) + left);
        self.lines.extend(Line::read(&line));
    }

    /// The key's value and its end, if there is anybody.
    pub fn written(&self, what: &str) -> Option<(Vec<u8>, Time)> {
        let ends = match self.last(|kind| kind != 'w') {
            0 => self.wish(),
            ends => ends,
        };
        let mut text = what.to_owned();
        for Line { kind, ends, rest, .. } in &self.lines {
            let _ = write!(text, "\n{kind} {ends} {rest}");
        }
        let until = Time::from_nanos(0).after(Duration::from_millis(ends + 1));
        (ends > 0).then(|| (text.into(), until))
    }

    fn last(&self, is: impl Fn(char) -> bool) -> u64 {
        self.lines.iter().filter(|line| is(line.kind)).map(|line| line.ends).max().unwrap_or(0)
    }
}

impl Line {
    /// Who was alone ends with the key, and has told for how long he came.
    fn until(self, until: Time) -> Self {
        let (ends, since) = (millis(until), millis(until).saturating_sub(self.since));
        let (_, named) = self.rest.split_once(' ').expect("a token");
        Self { ends, since, rest: format!("{since} {named}"), ..self }
    }

    fn read(line: &str) -> Option<Self> {
        let (kind, line) = line.split_once(' ')?;
        let (ends, rest) = line.split_once(' ')?;
        let (since, named) = rest.split_once(' ')?;
        let kind = kind.parse().ok().filter(char::is_ascii_lowercase)?;
        let token = named[..named.bytes().take_while(u8::is_ascii_hexdigit).count()].to_owned();
        let (ends, since, rest) = (digits(ends)?, digits(since)?, rest.into());
        (!token.is_empty()).then_some(Self { kind, ends, since, token, rest })
    }
}

fn is_heading(line: &str) -> bool {
    let word = line.strip_suffix(":1").unwrap_or_default();
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase())
}

fn digits(word: &str) -> Option<u64> {
    word.parse().ok().filter(|_| !word.starts_with('+'))
}

pub fn millis(now: Time) -> u64 {
    now.as_nanos() / 1_000_000
}
