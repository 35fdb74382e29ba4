//! The load generator, whose arrivals do not depend on the client's progress.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use crate::{
    client::Client,
    support::samples::{Samples, Sorted},
};

/// How far a client may fall behind before it counts as overloaded.
const BACKLOG_MAX: Duration = Duration::from_secs(1);

/// Starts `count` pairs at `rate` per second, and returns the latencies of their acquires. A failed
/// acquire counts as [`BACKLOG_MAX`]. Returns `None` if the client is overloaded.
pub fn offer(client: &Client, rate: u32, count: u32) -> Option<Sorted> {
    for _ in 0..100 {
        client.runtime.block_on(client.spawn_pair(new_resource())).ok()??;
    }
    let (start, interval) = (Instant::now(), Duration::from_secs(1) / rate);
    let (mut tasks, mut finished) = (Vec::new(), 0);
    for number in 0..count {
        let intended = start + interval * number;
        thread::sleep(intended.saturating_duration_since(Instant::now()));
        tasks.push((intended, client.spawn_pair(new_resource())));
        finished += tasks[finished..].iter().take_while(|(_, task)| task.is_finished()).count();
        if tasks.get(finished).is_some_and(|(oldest, _)| oldest.elapsed() > BACKLOG_MAX) {
            return None;
        }
    }
    let mut samples = Samples::default();
    for (intended, task) in tasks {
        let acquired = client.runtime.block_on(task).ok()?;
        samples.add(acquired.map_or(BACKLOG_MAX, |at| at.saturating_duration_since(intended)));
    }
    Some(samples.sorted()).filter(|sorted| sorted.at(99.9) < BACKLOG_MAX)
}

/// Returns a resource that no earlier run can have left locked.
fn new_resource() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("open-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}
