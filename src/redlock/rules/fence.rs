//! The rules by which an attempt chooses its fencing token. No other module issues one.
//!
//! Each node keeps a counter per key and increases it whenever it grants the lock.
//!
//! **Rule R:** an attempt may take the number `t` only if, on each node of a quorum, there was an
//! instant at which the key held the attempt's lock token *and* the counter was exactly `t`.
//!
//! The rule gives two guarantees:
//!
//! - Tokens are unique. Any two quorums share a node, and that node's counter never has the same
//!   value for two different grants.
//! - An attempt that starts after another has taken its token gets a higher one, because the shared
//!   node grants it later.
//!
//! A [confirmed](Fencing::Confirmed) token needs a confirmation round, which is sent only to nodes
//! whose grants the client has already read. A node that confirms held the lock both before and
//! after that round was sent, so the attempt held a whole quorum at that one instant. Tokens are
//! ordered by these instants. Without the confirmation round, a slow attempt can take a low token
//! after a fast attempt has taken a higher one, even though the slow attempt really holds a quorum.
//! A single node needs no such round, because its grant is that instant.
//!
//! None of this depends on timing, but it all fails if a counter ever decreases. For that reason
//! `lua/parts/count.lua` raises a counter to the server's clock if increments may have been lost.
//! `tests/offline/fencing_model` searches every order of events for a counterexample.

use smallvec::SmallVec;

use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
    },
    types::{Fencing, FencingToken},
};

/// The fencing counter values that the nodes returned to one attempt, and the fencing token that
/// the attempt proposes from them.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Fence {
    mode: Fencing,
    /// The value of the fencing counter that each node returned with its grant, or zero if the node
    /// has not granted the lock.
    counts: SmallVec<u64, 7>,
    /// The fencing token that the confirmation round asks the nodes to confirm, or zero before that
    /// round.
    proposed: u64,
    /// The nodes that had granted the lock when `propose` was last called. Only they can confirm
    /// the fencing token.
    members: NodeSet,
}

impl Fence {
    /// Resets the state for a new attempt on `nodes` nodes.
    pub fn begin(&mut self, mode: Fencing, nodes: usize) {
        self.mode = mode;
        self.counts.clear();
        if mode != Fencing::Off {
            self.counts.resize(nodes, 0);
        }
        self.proposed = 0;
        self.members = NodeSet::default();
    }

    /// Returns `true` if the attempt needs a fencing token.
    pub fn is_on(&self) -> bool {
        self.mode != Fencing::Off
    }

    pub fn mode(&self) -> Fencing {
        self.mode
    }

    /// Records that `node` granted the lock with its fencing counter at `count`, which is at least
    /// 1.
    pub fn record_grant(&mut self, node: NodeId, count: u64) {
        if let Some(slot) = self.counts.get_mut(node.index()) {
            *slot = count.max(*slot);
        }
    }

    /// Returns a fencing token if one can be issued without a confirmation round. Also returns the
    /// nodes whose counters equal that token.
    ///
    /// `granted` contains the nodes whose grants are valid. A quorum of them must agree on the
    /// highest counter value, and the mode must be [`Fencing::OneRoundTrip`] unless there is only
    /// one node.
    pub fn one_round_token(
        &self,
        granted: NodeSet,
        quorum: Quorum,
    ) -> Option<(FencingToken, NodeSet)> {
        if self.mode != Fencing::OneRoundTrip && self.counts.len() > 1 {
            return None;
        }
        let highest = self.highest(granted)?;
        let agreeing: NodeSet = granted.filter(|node| self.count(*node) == highest).collect();
        quorum.is_met_by(agreeing).then_some((FencingToken::new(highest), agreeing))
    }

    /// Starts or retries the confirmation round. The proposed fencing token is the highest counter
    /// value among the nodes that have `granted` the lock so far.
    ///
    /// A retry never proposes less than the previous round, which may have raised counters already.
    pub fn propose(&mut self, granted: NodeSet) {
        self.members = granted;
        self.proposed = self.highest(granted).unwrap_or(0).max(self.proposed);
    }

