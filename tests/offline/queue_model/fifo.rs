//! A small queue that is `Copy`, so that a state can be copied without allocating.

use std::{
    fmt,
    hash::{Hash, Hasher},
};

const CAPACITY: usize = 12;

#[derive(Clone, Copy, Default)]
pub struct Fifo<T> {
    pub len: usize,
    items: [T; CAPACITY],
}

impl<T: Copy> Fifo<T> {
    /// Appends `item`. Panics if the queue is full, so that no state is dropped silently.
    pub fn push(&mut self, item: T) {
        self.items[self.len] = item;
        self.len += 1;
    }

    pub fn pop(&mut self) -> Option<T> {
        if self.len == 0 {
            return None;
        }
        let first = self.items[0];
        self.len -= 1;
        for i in 0..self.len {
            self.items[i] = self.items[i + 1];
        }
        Some(first)
    }

    pub fn retain(&mut self, is_kept: impl Fn(&T) -> bool) {
        for i in 0..std::mem::take(&mut self.len) {
            if is_kept(&self.items[i]) {
                self.push(self.items[i]);
            }
        }
    }

    pub fn items(&self) -> &[T] {
        &self.items[..self.len]
    }
}

impl<T: Copy + Hash> Hash for Fifo<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u8(self.len as u8);
        if self.len > 0 {
            T::hash_slice(self.items(), hasher);
        }
    }
}

impl<T: Copy + fmt::Debug> fmt::Debug for Fifo<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.items().fmt(f)
    }
}
