//! Clients in different zones try a free lock at the same moment.

use std::{
    sync::Barrier,
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    Locker,
    testing::{Fault, Proxy, Servers},
};

use crate::Result;

pub const ROUNDS: usize = 300;
pub const ROUND_TRIP: Duration = Duration::from_millis(10);

pub struct Ties {
    /// The number of running nodes, which is also the number of clients.
    pub running: usize,
    pub without_winner: usize,
    /// The median and the maximum of each round's slowest try.
    pub median: Duration,
    pub longest: Duration,
}

pub fn measure() -> Result<[Ties; 2]> {
    Ok([run(3)?, run(2)?])
}

fn run(running: usize) -> Result<Ties> {
    let mut servers = Servers::start(3)?;
    let far = servers.tcp_urls().into_iter().map(|url| Ok(Proxy::start(url)?));
    let far = far.collect::<Result<Vec<_>>>()?;
    far.iter().try_for_each(|proxy| proxy.cause(Fault::Delay(ROUND_TRIP)))?;
    (running..3).try_for_each(|node| servers[node].kill())?;
    let connect = |zone| {
        let is_direct = |node| node == zone || node >= running;
        let url =
            |node: usize| if is_direct(node) { servers[node].tcp_url() } else { far[node].url() };
        Ok(Locker::connect((0..3).map(url))?)
    };
    let lockers = (0..running).map(connect).collect::<Result<Vec<_>>>()?;
    let (start, mut times, mut without_winner) = (Barrier::new(running), Vec::new(), 0);
    for round in 0..ROUNDS {
        let attempt = |locker: &Locker| {
            start.wait();
            let began = Instant::now();
            (locker.lock(format!("job-{round}")).try_acquire(), began.elapsed())
        };
        let results: Vec<_> = thread::scope(|scope| {
            let clients: Vec<_> = lockers.iter().map(|it| scope.spawn(|| attempt(it))).collect();
            clients.into_iter().flat_map(|client| client.join()).collect()
        });
        without_winner += usize::from(results.iter().filter(|it| it.0.is_ok()).count() != 1);
        times.extend(results.iter().map(|(_, time)| *time).max());
    }
    times.sort();
    Ok(Ties { running, without_winner, median: times[ROUNDS / 2], longest: times[ROUNDS - 1] })
}
