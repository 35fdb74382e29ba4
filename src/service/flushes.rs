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

/// The flushes and quorum waits that are in progress.
#[derive(Default)]
pub(super) struct Flushes {
    releases: Vec<ActiveFlush>,
    nodes: Vec<(QuorumWait, Promise<ConnectResult>)>,
}

/// A flush in progress, with the releases that it waits for.
pub(super) struct ActiveFlush {
    flush: Flush,
    /// Releases that may still be unconfirmed. Until the flush ends, only the last entry is
    /// checked.
    releases: Vec<LeaseId>,
}

impl Flushes {
    /// Starts a flush that waits for the releases that are pending now.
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

    /// Returns the earliest deadline of any wait.
    pub(super) fn deadline(&self) -> Option<Time> {
        let nodes = self.nodes.iter().map(|(quorum, _)| quorum.deadline);
        self.releases.iter().map(|active| active.flush.deadline).chain(nodes).min()
    }

    /// Completes the quorum waits that have ended, and removes and returns the flushes that have
    /// ended. A wait ends when its condition holds or its deadline passes.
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
    /// Completes the flush with the number of releases that some node has not confirmed.
    pub(super) fn end(self, engine: &Engine) {
        let unconfirmed = self.releases.iter().filter(|id| !engine.pending_nodes(**id).is_empty());
        self.flush.answer.complete(unconfirmed.count());
    }

    /// Removes confirmed releases from the end of the list. It stops at the first unconfirmed one,
    /// so repeated calls do not rescan the list.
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
