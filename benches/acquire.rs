//! Measures an acquire and release with criterion, for comparing versions of the code. Covers the
//! baseline and each locker API with 1, 3 and 5 nodes, over TCP and Unix sockets.
//!
//! Run with `cargo bench --bench acquire`. The cases run one after another. For reliable ratios
//! between them, use the `latency` benchmark, which interleaves them.

mod support;

use std::{error::Error, time::Duration};

use criterion::{BenchmarkId, Criterion};
use quorlock::{LocalLocker, Locker, testing::Servers};
use support::{
    baseline::Baseline,
    contenders::{Blocking, Contender, Future, Local},
};

fn main() -> Result<(), Box<dyn Error>> {
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .configure_from_args();
    for nodes in [1, 3, 5] {
        let servers = Servers::start(nodes)?;
        for (transport, urls) in [("tcp", servers.tcp_urls()), ("unix", servers.unix_urls())] {
            let local = LocalLocker::connect(&urls)?; // Loads the baseline's release script.
            let contenders: [(&str, Box<dyn Contender>); 4] = [
                ("baseline", Box::new(Baseline::connect(&urls, "floor")?)),
                ("local", Box::new(Local::new(local, |locker| locker.lock("local")))),
                ("blocking", Box::new(Blocking::new(Locker::connect(&urls)?))),
                ("future", Box::new(Future::new(Locker::connect(&urls)?))),
            ];
            let mut group = criterion.benchmark_group(format!("acquire/{transport}"));
            for (name, mut contender) in contenders {
                group.bench_function(BenchmarkId::new(name, nodes), |bencher| {
                    bencher.iter(|| {
                        contender.acquire().expect("acquires");
                        contender.release().expect("releases");
                    });
                });
            }
            group.finish();
        }
    }
    criterion.final_summary();
    Ok(())
}
