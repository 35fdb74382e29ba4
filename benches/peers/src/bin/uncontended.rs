//! Measures uncontended locks in short turns, for the `release` cell of the contention benchmark.
//!
//! `scripts/bench-contention.sh` builds this file twice: with the working tree and with an earlier
//! release. It can therefore use only the API that both have, and no other file.
//!
//! The arguments are the nodes' URLs. Each line on stdin requests one turn, and the response is a
//! line with one number:
//!
//! | Request | Response |
//! | --- | --- |
//! | `locker PAIRS` | The median time of a blocking `Locker`'s acquire and release, in µs |
//! | `local PAIRS` | The same for a `LocalLocker` |
//! | `acquire NAME` | The time of one acquire of that resource, in µs |
//! | `tasks COUNT MILLIS` | The pairs per second of tasks that share a `Locker` |

use std::time::{Duration, Instant};

use quorlock::{LocalLocker, Locker};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> Result<()> {
    let urls: Vec<_> = std::env::args().skip(1).collect();
    let (locker, local) = (Locker::connect(&urls)?, LocalLocker::connect(&urls)?);
    let runtime = tokio::runtime::Builder::new_multi_thread().build()?;
    // A release returns at a quorum, so a shared name could still be locked on the other nodes.
    let name = |suffix: &str| format!("{:07}-{suffix}", std::process::id());
    for line in std::io::stdin().lines() {
        let line = line?;
        let words: Vec<_> = line.split(' ').collect();
        let resource = name(words[0]);
        let figure = match words[..] {
            ["locker", pairs] => {
                latency(pairs.parse()?, || Ok(locker.lock(&resource).acquire()?.release()?))?
            }
            ["local", pairs] => {
                latency(pairs.parse()?, || Ok(local.lock(&resource).acquire()?.release()?))?
            }
            ["acquire", resource] => {
                let started = Instant::now();
                let _guard = locker.lock(resource).acquire()?;
                started.elapsed().as_secs_f64() * 1e6
            }
            ["tasks", count, millis] => {
                let time = Duration::from_millis(millis.parse()?);
                runtime.block_on(throughput(&locker, &resource, count.parse()?, time))?
            }
            _ => return Err(format!("unknown request '{line}'").into()),
        };
        println!("{figure}");
    }
    Ok(())
}

fn latency(pairs: usize, pair: impl Fn() -> Result<()>) -> Result<f64> {
    let mut times = Vec::with_capacity(pairs);
    for _ in 0..pairs {
        let started = Instant::now();
        pair()?;
        times.push(started.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(pairs / 2).ok_or("no pair was requested")?.as_secs_f64() * 1e6)
}

async fn throughput(locker: &Locker, prefix: &str, count: usize, time: Duration) -> Result<f64> {
    let started = Instant::now();
    let spawn =
        |task| tokio::spawn(repeat(locker.clone(), format!("{prefix}-{task}"), started + time));
    let tasks: Vec<_> = (0..count).map(spawn).collect();
    let mut pairs = 0;
    for task in tasks {
        pairs += task.await??;
    }
    Ok(f64::from(pairs) / started.elapsed().as_secs_f64())
}

/// Acquires and releases `resource` until `end`, and returns the number of pairs.
async fn repeat(locker: Locker, resource: String, end: Instant) -> Result<u32> {
    let mut pairs = 0;
    while Instant::now() < end {
        locker.lock(&resource).acquire_async().await?.release_async().await?;
        pairs += 1;
    }
    Ok(pairs)
}
