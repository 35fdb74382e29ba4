//! What a lease knows about each node, and the transitions that change it.
//!
//! | Transition | From | To |
//! | --- | --- | --- |
//! | acquire granted | `Absent` | `Voting`, or `Late` if the fencing token is already chosen |
//! | fencing token chosen without this node | `Voting` | `Late` |
//! | repair granted | `Absent`, `Denied` | `Late` |
//! | next round begins | `Late` | `Joining` |
//! | that extension succeeds | `Joining` | `Voting` |
//! | refusal | any | `Denied` |
//!
//! A node that gets the lock late cannot vote at once, because another client may have held it
//! there in the meantime. It votes after an extension by the other nodes, started after its grant,
//! has shown that the lock was held throughout. `tests/fencing_model` checks that this is needed.

use std::ops::{Index, IndexMut};

use smallvec::SmallVec;

use crate::{
    error::{NodeError, Vote},
    redlock::{
        kind::Verb,
        quorum::Quorum,
        util::{NodeId, NodeSet},
    },
};

/// A node's standing in one lease: whether it has the lock, and whether it may vote on extensions.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Membership {
    /// The node has neither granted nor refused the lock.
    #[default]
    Absent,
    /// The node replied that it lacks this token. Only a repair can bring it back.
    Denied,
    /// The node got the lock by a repair, or after the fencing token was chosen. It does not vote.
    Late,
    /// The node was `Late` when the current round began. It votes once that extension succeeds.
    Joining,
    /// The node has held the lock without a gap, so its replies count towards a quorum.
    Voting,
}

/// The repair history of a node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Repair {
    #[default]
    Never,
    Sent,
    /// Granted during the node's restart quarantine. The repair may have replaced a forgotten grant
    /// that another client still counts, so the node cannot vote until the quarantine ends.
    InQuarantine,
}

/// The progress of the release on a node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Release {
    /// No release has started, or the node has answered it or needs none.
    #[default]
    NotPending,
    Pending,
    /// The node's ACL rejected the release. It is still pending, and is retried after a delay.
    Forbidden,
}

/// The state of one lease on one node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeState {
    membership: Membership,
    /// `true` if a command that creates the key has run or may still run, so a release is needed.
    is_reached: bool,
    /// `true` while an acquire or repair is unanswered on the current connection.
    is_setting: bool,
    /// `true` while the current round's confirmation, extension or release is unanswered.
    is_changing: bool,
    /// `true` if the node voted for the latest extension with its whole TTL, in time or late.
    is_fully_extended: bool,
    repair: Repair,
    release: Release,
}

impl NodeState {
    /// Creates a state that the model checker has reached.
    #[cfg(feature = "internals")]
    pub(super) fn new(membership: Membership, is_setting: bool) -> Self {
        Self { membership, is_setting, ..Self::default() }
    }

    pub(super) fn membership(self) -> Membership {
        self.membership
    }

    /// Returns `true` if the node has the lock, whether or not it may vote.
    pub(super) fn holds(self) -> bool {
        !matches!(self.membership, Membership::Absent | Membership::Denied)
    }

    pub(super) fn is_reached(self) -> bool {
        self.is_reached
    }

    pub(super) fn is_setting(self) -> bool {
        self.is_setting
    }

    pub(super) fn is_repairing(self) -> bool {
        self.is_setting && self.repair != Repair::Never
    }

    pub(super) fn is_changing(self) -> bool {
        self.is_changing
    }

    pub(super) fn is_release_pending(self) -> bool {
        self.release != Release::NotPending
    }

    /// Returns `true` if the node may have the key even if its acquire failed with an error.
    ///
    /// That includes a denial: it may have concerned only one of several keys.
    pub(super) fn may_have_key(self) -> bool {
        self.membership != Membership::Absent || self.is_setting || self.repair != Repair::Never
    }

    /// Records that a command was queued on the node's connection.
    pub(super) fn command_sent(&mut self, verb: Verb) {
        match verb {
            Verb::Acquire | Verb::AcquireFenced | Verb::Repair => {
                (self.is_reached, self.is_setting) = (true, true);
            }
            Verb::Adopt => self.is_reached = true,
            Verb::Confirm | Verb::Extend | Verb::Release => self.is_changing = true,
        }
        if verb == Verb::Repair && self.repair == Repair::Never {
            self.repair = Repair::Sent;
        }
    }

    /// Records that no reply to a command is expected any longer.
    pub(super) fn command_settled(&mut self, verb: Verb, is_current_round: bool) {
        if verb.is_claim() || verb == Verb::Repair {
            self.is_setting = false;
        } else if is_current_round {
            self.is_changing = false;
        }
    }

    /// Records whether the key may exist on the node, when that is known by other means.
    pub(super) fn set_reached(&mut self, is_reached: bool) {
        self.is_reached = is_reached;
    }

    /// Applies a granted acquire or adoption. It `is_late` if the fencing token is already chosen.
    pub(super) fn claim_granted(&mut self, is_late: bool) {
        // A denied node stays denied: an extension overtook a claim that had to be sent again.
        if matches!(self.membership, Membership::Absent | Membership::Voting) {
            self.membership = if is_late { Membership::Late } else { Membership::Voting };
        }
    }

