//! Many connected clients ask for one lock at the same moment, and each takes it once.

use std::{
    sync::Barrier,
    thread,
    time::{Duration, Instant},
};

use quorlock::{Locker, testing::Servers};

use crate::{
    Result,
    contender::Contender,
    exclusion::Exclusion,
    locks::{Baton, Kind, Lock, Quorlock, TIMEOUT},
    network::NODES,
    workload::Tally,
};

pub const CONTENDERS: [Contender; 2] = [Contender::Ideal, Contender::Plain];
pub const CLIENTS: usize = 1000;
pub const HOLD: Duration = Duration::from_millis(1);

/// Runs `runs` bursts of each contender in alternation, and returns a tally for each.
pub fn measure(contenders: &[Contender], runs: usize) -> Result<Vec<Tally>> {
    let mut tallies: Vec<_> = contenders.iter().map(|_| Tally::default()).collect();
    for _ in 0..runs {
        for (&contender, tally) in contenders.iter().zip(&mut tallies) {
            if contender == Contender::Ideal {
                let servers = Servers::start(1)?;
                Baton::create(&servers[0], 1)?;
                run(|| Baton::connect(&servers[0].tcp_url()), tally)?;
            } else {
                let servers = Servers::start(NODES)?;
                let connect = || {
                    Ok(Quorlock { locker: Locker::connect(servers.tcp_urls())?, kind: Kind::PLAIN })
                };
                run(connect, tally)?;
            }
        }
    }
    Ok(tallies)
}

/// Runs one burst and adds it to `tally`. The clients stay connected until the last one is served.
///
/// So many threads can starve the servers until requests time out. A failed acquire is therefore
/// printed, counted and repeated.
fn run<L: Lock>(connect: impl Fn() -> Result<L>, tally: &mut Tally) -> Result<()> {
    let mut clients = (0..CLIENTS).map(|_| connect()).collect::<Result<Vec<_>>>()?;
    let (barrier, exclusion) = (Barrier::new(CLIENTS + 1), Exclusion::default());
    let take = |client: &mut L| -> Result<(Instant, usize)> {
        barrier.wait();
        let (requested, mut errors) = (Instant::now(), 0);
        loop {
            match client.acquire(0) {
                Ok(release) => {
                    let acquired = Instant::now();
                    exclusion.enter();
                    thread::sleep(HOLD);
                    exclusion.leave();
                    let released = release().inspect_err(|error| eprintln!("release: {error}"));
                    return Ok((acquired, errors + usize::from(released.is_err())));
                }
                Err(error) if requested.elapsed() > TIMEOUT => return Err(error),
                Err(error) => {
                    eprintln!("acquire: {error}");
                    errors += 1;
                }
            }
        }
    };
    thread::scope(|scope| {
        let threads: Vec<_> = clients.iter_mut().map(|it| scope.spawn(move || take(it))).collect();
        // All threads must be waiting before the clock starts.
        thread::sleep(Duration::from_millis(500));
        let started = Instant::now();
        barrier.wait();
        for thread in threads {
            let (acquired, errors) = thread.join().expect("a client panicked")?;
            tally.waits.add(acquired - started);
            tally.errors += errors;
        }
        exclusion.check()
    })
}
