//! Measures how long after a lock's expiry a waiting thread receives the lost signal. All nodes are
//! paused while many kept-alive locks with different TTLs expire.
//!
//! Run with `cargo bench --bench lost [LOCKS]`.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    time::{Duration, Instant},
};

use quorlock::{KeepAlive, Locker, LostReason, testing::Servers};
use support::{
    report::Section,
    samples::{Samples, format_micros},
};

fn main() -> Result<(), Box<dyn Error>> {
    let locks = support::numeric_arg(0, 400, 50);
    let servers = Servers::start(5)?;
    let locker = Locker::connect(servers.tcp_urls())?;
    let mut late = Samples::default();
    std::thread::scope(|scope| -> Result<(), Box<dyn Error>> {
        let mut waits = Vec::new();
        for i in 0..locks {
            let resource = format!("lock-{i}");
            let ttl = Duration::from_millis(500 + 5 * (i % 200));
            let request = locker.lock(&resource).ttl(ttl);
            let guard = request.keep_alive(KeepAlive::default()).try_acquire()?;
            waits.push(scope.spawn(move || {
                // Wait for the nodes to be paused. After that, the validity no longer changes.
                std::thread::sleep(Duration::from_millis(250));
                let end = Instant::now() + guard.validity();
                let reason = guard.lost_signal().wait();
                (Instant::now().saturating_duration_since(end), reason)
            }));
        }
        for server in servers.iter() {
            server.pause()?;
        }
        for wait in waits {
            let (time, reason) = wait.join().map_err(|_| "a waiter panicked")?;
            assert_eq!(reason, LostReason::Expired);
            late.add(time);
        }
        Ok(())
    })?;
    let mut section = Section::new("lost", "Lost-lock signal");
    section.paragraph(
        "All nodes are stopped while kept-alive locks expire. The delay runs from the end of a \
         lock's validity until a thread that waits for its signal wakes.",
    );
    let late = late.sorted();
    let at = |percent| format_micros(late.at(percent));
    let row = vec![late.len().to_string(), at(50.0), at(90.0), at(99.0), at(100.0)];
    section.table(&["samples", "delay (µs)", "p90", "p99", "max"], &[row]);
    section.finish()
}
