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

use crate::{
    error::{NodeError, Vote},
    redlock::{
        kind::Verb,
        quorum::Quorum,
        util::{NodeId, NodeSet},
    },
};

/// The status of one node for one lock: whether the node has the lock, and whether it may vote on
/// extensions.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Membership {
    /// The node has neither granted nor refused the lock.
    #[default]
    Absent,
    /// The node refused to grant, confirm or extend the lock. It counts as lacking the lock until a
    /// repair command writes the lock to it.
    Denied,
    /// The node has the lock, but cannot vote on extensions yet. Either a repair command wrote the
    /// lock to it afterwards, or the fencing token was chosen without this node. Another client may
    /// have held the lock on this node in the meantime.
    Late,
    /// The node was `Late`: it had the lock but could not vote. An extension has begun since then.
    /// If the other nodes' votes make that extension succeed, this node may vote on later ones.
    Joining,
    /// The node has the lock, and its votes on extensions can count towards a quorum. Either it
    /// granted the original acquire in time, or it got the lock later and an extension has
    /// succeeded since.
    Voting,
}

/// Whether a node was sent a repair, which is the command that writes a held lock to a node that
/// lacks it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Repair {
    #[default]
    Never,
    Sent,
    /// The held lock was written to the node during its quarantine after a restart. Before the
    /// restart, the node may have granted the lock to another client, which still relies on that
    /// grant. The node therefore cannot vote until the quarantine ends.
    InQuarantine,
}

/// The progress of the release on a node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Release {
    /// No release is outstanding on the node. The release has not started, was already answered, or
    /// is not needed there.
    #[default]
    NotPending,
    Pending,
    /// The node's ACL rejected the release. It is still pending, and is retried after a delay.
    Forbidden,
}

/// One node's part in one attempted or held lock: whether the node has the lock, whether it may
/// vote, and which commands it has not answered yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeState {
    membership: Membership,
    /// `true` if the node needs a release, because an acquire or repair may have reached it.
    ///
    /// It is also `true` if the lock was taken over from another process, or if this state was
    /// rebuilt from the lock's token. Any node may have the lock in those cases.
    is_reached: bool,
    /// `true` while a command that creates the key (an acquire or repair) is unanswered on the
    /// current connection.
    is_setting: bool,
    /// `true` while the node has not answered the latest command that acts on the existing key.
    /// Such a command confirms, extends or releases the lock.
    is_changing: bool,
    /// `true` if the node granted the latest extension and is sure to keep the key for that
    /// extension's whole TTL. A grant that arrived after the deadline counts too. `false` if a
    /// delayed command could still shorten the TTL on this node.
    is_fully_extended: bool,
    repair: Repair,
    release: Release,
}

impl NodeState {
    /// Creates a node state from the values that the model checker in `tests/fencing_model` stores.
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

    /// Returns `true` if there is a reason to think that the node may have the key. Used for a node
    /// whose acquire failed with an error.
    ///
    /// The result is also `true` if the node has replied that it lacks the lock. A lock can have
    /// several keys, and the node may lack only one of them.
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

    /// Sets whether the key may exist on the node. Normally this follows from the commands sent to
    /// the node, but not always. For example, any node may have a lock that another process
    /// acquired.
    pub(super) fn set_reached(&mut self, is_reached: bool) {
        self.is_reached = is_reached;
    }

    /// Records that the node granted the acquire, or the takeover of another process's lock.
    /// `is_late` means that the fencing token was already chosen, so the node cannot vote yet.
    pub(super) fn claim_granted(&mut self, is_late: bool) {
        // A denied node stays denied: an extension overtook a claim that had to be sent again.
        if matches!(self.membership, Membership::Absent | Membership::Voting) {
            self.membership = if is_late { Membership::Late } else { Membership::Voting };
        }
    }

    /// Suspends the node's vote on extensions, because the lock's fencing token was chosen without
    /// this node. Does nothing if the node lacks the lock.
    pub(super) fn demote(&mut self) {
        if self.holds() {
            self.membership = Membership::Late;
        }
    }

