//! Gives simultaneous tries a winner when they split the votes.
//!
//! All clients put the nodes in the same order, and the first node that votes is the *arbiter*. The
//! attempts that one node grants are compatible, whatever their lock kinds. An attempt that the
//! arbiter has granted therefore *leads*: it keeps its grants and asks the other nodes again. Every
//! other attempt releases its grants.
//!
//! A refused acquire has no effect, so repeating it is as safe as a delay in the network.
//!
//! A refusal does not show whether it is due to a holder. An undecided attempt therefore reads the
//! key on the nodes that refuse it, and fails as soon as one rival is on a quorum. Otherwise
//! the leader also joins the wait queues of those nodes, which then keep later tries out. It
//! ranks behind every waiter, and so gives way to one that is queued on its own nodes.
//!
//! The keys of a crashed client, or of a holder whose other nodes are down, look like those of a
//! slow try. So does a permit for one node timeout after its request. A try beside them can use all
//! its retries before it fails. Identifying a holder takes one round trip, or two for a permit.

use std::time::Duration;

use smallvec::SmallVec;

use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
        wire::occupants::RivalId,
    },
    types::Time,
};

/// The role in a tie of an attempt that cannot reach a quorum with its votes so far.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    Leads,
    Yields,
    /// A reply that decides the role is outstanding.
    Undecided,
}

impl Role {
    /// Returns the role of an attempt. `awaited` contains the nodes that should still vote, and
    /// `order` must sort the nodes alike for all clients.
    pub fn of<K: Ord>(
        granted: NodeSet,
        refused: NodeSet,
        awaited: NodeSet,
        order: impl Fn(NodeId) -> K,
    ) -> Self {
        match (granted | refused | awaited).min_by_key(|node| order(*node)) {
            Some(arbiter) if granted.contains(arbiter) => Self::Leads,
            Some(arbiter) if awaited.contains(arbiter) => Self::Undecided,
            _ => Self::Yields,
        }
    }
}

/// The clients that occupy the key on the nodes that have refused an attempt.
#[derive(Clone, Debug, Default)]
pub struct Rivals {
    /// Sorted by rival.
    seen: SmallVec<(RivalId, NodeId), 7>,
    has_waiter: bool,
}

impl Rivals {
    /// Replaces the rivals on `node`. `has_waiter` is `true` if it reserves the lock for a waiter.
    pub fn record(&mut self, node: NodeId, ids: impl Iterator<Item = RivalId>, has_waiter: bool) {
        self.seen.retain(|(_, other)| *other != node);
        self.seen.extend(ids.map(|id| (id, node)));
        self.seen.sort_unstable_by_key(|(id, _)| *id);
        self.has_waiter |= has_waiter;
    }

    /// Returns `true` if another client has the lock or is next in its queue.
    pub fn has_winner(&self, quorum: Quorum) -> bool {
        let mut rivals = self.seen.chunk_by(|one, other| one.0 == other.0);
        self.has_waiter || rivals.any(|seen| quorum.is_met_by(seen.iter().map(|it| it.1).collect()))
    }

    pub fn ids(&self) -> impl Iterator<Item = RivalId> {
        self.seen.iter().map(|(id, _)| *id)
    }
}

/// The times at which a leader asks again.
///
/// The other clients release within a round trip of their own, which the leader does not know. The
/// first retries suit clients as near as the leader. The last suits one that has to wait for a
/// silent node.
#[derive(Clone, Copy, Debug)]
pub struct Retries {
    since: Time,
    round_trip: Duration,
    /// The time in which a rival is expected to get its replies.
    patience: Duration,
    count: u8,
    last_at: Time,
}

impl Retries {
    /// Starts the schedule of a leader whose first round took `round_trip`.
    pub fn new(now: Time, round_trip: Duration, patience: Duration) -> Self {
        Self { since: now, round_trip, patience, count: 0, last_at: now }
    }

    /// Returns when the next retry is due, or `None` after the last one.
    ///
    /// Clients that reach different nodes can both lead. The one with the lower token then makes its
    /// last retry after the other has given up.
    pub fn next(&self, own: RivalId, rivals: impl Iterator<Item = RivalId>) -> Option<Time> {
        let delay = match self.count {
            0 => return Some(self.since),
            1 => Duration::ZERO,
            2 => self.patience / 4,
            3 => {
                let mut rivals: Vec<_> = rivals.collect();
                rivals.sort_unstable();
                rivals.dedup();
                let higher = rivals.iter().filter(|rival| **rival > own).count();
                let [higher, all] = [higher, rivals.len()].map(|it| it.try_into().unwrap_or(1));
                self.patience * 2 + self.patience * higher / all.max(1)
            }
            _ => return None,
        };
        let pause = (self.round_trip * 2).min(self.patience / 2);
        Some(self.since.after(delay).max(self.last_at.after(pause)))
    }

    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// Returns the number of retries so far.
    pub fn count(&self) -> u8 {
        self.count
    }

    /// Returns `true` if the remaining retries wait for distant or slow rivals.
    pub fn are_slow(&self) -> bool {
        self.count >= 2
    }

    pub fn record(&mut self, now: Time) {
        self.count += 1;
        self.last_at = now;
    }
}

/// Returns the time in which a rival is expected to get its replies. `left` is the time for which
/// the attempt can still succeed.
pub fn patience(node_timeout: Duration, distance: Duration, left: Duration) -> Duration {
    node_timeout.min(PATIENCE_MAX.max(distance * 2)).min(left / 4)
}

/// The limit for nearby nodes, so that a long node timeout does not prolong a try beside the keys
/// of a crashed client.
const PATIENCE_MAX: Duration = Duration::from_millis(500);
