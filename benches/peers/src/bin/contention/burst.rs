//! Many connected lockers ask for one lock at the same moment, and each takes it once.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::{
        Barrier, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    LocalLocker, Locker,
    testing::{Server, Servers},
};

use crate::{Result, exclusion::Exclusion, locks::RESOURCE, support::usage::server_cpu};

pub struct Scene {
    pub title: &'static str,
    pub lockers: usize,
    nodes: usize,
    /// A `LocalLocker` needs half as many file descriptors as a `Locker`.
    is_local: bool,
    is_paused: bool,
    acl_rule: &'static str,
}

const MANY: Scene = Scene {
    title: "1,000 on five nodes",
    lockers: 1000,
    nodes: 5,
    is_local: false,
    is_paused: false,
    acl_rule: "+@all",
};

pub const SCENES: [Scene; 6] = [
    Scene { title: "100 on five nodes", lockers: 100, ..MANY },
    MANY,
    Scene { title: "1,000, all nodes paused for 3 s", is_paused: true, ..MANY },
    Scene { title: "1,000, ACL without sorted sets", acl_rule: "-@sortedset", ..MANY },
    Scene { title: "1,000, ACL without pub/sub", acl_rule: "-@pubsub", ..MANY },
    Scene {
        title: "3,000 `LocalLocker`s on three nodes",
        lockers: 3000,
        nodes: 3,
        is_local: true,
        ..MANY
    },
];

const HOLD: Duration = Duration::from_millis(1);
const PAUSE: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of consecutive grants over which a rate is measured.
const WINDOW: usize = 100;

pub struct Bursts {
    pub baton: Duration,
    pub scenes: [Burst; SCENES.len()],
}

#[derive(Default)]
pub struct Burst {
    /// When each served client had its turn, in order.
    pub grants: Vec<Instant>,
    pub time: Duration,
    pub cpu_per_waiter: Duration,
    pub unrelated_failures: usize,
    resumed_at: Option<Instant>,
}

impl Bursts {
    /// Returns the seconds from the end of the pause to the end of the first window at full rate.
    pub fn recovery(&self) -> f64 {
        let [_, undisturbed, paused, ..] = &self.scenes;
        let length = |window: &[Instant]| window[WINDOW] - window[0];
        let mut lengths: Vec<_> = undisturbed.grants.windows(WINDOW + 1).map(length).collect();
        lengths.sort();
        let recovery =
            lengths.get(lengths.len() / 2).zip(paused.resumed_at).and_then(|(usual, at)| {
                let mut windows = paused.grants.windows(WINDOW + 1);
                Some(
                    windows.find(|it| it[0] > at && length(it).mul_f64(0.9) <= *usual)?[WINDOW]
                        - at,
                )
            });
        recovery.map_or(f64::INFINITY, |time| time.as_secs_f64())
    }
}

pub fn measure() -> Result<Bursts> {
    let baton = median(3, baton)?.time;
    let mut scenes = SCENES.map(|_| Burst::default());
    for (index, scene) in SCENES.iter().enumerate() {
        scenes[index] = median(if index < 2 { 3 } else { 1 }, || scene.run())?;
    }
    Ok(Bursts { baton, scenes })
}

/// Returns the run with the median time, with the failures of all runs.
fn median(count: usize, run: impl Fn() -> Result<Burst>) -> Result<Burst> {
    let mut runs = (0..count).map(|_| run()).collect::<Result<Vec<_>>>()?;
    runs.sort_by_key(|burst| burst.time);
    let unrelated_failures = runs.iter().map(|burst| burst.unrelated_failures).sum();
    let served = runs.iter().map(|burst| burst.grants.len()).min().unwrap_or(0);
    let mut burst = Burst { unrelated_failures, ..runs.swap_remove(count / 2) };
    burst.grants.truncate(served);
    Ok(burst)
}

