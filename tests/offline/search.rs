//! The state search that all model checks share.

use std::{
    fmt,
    hash::{Hash, Hasher},
    iter,
    time::Instant,
};

/// A search of the states `S` that are reachable by steps `T`.
pub struct Search<S, T = ()> {
    /// The states in the order of discovery, starting with the initial ones.
    pub states: Vec<S>,
    /// The predecessor of each state that is not initial, and the step from it.
    origins: Vec<(u32, T)>,
    /// An open-addressing table of indices into `states`. A `HashMap` would store each state twice.
    table: Vec<u32>,
    /// The index of the state that is being expanded.
    pub current: usize,
    started_at: Instant,
}

impl<S: Clone + Eq + Hash, T: Clone> Search<S, T> {
    pub fn new(initial: impl IntoIterator<Item = S>) -> Self {
        let (states, origins, table) = (Vec::new(), Vec::new(), vec![EMPTY; 1 << 10]);
        let mut search = Self { states, origins, table, current: 0, started_at: Instant::now() };
        for state in initial {
            search.insert(state);
        }
        search
    }

    /// Calls `expand` for each state in breadth-first order, until it returns a violation.
    ///
    /// `expand` passes the successors of its state to [`add`](Self::add).
    pub fn run<V>(&mut self, mut expand: impl FnMut(&mut Self, &S) -> Option<V>) -> Option<V> {
        while let Some(state) = self.states.get(self.current).cloned() {
            if let Some(violation) = expand(self, &state) {
                return Some(violation);
            }
            self.current += 1;
        }
        None
    }

    /// Runs like [`run`](Self::run), but expands the newest state first. This finds a deep violation
    /// sooner, but paths are no longer the shortest.
    pub fn run_depth_first<V>(
        &mut self,
        mut expand: impl FnMut(&mut Self, &S) -> Option<V>,
    ) -> Option<V> {
        let mut open: Vec<_> = (0..self.states.len()).collect();
        while let Some(index) = open.pop() {
            let (state, known) = (self.states[index].clone(), self.states.len());
            self.current = index;
            if let Some(violation) = expand(self, &state) {
                return Some(violation);
            }
            open.extend(known..self.states.len());
        }
        None
    }

    /// Adds a successor of the current state. Returns its index, and `true` if it is new.
    pub fn add(&mut self, step: T, state: S) -> (usize, bool) {
        let (index, is_new) = self.insert(state);
        if is_new {
            self.origins.push((self.current as u32, step));
        }
        (index, is_new)
    }

    /// Returns the states of the path from an initial state to the one at `index`.
    pub fn path(&self, index: usize) -> Vec<S> {
        let indices = iter::successors(Some(index), |at| Some(self.origin(*at)?.0 as usize));
        let mut path: Vec<_> = indices.map(|at| self.states[at].clone()).collect();
        path.reverse();
        path
    }

    /// Returns the steps of the path from an initial state to the one at `index`.
    pub fn steps(&self, index: usize) -> Vec<T> {
        let origins = iter::successors(self.origin(index), |(at, _)| self.origin(*at as usize));
        let mut steps: Vec<_> = origins.map(|(_, step)| step.clone()).collect();
        steps.reverse();
        steps
    }

    fn origin(&self, index: usize) -> Option<&(u32, T)> {
        let initial = self.states.len() - self.origins.len();
        Some(&self.origins[index.checked_sub(initial)?])
    }

    fn insert(&mut self, state: S) -> (usize, bool) {
        if self.table.len() <= 2 * self.states.len() {
            self.table = vec![EMPTY; self.table.len() * 4];
            for index in 0..self.states.len() {
                let slot = self.slot(&self.states[index]);
                self.table[slot] = index as u32;
            }
        }
        let slot = self.slot(&state);
        let is_new = self.table[slot] == EMPTY;
        if is_new {
            self.table[slot] = self.states.len() as u32;
            self.states.push(state);
        }
        (self.table[slot] as usize, is_new)
    }

    /// Returns the table slot that holds `state`, or the empty slot for it.
    fn slot(&self, state: &S) -> usize {
        let mask = self.table.len() - 1;
        let mut slot = Fingerprint::of(state) as usize & mask;
        while self.table[slot] != EMPTY && self.states[self.table[slot] as usize] != *state {
            slot = (slot + 1) & mask;
        }
        slot
    }
}

impl<S: Clone + Eq + Hash> Search<S> {
    /// Adds successors of the current state, for a model that does not name its steps.
    pub fn add_all(&mut self, states: impl IntoIterator<Item = S>) {
        for state in states {
            self.add((), state);
        }
    }
}

impl<S, T> fmt::Display for Search<S, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} states, {:.2} s", self.states.len(), self.started_at.elapsed().as_secs_f64())
    }
}

/// A 128-bit multiply-and-shift hash. SipHash is too slow in a debug build.
#[derive(Default)]
pub struct Fingerprint(u128);

impl Fingerprint {
    pub fn of(value: &impl Hash) -> u128 {
        let mut hasher = Self(0);
        value.hash(&mut hasher);
        hasher.write_u8(0);
        hasher.0
    }
}

impl Hasher for Fingerprint {
    fn write_u64(&mut self, word: u64) {
        const MULTIPLIER: u128 = 0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645;
        let product = (self.0 ^ (1 << 64 | word as u128)).wrapping_mul(MULTIPLIER);
        self.0 = product ^ (product >> 64);
    }

    fn write_u8(&mut self, byte: u8) {
        self.write_u64(byte as u64);
    }

    fn write_usize(&mut self, len: usize) {
        self.write_u64(len as u64);
    }

    fn write_isize(&mut self, discriminant: isize) {
        self.write_u64(discriminant as u64);
    }

    fn write(&mut self, mut bytes: &[u8]) {
        while let [a, b, c, d, e, f, g, h, rest @ ..] = bytes {
            self.write_u64(u64::from_ne_bytes([*a, *b, *c, *d, *e, *f, *g, *h]));
            bytes = rest;
        }
        while let [byte, rest @ ..] = bytes {
            self.write_u64(*byte as u64);
            bytes = rest;
        }
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

const EMPTY: u32 = u32::MAX;
