//! A timer queue with at most one deadline per slab slot.
//!
//! The queue is a binary heap that tracks the position of each slot. A cancelled deadline can
//! therefore be removed at once and causes no spurious wakeup.
//!
//! A slot whose timer has fired at some instant cannot fire again at that instant, even if its
//! deadline is set to the past. This guarantees that a loop over all due timers terminates.

use std::time::Duration;

use super::by_slot::BySlot;
use crate::types::Time;

/// A min-heap of deadlines, with at most one per slot. A slot is the index of the timer's owner,
/// such as a request, in a `Slab`.
#[derive(Debug, Default)]
pub struct Timers {
    heap: Vec<(Time, u32)>,
    slots: BySlot<Slot>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    /// Index of this slot's deadline in the heap, if it has one.
    position: Option<u32>,
    /// Lower bound for this slot's deadlines: just after the time at which its timer last fired.
    not_before: Time,
}

impl Timers {
    /// Sets or replaces the deadline of `slot`. The deadline is postponed if necessary, so that it
    /// is later than the time at which the slot's timer last fired.
    pub fn set(&mut self, slot: u32, at: Time) {
        let Slot { position, not_before } = *self.slots.at(slot);
        let at = at.max(not_before);
        match position.map(index) {
            Some(position) if self.heap[position].0 == at => {}
            Some(position) => {
                self.heap[position].0 = at;
                self.sift(position);
            }
            None => {
                self.heap.push((at, slot));
                self.sift(self.heap.len() - 1);
            }
        }
    }

    /// Returns `true` if `slot` has a deadline.
    pub fn is_set(&mut self, slot: u32) -> bool {
        self.slots.at(slot).position.is_some()
    }

    /// Cancels the deadline of `slot`, if it has one.
    #[inline]
    pub fn clear(&mut self, slot: u32) {
        let Some(position) = self.slots.at(slot).position.take().map(index) else {
            return;
        };
        self.heap.swap_remove(position);
        if position < self.heap.len() {
            self.sift(position);
        }
    }

    /// Cancels the deadline of `slot` and forgets when it last fired, so that the slot can be
    /// reused.
    #[inline]
    pub fn reset(&mut self, slot: u32) {
        self.clear(slot);
        *self.slots.at(slot) = Slot::default();
    }

    /// Returns the earliest deadline.
    pub fn next(&self) -> Option<Time> {
        self.heap.first().map(|&(at, _)| at)
    }

    /// Removes the earliest deadline if it is due at `now`, and returns its slot.
    pub fn pop_due(&mut self, now: Time) -> Option<u32> {
        let slot = self.next().filter(|at| *at <= now).and_then(|_| self.pop())?;
        self.slots.at(slot).not_before = now.after(TICK);
        Some(slot)
    }

    /// Removes the earliest deadline, even if it is not due, and returns its slot.
    pub fn pop(&mut self) -> Option<u32> {
        let slot = self.first()?;
        self.clear(slot);
        Some(slot)
    }

    /// Returns the slot with the earliest deadline.
    pub fn first(&self) -> Option<u32> {
        self.heap.first().map(|&(_, slot)| slot)
    }

    /// Restores the heap order by moving the entry at `position` up or down.
    fn sift(&mut self, mut position: usize) {
        let heap = &mut self.heap[..];
        let slots = self.slots.as_mut_slice();
        let moved = heap[position];
        let mut put = |heap: &mut [(Time, u32)], position: usize, deadline: (Time, u32)| {
            heap[position] = deadline;
            slots[index(deadline.1)].position = u32::try_from(position).ok();
        };
        while position > 0 && moved.0 < heap[(position - 1) / 2].0 {
            put(heap, position, heap[(position - 1) / 2]);
            position = (position - 1) / 2;
        }
        loop {
            let least = match heap.get(2 * position + 1..) {
                Some([left, right, ..]) => 2 * position + 1 + usize::from(right.0 < left.0),
                Some([_]) => 2 * position + 1,
                _ => break,
            };
            if moved.0 <= heap[least].0 {
                break;
            }
            put(heap, position, heap[least]);
            position = least;
        }
        put(heap, position, moved);
    }
}

fn index(position: u32) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}

/// The resolution of [`Time`].
const TICK: Duration = Duration::from_nanos(1);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn timer_does_not_fire_twice_at_the_same_instant() {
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
        timers.reset(0);
        timers.set(0, at(6));
        assert_eq!(timers.next(), Some(at(6)), "a reset slot has no lower bound");
    }

    proptest! {
        /// Compares the heap with a model made of two maps. `model` holds each slot's deadline.
        /// `first` holds each slot's lower bound for new deadlines, which is just after its timer
        /// last fired.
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
                        timers.reset(slot);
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
                                first.insert(popped, time.after(TICK));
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
