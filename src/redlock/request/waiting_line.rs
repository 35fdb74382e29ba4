//! Who waits for which key in this process.
//!
//! Waiters of one process stand in line: only the first makes attempts, so that a thousand of them are one
//! attempt on the wire.

use std::collections::BTreeMap;

use crate::redlock::{
    util::{by_slot::BySlot, ids::RequestId},
    wire::kind::Kind,
};

/// The lines, by key. However long they are, nobody is looked for in them.
#[derive(Debug, Default)]
pub struct Lines {
    by_key: BTreeMap<Vec<u8>, Line>,
    /// Of lines that are gone, for the keys of others: who stands in one for a moment costs no allocation.
    buffers: Vec<Vec<u8>>,
    /// How many of them are for several resources at a time.
    several: usize,
    /// Who stands next to each request, by its slot.
    neighbours: BySlot<Neighbours>,
}

#[derive(Debug)]
pub struct Line {
    kind: Kind,
    head: RequestId,
    last: RequestId,
}

#[derive(Clone, Copy, Debug, Default)]
struct Neighbours {
    before: Option<RequestId>,
    behind: Option<RequestId>,
}

impl Lines {
    /// Puts a request at the end of its key's line. Says whether that is also the head, or nothing if the line is for something
    /// else.
    pub fn join(&mut self, kind: Kind, key: &[u8], id: RequestId) -> Option<bool> {
        let Some(line) = self.by_key.get_mut(key) else {
            self.several += usize::from(matches!(kind, Kind::Several | Kind::Any));
            let mut buffer = self.buffers.pop().unwrap_or_default();
            buffer.extend_from_slice(key);
            self.by_key.insert(buffer, Line { kind, head: id, last: id });
            return Some(true);
        };
        if !line.is_for(kind) {
            return None;
        }
        let before = std::mem::replace(&mut line.last, id);
        self.next_to(before).behind = Some(id);
        self.next_to(id).before = Some(before);
        Some(false)
    }

    /// Takes a request out of the line in which it stands. Gives the new head if there is one.
    pub fn leave(&mut self, key: &[u8], id: RequestId) -> Option<RequestId> {
        let Neighbours { before, behind } = std::mem::take(self.next_to(id));
        if let Some(before) = before {
            self.next_to(before).behind = behind;
        }
        if let Some(behind) = behind {
            self.next_to(behind).before = before;
        }
        match (before, behind) {
            (None, None) => self.remove(key),
            (None, Some(head)) => self.by_key.get_mut(key)?.head = head,
            (Some(last), None) => self.by_key.get_mut(key)?.last = last,
            (Some(_), Some(_)) => {}
        }
        behind.filter(|_| before.is_none())
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some((mut buffer, line)) = self.by_key.remove_entry(key) {
            self.several -= usize::from(matches!(line.kind, Kind::Several | Kind::Any));
            if self.buffers.len() < BUFFERS_MAX {
                buffer.clear();
                self.buffers.push(buffer);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn line(&self, key: &[u8]) -> Option<&Line> {
        self.by_key.get(key)
    }

    /// Of lines for several resources at a time.
    pub fn heads_for_several(&self) -> impl Iterator<Item = RequestId> {
        let lines = Some(&self.by_key).filter(|_| self.several > 0).into_iter().flatten();
        lines
            .filter(|(_, line)| matches!(line.kind, Kind::Several | Kind::Any))
            .map(|(_, line)| line.head())
    }

    pub fn heads(&self) -> impl Iterator<Item = RequestId> {
        self.by_key.values().map(Line::head)
    }

    fn next_to(&mut self, id: RequestId) -> &mut Neighbours {
        self.neighbours.at(id.slot())
    }
}

impl Line {
    pub fn head(&self) -> RequestId {
        self.head
    }

    /// Whether it is for the same. One resource may be called as several are written, and those one by one as all of them.
    pub fn is_for(&self, kind: Kind) -> bool {
        let names = |kind| match kind {
            Kind::Several => 1,
            Kind::Any => 2,
            _ => 0,
        };
        names(self.kind) == names(kind)
    }
}

/// As many begin at a time, and no more is kept of a day with many lines.
const BUFFERS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::util::{
        ids::{COMPARISONS, RequestTag},
        slab::Slab,
    };

    /// Many may have one deadline, and leave from anywhere.
    #[test]
    fn nobody_is_looked_for_in_a_line() {
        let mut slab = Slab::<(), RequestTag>::new();
        let ids: Vec<_> = (0..1000).map(|_| slab.claim().0).collect();
        let mut lines = Lines::default();
        let heads =
            ids.iter().filter(|id| lines.join(Kind::Exclusive, b"k", **id) == Some(true)).count();
        assert_eq!(heads, 1);
        COMPARISONS.set(0);
        let (first, rest) = ids.split_first().unwrap();
        assert!(rest.iter().rev().all(|id| lines.leave(b"k", *id).is_none()));
        assert!(COMPARISONS.get() <= rest.len(), "{} comparisons", COMPARISONS.get());
        assert_eq!(lines.line(b"k").unwrap().head(), *first);
    }

    #[test]
    fn lines_have_a_head_until_they_are_gone() {
        let mut slab = Slab::<(), RequestTag>::new();
        let ids: Vec<_> = (0..3).map(|_| slab.claim().0).collect();
        let mut lines = Lines::default();
        assert_eq!(lines.join(Kind::Exclusive, b"k", ids[0]), Some(true));
        assert_eq!(lines.join(Kind::Exclusive, b"k", ids[1]), Some(false));
        assert_eq!(lines.join(Kind::Exclusive, b"k", ids[2]), Some(false));
        assert_eq!(lines.leave(b"k", ids[1]), None, "not the head");
        assert_eq!(lines.leave(b"k", ids[0]), Some(ids[2]));
        assert_eq!(lines.leave(b"k", ids[2]), None);
        assert!(lines.line(b"k").is_none());
        assert_eq!(lines.join(Kind::Exclusive, b"k", ids[1]), Some(true));
    }
}
