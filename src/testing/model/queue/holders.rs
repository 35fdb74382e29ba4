//! A model of `lua/queue/holders.lua`, the wait queue's view of a holder list.

use std::time::Duration;

use crate::{
    testing::model::list::{Line, List, millis},
    types::Time,
};

/// The holder list in a lock's key. It is empty and has no heading if the key has another value.
#[derive(Debug, Default)]
pub(super) struct Holders {
    pub(super) heading: Option<&'static str>,
    /// The lines of other clients, including expired ones unless the list is pruned.
    pub(super) lines: Vec<Line>,
    /// The holders that this call has added.
    pub(super) added: Vec<Line>,
    pub(super) reservation: Option<Line>,
    /// The end of the last holder, or 0.
    pub(super) ends: u64,
}

impl Holders {
    pub(super) fn open(now: Time, stored: Option<&(Vec<u8>, Time)>) -> Self {
        let text = stored.and_then(|(value, _)| std::str::from_utf8(value).ok());
        let (first, rest) = text.and_then(|text| text.split_once('\n')).unwrap_or_default();
        let heading = [SHARED, PERMITS].into_iter().find(|heading| *heading == first);
        let Some((value, until)) = stored else {
            return Self::default();
        };
        if heading.is_none() {
            return Self::default();
        }
        let mut lines = rest.split('\n').filter_map(Line::read).peekable();
        let reservation = lines.next_if(|line| line.token == RESERVATION);
        let lines: Vec<_> = lines.collect();
        let is_live = |it: &Line| it.ends >= millis(now);
        let is_trusted = lines.first().is_some_and(is_live) && millis(now) < millis(*until);
        if is_trusted {
            let reservation = reservation.filter(is_live);
            let ends = millis(*until) - 1;
            return Self { heading, lines, reservation, ends, ..Self::default() };
        }
        let live = List::read(now, (value, *until), RESERVATION);
        let lines = live.others().into();
        let mut list = Self { heading, lines, reservation: live.own, ..Self::default() };
        list.prune(millis(now));
        list
    }

    /// Drops the expired lines.
    pub(super) fn prune(&mut self, now: u64) {
        self.lines.retain(|line| line.ends >= now);
        self.ends = self.holders().map(|line| line.ends).fold(self.ends, u64::max);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.added.is_empty()
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &Line> {
        self.lines.iter().chain(&self.added)
    }

    /// Returns the end of the queue's reservation, or 0.
    pub(super) fn reserved_until(&self) -> u64 {
        self.reservation.as_ref().map_or(0, |line| line.ends)
    }

    /// Returns the key's new value and expiry, or `None` if it is deleted.
    pub(super) fn written(&self) -> Option<(Vec<u8>, Time)> {
        let lines = self.reservation.iter().chain(&self.lines).chain(&self.added);
        let ends = if self.ends > 0 { self.ends } else { lines.clone().map(|it| it.ends).max()? };
        let text = lines.fold(self.heading?.to_owned(), |text, line| format!("{text}{line}"));
        Some((text.into(), Time::from_nanos(0).after(Duration::from_millis(ends + 1))))
    }
}

pub(super) const SHARED: &str = "shared:1";
pub(super) const PERMITS: &str = "permits:1";
pub(super) const RESERVATION: &str = "0000000000000000000000000000000000000000";
