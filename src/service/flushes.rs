//! Waits for conditions that the engine reports no event for: all pending releases being confirmed,
//! or a quorum of nodes being connected. The core checks them on each iteration.

use std::mem;

use super::{
    completion::Promise,
    message::{Flush, WaitFor},
};
use crate::{
    driver::connect::{ConnectResult, QuorumWait},
    redlock::{
        engine::Engine,
        util::{LeaseId, NodeSet},
    },
    types::Time,
};

/// The callers that are waiting for a flush or for a quorum of nodes to be connected. A flush waits
/// for the nodes to acknowledge the pending lock releases.
#[derive(Default)]
pub(super) struct Flushes {
    releases: Vec<ActiveFlush>,
    nodes: Vec<(QuorumWait, Promise<ConnectResult>)>,
}

/// A wait in progress for the nodes to acknowledge lock releases, with the list of those releases.
pub(super) struct ActiveFlush {
    flush: Flush,
    /// The locks whose release some node may not have acknowledged yet. While the flush is in
    /// progress, entries are checked and removed only from the back of this list.
    releases: Vec<LeaseId>,
}

impl Flushes {
    /// Starts to wait for the nodes to acknowledge the lock releases that are pending now.
    pub(super) fn begin(&mut self, flush: Flush, engine: &Engine) {
        if flush.close {
            // The locker is closing, so fail the waits for a quorum.
            self.nodes.clear();
        }
        self.releases.push(ActiveFlush { flush, releases: engine.releases().collect() });
    }

    pub(super) fn await_nodes(&mut self, quorum: QuorumWait, answer: Promise<ConnectResult>) {
        self.nodes.push((quorum, answer));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.releases.is_empty() && self.nodes.is_empty()
    }

    /// Returns the earliest deadline of any wait for releases or for a connected quorum.
    pub(super) fn deadline(&self) -> Option<Time> {
        let nodes = self.nodes.iter().map(|(quorum, _)| quorum.deadline);
        self.releases.iter().map(|active| active.flush.deadline).chain(nodes).min()
    }

    /// Removes every wait whose condition holds or whose deadline has passed. A wait for a
    /// connected quorum gets its result here. Waits for lock releases are returned instead, and the
    /// caller must complete them.
    pub(super) fn take_ended(&mut self, now: Time, engine: &Engine) -> Vec<ActiveFlush> {
        for (mut quorum, answer) in mem::take(&mut self.nodes) {
            match quorum.check(now, engine) {
                Some(connected) => answer.complete(connected),
                None => self.nodes.push((quorum, answer)),
            }
        }
        self.releases.iter_mut().for_each(|active| active.remove_confirmed(engine));
        let is_done =
            |active: &ActiveFlush| active.releases.is_empty() || active.flush.deadline <= now;
        let (ended, running) = mem::take(&mut self.releases).into_iter().partition(is_done);
        self.releases = running;
        ended
    }
}

impl ActiveFlush {
    /// Ends the wait, and sends the waiting caller the number of lock releases that some node has
    /// not acknowledged.
    pub(super) fn end(self, engine: &Engine) {
        let unconfirmed = self.releases.iter().filter(|id| !engine.pending_nodes(**id).is_empty());
        self.flush.answer.complete(unconfirmed.count());
    }

    /// Pops entries off the back of `self.releases` as long as all awaited nodes have acknowledged
    /// them. Stops at the first unacknowledged release, so that repeated calls do not rescan the
    /// list.
    fn remove_confirmed(&mut self, engine: &Engine) {
        let disconnected = match self.flush.wait_for {
            WaitFor::All => NodeSet::default(),
            WaitFor::Connected => engine.disconnected_nodes(),
        };
        let is_done = |id: &LeaseId| engine.pending_nodes(*id).without(disconnected).is_empty();
        while self.releases.last().is_some_and(is_done) {
            self.releases.pop();
        }
    }
}