    /// Records that the node has refused to grant, confirm or extend the lock.
    pub(super) fn deny(&mut self) {
        self.membership = Membership::Denied;
    }

    /// Records that a repair command has written the lock to the node. `is_quarantined` is `true`
    /// if the node was then barred from voting because of a recent restart.
    pub(super) fn repair_granted(&mut self, is_quarantined: bool) {
        self.repair = if is_quarantined { Repair::InQuarantine } else { Repair::Sent };
        if !self.holds() {
            self.membership = Membership::Late;
        }
    }

    /// Prepares the node's state for a new vote on confirming, extending or releasing the lock. A
    /// `Late` node, which has the lock but cannot vote yet, becomes [`Membership::Joining`].
    pub(super) fn begin_round(&mut self) {
        self.is_changing = false;
        if self.membership == Membership::Late {
            self.membership = Membership::Joining;
        }
    }

    /// Returns the vote to record for a node that has granted an extension.
    ///
    /// The grant counts towards the quorum only if the node is [`Membership::Voting`]. If a repair
    /// wrote the lock to the node during a quarantine, that quarantine must also have ended.
    ///
    /// `quarantine` is set while the node is quarantined after a restart. `may_be_unknown` is
    /// `true` if the node can have the lock without this lease having counted a grant: another
    /// process acquired it, or the node's wait queue granted it.
    pub(super) fn count_grant(
        &mut self,
        quarantine: Option<NodeError>,
        may_be_unknown: bool,
    ) -> Vote {
        if self.repair == Repair::InQuarantine {
            match quarantine {
                Some(error) => return Vote::Failed(error),
                None => self.repair = Repair::Sent,
            }
        }
        match self.membership {
            Membership::Voting => Vote::Granted,
            Membership::Late | Membership::Joining => Vote::Failed(NodeError::Joining),
            // The adoption or the queue's grant did not count, or the extension overtook it.
            Membership::Absent | Membership::Denied if may_be_unknown => {
                Vote::Failed(NodeError::LeftOut)
            }
            // The node has denied an earlier extension whose reply came late.
            Membership::Absent | Membership::Denied => Vote::Refused,
        }
    }

    /// Records whether the node has granted the latest extension and is sure to keep the key for
    /// that extension's whole TTL. Returns the previous value.
    pub(super) fn set_fully_extended(&mut self, is_fully_extended: bool) -> bool {
        std::mem::replace(&mut self.is_fully_extended, is_fully_extended)
    }

    /// Lets a `Joining` node vote from now on. Called when an extension succeeds.
    ///
    /// Such a node could not vote, but already had the lock when the extension began. The
    /// extension's success proves that the lock was held throughout.
    pub(super) fn join(&mut self) {
        if self.membership == Membership::Joining {
            self.membership = Membership::Voting;
        }
    }

    /// Marks the release as pending if the key may exist on the node. Returns `true` in that case.
    pub(super) fn begin_release(&mut self) -> bool {
        self.release = if self.is_reached { Release::Pending } else { Release::NotPending };
        self.is_reached
    }

    pub(super) fn release_forbidden(&mut self) {
        self.release = Release::Forbidden;
    }

    /// Returns `true` if the node's ACL rejected the release, which must now be sent again. Clears
    /// the record of the rejection, so that each one causes only one retry.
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

/// The `NodeState` of every node for one attempted or held lock, indexed by node ID.
#[derive(Debug, Default)]
pub(super) struct NodeStates(Box<[NodeState]>);

impl NodeStates {
    /// Resets the list to `count` nodes, each in its initial state.
    pub(super) fn begin(&mut self, count: usize) {
        if self.0.len() != count {
            self.0 = vec![NodeState::default(); count].into();
        }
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

    /// Calls `apply` on the state of every node, and returns the nodes for which it returned
    /// `true`.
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
