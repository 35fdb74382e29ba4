//! A check of the relay's real delay on an idle machine.

use std::time::{Duration, Instant};

use quorlock::testing::Servers;

use crate::{
    Result,
    network::{Network, Topology},
    support::samples::Samples,
};

/// The median round trips of a `PING` through the relay, including the server's time.
pub struct RoundTrips {
    pub near: Duration,
    pub far: Duration,
}

pub fn measure() -> Result<RoundTrips> {
    let servers = Servers::start(1)?;
    let network = Network::to_nodes(&servers, Topology::Zones)?;
    // The node is in the zone of client 0.
    Ok(RoundTrips { near: ping(&network.redis_urls(0)[0])?, far: ping(&network.redis_urls(1)[0])? })
}

fn ping(url: &str) -> Result<Duration> {
    let mut connection = redis::Client::open(url)?.get_connection()?;
    let mut times = Samples::default();
    for _ in 0..50 {
        let start = Instant::now();
        redis::cmd("PING").exec(&mut connection)?;
        times.add(start.elapsed());
    }
    Ok(times.sorted().median())
}
