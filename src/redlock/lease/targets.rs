//! Which nodes a command of a lease goes to, and whether it is still worth sending.

use super::{Lease, Phase};
use crate::{
    error::{NodeError, Vote},
    redlock::{
        connection::session::Command,
        rules::quorum::{Quorum, Verdict},
        util::nodes::{NodeId, NodeSet},
        wire::{command::Verb, kind::Kind},
    },
    types::time::Time,
};

impl Lease {
    /// Starts a change, and gives the nodes to ask: for an extension those that hold the lock or have not
    /// said yet, for a release all that the `SET` may have reached. The others' votes are cast here.
    pub fn begin_change(
        &mut self,
        nodes: impl ExactSizeIterator<Item = NodeId>,
        verb: Verb,
        now: Time,
        deadline: Time,
    ) -> NodeSet {
        self.round += 1;
        self.asked = NodeSet::default();
        self.joined_before = self.joining;
        self.strays.begin_round(self.round, self.ttl);
        self.change.begin(nodes.len(), now, deadline);
        let mut to = NodeSet::default();
        for node in nodes {
            let claim = self.claim.vote(node);
            let ask = match verb {
                Verb::Extend => {
                    let is_pending = matches!(claim, Vote::Pending) && !self.denied.contains(node);
                    self.mine.contains(node) || is_pending
                }
                Verb::Confirm => self.fence.members().contains(node),
                Verb::Acquire
                | Verb::AcquireFenced
                | Verb::Adopt
                | Verb::Release
                | Verb::Repair => true,
            };
            if ask && self.sent.contains(node) {
                to.insert(node);
            } else if self.denied.contains(node) {
                self.change.cast(node, Vote::Refused);
            } else {
                self.change.cast(node, not_asked(claim));
            }
        }
        to
    }

    /// Returns those of `nodes` that lack the lock and have no acquire or repair in flight.
    pub fn missing(&self, nodes: impl Iterator<Item = NodeId>) -> NodeSet {
        let is_missing = |node: &NodeId| {
            let may_come = self.setting.contains(*node) || self.claim.is_pending(*node);
            !self.mine.contains(*node) && !may_come
        };
        nodes.filter(is_missing).collect()
    }

    /// Whether a command that was put off is still to be sent.
    pub fn wants(&self, node: NodeId, command: Command) -> bool {
        match command.verb {
            // Also for a lock that was won without this node: it had better not stand on a bare quorum.
            Verb::Acquire | Verb::AcquireFenced | Verb::Adopt => {
                !matches!(self.phase, Phase::Releasing { .. }) && self.claim.is_pending(node)
            }
            Verb::Confirm => self.is_confirming(command.round) && self.change.is_pending(node),
            Verb::Repair => {
                matches!(self.phase, Phase::Held | Phase::Extending { .. })
                    && !self.mine.contains(node)
                    && !self.setting.contains(node)
            }
            // Also after the others have settled it, or the key would expire on the slowest node.
            Verb::Extend => {
                matches!(self.phase, Phase::Held | Phase::Extending { .. })
                    && command.round == self.round
                    && self.change.is_pending(node)
            }
            Verb::Release => self.owed.contains(node),
        }
    }

    /// Whether a command comes before the end of what it is for.
    pub fn is_worth(&self, command: Command, now: Time) -> bool {
        command.verb == Verb::Release || now < self.valid_until
    }

    /// The command is on its way to the node.
    pub fn mark_sent(&mut self, node: NodeId, verb: Verb) {
        match verb {
            Verb::Acquire | Verb::AcquireFenced | Verb::Repair => {
                if verb == Verb::Repair {
                    self.repaired.insert(node);
                }
                self.sent.insert(node);
                self.setting.insert(node);
            }
            Verb::Adopt => self.sent.insert(node),
            Verb::Confirm | Verb::Extend | Verb::Release => self.asked.insert(node),
        }
    }

    /// Whether the node may have the lock's key: not if it answered the `SET` with an error, and nothing put it there
    /// since.
    pub fn may_be_on(&self, node: NodeId) -> bool {
        let set_since = self.mine.contains(node) || self.setting.contains(node);
        set_since
            || self.adopted
            || self.repaired.contains(node)
            // A failed confirmation may have replaced its grant, and it may have denied only one key.
            || self.denied.contains(node)
            || match self.claim.vote(node) {
                // A cluster router reports these for a grant that it has rejected.
                Vote::Failed(error) => {
                    matches!(error, NodeError::Io(_) | NodeError::Restarted { .. })
                }
                _ => true,
            }
    }

    /// Where the `SET` was sent to and not granted, as far as is known: somebody else's key may be there. And is, for a permit,
    /// wherever others were named.
    pub fn not_granted(&self, nodes: impl Iterator<Item = NodeId>) -> NodeSet {
        let not_granted = |node: &NodeId| {
            let vote = self.claim.vote(*node);
            matches!(vote, Vote::Refused | Vote::Pending | Vote::Unknown(_))
                || self.kind == Kind::Permit && matches!(vote, Vote::Granted)
        };
        nodes.filter(|node| self.sent.contains(*node)).filter(not_granted).collect()
    }

    /// When a second round gives up waiting for those it went to, if others have granted the lock meanwhile: after
    /// twice what the first round took. One that is lost waits for nobody: the next begins once a quorum has granted
    /// the lock.
    pub fn proposes_again_at(&self, quorum: Quorum) -> Option<Time> {
        let waits = self.change.verdict(quorum) == Verdict::Open;
        (waits && self.has_late_grants()).then(|| self.change.started().after(self.round_timeout))
    }

    /// Returns `true` if a node has granted the lock since the current confirmation round began.
    pub fn has_late_grants(&self) -> bool {
        !self.claim.granted().without(self.fence.members()).is_empty()
    }
}

/// The vote of a node that is not asked: why it never got the lock, if that is known.
fn not_asked(claim: &Vote) -> Vote {
    Vote::NotSent(match claim.error() {
        None | Some(NodeError::Timeout | NodeError::Connecting) => NodeError::LeftOut,
        Some(error) => error.clone(),
    })
}
