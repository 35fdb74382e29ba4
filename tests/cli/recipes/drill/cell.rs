//! Runs a cell: starts its nodes and users, and performs the routine once all users are ready.

use std::{
    sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    thread::{self, Scope},
    time::{Duration, Instant},
};

use test_support::{eager_url, ms};

use super::{Cost, ROUNDING, Routine, TTL, nodes::Nodes, users};

/// The pause between the starts of two cells, which spreads their bursts of new processes.
const STAGGER: Duration = ms(300);

/// One user's view of a cell.
pub(super) struct Cell {
    /// The routine, the nodes and the user.
    pub(super) name: String,
    pub(super) routine: Routine,
    pub(super) cost: Cost,
    /// The longest time for which a quarantine can refuse short locks.
    pub(super) quarantine: Duration,
    /// The node list, which the routine can change.
    pub(super) urls: Vec<String>,
    /// How long the routine has taken, once it has ended.
    pub(super) duration: Duration,
    ready: Sender<()>,
    /// Receives the node list and the duration when the routine has ended.
    done: Receiver<(Vec<String>, Duration)>,
}

impl Cell {
    /// Lets the routine begin, and waits for its end.
    pub(super) fn await_routine(&mut self) {
        self.repeat_during_routine(Duration::MAX, || {});
    }

    /// Lets the routine begin, and calls `step` after each `interval` until its end.
    pub(super) fn repeat_during_routine(&mut self, interval: Duration, mut step: impl FnMut()) {
        self.ready.send(()).expect("the cell is running");
        (self.urls, self.duration) = loop {
            match self.done.recv_timeout(interval) {
                Ok(outcome) => break outcome,
                Err(RecvTimeoutError::Timeout) => step(),
                Err(RecvTimeoutError::Disconnected) => panic!("the routine has failed"),
            }
        };
    }
}

/// Starts a cell for each of the `rows`.
pub(super) fn start_cells<'scope, N: Nodes>(
    scope: &'scope Scope<'scope, '_>,
    rows: &[(Routine, Cost)],
) {
    for &(routine, cost) in rows {
        spawn(scope, format!("{routine:?} on {}", N::NAME), move || run::<N>(routine, cost));
        thread::sleep(STAGGER);
    }
}

/// Starts a thread whose panic message includes `name`.
pub(super) fn spawn<'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: String,
    work: impl FnOnce() + Send + 'scope,
) {
    thread::Builder::new().name(name).spawn_scoped(scope, work).expect("a thread");
}

fn run<N: Nodes>(routine: Routine, cost: Cost) {
    let mut nodes = N::start(routine);
    let quarantine = TTL + N::FAILOVER_WINDOW + ROUNDING;
    thread::scope(|scope| {
        let channels = users::ALL.map(|(name, user)| {
            let ((ready, readiness), (finish, done)) = (channel(), channel());
            let name = format!("{routine:?} on {}: {name}", N::NAME);
            let cell = Cell {
                name,
                routine,
                cost,
                quarantine,
                urls: nodes.urls().iter().map(eager_url).collect(),
                duration: Duration::ZERO,
                ready,
                done,
            };
            spawn(scope, cell.name.clone(), move || user(cell));
            (readiness, finish)
        });
        // A closed channel means that its user has panicked, which fails the scope. The other users
        // still get their result.
        for (readiness, _) in &channels {
            let _ = readiness.recv();
        }
        let started = Instant::now();
        nodes.perform(routine);
        let duration = started.elapsed();
        for (_, finish) in &channels {
            let _ = finish.send((nodes.urls().iter().map(eager_url).collect(), duration));
        }
    });
}
