//! Deadlines by slot, the earliest first. A binary heap that knows where each slot stands in it, so that a
//! deadline that is met is taken out and wakes nobody.
//!
//! Who was due is not due again at the same time, whatever is set meanwhile: a turn that sees to all that is due comes
//! to an end.

use std::time::Duration;

use super::by_slot::BySlot;
use crate::types::time::Time;

#[derive(Debug, Default)]
pub struct Timers {
    heap: Vec<(Time, u32)>,
    slots: BySlot<Slot>,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    /// Where its deadline stands in `heap`.
    place: Option<usize>,
    /// Nothing is due before: just after the last time that it was.
    not_before: Time,
}

impl Timers {
    /// Sets the slot's one deadline, in place of the one it had.
    pub fn set(&mut self, slot: u32, at: Time) {
        let Slot { place, not_before } = *self.slots.at(slot);
        let at = at.max(not_before);
        match place {
            Some(place) if self.heap[place].0 == at => {}
            Some(place) => {
                self.heap[place].0 = at;
                self.sift(place);
            }
            None => {
                self.heap.push((at, slot));
                self.sift(self.heap.len() - 1);
            }
        }
    }

    pub fn clear(&mut self, slot: u32) {
        let Some(place) = self.slots.at(slot).place.take() else {
            return;
        };
        self.heap.swap_remove(place);
        if place < self.heap.len() {
            self.sift(place);
        }
    }

    /// As [`clear`](Self::clear), for a slot that is to be somebody else's: he was never due.
    pub fn forget(&mut self, slot: u32) {
        self.clear(slot);
        *self.slots.at(slot) = Slot::default();
    }

    pub fn next(&self) -> Option<Time> {
        self.heap.first().map(|&(at, _)| at)
    }

    /// Takes out one slot whose deadline has come.
    pub fn pop_due(&mut self, now: Time) -> Option<u32> {
        let slot = self.next().filter(|at| *at <= now).and_then(|_| self.pop())?;
        self.slots.at(slot).not_before = now.after(INSTANT);
        Some(slot)
    }

    /// Takes out the slot with the earliest deadline.
    pub fn pop(&mut self) -> Option<u32> {
        let slot = self.first()?;
        self.clear(slot);
        Some(slot)
    }

    /// The slot with the earliest deadline.
    pub fn first(&self) -> Option<u32> {
        self.heap.first().map(|&(_, slot)| slot)
    }

    /// Finds the place of the one deadline that may be out of order.
    fn sift(&mut self, mut place: usize) {
        let moved = self.heap[place];
        while let Some(parent) = place.checked_sub(1).map(|place| place / 2) {
            if self.heap[parent].0 <= moved.0 {
                break;
            }
            self.put(place, self.heap[parent]);
            place = parent;
        }
        loop {
            let children = 2 * place + 1..self.heap.len().min(2 * place + 3);
            let least = children.min_by_key(|&child| self.heap[child].0);
            let Some(least) = least.filter(|&least| self.heap[least].0 < moved.0) else {
                break;
            };
            self.put(place, self.heap[least]);
            place = least;
        }
        self.put(place, moved);
    }

    fn put(&mut self, place: usize, deadline: (Time, u32)) {
        self.heap[place] = deadline;
        self.slots.at(deadline.1).place = Some(place);
    }
}

impl Default for Slot {
    fn default() -> Self {
        Self { place: None, not_before: Time::from_nanos(0) }
    }
}

/// The least by which two times differ.
const INSTANT: Duration = Duration::from_nanos(1);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn who_was_due_is_not_due_again_at_the_same_time() {
        let at = Time::from_nanos;
        let mut timers = Timers::default();
        timers.set(0, at(5));
        timers.set(1, at(5));
        for _ in 0..2 {
            let slot = timers.pop_due(at(7)).unwrap();
            timers.set(slot, at(6));
        }
        assert_eq!(timers.pop_due(at(7)), None);
        assert_eq!(timers.next(), Some(at(8)));
        timers.forget(0);
        timers.set(0, at(6));
        assert_eq!(timers.next(), Some(at(6)), "somebody else's");
    }

    proptest! {
        /// Against the obvious model: a map from slot to deadline, and one to the first that it may have.
        #[test]
        fn agrees_with_a_map(steps in prop::collection::vec((0u32..12, 0u64..50, 0u8..5), 0..200)) {
            let mut timers = Timers::default();
            let mut model: BTreeMap<u32, Time> = BTreeMap::new();
            let mut first: BTreeMap<u32, Time> = BTreeMap::new();
            for (slot, nanos, step) in steps {
                let time = Time::from_nanos(nanos);
                match step {
                    0 | 1 => {
                        timers.set(slot, time);
                        model.insert(slot, first.get(&slot).map_or(time, |first| time.max(*first)));
                    }
                    4 => {
                        timers.forget(slot);
                        model.remove(&slot);
                        first.remove(&slot);
                    }
                    2 => {
                        timers.clear(slot);
                        model.remove(&slot);
                    }
                    _ => {
                        let earliest = model.values().min().copied();
                        match timers.pop_due(time) {
                            Some(popped) => {
                                let at = model.remove(&popped).unwrap();
                                first.insert(popped, time.after(INSTANT));
                                prop_assert!(at <= time);
                                prop_assert_eq!(Some(at), earliest);
                            }
                            None => prop_assert!(earliest.is_none_or(|at| at > time)),
                        }
                    }
                }
                prop_assert_eq!(timers.next(), model.values().min().copied());
            }
        }
    }
}
