//! Locks that were given up a moment ago with nobody in line for them here: who takes one again at once is ahead of all who
//! wait for it elsewhere, and goes on with its series.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use crate::{redlock::rules::handoff_streak::Series, types::time::Time};

/// Each has its place by its key. Two that share one keep each other out of it, which costs others a turn and nobody a lock.
#[derive(Debug)]
pub struct Retaken {
    places: [GivenUp; PLACES],
}

#[derive(Clone, Copy, Debug)]
pub struct GivenUp {
    /// What [stands for](mark) its key.
    mark: u64,
    pub at: Time,
    pub series: Series,
    /// How long the nodes took to grant it.
    pub took: Duration,
    /// Whether others wait for it in vain, as a node has said since it was last left to them.
    pub is_wanted: bool,
}

impl Retaken {
    /// What is known of a lock: of one that was not given up lately, nothing.
    pub fn of(&mut self, mark: u64) -> &mut GivenUp {
        let [low, ..] = mark.to_le_bytes();
        let place = &mut self.places[usize::from(low) % PLACES];
        if place.mark != mark {
            *place = GivenUp { mark, ..GivenUp::LONG_AGO };
        }
        place
    }
}

impl Default for Retaken {
    fn default() -> Self {
        Self { places: [GivenUp::LONG_AGO; PLACES] }
    }
}

impl GivenUp {
    const LONG_AGO: Self = Self {
        mark: 0,
        at: Time::from_nanos(0),
        series: Series::NONE,
        took: Duration::ZERO,
        is_wanted: false,
    };
}

/// Stands for a key, and takes no memory.
pub fn mark(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// More than one process takes again and again at a time.
const PLACES: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_known_of_each_lock_whether_others_want_it() {
        let mut retaken = Retaken::default();
        retaken.of(1).is_wanted = true;
        assert!(!retaken.of(2).is_wanted);
        assert!(retaken.of(1).is_wanted);
        assert!(!retaken.of(1 + 256).is_wanted, "which has its place by now");
        assert!(!retaken.of(1).is_wanted);
    }
}
