//! Waits for conditions that the engine reports no event for: all pending releases being confirmed,
//! or a quorum of nodes being connected. The core checks them on each iteration.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
};

use super::{
    completion::Promise,
    message::{Flush, Flushed, MinHoldResult, WaitFor},
};
use crate::{
    io::driver::{
        Driver,
        connect::{ConnectResult, QuorumWait},
    },
    redlock::{engine::ReleaseWait, util::LeaseId},
    types::Time,
};

/// The callers that are waiting for a flush or for a quorum of nodes to be connected.
#[derive(Default)]
pub(super) struct Flushes {
    /// The flushes that wait for earlier minimum holds or, if they close the locker, for its guards.
    starting: Vec<(Flush, MinHolds)>,
    min_holds: MinHolds,
    /// The guards of the closing locker that have not been released.
    pub(super) guards: BTreeSet<LeaseId>,
    releases: Vec<ActiveFlush>,
    nodes: Vec<(QuorumWait, Promise<ConnectResult>)>,
}

/// The results of the extensions that write minimum holds, oldest first.
#[derive(Clone, Default)]
struct MinHolds(VecDeque<MinHoldResult>);

impl MinHolds {
    /// Forgets the oldest results that have arrived, and returns `true` if no other is left.
    fn settle(&mut self) -> bool {
        while self.0.pop_front_if(|result| result.is_done()).is_some() {}
        self.0.is_empty()
    }
}

/// A caller that waits for a flush.
pub(super) struct ActiveFlush {
    flush: Flush,
    wait: ReleaseWait,
    /// When to check the wait again if no input arrives, or `None` if it is over.
    due: Option<Time>,
    /// The number of guards that still existed when the wait for the releases began.
    guards: usize,
}

impl Flushes {
    /// Makes later flushes wait for the `result` of a minimum hold.
    pub(super) fn add_min_hold(&mut self, result: MinHoldResult) {
        self.min_holds.settle();
        self.min_holds.0.push_back(result);
    }

    /// Starts a flush. One that closes the locker first waits for the guards.
    pub(super) fn begin(&mut self, now: Time, flush: Flush, driver: &mut Driver) {
        if flush.close {
            // The locker is closing, so fail the waits for a quorum.
            self.nodes.clear();
        }
        if flush.close || !self.min_holds.settle() {
            self.starting.push((flush, self.min_holds.clone()));
        } else {
            self.await_releases(now, flush, driver);
        }
    }

    /// Starts to wait for the nodes to acknowledge the lock releases that are pending now.
    fn await_releases(&mut self, now: Time, flush: Flush, driver: &mut Driver) {
        driver.expedite_releases(now, flush.deadline);
        let engine = driver.engine();
        let wait = match flush.wait_for {
            WaitFor::Quorum => ReleaseWait::new(now, flush.deadline, engine),
            WaitFor::Connected => ReleaseWait::lingering(flush.deadline, engine),
        };
        self.releases.push(ActiveFlush { flush, wait, due: Some(now), guards: self.guards.len() });
    }

    pub(super) fn await_nodes(&mut self, quorum: QuorumWait, answer: Promise<ConnectResult>) {
        self.nodes.push((quorum, answer));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.starting.is_empty() && self.releases.is_empty() && self.nodes.is_empty()
    }

    /// Returns `true` if a guard of the closing locker still keeps others out.
    pub(super) fn has_guards(&self, driver: &mut Driver) -> bool {
        !self.guards.is_empty() && driver.engine().leases().has_locks()
    }

    /// Returns the earliest time at which a wait can end without any input.
    pub(super) fn deadline(&self) -> Option<Time> {
        let nodes = self.nodes.iter().map(|(quorum, _)| quorum.due());
        let starting = self.starting.iter().map(|(flush, _)| flush.deadline);
        self.releases.iter().filter_map(|active| active.due).chain(nodes).chain(starting).min()
    }

    /// Removes every wait whose condition holds or whose deadline has passed. A wait for a
    /// connected quorum gets its result here. Flushes are returned instead, and the caller must
    /// complete them.
    pub(super) fn take_ended(&mut self, now: Time, driver: &mut Driver) -> Vec<ActiveFlush> {
        for (mut quorum, answer) in mem::take(&mut self.nodes) {
            match quorum.check(now, driver) {
                Some(connected) => answer.complete(connected),
                None => self.nodes.push((quorum, answer)),
            }
        }
        for (flush, mut min_holds) in mem::take(&mut self.starting) {
            let must_wait = flush.close && self.has_guards(driver) || !min_holds.settle();
            if now < flush.deadline && must_wait {
                self.starting.push((flush, min_holds));
            } else {
                self.await_releases(now, flush, driver);
            }
        }
        for active in &mut self.releases {
            active.due = active.wait.poll(now, driver.engine());
        }
        let is_done = |active: &ActiveFlush| active.due.is_none();
        let (ended, running) = mem::take(&mut self.releases).into_iter().partition(is_done);
        self.releases = running;
        ended
    }
}

impl ActiveFlush {
    /// Ends the wait, and sends the caller its result.
    pub(super) fn end(self, now: Time, driver: &mut Driver) {
        // The caller may exit as soon as it has the result, without dropping the driver.
        if self.flush.close || self.flush.wait_for == WaitFor::Connected {
            driver.prepare_exit();
        }
        let engine = driver.engine();
        let releases = match self.flush.close {
            true => self.wait.unconfirmed(now, engine),
            false => self.wait.pending(now, engine),
        };
        self.flush.answer.complete(Flushed { releases, guards: self.guards });
    }
}
