//! The ideal queue: a baton in a list on one Redis server.
//!
//! The server wakes blocked clients in arrival order, so a handoff takes one round trip. The baton
//! has no expiry and no fault tolerance.

use quorlock::testing::Server;

use super::{Lock, Release, TIMEOUT, resource};
use crate::Result;

pub struct Baton(redis::Connection);

impl Baton {
    /// Puts a baton into the list of each key.
    pub fn create(server: &Server, keys: usize) -> Result<()> {
        for key in 0..keys {
            server.command(&["RPUSH", &resource(key), "baton"])?;
        }
        Ok(())
    }

    pub fn connect(url: &str) -> Result<Self> {
        Ok(Self(redis::Client::open(url)?.get_connection()?))
    }
}

impl Lock for Baton {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        let popped: Option<(String, String)> =
            redis::cmd("BLPOP").arg(resource(key)).arg(TIMEOUT.as_secs()).query(&mut self.0)?;
        let (list, baton) = popped.ok_or("BLPOP timed out")?;
        Ok(Box::new(|| Ok(redis::cmd("RPUSH").arg(list).arg(baton).exec(&mut self.0)?)))
    }
}
