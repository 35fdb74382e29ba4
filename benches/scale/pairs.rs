//! Measures the load per server as groups are added, and the CPU time per lock. The unit of
//! work is a pair: one acquire and its release.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use quorlock::{
    Acquire, ShardedLocker, Stats,
    testing::{Server, Servers},
};
use tokio::runtime::Runtime;

use crate::{
    Result,
    servers::{Usage, await_nodes, drivers_cpu, eventually, micros, settings, usages},
    support::{report::Section, usage::process_cpu},
};

/// Runs the same number of pairs over one, two and four groups, and reports the load per server.
pub(crate) fn groups(runtime: &Runtime, section: &mut Section, pairs: u64) -> Result<()> {
    let mut rows = Vec::new();
    let mut alone = None;
    for (count, callers) in [(1, 64), (2, 64), (4, 64), (2, 128), (4, 256)] {
        let (used, client) = spread(runtime, count, callers, pairs)?;
        let each = ServerLoad::of(&used);
        let alone = *alone.get_or_insert(each);
        rows.push(vec![
            format!("{count}"),
            format!("{callers}"),
            format!("{:.0} / {:.0}", each.locks, each.locks_max),
            format!("{:.0} / {:.0}", 1e3 * each.cpu, 1e3 * each.cpu_max),
            format!("{:.2}x", each.cpu / alone.cpu),
            micros(each.cpu / each.locks),
            micros(client.as_secs_f64() / pairs as f64),
        ]);
    }
    section.heading("Sharding");
    section.paragraph(format!(
        "Tasks run {pairs} pairs per row on distinct resources, through one `ShardedLocker` over \
         groups of three nodes. Two values are the mean and the maximum over all servers."
    ));
    let columns = [
        "groups",
        "callers",
        "locks per server",
        "server CPU (ms)",
        "ratio",
        "server CPU per pair (µs)",
        "client CPU per pair (µs)",
    ];
    section.table(&columns, &rows);
    Ok(())
}

/// Runs `pairs` pairs over `count` groups, and returns each server's usage and the client's CPU
/// time.
pub(crate) fn spread(
    runtime: &Runtime,
    count: usize,
    callers: u64,
    pairs: u64,
) -> Result<(Vec<Usage>, Duration)> {
    let groups = (0..count).map(|_| Servers::start(3)).collect::<std::io::Result<Vec<_>>>()?;
    let names: Vec<_> = (1..=count).map(|i| format!("group-{i}")).collect();
    let mut builder = ShardedLocker::builder().settings(settings());
    for (name, servers) in names.iter().zip(&groups) {
        builder = builder.group(name, servers.tcp_urls());
    }
    let locker = builder.connect()?;
    await_nodes(|| locker.stats())?;
    let before: Vec<_> = groups.iter().map(|group| usages(group)).collect::<Result<_>>()?;
    let handle = locker.clone();
    let run =
        drive(runtime, callers, pairs, move |resource| handle.lock(resource).try_acquire_async())?;
    let mut used = Vec::new();
    for ((name, servers), before) in names.iter().zip(&groups).zip(&before) {
        let stats = locker.group_stats(name).ok_or("a closed group")?;
        used.extend(settle(servers, before, stats.acquired)?);
    }
    check_acquired(locker.stats(), pairs)?;
    locker.close(Duration::from_secs(10))?;
    Ok((used, run.cpu))
}

/// The mean and maximum load per server.
#[derive(Clone, Copy)]
struct ServerLoad {
    locks: f64,
    locks_max: f64,
    cpu: f64,
    cpu_max: f64,
}

impl ServerLoad {
    fn of(used: &[Usage]) -> Self {
        let mean =
            |of: &dyn Fn(&Usage) -> f64| used.iter().map(of).sum::<f64>() / used.len() as f64;
        let most = |of: &dyn Fn(&Usage) -> f64| used.iter().map(of).fold(0.0, f64::max);
        let (locks, cpu) = (|usage: &Usage| usage.acquires as f64, |usage: &Usage| usage.cpu);
        Self { locks: mean(&locks), locks_max: most(&locks), cpu: mean(&cpu), cpu_max: most(&cpu) }
    }
}

