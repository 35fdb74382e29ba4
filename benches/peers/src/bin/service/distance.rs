//! A node at a short distance. The server and its relay have a core to themselves, so that a
//! client's work can overlap the round trip, as it does on a network.

use std::{net::Ipv4Addr, time::Duration};

use quorlock::testing::Server;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};

use crate::{
    Result,
    relay::{Relay, Route},
    support::samples::micros,
};

const ROUND_TRIP: Duration = Duration::from_micros(300);

pub struct DistantNode {
    relay: Relay,
    server: Pid,
    /// The cores that the benchmark may use.
    cores: CpuSet,
}

impl DistantNode {
    /// Moves `server` to the last core, and this thread and its future children to the others.
    pub fn start(server: &Server) -> Result<Self> {
        let cores = sched_getaffinity(None)?;
        let allowed = (0..CpuSet::MAX_CPU).filter(|core| cores.is_set(*core)).skip(1);
        let last = allowed.last().ok_or("`distant` needs two cores; omit it with cases=")?;
        let mut remote = CpuSet::new();
        remote.set(last);
        let mut local = cores;
        local.unset(last);

        let pid = server.pid().ok_or("the server has ended")?;
        let pid = Pid::from_raw(pid.try_into()?).ok_or("the server has no process ID")?;
        sched_setaffinity(Some(pid), &remote)?;
        // The relay's thread inherits this thread's cores.
        sched_setaffinity(None, &remote)?;
        let address = (Ipv4Addr::LOCALHOST, server.port()).into();
        let route = Route { server: address, round_trip: ROUND_TRIP, is_redis: false };
        let relay = Relay::start(vec![route])?;
        sched_setaffinity(None, &local)?;
        Ok(Self { relay, server: pid, cores })
    }

    pub fn url(&self) -> String {
        format!("redis://{}", self.relay.addresses()[0])
    }

    /// Prints the relay's precision, and lets the server and this thread use every core again.
    pub fn stop(self) -> Result<()> {
        let lateness = micros(self.relay.take_lateness().sorted().median());
        eprintln!("  the relay's median lateness is {lateness:.0} µs");
        sched_setaffinity(Some(self.server), &self.cores)?;
        Ok(sched_setaffinity(None, &self.cores)?)
    }
}
