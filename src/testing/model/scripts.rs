//! Models of the scripts in `lua/` for an exclusive lock on one resource.
//!
//! `tests/servers/scripts` compares them with the real scripts on real servers.

use super::{bulk, number};

/// The state of one resource on one node: the lock token in its key, and its fencing counter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Slot<T> {
    pub key: Option<T>,
    pub counter: Counter,
}

/// A fencing counter, which is stored in a hash that outlives the lock's key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Counter {
    Hash {
        count: Count,
        /// The run ID of the server process that last advanced the counter.
        run: Option<u32>,
    },
    /// The counter's key holds a value that is not a hash.
    #[cfg_attr(not(feature = "internals"), allow(dead_code))] // only tests construct it
    WrongType,
}

/// The count field of a fencing counter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Count {
    None,
    Number(i64),
    /// A value that is not a number.
    #[cfg_attr(not(feature = "internals"), allow(dead_code))] // only tests construct it
    Text,
}

/// The result of a script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Answer {
    /// An acquire script granted the lock and advanced the fencing counter to this value. The value
    /// is 0 if the lock is not fenced.
    Set(i64),
    /// `acquire.lua` found the lock held.
    Taken,
    /// `confirm.lua` found that the caller still holds the lock. The script raised the fencing
    /// counter to at least the fencing token that the caller proposed. Contains the resulting
    /// count.
    Count(i64),
    /// `confirm.lua` found that the caller does not hold the lock, or that the server has restarted
    /// since it advanced the fencing counter.
    Gone,
    /// The status code of `extend.lua`, `release.lua` or `repair.lua`.
    Number(i64),
    /// An extension has written this stamp.
    Stamped(u64),
    /// The fencing counter is not a number or cannot be advanced.
    CounterError,
    WrongType,
}

impl Answer {
    /// Encodes the result as a RESP reply. `id` is the start of the client's lock token. Some
    /// replies include it, so that the client can match them to its commands.
    pub fn reply(self, id: &[u8]) -> Vec<u8> {
        let id = id.escape_ascii();
        match self {
            Self::Set(count) => bulk(&format!("set {count} {id}")),
            Self::Taken => bulk(&format!("taken {id}")),
            Self::Count(count) => bulk(&format!("count {count} {id}")),
            Self::Gone => bulk(&format!("gone {id}")),
            Self::Number(code) => number(code),
            Self::Stamped(stamp) => bulk(&format!("stamped {stamp}")),
            Self::CounterError => b"-FENCING the counter of this lock can go up no more\r\n".into(),
            Self::WrongType => b"-WRONGTYPE Operation against another kind of value\r\n".into(),
        }
    }
}

impl Counter {
    pub const NONE: Self = Self::Hash { count: Count::None, run: None };

    /// Returns the counter's value, or 0 if it is absent or not a number.
    pub fn number(self) -> i64 {
        match self {
            Self::Hash { count: Count::Number(number), .. } => number,
            _ => 0,
        }
    }

    /// Returns the counter's value as a script reads it: 0 if it is absent, and an error if it is
    /// not a number.
    fn read(self) -> Result<i64, Answer> {
        match self {
            Self::WrongType => Err(Answer::WrongType),
            Self::Hash { count: Count::Text, .. } => Err(Answer::CounterError),
            Self::Hash { .. } => Ok(self.number()),
        }
    }

    /// Returns the base value for an acquire, whose new count will be the base plus `step`. Fails
    /// if the counter cannot be advanced.
    ///
    /// The base is the stored count if the current server process (`run`) was the last to advance
    /// the counter. Otherwise a restart may have lost counts, so the base is the greater of the
    /// stored count and the clock reading `time`.
    pub(super) fn base(
        self,
        step: i64,
        run: u32,
        time: impl FnOnce() -> i64,
    ) -> Result<i64, Answer> {
        let base = match self {
            Self::Hash { run: counted_by, .. } if counted_by == Some(run) => self.read()?,
            _ => self.read()?.max(time()),
        };
        if (0..=COUNT_MAX - step).contains(&base) { Ok(base) } else { Err(Answer::CounterError) }
    }

    /// Raises the counter to at least `least` and returns its new value.
    pub(super) fn raise(&mut self, least: i64) -> Result<i64, Answer> {
        let before = self.read()?;
        match self {
            Self::Hash { count, .. } if before < least => *count = Count::Number(least),
            _ => {}
        }
        Ok(before.max(least))
    }
}

impl<T: Copy + Eq> Slot<T> {
    /// Models `acquire.lua`. `run` is the server's run ID, and `time` returns its clock in
    /// microseconds.
    #[cfg(feature = "internals")]
    pub fn acquire(&mut self, token: T, run: u32, time: impl FnOnce() -> i64) -> Answer {
        self.acquire_for(1, token, run, time)
    }

    /// Models `acquire.lua`, reserving `holders` consecutive fencing tokens.
    pub fn acquire_for(
        &mut self,
        holders: i64,
        token: T,
        run: u32,
        time: impl FnOnce() -> i64,
    ) -> Answer {
        if self.key.is_some() {
            return Answer::Taken;
        }
        let count = match self.counter.base(holders, run, time) {
            Ok(base) => base + holders,
            Err(error) => return error,
        };
        self.counter = Counter::Hash { count: Count::Number(count), run: Some(run) };
        self.key = Some(token);
        Answer::Set(count)
    }

    pub fn confirm(&mut self, token: T, run: u32, proposed: i64) -> Answer {
        if self.key != Some(token) {
            return Answer::Gone;
        }
        match self.counter {
            Counter::WrongType => Answer::WrongType,
            Counter::Hash { run: counted_by, .. } if counted_by != Some(run) => Answer::Gone,
            Counter::Hash { count: Count::None, .. } => Answer::CounterError,
            Counter::Hash { .. } => {
                self.counter.raise(proposed).map_or_else(|error| error, Answer::Count)
            }
        }
    }

    pub fn extend(&self, token: T) -> Answer {
        match self.key {
            Some(current) if current == token => Answer::Number(2),
            Some(_) => Answer::Number(-3),
            None => Answer::Number(-2),
        }
    }

    pub fn release(&mut self, token: T) -> Answer {
        match self.key {
            Some(current) if current == token => {
                self.key = None;
                Answer::Number(1)
            }
            Some(_) => Answer::Number(-1),
            None => Answer::Number(0),
        }
    }

    /// Models `repair.lua`, which restores a held lock on a node that lacks it. `fencing` is the
    /// lock's fencing token, if it has one.
    pub fn repair(&mut self, token: T, fencing: Option<i64>) -> Answer {
        if self.key.is_some_and(|current| current != token) {
            return Answer::Number(-4);
        }
        if let Some(Err(error)) = fencing.map(|fencing| self.counter.raise(fencing)) {
            return error;
        }
        self.key = Some(token);
        Answer::Number(4)
    }
}

/// Returns the number from which a lost counter resumes on a server with this `clock`, if the client
/// has proposed `start`.
pub fn resume_from(clock: i64, start: u64) -> i64 {
    let start = i64::try_from(start).ok();
    start.filter(|start| (clock..=clock + 50_000).contains(start)).unwrap_or(clock)
}

/// The highest counter value, 2^53 - 1. Lua numbers cannot represent all integers above it.
pub const COUNT_MAX: i64 = (1 << 53) - 1;
