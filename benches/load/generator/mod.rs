//! The load generator: a child process that owns the lockers and their callers.
//!
//! `scripts/load.sh` also builds this folder alone with the baseline release. It can therefore use
//! only the API that both versions have, and no file outside the folder.
//!
//! The arguments are `generate`, a [`Workload`], and the space-separated node URLs of each zone.
//! Each line on stdin is a request, and the response is `ok` followed by numbers, or an error
//! message. Every request fails after a violation of exclusion. Times are in seconds.

mod arrivals;
mod callers;
pub mod holders;
mod probes;
mod waits;
pub mod workload;

use std::{io, sync::Arc, time::Duration};

use tokio::task::JoinSet;

use self::{arrivals::Arrivals, callers::Callers, workload::Workload};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

pub fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(2).collect();
    let (workload, zones) = arguments.split_first().ok_or("the workload is missing")?;
    let callers = Arc::new(Callers::connect(workload.parse::<Workload>()?, zones)?);
    // One worker leaves the other cores to the servers.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build()?;
    let mut tasks = JoinSet::new();
    for line in io::stdin().lines() {
        let response = runtime.block_on(respond(&line?, &callers, &mut tasks));
        match callers.holders.check().and(response) {
            Ok(numbers) => {
                println!("ok {}", numbers.iter().map(f64::to_string).collect::<Vec<_>>().join(" "));
            }
            Err(error) => println!("{}", error.to_string().replace('\n', " ")),
        }
    }
    // The parent is gone, and so are the servers that the lockers would wait for.
    std::process::exit(0)
}

async fn respond(line: &str, callers: &Arc<Callers>, tasks: &mut JoinSet<()>) -> Result<Vec<f64>> {
    let time = |seconds: &str| seconds.parse().map(Duration::from_secs_f64);
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["saturate", count] => callers.saturate(count.parse()?, tasks),
        ["offer", rate, length, seed] => {
            callers.offer(Arrivals::new(rate.parse()?, time(length)?, seed.parse()?), tasks);
        }
        ["offer-with-gap", rate, length, start, end] => {
            let arrivals = Arrivals::new(rate.parse()?, time(length)?, 0);
            callers.offer(arrivals.with_gap(time(start)?..time(end)?), tasks);
        }
        ["drain", limit] => callers.drain(time(limit)?, tasks).await,
        ["hold", length] => callers.hold_exclusively(time(length)?).await?,
        ["counters"] => return Ok(callers.counters()),
        ["waits"] => return Ok(callers.waits.take()),
        ["writer-waits"] => return Ok(callers.writer_waits.take()),
        ["try-unrelated"] => return Ok(vec![probes::unrelated_failures(callers).await]),
        ["try-held"] => return Ok(vec![probes::refusal_time(callers).await?]),
        ["try-many", count] => return Ok(vec![probes::resources(callers, count.parse()?).await?]),
        _ => return Err(format!("unknown request: {line}").into()),
    }
    Ok(Vec::new())
}
