//! A quorlock `Locker` with blocking calls, for each lock kind.

use quorlock::{Fencing, Locker};

use crate::{
    Result,
    cell::Kind,
    locks::{Lock, Release, TIMEOUT, resource},
};

pub struct Requester {
    pub locker: Locker,
    pub kind: Kind,
}

impl Lock for Requester {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        let name = resource(key);
        let request = match self.kind {
            Kind::Plain => self.locker.lock(name),
            Kind::Fenced => self.locker.lock(name).fencing(Fencing::OneRoundTrip),
            Kind::Permits(permits) => self.locker.semaphore(name, permits),
            Kind::Slots(slots) => self.locker.slots(name, slots),
        };
        let guard = request.timeout(TIMEOUT).acquire()?;
        Ok(Box::new(|| Ok(guard.release()?)))
    }
}
