//! The cost of each fencing mode beside a plain lock.

use std::time::Duration;

use quorlock::{
    Fencing, Locker,
    testing::{Answer, Server, Servers},
};

use crate::{
    Result,
    load::Load,
    locks::{Lock, Quorlock},
    network::{NODES, Network, Topology},
    workload::{Outcome, Tally},
};

pub const MODES: [Fencing; 3] = [Fencing::Off, Fencing::OneRoundTrip, Fencing::Confirmed];
pub const NAMES: Load = Load::Keys(600_000);
pub const NEW_NAMES: usize = 1500;
/// The modes take turns, so that a change in the machine's speed affects them all.
pub const TURNS: u32 = 6;
const WARM_UP: Duration = Duration::from_millis(500);

pub struct Fenced {
    /// The outcome of each of [`MODES`] with many names.
    pub names: Vec<Outcome>,
    /// The outcome of each of [`MODES`] with one lock at half load.
    pub half: Vec<Outcome>,
    /// A lower bound on the share of new names that `OneRoundTrip` locks in one round.
    pub one_round_share: f64,
}

pub fn measure(topology: Topology, time: Duration) -> Result<Fenced> {
    Ok(Fenced {
        names: compare(NAMES, topology, time)?,
        half: compare(Load::Half, topology, time * 2)?,
        one_round_share: one_round_share(topology)?,
    })
}

fn compare(load: Load, topology: Topology, time: Duration) -> Result<Vec<Outcome>> {
    let servers = Servers::start(NODES)?;
    let network = Network::to_nodes(&servers, topology)?;
    let mut sides = Vec::new();
    for (index, mode) in MODES.into_iter().enumerate() {
        let mut workers: Vec<Box<dyn Lock>> = Vec::new();
        for client in 0..load.clients() {
            let builder = Locker::builder().nodes(network.redis_urls(client));
            let locker = builder.key_prefix(format!("{index}/")).connect()?;
            let lock = Quorlock { locker, fencing: Some(mode) };
            workers.extend((0..load.workers()).map(|_| Box::new(lock.clone()) as _));
        }
        sides.push((Tally::default(), workers));
    }
    for _ in 0..TURNS {
        for (tally, workers) in &mut sides {
            tally.add_turn(workers, (&network, NODES), load, (WARM_UP, time / TURNS))?;
        }
    }
    sides.into_iter().map(|(tally, _)| tally.outcome()).collect()
}

/// Counts the reads of the counters. The acquire of a new name makes none, and a confirmation at
/// least one on each node of a quorum.
fn one_round_share(topology: Topology) -> Result<f64> {
    let servers = Servers::start(NODES)?;
    let network = Network::to_nodes(&servers, topology)?;
    let locker = Locker::connect(network.redis_urls(0))?;
    let reads = || servers.iter().map(counter_reads).sum::<Result<usize>>();
    let connected = reads()?;
    locker.lock("control").fencing(Fencing::Confirmed).acquire()?.release()?;
    let before = reads()?;
    if before <= connected + NODES / 2 {
        return Err("a confirmation is not counted".into());
    }
    for name in 0..NEW_NAMES {
        locker.lock(name.to_string()).fencing(Fencing::OneRoundTrip).acquire()?.release()?;
    }
    locker.close(Duration::from_secs(5))?;
    Ok(1.0 - ((reads()? - before) / (NODES / 2 + 1)) as f64 / NEW_NAMES as f64)
}

fn counter_reads(server: &Server) -> Result<usize> {
    let Answer::Text(stats) = server.command(&["INFO", "commandstats"])? else {
        return Err("the server has no command statistics".into());
    };
    let calls = stats.split_once("cmdstat_hmget:calls=").and_then(|(_, it)| it.split(',').next());
    Ok(calls.unwrap_or("0").parse()?)
}
