//! Who waits for what no event tells of: until releases are answered, and which ones those still are, or until nodes are
//! connected.

use std::mem;

use super::{
    completion::Promise,
    message::{Flush, WaitFor},
};
use crate::{
    driver::connect::{Connected, Quorum},
    redlock::{
        engine::Engine,
        util::{ids::LeaseId, nodes::NodeSet},
    },
    types::time::Time,
};

#[derive(Default)]
pub(super) struct Flushes {
    releases: Vec<Waiting>,
    nodes: Vec<(Quorum, Promise<Connected>)>,
}

pub(super) struct Waiting {
    flush: Flush,
    /// Those that may not be answered yet. Only the last is looked at before it is over.
    releases: Vec<LeaseId>,
}

impl Flushes {
    /// Has it wait for the releases that are under way.
    pub(super) fn begin(&mut self, flush: Flush, engine: &Engine) {
        if flush.close {
            // Nobody is to wait for a locker that is closed.
            self.nodes.clear();
        }
        self.releases.push(Waiting { flush, releases: engine.releases().collect() });
    }

    pub(super) fn await_nodes(&mut self, quorum: Quorum, answer: Promise<Connected>) {
        self.nodes.push((quorum, answer));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.releases.is_empty() && self.nodes.is_empty()
    }

    /// When the first of them stops waiting.
    pub(super) fn deadline(&self) -> Option<Time> {
        let nodes = self.nodes.iter().map(|(quorum, _)| quorum.deadline);
        self.releases.iter().map(|waiting| waiting.flush.deadline).chain(nodes).min()
    }

    /// Answers those whose nodes are connected, and takes out those whose releases are answered; and in both cases those
    /// that have waited for too long.
    pub(super) fn take_ended(&mut self, now: Time, engine: &Engine) -> Vec<Waiting> {
        for (mut quorum, answer) in mem::take(&mut self.nodes) {
            match quorum.look(now, engine) {
                Some(connected) => answer.complete(connected),
                None => self.nodes.push((quorum, answer)),
            }
        }
        self.releases.iter_mut().for_each(|waiting| waiting.look_at(engine));
        let is_over =
            |waiting: &Waiting| waiting.releases.is_empty() || waiting.flush.deadline <= now;
        let (over, under_way) = mem::take(&mut self.releases).into_iter().partition(is_over);
        self.releases = under_way;
        over
    }
}

impl Waiting {
    /// Tells how many releases are not answered by all nodes.
    pub(super) fn end(self, engine: &Engine) {
        let unconfirmed = self.releases.iter().filter(|id| !engine.owed_by(**id).is_empty());
        self.flush.answer.complete(unconfirmed.count());
    }

    /// Takes off what has been answered. In all it looks at each release once or twice, however often it is called.
    fn look_at(&mut self, engine: &Engine) {
        let away = match self.flush.wait_for {
            WaitFor::All => NodeSet::default(),
            WaitFor::Connected => engine.away(),
        };
        let is_over = |id: &LeaseId| engine.owed_by(*id).without(away).is_empty();
        while self.releases.last().is_some_and(is_over) {
            self.releases.pop();
        }
    }
}
