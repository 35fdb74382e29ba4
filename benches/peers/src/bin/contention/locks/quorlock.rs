//! A quorlock `Locker` with default settings and blocking calls.

use quorlock::{Fencing, Locker};

use super::{Lock, Release, TIMEOUT, resource};
use crate::Result;

#[derive(Clone)]
pub struct Quorlock {
    pub locker: Locker,
    pub fencing: Option<Fencing>,
}

impl Quorlock {
    pub fn connect(urls: Vec<String>, fencing: Option<Fencing>) -> Result<Self> {
        Ok(Self { locker: Locker::connect(urls)?, fencing })
    }
}

impl Lock for Quorlock {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        let resource = resource(key);
        let mut request = self.locker.lock(&resource).timeout(TIMEOUT);
        if let Some(fencing) = self.fencing {
            request = request.fencing(fencing);
        }
        let guard = request.acquire()?;
        Ok(Box::new(|| Ok(guard.release()?)))
    }
}