    /// Withdraws the vote of a node that has the lock but did not vouch for its fencing token.
    pub(super) fn demote(&mut self) {
        if self.holds() {
            self.membership = Membership::Late;
        }
    }

    /// Records that the node does not have this token.
    pub(super) fn deny(&mut self) {
        self.membership = Membership::Denied;
    }

    /// Applies a granted repair.
    pub(super) fn repair_granted(&mut self, is_quarantined: bool) {
        self.repair = if is_quarantined { Repair::InQuarantine } else { Repair::Sent };
        if !self.holds() {
            self.membership = Membership::Late;
        }
    }

    /// Starts a confirmation, extension or release.
    pub(super) fn begin_round(&mut self) {
        self.is_changing = false;
        if self.membership == Membership::Late {
            self.membership = Membership::Joining;
        }
    }

    /// Decides if the node's grant of an extension counts, and returns the resulting vote.
    ///
    /// `quarantine` is set while the node is quarantined after a restart. `is_adopted` is `true` if
    /// another process acquired the lock.
    pub(super) fn count_grant(&mut self, quarantine: Option<NodeError>, is_adopted: bool) -> Vote {
        if self.repair == Repair::InQuarantine {
            match quarantine {
                Some(error) => return Vote::Failed(error),
                None => self.repair = Repair::Sent,
            }
        }
        match self.membership {
            Membership::Voting => Vote::Granted,
            Membership::Late | Membership::Joining => Vote::Failed(NodeError::Joining),
            // The extension overtook the adoption on this node, or the adoption failed there.
            Membership::Absent | Membership::Denied if is_adopted => {
                Vote::Failed(NodeError::LeftOut)
            }
            // The node has denied an earlier extension whose reply came late.
            Membership::Absent | Membership::Denied => Vote::Refused,
        }
    }

    /// Records whether the node has voted for the whole TTL of the latest extension, and returns
    /// the previous value.
    pub(super) fn set_fully_extended(&mut self, is_fully_extended: bool) -> bool {
        std::mem::replace(&mut self.is_fully_extended, is_fully_extended)
    }

    /// Lets a joining node vote, because the current extension has succeeded.
    pub(super) fn join(&mut self) {
        if self.membership == Membership::Joining {
            self.membership = Membership::Voting;
        }
    }

    /// Marks the release as pending if the key may exist on the node. Returns `true` if it is.
    pub(super) fn begin_release(&mut self) -> bool {
        self.release = if self.is_reached { Release::Pending } else { Release::NotPending };
        self.is_reached
    }

    pub(super) fn release_forbidden(&mut self) {
        self.release = Release::Forbidden;
    }

    /// Returns `true`, once, if a release that the ACL rejected has to be sent again.
    pub(super) fn retry_release(&mut self) -> bool {
        let is_forbidden = self.release == Release::Forbidden;
        if is_forbidden {
            self.release = Release::Pending;
        }
        is_forbidden
    }

    pub(super) fn release_settled(&mut self) {
        self.release = Release::NotPending;
    }
}

/// The state of one lease on every node.
#[derive(Debug, Default)]
pub(super) struct NodeStates(SmallVec<[NodeState; 15]>);

impl NodeStates {
    /// Resets the state of `count` nodes.
    pub(super) fn begin(&mut self, count: usize) {
        self.0.resize(count, NodeState::default());
        self.0.fill(NodeState::default());
    }

    pub(super) fn ids(&self) -> impl ExactSizeIterator<Item = NodeId> + use<> {
        NodeId::all(u8::try_from(self.0.len()).unwrap_or(u8::MAX))
    }

    /// Returns the nodes whose state satisfies `is_wanted`.
    pub(super) fn select(&self, is_wanted: impl Fn(NodeState) -> bool) -> NodeSet {
        self.ids().zip(&self.0).filter(|(_, state)| is_wanted(**state)).map(|(id, _)| id).collect()
    }

    pub(super) fn any(&self, is_wanted: impl Fn(NodeState) -> bool) -> bool {
        self.0.iter().copied().any(is_wanted)
    }

    /// Returns `true` if a quorum of nodes has the given membership.
    pub(super) fn has_quorum(&self, membership: Membership, quorum: Quorum) -> bool {
        self.0.iter().filter(|state| state.membership == membership).count()
            >= quorum.needed().into()
    }

    /// Applies a transition to every node, and returns the nodes for which it returned `true`.
    pub(super) fn update(&mut self, apply: impl Fn(&mut NodeState) -> bool) -> NodeSet {
        self.ids().zip(&mut self.0).filter_map(|(id, state)| apply(state).then_some(id)).collect()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut NodeState> {
        self.0.iter_mut()
    }
}

impl Index<NodeId> for NodeStates {
    type Output = NodeState;

    fn index(&self, node: NodeId) -> &NodeState {
        &self.0[node.index()]
    }
}

impl IndexMut<NodeId> for NodeStates {
    fn index_mut(&mut self, node: NodeId) -> &mut NodeState {
        &mut self.0[node.index()]
    }
}
