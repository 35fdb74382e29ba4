//! The CPU time and memory of this process, the CPU time of servers, and throughput totals.

use std::{error::Error, time::Duration};

use quorlock::testing::{Answer, Server};
use rustix::time::{ClockId, clock_gettime};

/// A number of acquire/release pairs, with the wall time and client CPU time that they took.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pairs {
    pub count: u64,
    pub wall: Duration,
    pub cpu: Duration,
}

impl Pairs {
    pub fn add(&mut self, other: Self) {
        self.count += other.count;
        self.wall += other.wall;
        self.cpu += other.cpu;
    }

    /// Returns the pairs per second.
    pub fn rate(&self) -> f64 {
        self.count as f64 / self.wall.as_secs_f64()
    }

    /// Returns the client CPU time per pair, in microseconds.
    pub fn cost(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.count as f64
    }
}

/// Returns the CPU time of this process, which excludes the servers.
pub fn process_cpu() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the total CPU time that `servers` have used.
pub fn server_cpu(servers: &[Server]) -> Result<Duration, Box<dyn Error>> {
    let mut total = Duration::ZERO;
    for server in servers {
        let [system, user] = info(server, "cpu", ["used_cpu_sys:", "used_cpu_user:"])?;
        total += Duration::from_secs_f64(system + user);
    }
    Ok(total)
}

/// Returns the numbers that follow `prefixes` in a section of the server's `INFO`.
pub fn info<const N: usize>(
    server: &Server,
    section: &str,
    prefixes: [&str; N],
) -> Result<[f64; N], Box<dyn Error>> {
    let Answer::Text(info) = server.command(&["INFO", section])? else {
        return Err("INFO did not return text".into());
    };
    let mut numbers = [0.0; N];
    for (number, prefix) in numbers.iter_mut().zip(prefixes) {
        *number = info.lines().find_map(|line| line.strip_prefix(prefix)).ok_or(prefix)?.parse()?;
    }
    Ok(numbers)
}

/// Returns the resident memory of this process, in bytes.
pub fn resident() -> Result<u64, Box<dyn Error>> {
    let statm = std::fs::read_to_string("/proc/self/statm")?;
    let pages: u64 = statm.split(' ').nth(1).ok_or("no statm")?.parse()?;
    Ok(pages * rustix::param::page_size() as u64)
}