fn baton() -> Result<Burst> {
    let servers = Servers::start(1)?;
    servers[0].command(&["RPUSH", "baton", "x"])?;
    let connect = || Ok(TcpStream::connect(("127.0.0.1", servers[0].port()))?);
    MANY.serve(&servers, connect, |mut stream, hold| {
        stream.write_all(b"BLPOP baton 0\r\n")?;
        stream.read_exact(&mut [0; "*2\r\n$5\r\nbaton\r\n$1\r\nx\r\n".len()])?;
        let at = hold();
        stream.write_all(b"RPUSH baton x\r\n")?;
        Ok(at)
    })
}

impl Scene {
    fn run(&self) -> Result<Burst> {
        let servers = Servers::start(self.nodes)?;
        for server in servers.iter() {
            server.command(&["ACL", "SETUSER", "default", self.acl_rule])?;
        }
        let urls = servers.tcp_urls();
        match self.is_local {
            true => self.serve(
                &servers,
                || Ok(LocalLocker::connect(&urls)?),
                |locker, hold| {
                    Ok(locker.lock(RESOURCE).timeout(TIMEOUT).acquire().map(|_guard| hold())?)
                },
            ),
            false => self.serve(
                &servers,
                || Ok(Locker::connect(&urls)?),
                |locker, hold| {
                    Ok(locker.lock(RESOURCE).timeout(TIMEOUT).acquire().map(|_guard| hold())?)
                },
            ),
        }
    }

    /// Connects one client per thread, and lets all `take` their turn at once. They stay connected
    /// until the last is done.
    fn serve<C>(
        &self,
        servers: &[Server],
        connect: impl Fn() -> Result<C> + Sync,
        take: impl Fn(&C, &dyn Fn() -> Instant) -> Result<Instant> + Sync,
    ) -> Result<Burst> {
        let bystander = Locker::connect(servers.iter().map(Server::tcp_url))?;
        let (barrier, connecting) = (Barrier::new(self.lockers + 1), Mutex::new(()));
        let (exclusion, done) = (Exclusion::default(), AtomicUsize::new(0));
        let hold = || {
            exclusion.enter();
            thread::sleep(HOLD);
            exclusion.leave();
            Instant::now()
        };
        let client = || {
            let turn = connecting.lock().unwrap_or_else(PoisonError::into_inner);
            let client = connect();
            drop(turn);
            barrier.wait();
            barrier.wait();
            let grant = client.as_ref().ok().and_then(|client| take(client, &hold).ok());
            done.fetch_add(1, Relaxed);
            barrier.wait();
            client.map(|_| grant)
        };
        let cpu = || server_cpu(servers).map_err(|error| error.to_string());
        thread::scope(|scope| {
            let clients: Vec<_> = (0..self.lockers).map(|_| scope.spawn(client)).collect();
            barrier.wait();
            // All threads must be waiting again before the clock starts.
            thread::sleep(Duration::from_millis(500));
            let (cpu_before, began) = (cpu(), Instant::now());
            barrier.wait();
            let (burst, cpu_after) = (self.observe(servers, &bystander, &done), cpu());
            barrier.wait();
            let mut burst = burst?;
            for client in clients {
                burst.grants.extend(client.join().map_err(|_| "a client has panicked")??);
            }
            exclusion.check()?;
            burst.grants.sort();
            burst.time = burst.grants.last().map_or(TIMEOUT, |last| *last - began);
            burst.cpu_per_waiter =
                (cpu_after? - cpu_before?) / (self.lockers * servers.len()) as u32;
            Ok(burst)
        })
    }

    /// Takes the unrelated lock until all clients are `done`, and pauses the servers after a window.
    fn observe(&self, servers: &[Server], bystander: &Locker, done: &AtomicUsize) -> Result<Burst> {
        let mut burst = Burst::default();
        while done.load(Relaxed) < self.lockers {
            let unrelated = bystander.lock("other").timeout(Duration::from_secs(2)).acquire();
            burst.unrelated_failures += usize::from(unrelated.map(drop).is_err());
            thread::sleep(Duration::from_millis(100));
            if self.is_paused && burst.resumed_at.is_none() && done.load(Relaxed) > WINDOW {
                servers.iter().try_for_each(Server::pause)?;
                thread::sleep(PAUSE);
                servers.iter().try_for_each(Server::resume)?;
                burst.resumed_at = Some(Instant::now());
            }
        }
        Ok(burst)
    }
}
