//! What a holder knows about the waiters for its lock.
//!
//! The holder reads the lock and its wait queue on each node. The same command makes the node track
//! both keys, so every waiter is either in the reply or causes a notification. A waiter joins a
//! quorum of queues, so a holder that watches a quorum learns of it. `tests/offline/watch_model.rs`
//! checks this. Mutual exclusion does not depend on it.

use std::time::Duration;

use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
    },
    types::DEFAULT_TTL,
};

/// The state of one lock's watch on each node.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Watch {
    /// The nodes that have yet to answer a read.
    reading: NodeSet,
    /// The nodes whose latest read, answered or not, is not known to be outdated.
    current: NodeSet,
    /// The nodes that will report the next change, or are expected to once they are read.
    tracking: NodeSet,
    is_recalled: bool,
}

impl Watch {
    /// Returns those of `nodes` that should be read now.
    pub fn outdated(&self, nodes: NodeSet) -> NodeSet {
        nodes.without(self.current | self.reading)
    }

    /// Returns the nodes that have answered, but will not report changes.
    pub fn untracked(&self) -> NodeSet {
        self.current.without(self.tracking | self.reading)
    }

    /// Returns `true` if a wait queue has had a waiter or has changed.
    pub fn is_recalled(&self) -> bool {
        self.is_recalled
    }

    /// Returns `true` if no waiter is known, and a quorum would reveal one.
    pub fn is_quiet(&self, quorum: Quorum) -> bool {
        !self.is_recalled && quorum.is_met_by(self.tracking)
    }

    /// Returns `true` if the watch is quiet, and a quorum has confirmed that.
    pub fn is_confirmed(&self, quorum: Quorum) -> bool {
        !self.is_recalled && quorum.is_met_by(self.confirmed())
    }

    fn confirmed(&self) -> NodeSet {
        self.tracking.within(self.current).without(self.reading)
    }

    pub fn read_sent(&mut self, node: NodeId) {
        self.reading.insert(node);
        self.current.insert(node);
        self.tracking.insert(node);
    }

    /// Records the reply of `node` for one of the lock's keys.
    pub fn key_read(&mut self, node: NodeId, has_waiter: bool, is_tracked: bool) {
        self.is_recalled |= has_waiter;
        if !is_tracked {
            self.start_polling(node);
        }
    }

    /// Records that the read from `node` could not be sent.
    pub fn read_failed(&mut self, node: NodeId) {
        self.start_polling(node);
        self.read_ended(node);
    }

    fn start_polling(&mut self, node: NodeId) {
        self.tracking.remove(node);
        // A notification during the read needs no other read.
        self.current.insert(node);
    }

    /// Records that `node` has replied for all keys.
    pub fn read_ended(&mut self, node: NodeId) {
        self.reading.remove(node);
    }

    /// Records that `nodes` must be read again, for example because the lock's key has changed.
    pub fn invalidate(&mut self, nodes: NodeSet) {
        self.current = self.current.without(nodes);
    }

    /// Records that a wait queue has changed on `node`. The change recalls the lock at once,
    /// because another read would cost the waiter a round trip. It does not recall the lock while a
    /// read is unanswered, because the change may then predate that read.
    pub fn queue_changed(&mut self, node: NodeId) {
        // On a polled node, the change may be this client's own clean-up after a read.
        if self.tracking.contains(node) {
            self.is_recalled |= !self.reading.contains(node);
            self.invalidate(node.into());
        }
    }

    /// Forgets `node`, whose connection has closed.
    pub fn disconnected(&mut self, node: NodeId) {
        self.reading.remove(node);
        self.current.remove(node);
        self.tracking.remove(node);
    }

    /// Stops relying on all but `nodes`, because the others lack the lock.
    pub fn confine_to(&mut self, nodes: NodeSet) {
        self.current = self.current.within(nodes);
        self.tracking = self.tracking.within(nodes);
    }
}

/// Returns the interval within which one of a key's `holders` reads it only once to detect deletion.
/// Each of them changes the key, so this bounds the reads of all of them together.
pub fn read_interval(holders: u32) -> Duration {
    READ_INTERVAL * holders.clamp(1, HOLDERS_MAX)
}

/// Returns the time that each of a key's `holders` has to notice a deletion and write back.
pub fn write_back_time(holders: u32) -> Duration {
    WRITE_BACK_TIME + read_interval(holders) - READ_INTERVAL
}

/// Returns how long another client leaves a deleted key to its `holders`. Without notifications, they
/// notice only at their next extension. That is assumed to come as with the default TTL, which bounds
/// the wait behind a dead holder.
pub fn grace(holders: u32, has_notifications: bool) -> Duration {
    let unaware = if has_notifications { Duration::ZERO } else { DEFAULT_TTL / 3 };
    unaware + write_back_time(holders)
}

/// Returns how long a stand-in keeps the place of a holder that is forced out.
pub fn forced_write_back_time(has_notifications: bool) -> Duration {
    grace(HOLDERS_MAX, has_notifications)
}

/// The time that a sole holder has to write back. A handoff from another library is that much slower.
const WRITE_BACK_TIME: Duration = Duration::from_millis(100);

/// The interval within which a watch reads a node only once.
pub const READ_INTERVAL: Duration = Duration::from_millis(10);

/// The number of holders from which the interval grows no further. A list has more only if readers
/// have revealed their tokens.
const HOLDERS_MAX: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_interval_grows_with_the_holders_up_to_a_second() {
        let intervals = [0, 1, 5, 100, u32::MAX].map(read_interval);
        assert_eq!(intervals, [10, 10, 50, 1000, 1000].map(Duration::from_millis));
    }

    #[test]
    fn time_to_write_back_covers_the_read_interval() {
        let times = [1, 3, u32::MAX].map(write_back_time);
        assert_eq!(times, [100, 120, 1090].map(Duration::from_millis));
    }
}
