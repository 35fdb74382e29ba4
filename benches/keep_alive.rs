//! Holds ten thousand locks with keep-alive in one process, and measures memory, CPU and the number
//! of lost locks.
//!
//! Run with `cargo bench --bench keep_alive [LOCKS] [SECONDS]`; it starts five servers.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    time::{Duration, Instant},
};

use quorlock::{KeepAlive, Locker, testing::Servers};
use support::{
    report::Section,
    samples::{micros, millis},
    usage::{process_cpu, resident, server_cpu},
};

fn main() -> Result<(), Box<dyn Error>> {
    let locks: u64 = support::numeric_arg(0, 10_000, 200);
    let seconds = support::numeric_arg(1, 60, 5);
    let ttl = Duration::from_secs(10);
    let servers = Servers::start(5)?;
    let locker = Locker::builder().nodes(servers.tcp_urls()).connect()?;
    let before = resident()?;
    let started = Instant::now();
    let mut guards = Vec::new();
    for i in 0..locks {
        let resource = format!("lock-{i}");
        let request = locker.lock(&resource).ttl(ttl).keep_alive(KeepAlive::default());
        guards.push(request.try_acquire()?);
    }
    let taken = started.elapsed();
    let memory = (resident()? - before) / locks;
    let (held, cpu, servers_cpu) = (Instant::now(), process_cpu(), server_cpu(&servers)?);
    std::thread::sleep(Duration::from_secs(seconds));
    let (held, cpu) = (held.elapsed(), process_cpu() - cpu);
    let servers_cpu = server_cpu(&servers)? - servers_cpu;
    let lost = guards.iter().filter(|guard| guard.lost_signal().is_lost()).count();
    let least = guards.iter().map(|guard| guard.validity()).min().unwrap_or_default();
    drop(guards);
    let started = Instant::now();
    locker.close(Duration::from_secs(10))?;
    let released = started.elapsed();
    let mut section = Section::new("keep_alive", "Keep-alive");
    section.paragraph(format!(
        "One `Locker` keeps {locks} locks with a TTL of {} s alive for {seconds} s. The figures per \
         extension assume the scheduled rate of three extensions per TTL.",
        ttl.as_secs()
    ));
    let share = 100.0 * cpu.as_secs_f64() / held.as_secs_f64();
    let extensions = locks as f64 * held.as_secs_f64() / (ttl.as_secs_f64() / 3.0);
    let per_extension = |cpu: Duration| format!("{:.1} µs", micros(cpu) / extensions);
    let figures = [
        ("locks lost", lost.to_string()),
        ("acquiring all, sequentially", format!("{:.0} ms", millis(taken))),
        ("releasing all", format!("{:.0} ms", millis(released))),
        ("lowest final validity", format!("{:.1} s", least.as_secs_f64())),
        ("client memory per lock", format!("{memory} bytes")),
        ("client CPU", format!("{share:.1} % of a core")),
        ("client CPU per extension", per_extension(cpu)),
        ("server CPU per extension", per_extension(servers_cpu / 5)),
    ];
    let rows = figures.map(|(name, value)| vec![name.to_string(), value]);
    section.table(&["measurement", "result"], &rows);
    section.finish()?;
    if lost > 0 { Err(format!("{lost} locks were lost").into()) } else { Ok(()) }
}
