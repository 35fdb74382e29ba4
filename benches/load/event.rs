//! The disturbances from which a lock must recover.

use std::{thread::sleep, time::Duration};

use quorlock::testing::Server;

use crate::{Result, nodes::Deployment, phase, process::Generator};

/// The quarantine after a failover: the default TTL and its drift allowance. It is the
/// library's own time, so `--test` cannot shorten it.
const QUARANTINE: Duration = Duration::from_millis(15_250);

#[derive(Clone, Copy, Debug)]
pub enum Event {
    Calm,
    /// Another locker holds the lock exclusively for 1 s.
    Hold,
    /// All servers stop for 0.8 s.
    Stall,
    /// An endpoint promotes its replica. The event ends with the quarantine.
    Failover,
}

impl Event {
    /// Causes the event, and returns when it is over.
    pub fn cause(self, nodes: &mut Deployment, generator: &mut Generator) -> Result<()> {
        match self {
            Self::Calm => Ok(()),
            Self::Hold => generator.hold(phase(1.0)),
            Self::Stall => {
                nodes.servers.iter().try_for_each(Server::pause)?;
                sleep(phase(0.8));
                Ok(nodes.servers.iter().try_for_each(Server::resume)?)
            }
            Self::Failover => nodes.fail_over().map(|()| sleep(QUARANTINE)),
        }
    }

    /// Returns how long no requests arrive during the event. A failover thus leaves the backlog of
    /// a stall. At half the peak rate, that of a whole quarantine would take as long to clear.
    pub fn arrival_gap(self) -> Duration {
        match self {
            Self::Calm | Self::Hold | Self::Stall => Duration::ZERO,
            Self::Failover => QUARANTINE - phase(0.8),
        }
    }
}
