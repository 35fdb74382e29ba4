//! Finds the demand that fills the servers' core on this machine, unless the lockers hold it back.

use std::time::Duration;

use quorlock::Locker;
use test_support::{block_on, patient_shared};

use crate::{
    Result,
    nodes::{Deployment, Nodes},
    support::usage::server_cpu,
    surge::{cores, load::Load, lockers::resource},
};

/// The waiters of one sample. Their CPU time is far above that of the servers' background work.
const WAITERS: usize = 500;
/// The samples, of which the cheapest counts, because other processes only add to the cost.
const SAMPLES: usize = 3;
/// A timeout in which all waiters of a sample can join the queues before the first gives up.
const TIMEOUT: Duration = Duration::from_millis(500);
/// A TTL that outlasts all samples.
const TTL: Duration = Duration::from_secs(60);

/// Returns the request rate at which the requests that `load`'s locks cannot serve would take
/// `waste` cores on `nodes`, if each joined the queues. The grants' cost comes on top.
pub fn rate(load: Load, nodes: Nodes, waste: f64) -> Result<f64> {
    let cost = cores::apart(|| Deployment::start(nodes), |nodes| cost_of_giving_up(&nodes))?;
    Ok(load.capacity() + waste / cost.as_secs_f64())
}

/// Returns the servers' CPU time for a waiter that joins a queue and times out.
///
/// The result does not depend on the budget, which needs an earlier timeout of the same locker. The
/// waiters share their system calls, as they do on a server that has a backlog.
fn cost_of_giving_up(nodes: &Deployment) -> Result<Duration> {
    let holder = patient_shared(nodes.zones[0].split(' '));
    let hold = |name| holder.lock(resource(name)).ttl(TTL).acquire();
    let _guards = (0..WAITERS).map(hold).collect::<std::result::Result<Vec<_>, _>>()?;
    let mut lowest = Duration::MAX;
    for _ in 0..SAMPLES {
        let locker = Locker::connect(nodes.zones[0].split(' '))?;
        let before = server_cpu(&nodes.servers)?;
        let ask = |name| locker.lock(resource(name)).timeout(TIMEOUT).acquire_async();
        let requests: Vec<_> = (0..WAITERS).map(ask).collect();
        for request in requests {
            if block_on(request).is_ok() {
                return Err("a waiter has got a lock that was held".into());
            }
        }
        locker.close(TTL)?;
        lowest = lowest.min(server_cpu(&nodes.servers)? - before);
    }
    Ok(lowest / WAITERS as u32)
}
