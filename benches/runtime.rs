//! Measures acquire and release latency from a tokio task, with and without `Builder::runtime`,
//! against the baseline in `support/task_baseline.rs`.
//!
//! Run with `cargo bench --bench runtime --features tokio [ROUNDS]`. Rounds are interleaved as in
//! the `latency` benchmark.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::error::Error;

use quorlock::{LocalLocker, LockGuard, Locker, testing::Servers};
use support::{
    report::Section,
    rounds::{Run, Task, measure_tasks, tabulate},
    task_baseline::TaskBaseline,
};
use tokio::runtime::{Builder, Handle};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 5_000, 50);
    let mut section = Section::new("runtime", "Latency on tokio");
    section.paragraph(format!(
        "One task and no contention. The baseline is a task on tokio's sockets. {rounds} samples \
         per row."
    ));
    for nodes in [3, 5] {
        let servers = Servers::start(nodes)?;
        let urls = servers.tcp_urls();
        drop(LocalLocker::connect(&urls)?); // Loads the baseline's release script.
        for (threads, mut builder) in [
            ("2 workers", Builder::new_multi_thread()),
            ("current thread", Builder::new_current_thread()),
        ] {
            let runtime = builder.worker_threads(2).enable_all().build()?;
            let urls = urls.clone();
            let measuring =
                async move { measure(&urls, rounds).await.map_err(|error| error.to_string()) };
            let runs = runtime.block_on(runtime.spawn(measuring))??;
            tabulate(&mut section, &format!("{nodes} nodes, {threads}"), &runs);
        }
    }
    section.finish()
}

async fn measure(urls: &[String], rounds: usize) -> Result<Vec<Run>> {
    let builder = || Locker::builder().nodes(urls);
    let inside = builder().runtime(Handle::current()).connect_async().await?;
    let outside = builder().connect_async().await?;
    let baseline = TaskBaseline::connect(urls, "floor").await?;
    let again = TaskBaseline::connect(urls, "again").await?;
    let contenders = vec![
        ("baseline", Contender::Baseline(baseline)),
        ("baseline (repeat)", Contender::Baseline(again)),
        ("Builder::runtime", Contender::Locker(inside, "inside", None)),
        ("default Locker", Contender::Locker(outside, "outside", None)),
    ];
    measure_tasks(contenders, rounds).await
}

#[allow(clippy::large_enum_variant)] // Only four values exist.
enum Contender {
    Baseline(TaskBaseline),
    /// A locker, the resource that it locks, and the guard while the lock is held.
    Locker(Locker, &'static str, Option<LockGuard>),
}

impl Task for Contender {
    async fn acquire(&mut self) -> Result<()> {
        match self {
            Self::Baseline(baseline) => baseline.acquire().await?,
            Self::Locker(locker, resource, guard) => {
                *guard = Some(locker.lock(*resource).try_acquire_async().await?);
            }
        }
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        match self {
            Self::Baseline(baseline) => baseline.release().await?,
            Self::Locker(_, _, guard) => {
                guard.take().ok_or("not acquired")?.release_async().await?
            }
        }
        Ok(())
    }
}
