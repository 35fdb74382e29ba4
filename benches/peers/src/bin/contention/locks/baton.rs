//! The ideal queue: a baton in a list on one Redis server.
//!
//! The server wakes blocked clients in arrival order, so a handoff takes one round trip. The baton
//! has no expiry and no fault tolerance.

use quorlock::testing::Server;

use super::{Lock, RESOURCE, Release, TIMEOUT};
use crate::Result;

pub struct Baton(redis::Connection);

impl Baton {
    /// Puts the baton into the list.
    pub fn create(server: &Server) -> Result<()> {
        server.command(&["RPUSH", RESOURCE, "baton"])?;
        Ok(())
    }

    pub fn connect(url: &str) -> Result<Self> {
        Ok(Self(redis::Client::open(url)?.get_connection()?))
    }
}

impl Lock for Baton {
    fn acquire(&mut self) -> Result<Release<'_>> {
        let popped: Option<(String, String)> =
            redis::cmd("BLPOP").arg(RESOURCE).arg(TIMEOUT.as_secs()).query(&mut self.0)?;
        let (_, baton) = popped.ok_or("BLPOP timed out")?;
        Ok(Box::new(|| Ok(redis::cmd("RPUSH").arg(RESOURCE).arg(baton).exec(&mut self.0)?)))
    }
}
