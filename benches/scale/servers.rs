//! Helpers for the `scale` benchmark: locker setup, and resource usage of servers and lockers.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use quorlock::{
    Builder, Stats,
    testing::{Answer, Server},
};

use crate::{Result, TTL};

/// Returns a builder with a long node timeout, so that a busy machine does not cause failures.
pub(crate) fn settings() -> Builder {
    Builder::new().ttl(TTL).node_timeout(Duration::from_secs(10))
}

/// Waits until every node is connected. Connecting only waits for a quorum, and a late node would
/// miss some of the measured commands.
pub(crate) fn await_nodes(stats: impl Fn() -> Option<Stats>) -> Result<()> {
    eventually("every node is connected", || {
        Ok(stats().ok_or("the locker is closed")?.nodes.iter().all(|node| node.ready))
    })
}

/// The resources that a server has used so far.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    /// The number of `SET` calls, one per lock. Releases are batched, so their number varies.
    pub(crate) acquires: u64,
    /// The number of keys that exist now.
    pub(crate) keys: u64,
    /// The CPU time in seconds.
    pub(crate) cpu: f64,
    /// The memory in use, in bytes.
    pub(crate) memory: u64,
}

impl Usage {
    pub(crate) fn of(server: &Server) -> Result<Self> {
        let Answer::Text(info) = server.command(&["INFO", "all"])? else {
            return Err("no INFO".into());
        };
        let fields: HashMap<_, _> = info.lines().filter_map(|line| line.split_once(':')).collect();
        let field = |name: &str| fields.get(name).ok_or_else(|| format!("no {name} in INFO"));
        // `INFO` has no line for a command that never ran.
        let calls = |command: &str| -> Result<u64> {
            let Some(line) = fields.get(&*format!("cmdstat_{command}")) else {
                return Ok(0);
            };
            let calls = line.strip_prefix("calls=").and_then(|rest| rest.split(',').next());
            Ok(calls.ok_or("a command without calls")?.parse()?)
        };
        let seconds = |name: &str| -> Result<f64> { Ok(field(name)?.parse()?) };
        let keys = fields.get("db0").and_then(|line| line.strip_prefix("keys=")?.split(',').next());
        Ok(Self {
            acquires: calls("set")?,
            keys: keys.map_or(Ok(0), str::parse)?,
            cpu: seconds("used_cpu_user")? + seconds("used_cpu_sys")?,
            memory: field("used_memory")?.parse()?,
        })
    }

    pub(crate) fn since(&self, before: &Self) -> Self {
        Self {
            acquires: self.acquires - before.acquires,
            keys: self.keys,
            cpu: self.cpu - before.cpu,
            memory: self.memory.saturating_sub(before.memory),
        }
    }
}

pub(crate) fn usages(servers: &[Server]) -> Result<Vec<Usage>> {
    servers.iter().map(Usage::of).collect()
}

pub(crate) fn eventually(what: &str, mut done: impl FnMut() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    while !done()? {
        if start.elapsed() > Duration::from_secs(30) {
            return Err(format!("timed out waiting until {what}").into());
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Returns the total CPU time of the lockers' background threads that are still running.
pub(crate) fn drivers_cpu() -> Result<Duration> {
    let mut nanos = 0;
    for task in std::fs::read_dir("/proc/self/task")? {
        let task = task?.path();
        if std::fs::read_to_string(task.join("comm"))?.trim() == "quorlock" {
            let times = std::fs::read_to_string(task.join("schedstat"))?;
            nanos += times.split(' ').next().ok_or("no schedstat")?.parse::<u64>()?;
        }
    }
    Ok(Duration::from_nanos(nanos))
}

/// Formats `seconds` in microseconds, without the unit.
pub(crate) fn micros(seconds: f64) -> String {
    format!("{:.1}", 1e6 * seconds)
}

pub(crate) fn mib(bytes: u64) -> String {
    format!("{:.1}", bytes as f64 / f64::from(1 << 20))
}
