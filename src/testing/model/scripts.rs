//! Models of the scripts in `lua/` for an exclusive lock on one resource.
//!
//! `tests/fencing_model` compares them with the real scripts on real servers.

use super::bulk;

/// The state of one resource on one node: the token in its key, and its fencing counter.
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
    Text,
}

/// The result of a script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Answer {
    /// `acquire.lua` granted the lock and advanced the counter to this value.
    Set(i64),
    /// `acquire.lua` found the lock held.
    Taken,
    /// `confirm.lua` found the lock still held by the caller, with the counter at this value.
    Count(i64),
    /// `confirm.lua` found that the caller does not hold the lock, or that the server has
    /// restarted.
    Gone,
    /// The status code of `extend.lua`, `release.lua` or `repair.lua`.
    Number(i64),
    /// The counter is not a number or cannot be advanced.
    CounterError,
    WrongType,
}

impl Answer {
    /// Encodes the result as a RESP reply. `id` is the prefix of the caller's token.
    pub fn reply(self, id: &[u8]) -> Vec<u8> {
        let id = id.escape_ascii();
        match self {
            Self::Set(count) => bulk(&format!("set {count} {id}")),
            Self::Taken => bulk(&format!("taken {id}")),
            Self::Count(count) => bulk(&format!("count {count} {id}")),
            Self::Gone => bulk(&format!("gone {id}")),
            Self::Number(number) => format!(":{number}\r\n").into(),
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

    fn count(self) -> Result<Count, Answer> {
        match self {
            Self::Hash { count, .. } => Ok(count),
            Self::WrongType => Err(Answer::WrongType),
        }
    }

    fn set_count(&mut self, number: i64) {
        if let Self::Hash { count, .. } = self {
            *count = Count::Number(number);
        }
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
        let Counter::Hash { count, run: counted_by } = self.counter else {
            return Answer::WrongType;
        };
        let before = match count {
            Count::None => 0,
            Count::Number(number) => number,
            Count::Text => return Answer::CounterError,
        };
        let before = if counted_by == Some(run) { before } else { before.max(time()) };
        if !(0..=COUNT_MAX - holders).contains(&before) {
            return Answer::CounterError;
        }
        let count = before + holders;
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
            Counter::Hash { .. } => self.raise(proposed).map_or_else(|error| error, Answer::Count),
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

    /// Models `repair.lua`. `fencing` is the lock's fencing token, if it has one.
    pub fn repair(&mut self, token: T, fencing: Option<i64>) -> Answer {
        if self.key.is_some_and(|current| current != token) {
            return Answer::Number(-4);
        }
        if let Some(Err(error)) = fencing.map(|fencing| self.raise(fencing)) {
            return error;
        }
        self.key = Some(token);
        Answer::Number(4)
    }

    /// Raises the counter to at least `least` and returns its new value.
    pub fn raise(&mut self, least: i64) -> Result<i64, Answer> {
        let count = match self.counter.count()? {
            Count::None => 0,
            Count::Number(number) => number,
            Count::Text => return Err(Answer::CounterError),
        };
        if count < least {
            self.counter.set_count(least);
        }
        Ok(count.max(least))
    }
}

/// The highest counter value, 2^53 - 1. Lua numbers cannot represent all integers above it.
pub const COUNT_MAX: i64 = (1 << 53) - 1;
