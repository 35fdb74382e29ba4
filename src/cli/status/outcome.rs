//! The overall state of a lock, derived from the states that the nodes report.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{Holder, KeyState, LockState, NodeError, NodeStatus, WaitMode, Waiter, cli::exit};

/// The overall state of a lock across all nodes.
pub(crate) enum Outcome<'a> {
    /// An exclusive lock, for which `votes` nodes store the same lock token.
    Held {
        /// The holder's lock token and label, and the time for which a quorum of nodes will still
        /// store the lock.
        state: &'a KeyState,
        votes: usize,
    },
    /// A read lock with this many holders.
    Shared(usize),
    /// The resource is a semaphore, and this many of its permits are taken.
    Permits(usize),
    /// The lock is free on this many nodes, which form a quorum.
    Free(usize),
    /// Enough nodes replied, but the lock is neither held nor free on a quorum of them.
    Split,
    /// Only this many nodes replied, which is fewer than a quorum, so the lock may be held.
    Unknown(usize),
}

impl<'a> Outcome<'a> {
    pub(crate) fn of(nodes: &'a [NodeStatus]) -> Self {
        let count = |matches: &dyn Fn(&KeyState) -> bool| {
            nodes.iter().filter(|node| matches(node.state())).count()
        };
        if let Some(held) = NodeStatus::holder(nodes) {
            return Self::Held { state: held, votes: count(&|state| has_same_token(state, held)) };
        }
        let holders = NodeStatus::holders(nodes).len();
        match LockState::of(nodes.iter().map(NodeStatus::state)) {
            LockState::Held if count(&has_permits) > 0 => Self::Permits(holders),
            LockState::Held => Self::Shared(holders),
            LockState::Free => Self::Free(count(&|state| matches!(state, KeyState::Free))),
            LockState::Split => Self::Split,
            _ => Self::Unknown(count(&|state| !matches!(state, KeyState::Unknown(_)))),
        }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Held { .. } | Self::Shared(_) | Self::Permits(_) => 0,
            Self::Free(_) | Self::Split => exit::CONFLICT,
            Self::Unknown(_) => exit::NO_QUORUM,
        }
    }

    /// Returns `true` if one node's `state` matches this overall state. For shared locks and
    /// semaphores, only the kind of lock is compared and not the holders, because the output shows
    /// separately how many nodes list each holder.
    pub(crate) fn agrees_with(&self, state: &KeyState) -> bool {
        match self {
            Self::Held { state: held, .. } => has_same_token(state, held),
            Self::Shared(_) => matches!(state, KeyState::Shared { .. }),
            Self::Permits(_) => has_permits(state),
            Self::Free(_) => matches!(state, KeyState::Free),
            Self::Split | Self::Unknown(_) => false,
        }
    }
}

/// A client that at least one node reports as a holder of the lock, with the number of such nodes.
pub(crate) struct HolderVotes {
    pub(crate) holder: Holder,
    /// The number of nodes that list the holder.
    pub(crate) votes: usize,
}

/// Returns every client that any node reports as a holder. Those that hold the lock on a quorum of
/// nodes come first.
pub(crate) fn holders(nodes: &[NodeStatus]) -> Vec<HolderVotes> {
    let listed: Vec<_> = nodes.iter().flat_map(|node| node.state().holders()).collect();
    let mut votes = BTreeMap::new();
    listed.iter().for_each(|holder| *votes.entry(holder.token.clone()).or_insert(0) += 1);
    let all = NodeStatus::holders(nodes).into_iter().chain(listed);
    all.filter_map(|holder| Some(HolderVotes { votes: votes.remove(&holder.token)?, holder }))
        .collect()
}

/// A request in the wait queue, with the number of nodes that list it.
pub(crate) struct WaiterVotes {
    pub(crate) waiter: Waiter,
    pub(crate) votes: usize,
}

/// Returns the requests in the wait queue of any node, in the order in which they are served.
pub(crate) fn queue(nodes: &[NodeStatus]) -> Vec<WaiterVotes> {
    let mut votes = BTreeMap::new();
    for waiter in nodes.iter().flat_map(NodeStatus::queue).flatten() {
        *votes.entry(&*waiter.ticket).or_insert(0) += 1;
    }
    let with_votes = |waiter: Waiter| WaiterVotes { votes: votes[&*waiter.ticket], waiter };
    NodeStatus::waiters(nodes).into_iter().map(with_votes).collect()
}

