//! Measures handoff latency as the number of waiters grows.

use std::{error::Error, time::Duration};

use quorlock::{Locker, internal::clock, testing::Servers};
use tokio::runtime::Runtime;

use crate::{
    Result,
    servers::{await_nodes, settings},
    support::{report::Section, samples::format_micros},
};

/// Measures handoffs of one lock among up to 1000 waiters, in one or two lockers.
pub(crate) fn waiters(runtime: &Runtime, section: &mut Section, hand_overs: usize) -> Result<()> {
    let servers = Servers::start(3)?;
    let mut rows = Vec::new();
    for lockers in [1, 2] {
        for waiting in [1, 10, 100, 1_000] {
            let lockers: Vec<_> = (0..lockers)
                .map(|_| settings().nodes(servers.tcp_urls()).connect())
                .collect::<std::result::Result<_, _>>()?;
            lockers.iter().try_for_each(|locker| await_nodes(|| locker.stats()))?;
            let rounds = (hand_overs / waiting).clamp(1, 100);
            let (mut gaps, mut trips) = (Vec::new(), Vec::new());
            for _ in 0..rounds {
                gaps.extend(runtime.block_on(hand_over(&lockers, waiting))?);
                let guard = lockers[0].lock("free").try_acquire()?;
                trips.push(guard.attempt().elapsed());
                guard.release()?;
            }
            assert_eq!(gaps.len(), rounds * waiting);
            gaps.sort_unstable();
            trips.sort_unstable();
            let at = |percent: usize| gaps[(gaps.len() - 1) * percent / 100];
            rows.push(vec![
                format!("{}", lockers.len()),
                format!("{waiting}"),
                format!("{}", gaps.len()),
                format_micros(at(50)),
                format_micros(at(99)),
                format_micros(at(100)),
                format_micros(trips[trips.len() / 2]),
                format!("{}", trips.len()),
            ]);
            for locker in lockers {
                locker.close(Duration::from_secs(10))?;
            }
        }
    }
    section.heading("Long wait queues");
    section.paragraph(
        "Tasks wait for one lock on three nodes and release it at once. With two lockers, the \
         waiters alternate between them, starting with the one that does not hold the lock.",
    );
    let columns = [
        "lockers",
        "waiters",
        "samples",
        "handoff (µs)",
        "p99",
        "max",
        "uncontended acquire (µs)",
        "samples",
    ];
    section.table(&columns, &rows);
    Ok(())
}

/// Passes the lock from one holder through `waiting` waiters, each of which releases it at once.
/// Returns the gaps between consecutive holds.
async fn hand_over(lockers: &[Locker], waiting: usize) -> Result<Vec<Duration>> {
    const TIMEOUT: Duration = Duration::from_secs(120);
    let nanos = || clock::now().as_nanos();
    let first = lockers[0].lock("contended").timeout(TIMEOUT).acquire_async().await?;
    let mut holds = vec![(0, 0)];
    let tasks: Vec<_> = (1..=waiting)
        .map(|i| {
            let locker = &lockers[i % lockers.len()];
            // The request joins the queue here, before it is first polled.
            let acquire = locker.lock("contended").timeout(TIMEOUT).acquire_async();
            tokio::spawn(async move {
                let guard = acquire.await?;
                let from = nanos();
                if !guard.is_valid() {
                    return Err("a lock without validity".into());
                }
                let to = nanos();
                drop(guard);
                Ok::<_, Box<dyn Error + Send + Sync>>((from, to))
            })
        })
        .collect();
    // Give each locker time to find the lock taken and start waiting for a notification.
    tokio::time::sleep(Duration::from_millis(50)).await;
    holds[0].1 = nanos();
    drop(first);
    for task in tasks {
        holds.push(task.await?.map_err(|error| error.to_string())?);
    }
    holds.sort_unstable();
    if holds.windows(2).any(|pair| pair[1].0 < pair[0].1) {
        return Err("two waiters held the lock at once".into());
    }
    Ok(holds.windows(2).map(|pair| Duration::from_nanos(pair[1].0 - pair[0].1)).collect())
}
