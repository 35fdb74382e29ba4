//! The scripts for a fenced lock on one node, as functions of a state that is cheap to copy.

/// The holder of a lock's key, and its fencing counter.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    pub key: Option<usize>,
    pub count: i64,
    /// The run of the server process that last advanced the counter.
    pub run: u32,
}

impl Slot {
    /// Gives the free key to attempt `a`, and reserves `step` fencing tokens. Returns the last. The
    /// counter of another run may have lost counts, so it resumes from the `clock`.
    pub fn acquire(&mut self, a: usize, run: u32, step: i64, clock: i64) -> i64 {
        let base = if self.run == run { self.count } else { self.count.max(clock) };
        *self = Self { key: Some(a), count: base + step, run };
        self.count
    }

    /// Raises the counter to at least `proposed` and returns it, unless the server has restarted.
    pub fn confirm(&mut self, run: u32, proposed: i64) -> Option<i64> {
        (self.run == run).then(|| {
            self.count = self.count.max(proposed);
            self.count
        })
    }

    /// Restores the lock of attempt `a` with its fencing `token`. Returns `false` if it is taken.
    pub fn repair(&mut self, a: usize, token: i64) -> bool {
        let is_free = self.key.is_none_or(|holder| holder == a);
        if is_free {
            self.key = Some(a);
            self.count = self.count.max(token);
        }
        is_free
    }
}
