//! What becomes of a lease's commands, node by node: who holds the lock, and counts for what comes next.

use super::{Lease, Phase};
use crate::{
    error::{NodeError, Vote},
    redlock::{
        connection::session::Command,
        rules::{fence::Block, quorum::Quorum},
        util::nodes::{NodeId, NodeSet},
        wire::{command::Verb, kind::Kind},
    },
    types::ttl::Ttl,
};

impl Lease {
    /// Takes what became of one command on one node, in time or late.
    pub fn credit(&mut self, node: NodeId, command: Command, vote: Vote) {
        self.mark_settled(node, command);
        if matches!(vote, Vote::Unknown(_)) && resets_expiry(command) {
            self.strays.insert(node, command.round);
        }
        match command.verb {
            Verb::Acquire | Verb::AcquireFenced | Verb::Adopt => self.credit_claim(node, vote),
            Verb::Confirm => self.credit_confirmation(node, command.round, vote),
            Verb::Extend => self.credit_extension(node, command.round, vote),
            Verb::Release => {
                self.owed.remove(node);
                self.change.cast(node, vote);
            }
            Verb::Repair => self.credit_repair(node, &vote),
        }
    }

    /// A grant that comes after a quorum belongs to the lock. One that comes after a loss belongs to nobody:
    /// the release is right behind it.
    fn credit_claim(&mut self, node: NodeId, vote: Vote) {
        match vote {
            // An extension overtook it while its script was sent: what was denied before is left to a repair.
            Vote::Granted if self.denied.contains(node) => {}
            Vote::Granted => {
                self.mine.insert(node);
                if self.fencing_token.is_some() {
                    self.joining.insert(node);
                }
            }
            Vote::Refused => self.denied.insert(node),
            Vote::NotSent(_) if !self.adopted => self.sent.remove(node),
            Vote::Failed(_) | Vote::NotSent(_) | Vote::Pending | Vote::Unknown(_) => {}
        }
        self.claim.cast(node, vote);
    }

    /// A node that does not confirm has not granted it, as far as the attempt is concerned.
    fn credit_confirmation(&mut self, node: NodeId, round: u32, vote: Vote) {
        let vote = match vote {
            // The `SET` was granted, and who knows what became of it.
            Vote::NotSent(error) => Vote::Unknown(error),
            // It had denied it before, in answer to an earlier round.
            Vote::Granted if !self.mine.contains(node) => Vote::Refused,
            vote => vote,
        };
        if matches!(vote, Vote::Refused) {
            self.deny(node);
        }
        if self.is_confirming(round) {
            if !matches!(vote, Vote::Granted) {
                self.claim.revoke(node, vote.clone());
            }
            self.change.cast(node, vote);
        }
    }

    fn credit_extension(&mut self, node: NodeId, round: u32, vote: Vote) {
        let is_shorter = self.strays.assured_ttl(node, round) < self.ttl;
        let vote = match vote {
            // The extension overtook the adoption on this node, or the adoption failed there.
            Vote::Granted if self.adopted && !self.mine.contains(node) => {
                Vote::Failed(NodeError::LeftOut)
            }
            // It had denied it before, in answer to an earlier extension that came late.
            Vote::Granted if !self.mine.contains(node) => Vote::Refused,
            Vote::Granted if self.joining.contains(node) => Vote::Failed(NodeError::Joining),
            Vote::Granted if is_shorter && !self.accepts_shorter => {
                Vote::Failed(NodeError::LeftOut)
            }
            vote => vote,
        };
        match vote {
            Vote::Refused => self.deny(node),
            Vote::Unknown(_) => self.asked.remove(node),
            Vote::Granted if round == self.round && !is_shorter => self.fully_extended.insert(node),
            _ => {}
        }
        if self.is_extending(round) {
            self.change.cast(node, vote);
        }
    }

    /// The lock was put back, or is to be put back no more.
    fn credit_repair(&mut self, node: NodeId, vote: &Vote) {
        if matches!(vote, Vote::Granted) && !self.mine.contains(node) {
            self.mine.insert(node);
            self.joining.insert(node);
            self.denied.remove(node);
        }
    }

    /// The node does not hold it. If it ever does again, that was too late to count at first.
    fn deny(&mut self, node: NodeId) {
        self.mine.remove(node);
        self.joining.remove(node);
        self.joined_before.remove(node);
        self.permits.forget(node);
        self.denied.insert(node);
    }

