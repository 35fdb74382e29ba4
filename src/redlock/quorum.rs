//! Quorum arithmetic. This module only counts votes; the lease tracks which node cast each one.

use crate::redlock::util::NodeSet;

/// The majority rule: `N / 2 + 1` of the N configured nodes, whether or not they are reachable.
///
/// Any two quorums share at least one node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Quorum {
    nodes: u8,
}

/// Counts of the votes received so far. Their sum never exceeds the number of nodes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Tally {
    pub granted: u8,
    pub refused: u8,
    pub failed: u8,
}

/// The outcome of an operation according to the votes received so far.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// A quorum granted the operation.
    Won,
    /// Refusals and failures together prevent a quorum of grants, but the failures alone would not.
    /// For an acquire, this usually means that another client holds or is acquiring the lock.
    Contended,
    /// So many nodes have failed that the others cannot form a quorum.
    NoQuorum,
    /// The outcome depends on votes that have not arrived yet.
    Open,
}

impl Quorum {
    /// Creates the majority rule for `nodes` configured nodes. Panics if `nodes` is zero.
    pub fn of(nodes: u8) -> Self {
        assert!(nodes > 0, "a quorum needs at least one node");
        Self { nodes }
    }

    /// Returns the number of votes that form a quorum.
    pub fn needed(self) -> u8 {
        self.nodes / 2 + 1
    }

    /// Returns `true` if `nodes` form a quorum.
    pub fn is_met_by(self, nodes: NodeSet) -> bool {
        nodes.len() >= u32::from(self.needed())
    }

    /// Returns how many nodes can fail or refuse without preventing a quorum.
    pub fn spare(self) -> usize {
        usize::from(self.nodes - self.needed())
    }

    /// Returns the outcome of the votes in `tally`. It is decided as soon as a quorum of grants is
    /// reached or has become impossible.
    ///
    /// As in RedLock.net, a missed quorum is reported as contention unless the failed nodes alone
    /// prevent a quorum.
    pub fn verdict(self, tally: Tally) -> Verdict {
        let spare = self.nodes - self.needed();
        debug_assert!(tally.granted + tally.refused + tally.failed <= self.nodes);
        if tally.granted >= self.needed() {
            Verdict::Won
        } else if tally.failed > spare {
            Verdict::NoQuorum
        } else if tally.refused + tally.failed > spare {
            Verdict::Contended
        } else {
            Verdict::Open
        }
    }

    /// Returns the outcome of a release for `tally`.
    ///
    /// This is [`verdict`](Self::verdict) with one exception. An unsuccessful release stays
    /// undecided while the missing votes could still bring the refusals up to a quorum. A quorum of
    /// refusals means that the caller has worked without the lock. The caller must learn that,
    /// regardless of the order of the replies.
    pub fn verdict_on_release(self, tally: Tally) -> Verdict {
        let max_refusals = self.nodes - tally.granted - tally.failed;
        match self.verdict(tally) {
            Verdict::Contended | Verdict::NoQuorum
                if tally.refused < self.needed() && max_refusals >= self.needed() =>
            {
                Verdict::Open
            }
            verdict => verdict,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::util::NodeId;

    #[derive(Clone, Copy, Debug)]
    enum Ballot {
        Granted,
        Refused,
        Failed,
    }

    /// Computes the verdict by brute force, from every possible number of further grants.
    fn by_exhaustion(nodes: u8, votes: &[Ballot]) -> Verdict {
        let count = |is: fn(&Ballot) -> bool| {
            u8::try_from(votes.iter().filter(|ballot| is(ballot)).count()).unwrap()
        };
        let granted = count(|ballot| matches!(ballot, Ballot::Granted));
        let failed = count(|ballot| matches!(ballot, Ballot::Failed));
        let open = nodes - u8::try_from(votes.len()).unwrap();
        let majority = |votes: u8| 2 * u16::from(votes) > u16::from(nodes);
        if majority(granted) {
            Verdict::Won
        } else if (0..=open).any(|more| majority(granted + more)) {
            Verdict::Open
        } else if majority(nodes - failed) {
            Verdict::Contended
        } else {
            Verdict::NoQuorum
        }
    }

    /// Checks the verdict after each vote, for every sequence of votes from one to five nodes.
    #[test]
    fn every_outcome_in_every_order() {
        fn walk(nodes: u8, votes: &mut Vec<Ballot>, tally: Tally, seen: &mut u32) {
            assert_eq!(Quorum::of(nodes).verdict(tally), by_exhaustion(nodes, votes), "{votes:?}");
            *seen += 1;
            if votes.len() == usize::from(nodes) {
                assert_ne!(Quorum::of(nodes).verdict(tally), Verdict::Open);
                return;
            }
            for ballot in [Ballot::Granted, Ballot::Refused, Ballot::Failed] {
                let mut next = tally;
                match ballot {
                    Ballot::Granted => next.granted += 1,
                    Ballot::Refused => next.refused += 1,
                    Ballot::Failed => next.failed += 1,
                }
                votes.push(ballot);
                walk(nodes, votes, next, seen);
                votes.pop();
            }
        }
        let mut seen = 0;
        for nodes in 1..=5 {
            walk(nodes, &mut Vec::new(), Tally::default(), &mut seen);
        }
        assert_eq!(seen, 4 + 13 + 40 + 121 + 364);
    }

    #[test]
    fn any_two_quorums_share_a_node() {
        for nodes in 1..=15 {
            assert!(2 * Quorum::of(nodes).needed() > nodes, "{nodes}");
        }
    }

    #[test]
    fn quorum_tolerates_exactly_the_spare_nodes() {
        for (nodes, spare) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (15, 7)] {
            let quorum = Quorum::of(nodes);
            let is_met = |but| quorum.is_met_by(NodeId::all(nodes).skip(but).collect());
            assert_eq!(quorum.spare(), spare, "{nodes}");
            assert!(is_met(spare) && !is_met(spare + 1), "{nodes}");
        }
    }

    #[test]
    fn even_node_count_needs_more_than_half() {
        assert_eq!(Quorum::of(1).needed(), 1);
        assert_eq!(Quorum::of(2).needed(), 2);
        assert_eq!(Quorum::of(4).needed(), 3);
        let half = Tally { granted: 2, refused: 2, failed: 0 };
        assert_eq!(Quorum::of(4).verdict(half), Verdict::Contended);
    }
}
