//! One parallel command to all nodes, and what they vote.
//!
//! Knows no bytes and no connections: it is told of votes, and counts each node's first one.

use std::{sync::Arc, time::Duration};

use smallvec::SmallVec;

use crate::{
    error::{self, NodeError, Vote},
    redlock::{
        rules::quorum::{Quorum, Tally, Verdict},
        util::nodes::{NodeId, NodeSet},
    },
    types::time::Time,
};

#[derive(Debug)]
pub struct Round {
    started: Time,
    deadline: Time,
    /// Whether the deadline was moved, as nobody looked when it came.
    excused: bool,
    votes: SmallVec<[Vote; 7]>,
    /// Invariant: what `votes` adds up to, counting neither what came after the deadline nor `Pending`.
    tally: Tally,
}

impl Round {
    /// `started` is a time before the first byte is written.
    pub fn begin(&mut self, nodes: usize, started: Time, deadline: Time) {
        self.started = started;
        self.deadline = deadline;
        self.excused = false;
        self.votes.resize_with(nodes, || Vote::Pending);
        self.votes.iter_mut().for_each(|vote| *vote = Vote::Pending);
        self.tally = Tally::default();
    }

    pub fn started(&self) -> Time {
        self.started
    }

    pub fn deadline(&self) -> Time {
        self.deadline
    }

    /// Moves a deadline that nobody looked at in time, once and to `last` at most. Says whether it did.
    pub fn excuse(&mut self, now: Time, longest: Duration, last: Option<Time>) -> bool {
        let until =
            self.deadline.excused(now, longest).map(|until| last.unwrap_or(until).min(until));
        let Some(until) = until.filter(|until| *until > now && !self.excused) else {
            return false;
        };
        self.deadline = until;
        self.excused = true;
        true
    }

    /// Counts a node's vote; only its first one.
    pub fn cast(&mut self, node: NodeId, vote: Vote) {
        let Some(slot @ Vote::Pending) = self.votes.get_mut(node.index()) else {
            return;
        };
        match vote {
            Vote::Granted => self.tally.granted += 1,
            Vote::Refused => self.tally.refused += 1,
            Vote::Failed(_) | Vote::NotSent(_) | Vote::Unknown(_) => self.tally.failed += 1,
            Vote::Pending => return,
        }
        *slot = vote;
    }

    /// A node that had granted it does not count any more, but votes as given.
    pub fn revoke(&mut self, node: NodeId, vote: Vote) {
        let slot = self.votes.get_mut(node.index());
        if let Some(slot) = slot.filter(|slot| matches!(slot, Vote::Granted)) {
            *slot = Vote::Pending;
            self.tally.granted -= 1;
            self.cast(node, vote);
        }
    }

    /// Who has granted it.
    pub fn granted(&self) -> NodeSet {
        NodeId::all(self.nodes()).filter(|node| matches!(self.vote(*node), Vote::Granted)).collect()
    }

    pub fn nodes(&self) -> u8 {
        u8::try_from(self.votes.len()).unwrap_or(u8::MAX)
    }

    /// Whether anybody is still to vote.
    pub fn is_open(&self) -> bool {
        self.votes.iter().any(|vote| matches!(vote, Vote::Pending))
    }

    pub fn is_pending(&self, node: NodeId) -> bool {
        matches!(self.votes.get(node.index()), Some(Vote::Pending))
    }

    pub fn vote(&self, node: NodeId) -> &Vote {
        &self.votes[node.index()]
    }

    /// The deadline has come: whoever has not voted has failed. `sent` tells of whom the command was sent
    /// to, and may yet run; for the others it is kept until they are connected.
    pub fn expire(&mut self, nodes: impl Iterator<Item = NodeId>, sent: NodeSet) {
        for node in nodes {
            if sent.contains(node) {
                self.cast(node, Vote::Unknown(NodeError::Timeout));
            } else {
                self.cast(node, Vote::NotSent(NodeError::Connecting));
            }
        }
    }

    pub fn verdict(&self, quorum: Quorum) -> Verdict {
        quorum.verdict(self.tally)
    }

    pub fn verdict_on_release(&self, quorum: Quorum) -> Verdict {
        quorum.verdict_on_release(self.tally)
    }

    /// The public record, as of `now`.
    pub fn record(&self, now: Time, number: u32, names: &Arc<[Box<str>]>) -> error::Attempt {
        error::Attempt {
            elapsed: now.since(self.started),
            names: names.clone(),
            number,
            taken: None,
            votes: self.votes.clone(),
        }
    }
}

impl Default for Round {
    fn default() -> Self {
        let epoch = Time::from_nanos(0);
        Self {
            started: epoch,
            deadline: epoch.after(Duration::ZERO),
            excused: false,
            votes: SmallVec::new(),
            tally: Tally::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(nodes: u8) -> (Round, Vec<NodeId>) {
        let mut round = Round::default();
        round.begin(usize::from(nodes), Time::from_nanos(0), Time::from_nanos(10));
        (round, NodeId::all(nodes).collect())
    }

    #[test]
    fn a_node_has_one_vote() {
        let (mut round, nodes) = round(3);
        round.cast(nodes[0], Vote::Granted);
        round.cast(nodes[0], Vote::Granted);
        round.cast(nodes[0], Vote::Refused);
        assert_eq!(round.verdict(Quorum::of(3)), Verdict::Open);
        round.cast(nodes[2], Vote::Granted);
        assert_eq!(round.verdict(Quorum::of(3)), Verdict::Won);
    }

    #[test]
    fn at_the_deadline_the_silent_have_failed() {
        let (mut round, nodes) = round(3);
        round.cast(nodes[0], Vote::Granted);
        let mut sent = NodeSet::default();
        sent.insert(nodes[0]);
        sent.insert(nodes[1]);
        round.expire(nodes.iter().copied(), sent);
        assert!(matches!(round.vote(nodes[0]), Vote::Granted));
        assert!(matches!(round.vote(nodes[1]), Vote::Unknown(NodeError::Timeout)));
        assert!(matches!(round.vote(nodes[2]), Vote::NotSent(NodeError::Connecting)));
        assert_eq!(round.verdict(Quorum::of(3)), Verdict::NoQuorum);
    }
}
