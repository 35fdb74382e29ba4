//! A pool of `Arc`s, so that state shared for one call or one lock needs no allocation.
//!
//! Invariant: a value is reused only when the pool holds the sole reference to it.

use std::{collections::VecDeque, sync::Arc};

/// A pool that keeps clones of up to [`MAX_POOLED`] of the `Arc`s it hands out, and reuses those
/// whose other references have been dropped.
#[derive(Debug)]
pub(super) struct ArcPool<T>(VecDeque<Arc<T>>);

impl<T: Default> ArcPool<T> {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Returns a value that `init` has initialized. Reuses a pooled value if a short search finds
    /// an unused one, and allocates otherwise. A reused value still has its previous contents when
    /// `init` is called.
    pub(super) fn allocate(&mut self, init: impl FnOnce(&mut T)) -> Arc<T> {
        let mut value = self.take().unwrap_or_default();
        init(Arc::get_mut(&mut value).expect("an unused value has no other references"));
        self.0.push_back(value.clone());
        value
    }

    /// Removes an unused value. Tries the most recent one first, because it is probably still in
    /// the CPU cache, and then a few others. Returns `None` if all of those are in use.
    fn take(&mut self) -> Option<Arc<T>> {
        for attempt in 0..MAX_PROBES.min(self.0.len()) {
            if attempt > 0 {
                let oldest = self.0.pop_front()?;
                self.0.push_back(oldest);
            }
            if self.0.back().is_some_and(|last| Arc::strong_count(last) == 1) {
                return self.0.pop_back();
            }
        }
        // If the pool is full, make room by forgetting the value checked last, which may stay in
        // use for long.
        self.0.truncate(MAX_POOLED - 1);
        None
    }
}

/// Maximum number of pool entries that are checked for an unused value before a new one is
/// allocated. If a random half of the entries is in use, about one search in 256 fails.
const MAX_PROBES: usize = 8;

/// Maximum number of pooled values. Enough for about half as many concurrent callers. A full pool
/// takes at most about 150 kB, plus the heap buffers that its values own.
const MAX_POOLED: usize = 512;

#[cfg(test)]
mod tests {
    use std::mem;

    use super::*;

    /// Takes 10,000 values from a pool, keeping `at_a_time` of them in use and dropping them out of
    /// order. Returns the running total of allocations after each value is taken.
    fn allocations(at_a_time: usize) -> Vec<usize> {
        let mut pool: ArcPool<bool> = ArcPool::new();
        let mut allocations = 0;
        let mut in_use = Vec::new();
        let allocate = |step: usize| {
            if in_use.len() == at_a_time {
                drop(in_use.swap_remove(step * 7 % at_a_time));
            }
            in_use.push(
                pool.allocate(|is_used| allocations += usize::from(!mem::replace(is_used, true))),
            );
            allocations
        };
        (0..10_000).map(allocate).collect()
    }

    #[test]
    fn dropped_values_are_reused() {
        assert_eq!(allocations(1).last(), Some(&1));
        for at_a_time in [2, 10, 100] {
            let allocations = allocations(at_a_time);
            assert!(allocations[9_999] <= MAX_POOLED, "{allocations:?}");
            assert_eq!(allocations[5_000], allocations[9_999], "{at_a_time}");
        }
    }

    #[test]
    fn values_in_use_are_not_reused() {
        let mut pool: ArcPool<bool> = ArcPool::new();
        let mut allocate =
            |is_kept| pool.allocate(|is_in_use| assert!(!mem::replace(is_in_use, is_kept)));
        // Keep more values in use than the pool can track, then check that others are still reused.
        let kept: Vec<_> = (0..1_000).map(|_| allocate(true)).collect();
        let last = allocate(false);
        let address = Arc::as_ptr(&last);
        drop(last);
        assert_eq!(Arc::as_ptr(&allocate(false)), address);
        assert_eq!(pool.0.len(), MAX_POOLED);
        drop(kept);
    }
}
