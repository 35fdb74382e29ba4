//! The child process that runs one library. It reads requests from stdin, one per line, and writes
//! the results to stdout.
//!
//! | Request | Response |
//! | --- | --- |
//! | `pair RESOURCE` | `ok ACQUIRE_NS RELEASE_NS`, or `failed REASON` |
//! | `many CALLERS MILLIS` | `ok PAIRS WALL_NS CPU_NS`, or `failed REASON` |

use std::{
    io::{BufRead, Write},
    time::{Duration, Instant},
};

use crate::{Result, clients::Client, usage::process_cpu};

pub fn serve(client: Box<dyn Client>) -> Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "ready")?;
    out.flush()?;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let words: Vec<_> = line.split(' ').collect();
        let answer = match words[..] {
            ["pair", resource] => pair(&*client, resource),
            ["many", callers, millis] => {
                many(&*client, callers.parse()?, Duration::from_millis(millis.parse()?))
            }
            _ => return Err(format!("what is {line}?").into()),
        };
        match answer {
            Ok(answer) => writeln!(out, "{answer}")?,
            Err(error) => writeln!(out, "failed {}", error.to_string().replace('\n', " "))?,
        }
        out.flush()?;
    }
    Ok(())
}

fn pair(client: &dyn Client, resource: &str) -> Result<String> {
    let started = Instant::now();
    let release = client.try_acquire(resource)?;
    let acquired = Instant::now();
    release()?;
    let released = acquired.elapsed();
    Ok(format!("ok {} {}", (acquired - started).as_nanos(), released.as_nanos()))
}

fn many(client: &dyn Client, callers: usize, time: Duration) -> Result<String> {
    let (started, cpu) = (Instant::now(), process_cpu());
    let pairs = client.many(callers, time)?;
    let cpu = (process_cpu() - cpu).as_nanos();
    Ok(format!("ok {pairs} {} {cpu}", started.elapsed().as_nanos()))
}