    /// The deadline of whatever is being voted on has come.
    pub fn expire(&mut self, nodes: impl Iterator<Item = NodeId>) {
        match self.phase {
            Phase::Claiming { .. } => self.claim.expire(nodes, self.sent),
            Phase::Left => {
                self.claim.expire(nodes, self.sent);
                (self.asked, self.setting) = Default::default();
            }
            Phase::Confirming { .. } => {
                let nodes: NodeSet = nodes.collect();
                for node in nodes.filter(|node| self.change.is_pending(*node)).collect::<NodeSet>()
                {
                    let silent = Vote::Unknown(NodeError::Timeout);
                    self.credit_confirmation(node, self.round, silent);
                }
                self.claim.expire(nodes, self.sent);
            }
            Phase::Extending { .. } | Phase::Releasing { .. } => {
                self.change.expire(nodes, self.asked);
            }
            Phase::Held | Phase::Lost => {}
        }
    }

    /// Whether an answer still matters to anybody.
    pub fn awaits(&self, command: Command) -> bool {
        match command.verb {
            Verb::Acquire | Verb::AcquireFenced | Verb::Adopt | Verb::Repair => {
                !matches!(self.phase, Phase::Releasing { .. })
            }
            Verb::Confirm => self.is_confirming(command.round),
            Verb::Extend => self.is_extending(command.round),
            Verb::Release => true,
        }
    }

    /// The command has been answered, or was not sent.
    pub fn mark_settled(&mut self, node: NodeId, command: Command) {
        if command.verb.is_claim() || command.verb == Verb::Repair {
            self.setting.remove(node);
        } else if command.round == self.round {
            self.asked.remove(node);
        }
    }

    /// Another process answers at the node: what its connections took with them does not run any more.
    pub fn restarted(&mut self, node: NodeId) {
        self.strays.remove(node);
    }

    /// A quorum has granted it. Says whether nothing is missing now.
    pub fn is_complete(&mut self, quorum: Quorum) -> bool {
        match self.kind {
            Kind::Permit => quorum.is_met_by(self.admitted(self.claim.granted())),
            _ => self.take_fencing_token(quorum),
        }
    }

    /// Takes its fencing token if it has one, and can. Says whether nothing is missing now.
    fn take_fencing_token(&mut self, quorum: Quorum) -> bool {
        if !self.fence.is_on() {
            return true;
        }
        let taken = match self.phase {
            Phase::Confirming { .. } => {
                let by = self.change.granted();
                self.fence.confirmed(by, quorum).map(|token| (token, by))
            }
            _ => self.fence.at_once(self.claim.granted(), quorum),
        };
        if let Some((token, by)) = taken {
            self.block = Block::up_to(token, self.holders);
            self.fencing_token = self.block.take();
            self.joining = self.mine.without(by);
        }
        taken.is_some()
    }

    /// Returns the TTL that the grants of the latest extension assure, if it is less than was sent.
    pub fn shorter_ttl(&self) -> Option<Ttl> {
        let assured = self.change.granted().map(|node| self.strays.assured_ttl(node, self.round));
        assured.min().filter(|ttl| *ttl < self.ttl)
    }

    /// Returns `true` if a node got the lock after the latest round began, and does not count yet.
    pub fn has_node_to_join(&self) -> bool {
        !self.joining.without(self.joined_before).is_empty()
    }

    /// Returns `true` if the lock is kept alive and needs an early extension, either now or after a
    /// reply that is in flight.
    pub fn is_spreading(&self) -> bool {
        let is_held = matches!(self.phase, Phase::Held | Phase::Extending { .. });
        let Some(schedule) = self.schedule.as_ref().filter(|it| is_held && it.next().is_some())
        else {
            return false;
        };
        // A late grant counts at once for an unfenced lock, and for a permit without other holders.
        let joins_late = self.fence.is_on() || self.kind == Kind::Permit && self.round > 0;
        let in_flight = if joins_late { self.setting } else { self.setting.within(self.repaired) };
        schedule.is_early() || self.has_node_to_join() || !in_flight.is_empty()
    }

    /// The latest extension was granted: what was there before it began counts from now on.
    pub fn let_join(&mut self) {
        self.joining = self.joining.without(self.joined_before);
    }
}

/// Returns `true` if the command sets the expiry of a lock that the node already has.
fn resets_expiry(command: Command) -> bool {
    match command.verb {
        Verb::Adopt | Verb::Extend => true,
        Verb::Confirm => command.kind == Kind::Permit,
        Verb::Acquire | Verb::AcquireFenced | Verb::Release | Verb::Repair => false,
    }
}