/// Measures one group with increasing numbers of nodes and callers.
pub(crate) fn load(runtime: &Runtime, section: &mut Section, pairs: u64) -> Result<()> {
    let mut rows = Vec::new();
    for nodes in [1, 3, 5, 7] {
        for callers in [1, 4, 16, 64, 256] {
            let servers = Servers::start(nodes)?;
            let locker = settings().nodes(servers.tcp_urls()).connect()?;
            await_nodes(|| locker.stats())?;
            let before = usages(&servers)?;
            let handle = locker.clone();
            let run = drive(runtime, callers, pairs, move |resource| {
                handle.lock(resource).try_acquire_async()
            })?;
            let share = ServerLoad::of(&settle(&servers, &before, pairs)?);
            check_acquired(locker.stats(), pairs)?;
            locker.close(Duration::from_secs(10))?;
            let per_pair = |seconds: f64| seconds / pairs as f64;
            let (client, driver) = (run.cpu.as_secs_f64(), run.drivers.as_secs_f64());
            rows.push(vec![
                format!("{nodes}"),
                format!("{callers}"),
                format!("{:.0}", pairs as f64 / run.wall.as_secs_f64()),
                micros(per_pair(client)),
                micros(per_pair(driver)),
                micros(per_pair(share.cpu)),
                micros(per_pair(share.cpu_max)),
            ]);
        }
    }
    section.heading("CPU per lock");
    section.paragraph(format!(
        "Tasks run {pairs} pairs per row on distinct resources, through one `Locker`. CPU times are \
         per pair, and the client's includes its background thread. Size servers by the rows with \
         many callers, because with few callers each command also wakes the server."
    ));
    let columns = [
        "nodes",
        "callers",
        "pairs/s",
        "client CPU (µs)",
        "background thread (µs)",
        "server CPU (µs)",
        "busiest server (µs)",
    ];
    section.table(&columns, &rows);
    Ok(())
}

/// The time that one call of [`drive`] took.
struct Run {
    wall: Duration,
    /// The CPU time of this process.
    cpu: Duration,
    /// The part of `cpu` that the lockers' background threads used.
    drivers: Duration,
}

/// Runs `callers` tasks until they have completed `pairs` pairs, each on a new resource.
fn drive(
    runtime: &Runtime,
    callers: u64,
    pairs: u64,
    lock: impl Fn(&str) -> Acquire + Clone + Send + 'static,
) -> Result<Run> {
    let next = Arc::new(AtomicU64::new(0));
    let (wall, cpu, drivers) = (Instant::now(), process_cpu(), drivers_cpu()?);
    let tasks: Vec<_> = (0..callers)
        .map(|_| {
            let (next, lock) = (next.clone(), lock.clone());
            runtime.spawn(async move {
                let mut done = 0;
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= pairs {
                        return Ok::<u64, String>(done);
                    }
                    let acquire = lock(&format!("orders/{number}"));
                    let guard = acquire.await.map_err(|error| error.to_string())?;
                    if !guard.is_valid() || guard.attempt().granted() < guard.attempt().quorum() {
                        return Err(format!("not a lock: {guard:?}"));
                    }
                    // The release fails unless a quorum still held the lock.
                    guard.release_async().await.map_err(|error| error.to_string())?;
                    done += 1;
                }
            })
        })
        .collect();
    let mut done = 0;
    for task in tasks {
        done += runtime.block_on(task)??;
    }
    if done == pairs {
        let (cpu, drivers) = (process_cpu() - cpu, drivers_cpu()? - drivers);
        Ok(Run { wall: wall.elapsed(), cpu, drivers })
    } else {
        Err(format!("{done} of {pairs} pairs were done").into())
    }
}

/// Waits until every server has granted and released every lock, and returns the usage since
/// `before`.
fn settle(servers: &[Server], before: &[Usage], pairs: u64) -> Result<Vec<Usage>> {
    let used = || -> Result<Vec<Usage>> {
        Ok(usages(servers)?.iter().zip(before).map(|(now, before)| now.since(before)).collect())
    };
    eventually("each server has granted and released every lock", || {
        Ok(used()?.iter().all(|usage| usage.acquires == pairs && usage.keys == 0))
    })?;
    used()
}

fn check_acquired(stats: Option<Stats>, pairs: u64) -> Result<()> {
    let stats = stats.ok_or("the locker is closed")?;
    if (stats.attempts, stats.acquired, stats.released) == (pairs, pairs, pairs) {
        return Ok(());
    }
    Err(format!("not {pairs} pairs in as many attempts: {stats:?}").into())
}
