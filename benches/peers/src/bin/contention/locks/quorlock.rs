//! A quorlock `Locker` with blocking calls.

use quorlock::{Fencing, Locker};

use super::{Lock, Release, TIMEOUT, resource};
use crate::Result;

#[derive(Clone, Copy, Eq, PartialEq)]
#[allow(dead_code)] // Only the cost benchmark has semaphores.
pub enum Kind {
    Exclusive(Fencing),
    Permits(u32),
    Slots(u32),
}

#[derive(Clone)]
pub struct Quorlock {
    pub locker: Locker,
    pub kind: Kind,
}

impl Kind {
    pub const PLAIN: Self = Self::Exclusive(Fencing::Off);
}

impl Lock for Quorlock {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        let name = resource(key);
        let request = match self.kind {
            Kind::Exclusive(fencing) => self.locker.lock(name).fencing(fencing),
            Kind::Permits(permits) => self.locker.semaphore(name, permits),
            Kind::Slots(slots) => self.locker.slots(name, slots),
        };
        let guard = request.timeout(TIMEOUT).acquire()?;
        Ok(Box::new(|| Ok(guard.release()?)))
    }
}