    /// Returns the fencing token that the confirmation round asks the nodes to confirm.
    pub fn proposed(&self) -> u64 {
        self.proposed
    }

    /// Returns the nodes that are asked to confirm the fencing token. They are the nodes that had
    /// granted the lock when `propose` was last called.
    pub fn members(&self) -> NodeSet {
        self.members
    }

    /// Returns `true` if a reply from `node` confirms the proposed fencing token. The reply shows
    /// that the node still holds the lock, and that its fencing counter is at `count`.
    ///
    /// For an exclusive lock, `count` must equal the proposed token, because a higher value means
    /// that the counter was increased for another attempt. For a shared lock a higher value is
    /// accepted, because concurrent readers increase the same counter.
    pub fn is_confirmed_by(&self, node: NodeId, count: u64, is_exclusive: bool) -> bool {
        let is_confirmed =
            if is_exclusive { count == self.proposed } else { count >= self.proposed };
        self.members.contains(node) && is_confirmed
    }

    /// Returns the proposed fencing token if the nodes that confirmed it, `by`, form a quorum.
    pub fn confirmed(&self, by: NodeSet, quorum: Quorum) -> Option<FencingToken> {
        quorum.is_met_by(by).then_some(FencingToken::new(self.proposed))
    }

    /// Returns `true` if counters that agree would save this kind of attempt a round.
    pub fn needs_agreement(&self) -> bool {
        self.mode == Fencing::OneRoundTrip && self.counts.len() > 1
    }

    /// Returns the highest count so far and the nodes to raise to it, if the counters have
    /// disagreed. Call this only after the attempt has taken its token.
    ///
    /// The `pending` nodes are included, so that they are raised before the next holder's grant.
    pub fn take_lagging(&mut self, granted: NodeSet, pending: NodeSet) -> Option<(u64, NodeSet)> {
        let highest = self.highest(granted)?.max(self.proposed);
        granted.into_iter().find(|node| self.count(*node) < highest)?;
        let behind: NodeSet = (granted | pending).filter(|it| self.count(*it) < highest).collect();
        behind.for_each(|node| self.record_grant(node, highest));
        let is_confirmed = highest == self.proposed;
        Some((highest, if is_confirmed { behind.without(self.members) } else { behind }))
    }

    fn highest(&self, nodes: NodeSet) -> Option<u64> {
        nodes.map(|node| self.count(node)).max().filter(|count| *count > 0)
    }

    fn count(&self, node: NodeId) -> u64 {
        self.counts.get(node.index()).copied().unwrap_or(0)
    }
}

/// A range of consecutive fencing tokens that one attempt has reserved.
///
/// After a handoff, the new holder takes the next fencing token, so that the protected resource can
/// distinguish the holders.
///
/// A quorum of nodes had their fencing counters at exactly the last token of the range (rule R in
/// the module documentation). Each grant increases the node's counter by the length of the range,
/// so no earlier or later attempt can take any of the other tokens.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBlock {
    next: u64,
    last: u64,
}

impl TokenBlock {
    /// The maximum number of fencing tokens that one attempt reserves.
    ///
    /// A node that has lost its fencing counter restarts it from its clock in microseconds. To stay
    /// below that clock, a counter must grow by less than one per microsecond. With 8 tokens per
    /// grant, a node's grants of one resource must therefore be more than 8 µs apart.
    pub const LEN_MAX: u32 = 8;

    /// Creates a block of `count` consecutive fencing tokens that ends with `last`.
    pub fn up_to(last: FencingToken, count: u32) -> Self {
        Self { next: last.get() + 1 - u64::from(count), last: last.get() }
    }

    /// Returns the highest fencing token in the block.
    pub fn last(self) -> u64 {
        self.last
    }

    pub fn is_used_up(self) -> bool {
        self.next > self.last
    }

