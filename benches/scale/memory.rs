//! Measures the memory per held lock, in the client and on the servers.

use std::time::Duration;

use quorlock::{
    LockGuard, Locker,
    testing::{Answer, Server, Servers},
};
use tokio::runtime::Runtime;

use crate::{
    Result,
    servers::{await_nodes, eventually, mib, settings, usages},
    support::{report::Section, usage::resident},
};

/// Holds `locks` locks through one locker and reports the growth in memory.
pub(crate) fn memory(runtime: &Runtime, section: &mut Section, locks: u64) -> Result<()> {
    let servers = Servers::start(3)?;
    let locker = settings().nodes(servers.tcp_urls()).connect()?;
    await_nodes(|| locker.stats())?;
    // Warm up, so that one-time allocations are not attributed to the locks.
    drop(runtime.block_on(hold(&locker, "first", 1_000))?);
    eventually("the servers are empty", || holds_on_all(&servers, 0))?;
    let (before, usage) = (resident()?, usages(&servers)?);
    let guards = runtime.block_on(hold(&locker, "lock", locks))?;
    eventually("every lock is on every server", || holds_on_all(&servers, locks))?;
    let (client, after) = (resident()?.saturating_sub(before), usages(&servers)?);
    let valid = guards.iter().filter(|guard| guard.is_valid()).count() as u64;
    if valid != locks {
        return Err(format!("{valid} of {locks} locks are valid").into());
    }
    section.heading("Memory per lock");
    section.paragraph(format!(
        "One `Locker` holds {locks} locks with names like `lock-12345` on three nodes. The figures \
         are the growth of the client's resident memory, guards included, and of `used_memory`."
    ));
    let per_lock = |bytes: u64| format!("{:.0}", bytes as f64 / locks as f64);
    let mut rows = vec![vec!["client".into(), per_lock(client), mib(client)]];
    for (i, (before, after)) in usage.iter().zip(&after).enumerate() {
        let grown = after.memory.saturating_sub(before.memory);
        rows.push(vec![format!("server {}", i + 1), per_lock(grown), mib(grown)]);
    }
    section.table(&["process", "bytes per lock", "total (MiB)"], &rows);
    drop(guards);
    locker.close(Duration::from_secs(60))?;
    if holds_on_all(&servers, 0)? { Ok(()) } else { Err("a key was left behind".into()) }
}

async fn hold(locker: &Locker, name: &str, locks: u64) -> Result<Vec<LockGuard>> {
    const AT_A_TIME: u64 = 256;
    let mut guards = Vec::new();
    for start in (0..locks).step_by(AT_A_TIME as usize) {
        let numbers = start..locks.min(start + AT_A_TIME);
        let acquire = |i| locker.lock(format!("{name}-{i}")).try_acquire_async();
        let acquires: Vec<_> = numbers.map(acquire).collect();
        for acquire in acquires {
            guards.push(acquire.await?);
        }
    }
    Ok(guards)
}

fn holds_on_all(servers: &[Server], locks: u64) -> Result<bool> {
    let answers: std::io::Result<Vec<_>> =
        servers.iter().map(|server| server.command(&["DBSIZE"])).collect();
    Ok(answers?.iter().all(|answer| *answer == Answer::Integer(locks as i64)))
}