/// Returns the name of a waiter's mode in text and JSON output.
pub(crate) fn mode_name(mode: WaitMode) -> &'static str {
    match mode {
        WaitMode::Exclusive => "exclusive",
        WaitMode::Shared => "shared",
        WaitMode::Permit => "permit",
    }
}

/// Returns the error if the lock could be read on `node` but its whole wait queue could not.
pub(crate) fn queue_error(node: &NodeStatus) -> Option<&NodeError> {
    if matches!(node.state(), KeyState::Unknown(_)) {
        return None;
    }
    node.queue().err().or_else(|| node.queue_tail_error())
}

/// Returns the number of nodes on which the wait queue has reserved the lock.
pub(crate) fn reserved(nodes: &[NodeStatus]) -> usize {
    nodes.iter().filter(|node| node.is_reserved()).count()
}

/// Keys that no client of quorlock has written, with the number of nodes that have one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OtherData {
    /// The keys are no locks.
    OtherType(usize),
    /// Some are strings without an expiry, which other libraries use as locks.
    NoExpiry(usize),
}

/// Returns the keys that have another type or no expiry, if they prevent a quorum.
pub(crate) fn other_data(nodes: &[NodeStatus]) -> Option<OtherData> {
    let has_other_type = |state: &KeyState| matches!(state, KeyState::NotALock);
    if let Some(count) = blocking(nodes, has_other_type) {
        return Some(OtherData::OtherType(count));
    }
    let lacks_expiry = |state: &KeyState| state.holders().iter().any(|it| it.remaining.is_none());
    blocking(nodes, |state| has_other_type(state) || lacks_expiry(state)).map(OtherData::NoExpiry)
}

/// Returns the number of nodes whose key `is_blocked`, if they prevent a quorum. They may do so
/// together with nodes that do not answer, unless a node shows a holder.
fn blocking(nodes: &[NodeStatus], is_blocked: impl Fn(&KeyState) -> bool) -> Option<usize> {
    let (blocked, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|it| is_blocked(it.state()));
    let has_holder = others.iter().any(|node| !node.state().holders().is_empty());
    let answers = |node: &&&NodeStatus| !matches!(node.state(), KeyState::Unknown(_));
    let usable = if has_holder { others.len() } else { others.iter().filter(answers).count() };
    (!blocked.is_empty() && usable < quorum(nodes)).then_some(blocked.len())
}

/// Returns the time for which quarantines keep a quorum of nodes from voting, if they do.
pub(crate) fn quarantine(nodes: &[NodeStatus]) -> Option<Duration> {
    let time_to_vote = |node: &NodeStatus| match (node.state(), node.unfit()) {
        (KeyState::Unknown(_), _) => None,
        (_, Some(NodeError::Restarted { stays_away })) => Some(*stays_away),
        (_, Some(_)) => None,
        (_, None) => Some(Duration::ZERO),
    };
    let mut times: Vec<_> = nodes.iter().filter_map(time_to_vote).collect();
    times.sort_unstable();
    times.get(quorum(nodes) - 1).copied().filter(|time| !time.is_zero())
}

/// Returns the waiters that have a reservation on any node, without duplicates.
pub(crate) fn waiting(nodes: &[NodeStatus]) -> Vec<&Holder> {
    let mut seen = BTreeSet::new();
    let all = nodes.iter().flat_map(|node| node.state().waiting());
    all.filter(|waiter| seen.insert(&waiter.token)).collect()
}

/// Returns `true` if the node stores a list of holders, as it does for shared locks and semaphores.
pub(crate) fn has_holder_list(node: &NodeStatus) -> bool {
    matches!(node.state(), KeyState::Shared { .. } | KeyState::Permits { .. })
}

/// Returns the number of nodes that form a quorum.
pub(crate) fn quorum(nodes: &[NodeStatus]) -> usize {
    nodes.len() / 2 + 1
}

fn has_permits(state: &KeyState) -> bool {
    matches!(state, KeyState::Permits { .. })
}

fn has_same_token(state: &KeyState, holder: &KeyState) -> bool {
    match (state, holder) {
        (KeyState::Held { token, .. }, KeyState::Held { token: other, .. }) => token == other,
        _ => false,
    }
}
