//! A quorlock `Locker` with default settings and blocking calls.

use quorlock::{Fencing, Locker};

use super::{Lock, RESOURCE, Release, TIMEOUT};
use crate::Result;

pub struct Quorlock {
    locker: Locker,
    fencing: Option<Fencing>,
}

impl Quorlock {
    pub fn connect(urls: Vec<String>, fencing: Option<Fencing>) -> Result<Self> {
        Ok(Self { locker: Locker::connect(urls)?, fencing })
    }
}

impl Lock for Quorlock {
    fn acquire(&mut self) -> Result<Release<'_>> {
        let mut request = self.locker.lock(RESOURCE).timeout(TIMEOUT);
        if let Some(fencing) = self.fencing {
            request = request.fencing(fencing);
        }
        let guard = request.acquire()?;
        Ok(Box::new(|| Ok(guard.release()?)))
    }
}
