//! Requests that arrive at random times, whether or not earlier ones were served.
//!
//! All clients run on one thread. The load check and the comparison with other libraries
//! (`benches/peers/src/bin/surge`) share this folder.

pub mod cores;
pub mod ideal;
pub mod load;
pub mod lockers;
mod meter;
mod neighbour;
pub mod priority;

use std::{
    cell::RefCell,
    future::Future,
    rc::Rc,
    sync::mpsc::{Sender, channel},
    thread,
    time::Duration,
};

use quorlock::testing::{Server, random::Random};
use tokio::{
    task::{LocalSet, spawn_local},
    time::{Instant, sleep, sleep_until, timeout},
};

use self::{load::Load, meter::Meter};
use crate::{
    Result,
    holders::{Holders, Place},
    support::samples::Sorted,
};

/// A lock service with one client for each locker of a load.
pub trait Contender: 'static {
    /// Waits for the lock of `request`, and holds it while the future from `work` runs.
    async fn use_lock<F: Future<Output = ()>>(
        &self,
        request: Request,
        work: impl FnOnce(Place) -> F,
    ) -> Outcome;
}

#[derive(Clone, Copy)]
pub struct Request {
    /// The number of requests before this one.
    pub serial: u64,
    pub client: usize,
    pub name: usize,
    pub timeout: Duration,
    /// `true` if the caller drops the request at its timeout, which it does not tell the lock.
    pub is_cancelled: bool,
}

pub enum Outcome {
    Served,
    TimedOut,
    /// The error says that the servers are unavailable.
    Outage,
    Failed(String),
}

/// A period of constant demand.
#[derive(Clone, Copy)]
pub struct Phase {
    /// The requests per second.
    pub rate: f64,
    pub length: Duration,
    /// `true` if every other request is cancelled instead of timing out.
    pub cancels: bool,
    /// `true` if the first request waits until the end of the run.
    pub starts_patiently: bool,
}

/// What has happened during one phase.
pub struct Figures {
    /// The requests per second, which fall short of the phase's rate if the clients are too slow.
    pub demand: f64,
    /// The grants per second.
    pub rate: f64,
    /// The share of the requests that reported an outage.
    pub outages: f64,
    /// The number of patient requests that were served.
    pub patient_grants: u32,
    /// The servers' CPU time, in cores.
    pub cpu: f64,
    /// The times of another client's `GET`.
    pub neighbour: Sorted,
}

#[derive(Default)]
struct Counts {
    requests: u32,
    grants: u32,
    patient_grants: u32,
    outages: u32,
    error: Option<String>,
}

struct Run<C> {
    load: Load,
    contender: C,
    holders: Vec<Holders>,
    counts: RefCell<Counts>,
}

/// A timeout that outlasts every run.
const PATIENCE: Duration = Duration::from_secs(600);

/// Runs `phases` without a break on the contender from `connect`, and returns the figures of each.
/// The neighbour uses `servers[0]`. Fails if exclusion is violated or a request fails otherwise
/// than by a timeout.
pub fn run<C: Contender>(
    load: Load,
    servers: &[Server],
    phases: &[Phase],
    connect: impl Future<Output = Result<C>>,
) -> Result<Vec<Figures>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let tasks = LocalSet::new();
    let contender = tasks.block_on(&runtime, connect)?;
    let holders = (0..load.names).map(|_| Holders::new(load.holders_max())).collect();
    let run = Rc::new(Run { load, contender, holders, counts: RefCell::default() });
    let meter = Meter::start(servers)?;
    let figures = thread::scope(|scope| {
        let (sender, receiver) = channel();
        // An overloaded server is slow to answer the meter, which must not stop the callers.
        let reader = scope.spawn(|| meter.read_each(receiver).map_err(|error| error.to_string()));
        tasks.block_on(&runtime, run.offer_all(phases, sender));
        reader.join().expect("the meter does not panic")
    })?;
    run.holders.iter().try_for_each(Holders::check)?;
    Ok(figures)
}

impl<C: Contender> Run<C> {
    /// Sends the counts and the length of each phase to `meter`, until that has failed.
    async fn offer_all(self: &Rc<Self>, phases: &[Phase], meter: Sender<(Counts, Duration)>) {
        let mut random = Random(0);
        let mut serial = 0;
        for phase in phases {
            let started = Instant::now();
            serial += self.offer(*phase, serial, &mut random).await;
            if meter.send((self.counts.take(), started.elapsed())).is_err() {
                return;
            }
        }
    }

    /// Starts the requests of `phase`, whose serials start at `first`, and returns their number.
    async fn offer(self: &Rc<Self>, phase: Phase, first: u64, random: &mut Random) -> u64 {
        let count = (phase.rate * phase.length.as_secs_f64()).ceil() as u64;
        let nanos = phase.length.as_nanos() as u64;
        let mut offsets: Vec<_> = (0..count).map(|_| random.below(nanos)).collect();
        offsets.sort_unstable();
        let start = Instant::now();
        for (serial, offset) in (first..).zip(offsets) {
            sleep_until(start + Duration::from_nanos(offset)).await;
            let is_patient = phase.starts_patiently && serial == first;
            let spread = self.load.timeout_spread.as_nanos() as u64;
            let timeout = self.load.timeout - Duration::from_nanos(random.below(spread + 1));
            let request = Request {
                serial,
                client: random.below(self.load.lockers as u64) as usize,
                name: random.below(self.load.names as u64) as usize,
                timeout: if is_patient { PATIENCE } else { timeout },
                is_cancelled: phase.cancels && random.below(2) == 0,
            };
            spawn_local(self.clone().serve(request));
        }
        sleep_until(start + phase.length).await;
        count
    }

    async fn serve(self: Rc<Self>, request: Request) {
        self.counts.borrow_mut().requests += 1;
        let work = |place| self.hold(request, place);
        match self.contender.use_lock(request, work).await {
            Outcome::Served | Outcome::TimedOut => {}
            Outcome::Outage => self.counts.borrow_mut().outages += 1,
            Outcome::Failed(error) => self.counts.borrow_mut().error = Some(error),
        }
    }

    async fn hold(&self, request: Request, place: Place) {
        let _holder = self.holders[request.name].enter(place);
        self.counts.borrow_mut().grants += 1;
        self.counts.borrow_mut().patient_grants += u32::from(request.timeout == PATIENCE);
        sleep(self.load.hold).await;
    }
}

impl Request {
    /// Runs `acquire`, which is given its timeout. Returns `None` if the caller has cancelled it.
    pub async fn wait<F: Future>(self, acquire: impl FnOnce(Duration) -> F) -> Option<F::Output> {
        match self.is_cancelled {
            true => timeout(self.timeout, acquire(PATIENCE)).await.ok(),
            false => Some(acquire(self.timeout).await),
        }
    }
}