    /// Returns the next unused fencing token, or `None` if the block is used up.
    pub fn take(&mut self) -> Option<FencingToken> {
        let next = (!self.is_used_up()).then(|| FencingToken::new(self.next));
        self.next += 1;
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::kind::script::Script;

    fn fence(mode: Fencing, counts: [u64; 3]) -> (Fence, Vec<NodeId>, NodeSet) {
        let mut fence = Fence::default();
        fence.begin(mode, 3);
        let nodes: Vec<_> = NodeId::all(3).collect();
        let mut granted = NodeSet::default();
        for (node, count) in nodes.iter().zip(counts).filter(|(_, count)| *count > 0) {
            fence.record_grant(*node, count);
            granted.insert(*node);
        }
        (fence, nodes, granted)
    }

    #[test]
    fn one_round_suffices_if_a_quorum_agrees_on_the_highest_count() {
        let quorum = Quorum::of(3);
        for (counts, token) in [
            ([7, 7, 0], Some(7)),
            ([7, 7, 7], Some(7)),
            ([6, 7, 7], Some(7)),
            ([7, 7, 8], None),
            ([7, 8, 0], None),
            ([7, 0, 0], None),
        ] {
            let (fence, _, granted) = fence(Fencing::OneRoundTrip, counts);
            let taken = fence.one_round_token(granted, quorum).map(|(token, _)| token.get());
            assert_eq!(taken, token, "{counts:?}");
        }
    }

    #[test]
    fn counter_limit_matches_the_lua_script() {
        let limit = format!("number+step>{} then", FencingToken::COUNT_MAX);
        assert!(Script::Acquire.source().contains(&limit), "{limit}");
    }

    #[test]
    fn no_token_without_counter_values() {
        let (fence, nodes, _) = fence(Fencing::OneRoundTrip, [0, 0, 0]);
        assert_eq!(fence.one_round_token(nodes.into_iter().collect(), Quorum::of(3)), None);
    }

    #[test]
    fn confirmed_mode_always_needs_a_second_round() {
        let (fence, _, granted) = fence(Fencing::Confirmed, [7, 7, 7]);
        assert_eq!(fence.one_round_token(granted, Quorum::of(3)), None);
        assert!(fence.is_on() && !Fence::default().is_on());
    }

    #[test]
    fn confirmation_needs_the_exact_count_from_an_earlier_grant() {
        let (mut fence, nodes, granted) = fence(Fencing::Confirmed, [4, 7, 0]);
        fence.propose(granted);
        assert_eq!((fence.proposed(), fence.members()), (7, granted));
        assert!(fence.is_confirmed_by(nodes[0], 7, true));
        assert!(!fence.is_confirmed_by(nodes[0], 8, true), "counted for another attempt");
        assert!(fence.is_confirmed_by(nodes[0], 8, false), "counted for another reader");
        assert!(!fence.is_confirmed_by(nodes[0], 6, false));
        assert!(!fence.is_confirmed_by(nodes[2], 7, true), "granted too late");
        assert_eq!(fence.confirmed(granted, Quorum::of(3)), Some(FencingToken::new(7)));
        assert_eq!(fence.confirmed(NodeSet::default(), Quorum::of(3)), None);
    }

    #[test]
    fn block_ends_with_the_agreed_token() {
        let mut block = TokenBlock::up_to(FencingToken::new(9), 3);
        let taken: Vec<_> = std::iter::from_fn(|| block.take()).map(FencingToken::get).collect();
        assert_eq!((taken, block.last()), (vec![7, 8, 9], 9));
    }

    #[test]
    fn retry_never_lowers_the_proposal() {
        let (mut fence, nodes, granted) = fence(Fencing::Confirmed, [4, 7, 0]);
        fence.propose(granted);
        fence.record_grant(nodes[2], 3);
        fence.propose([nodes[0], nodes[2]].into_iter().collect());
        assert_eq!(fence.proposed(), 7, "node 0 may already be at 7");
    }
}
