//! A quorlock `Locker` with blocking calls.

use quorlock::{Fencing, Locker};

use super::{Lock, Release, TIMEOUT, resource};
use crate::Result;

#[derive(Clone)]
pub struct Quorlock {
    pub locker: Locker,
    pub fencing: Fencing,
}

impl Lock for Quorlock {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        let resource = resource(key);
        let guard = self.locker.lock(&resource).timeout(TIMEOUT).fencing(self.fencing).acquire()?;
        Ok(Box::new(|| Ok(guard.release()?)))
    }
}
