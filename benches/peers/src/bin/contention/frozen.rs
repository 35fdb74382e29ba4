//! The time for which a free lock stays idle because the first waiters in its queue are frozen.
//!
//! The frozen waiters have a network of their own, which stops forwarding but closes nothing. To
//! the nodes they look like the processes of a suspended host: subscribed, but silent.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{Locker, NodeStatus, testing::Servers};

use crate::{
    Result,
    locks::{RESOURCE, TIMEOUT},
    network::{NODES, Network, Topology},
};

pub const WAITERS: usize = 20;
/// The time from the freeze until the live waiter arrives, and from then until the release.
pub const PAUSE: Duration = Duration::from_secs(1);
/// The holder's TTL, which outlasts the run, so that its expiry wakes no waiter.
const TTL: Duration = Duration::from_secs(300);
/// The longest wait for all waiters to join the queue.
const JOINING_TIME: Duration = Duration::from_secs(10);

pub struct Frozen {
    /// The length of the shortest queue just before the release, including the live waiter.
    pub queued: usize,
    /// The time from the start of the release until the live waiter has the lock.
    pub idle: Duration,
}

pub fn measure(topology: Topology) -> Result<Frozen> {
    let servers = Servers::start(NODES)?;
    let network = Network::to_nodes(&servers, topology)?;
    let frozen_network = Network::to_nodes(&servers, topology)?;
    let holder = Locker::connect(network.redis_urls(0))?;
    let live = Locker::connect(network.redis_urls(1))?;
    let lockers =
        (0..WAITERS).map(|client| Ok(Locker::connect(frozen_network.redis_urls(client))?));
    let lockers = lockers.collect::<Result<Vec<_>>>()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().build()?;

    let guard = holder.lock(RESOURCE).ttl(TTL).acquire()?;
    for locker in &lockers {
        runtime.spawn(wait(locker.clone()));
    }
    await_waiters(&servers)?;
    frozen_network.freeze()?;
    thread::sleep(PAUSE);
    let waiter = runtime.spawn(wait(live));
    thread::sleep(PAUSE);
    let queued = shortest_queue(&servers)?;
    let released = Instant::now();
    guard.release()?;
    let acquired = runtime.block_on(waiter)??;
    let idle = acquired.checked_duration_since(released).ok_or("mutual exclusion was violated")?;

    drop((frozen_network, runtime));
    // A locker that is dropped waits for its pending releases, so drop them concurrently.
    thread::scope(|scope| {
        for locker in lockers {
            scope.spawn(|| drop(locker));
        }
    });
    Ok(Frozen { queued, idle })
}

/// Waits for the lock, and returns the time at which it was acquired.
async fn wait(locker: Locker) -> Result<Instant> {
    let _guard = locker.lock(RESOURCE).timeout(TIMEOUT).acquire_async().await?;
    Ok(Instant::now())
}

/// Waits until every node lists all waiters. Without them the result would be falsely good.
fn await_waiters(servers: &Servers) -> Result<()> {
    let deadline = Instant::now() + JOINING_TIME;
    while shortest_queue(servers)? < WAITERS {
        if Instant::now() > deadline {
            return Err("the waiters did not join the queue on every node".into());
        }
        thread::sleep(Duration::from_millis(50));
    }
    // A waiter may still be subscribing, and the nodes drop one without a subscription sooner.
    thread::sleep(PAUSE);
    Ok(())
}

fn shortest_queue(servers: &Servers) -> Result<usize> {
    let nodes = Locker::builder().nodes(servers.patient_urls()).status(RESOURCE)?;
    let length = |node: &NodeStatus| node.queue().map_or(0, <[_]>::len);
    Ok(nodes.iter().map(length).min().unwrap_or(0))
}
