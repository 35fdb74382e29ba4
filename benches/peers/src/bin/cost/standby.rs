//! The measurement of standbys: waiters whose holder does nothing but extend its lock.

use std::time::Duration;

use quorlock::{KeepAlive, LockGuard};
use tokio::{
    runtime::Builder,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    Result,
    locks::resource,
    node::{Layout, Node, Usage},
};

pub const NAMES: usize = 1000;
/// The number of lockers that wait for every name.
pub const STANDBYS: usize = 2;
pub const TTL: Duration = Duration::from_secs(10);
/// The default measured time.
pub const TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Eq, PartialEq)]
enum Waiters {
    Absent,
    Queued,
    Racing,
}

/// The usage of each server during `time`.
pub struct Costs {
    pub time: Duration,
    pub holders_alone: Usage,
    pub queued: Usage,
    pub racing: Usage,
}

/// Measures the holders alone and with each kind of waiter, at the same time on separate servers.
pub fn measure(time: Duration) -> Result<Costs> {
    let nodes = [(); 3].map(|()| Node::start(Layout::Single));
    let [alone_port, queued_port, racing_port] = nodes.each_ref().map(|node| node.owner().port());
    eprintln!("standby, holders alone: port {alone_port}");
    eprintln!("standby, with the queue: port {queued_port}");
    eprintln!("standby, without the queue: port {racing_port}");
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (holders_alone, queued, racing) = runtime.block_on(async {
        tokio::try_join!(
            observe(&nodes[0], Waiters::Absent, time),
            observe(&nodes[1], Waiters::Queued, time),
            observe(&nodes[2], Waiters::Racing, time),
        )
    })?;
    Ok(Costs { time, holders_alone, queued, racing })
}

/// Starts the holders and their waiters, and returns the node's usage during `time`.
async fn observe(node: &Node, waiters: Waiters, time: Duration) -> Result<Usage> {
    let builder =
        || test_support::eager().nodes([&node.url]).wait_queue(waiters != Waiters::Racing);
    let holder = builder().ttl(TTL).keep_alive(KeepAlive::default()).connect_async().await?;
    let mut standbys = Vec::new();
    if waiters != Waiters::Absent {
        for _ in 0..STANDBYS {
            standbys.push(builder().ttl(TTL).timeout(Duration::MAX).connect_async().await?);
        }
    }

    // The names start over one interval of keep-alive, so that their extensions are spread evenly.
    let interval = TTL / 3;
    let started = Instant::now();
    let mut guards = Vec::new();
    let mut waits = JoinSet::new();
    for key in 0..NAMES {
        sleep_until(started + interval.mul_f64(key as f64 / NAMES as f64)).await;
        guards.push(holder.lock(resource(key)).acquire_async().await?);
        for standby in &standbys {
            waits.spawn(standby.lock(resource(key)).acquire_async());
        }
    }
    // A standby joins the queue after each of the first two extensions.
    sleep(interval * 2).await;

    let before = node.usage()?;
    sleep(time).await;
    let usage = node.usage()? - before;
    if let Some(wait) = waits.try_join_next() {
        drop(wait??);
        return Err("a standby acquired a lock that was held".into());
    }
    if !guards.iter().all(LockGuard::is_valid) {
        return Err("a holder lost its lock".into());
    }
    Ok(usage)
}
