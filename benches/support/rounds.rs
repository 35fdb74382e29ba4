//! Interleaved measurement. In each round, every contender acquires and releases one lock in a new
//! random order, so background load and cache effects affect all equally.

use std::{
    error::Error,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Instant,
};

use super::{
    contenders::Contender,
    report::Section,
    samples::{Samples, Sorted, format_micros, format_with_ratio},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub type Contenders = Vec<(&'static str, Box<dyn Contender>)>;

/// The async counterpart of [`Contender`].
pub trait Task {
    async fn acquire(&mut self) -> Result<()>;
    async fn release(&mut self) -> Result<()>;
}

impl Task for Box<dyn Contender> {
    async fn acquire(&mut self) -> Result<()> {
        (**self).acquire()
    }

    async fn release(&mut self) -> Result<()> {
        (**self).release()
    }
}

pub struct Run {
    pub name: &'static str,
    pub acquire: Sorted,
    pub release: Sorted,
}

pub fn measure(contenders: Contenders, rounds: usize) -> Result<Vec<Run>> {
    match pin!(measure_tasks(contenders, rounds)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(runs) => runs,
        Poll::Pending => unreachable!("blocking contenders never yield"),
    }
}

/// Measures async contenders for `rounds` rounds after a warm-up, and returns their latencies.
pub async fn measure_tasks<T: Task>(
    mut contenders: Vec<(&'static str, T)>,
    rounds: usize,
) -> Result<Vec<Run>> {
    let mut samples = vec![(Samples::default(), Samples::default()); contenders.len()];
    let mut order: Vec<usize> = (0..contenders.len()).collect();
    let mut rng = Rng(0x9e37_79b9_7f4a_7c15);
    for round in 0..rounds + rounds / 10 {
        rng.shuffle(&mut order);
        for &i in &order {
            let started = Instant::now();
            contenders[i].1.acquire().await?;
            let held = Instant::now();
            contenders[i].1.release().await?;
            let released = Instant::now();
            // The first `rounds / 10` rounds are the warm-up.
            if round >= rounds / 10 {
                samples[i].0.add(held - started);
                samples[i].1.add(released - held);
            }
        }
    }
    let names = contenders.iter().map(|(name, _)| *name);
    let runs = names.zip(samples).map(|(name, (acquire, release))| Run {
        name,
        acquire: acquire.sorted(),
        release: release.sorted(),
    });
    Ok(runs.collect())
}

/// Appends a table of `runs`, with the ratio of each median to that of the first run.
pub fn tabulate(section: &mut Section, name: &str, runs: &[Run]) {
    let baseline = &runs[0];
    let rows: Vec<_> = runs
        .iter()
        .map(|run| {
            vec![
                run.name.to_string(),
                format_with_ratio(run.acquire.median(), baseline.acquire.median()),
                format_micros(run.acquire.p99()),
                format_with_ratio(run.release.median(), baseline.release.median()),
                format_micros(run.release.p99()),
            ]
        })
        .collect();
    section.table(&[name, "acquire (µs)", "p99", "release (µs)", "p99"], &rows);
}

/// A xorshift generator for shuffling the order.
struct Rng(u64);

impl Rng {
    fn shuffle(&mut self, order: &mut [usize]) {
        for i in (1..order.len()).rev() {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            order.swap(i, (self.0 % (i as u64 + 1)) as usize);
        }
    }
}
