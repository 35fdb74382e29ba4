//! Estimates when a contended key may be free, and whether the waiter would be notified of that.

use std::time::Duration;

use smallvec::SmallVec;

use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
    },
    types::Time,
};

/// The data from which a waiting request estimates when its lock may be free. For each node, it
/// records whether the key seems to be taken and when it expires.
#[derive(Debug, Default)]
pub(super) struct Availability {
    nodes: SmallVec<[NodeView; 7]>,
    /// The time of the latest notification that the key changed, and the TTL that the key had left
    /// then.
    changed: Option<(Time, Duration)>,
    /// The TTL that the key had left when its holder last appeared to extend it. For example, if
    /// that was 7 s, a later notification with about 7 s left is taken to be another extension.
    extends_at: Option<Duration>,
    /// The time at which the key's expiry was last seen to change, and the new expiry.
    moved: Option<(Time, Time)>,
    /// The number of attempts that have failed since the key's expiry was last seen to change.
    refusals: u32,
}

/// The reason, as far as a waiting request knows, why one node would or would not grant the lock.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum NodeView {
    /// Nothing is known that would stop the node from granting the lock.
    #[default]
    Open,
    /// The key is assumed to exist for another holder. It expires at `until`, if that is known.
    Taken { until: Option<Time>, tracking: Tracking },
    /// The node has restarted and cannot vote before `until`.
    Quarantined { until: Time },
    /// The node is disconnected. The waiter is informed when it reconnects.
    Disconnected,
    /// The node replies with errors or times out, and sends no notification when it recovers.
    Failing,
}

/// Whether a node will notify the waiter when the key changes. With `CLIENT TRACKING`, reading the
/// key with `PTTL` subscribes to its next change only.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Tracking {
    None,
    Active,
    /// The node has reported a change of the key. That ends the subscription, so the waiter must
    /// subscribe again.
    Fired,
}

impl Availability {
    /// Discards all knowledge of the key, because a new request starts or the lock has a new
    /// holder.
    pub(super) fn reset(&mut self) {
        self.nodes.clear();
        (self.changed, self.extends_at, self.moved) = (None, None, None);
        self.refusals = 0;
    }

    /// Prepares to record the votes on an attempt that was refused, and counts that refusal. Every
    /// node is assumed able to grant the lock until the caller records its vote.
    pub(super) fn begin(&mut self, nodes: usize) {
        self.nodes.clear();
        self.nodes.resize(nodes, NodeView::Open);
        self.refusals += 1;
    }

    pub(super) fn taken(&mut self, node: NodeId) {
        self.set(node, NodeView::Taken { until: None, tracking: Tracking::None });
    }

    pub(super) fn failed(&mut self, node: NodeId) {
        self.set(node, NodeView::Failing);
    }

    pub(super) fn quarantined(&mut self, node: NodeId, until: Time) {
        self.set(node, NodeView::Quarantined { until });
    }

    pub(super) fn disconnected(&mut self, node: NodeId) {
        self.set(node, NodeView::Disconnected);
    }

    /// Assumes from now on that the key is free on `node`. Called if the key is gone there, or if
    /// it may have changed without a notification. Does nothing if the node is failing.
    pub(super) fn freed(&mut self, node: NodeId) {
        if self.view(node) != NodeView::Failing {
            self.set(node, NodeView::Open);
        }
    }

    /// Records that this process has released its own lock on the awaited key on `node`.
    pub(super) fn deleted(&mut self, node: NodeId) {
        if matches!(self.view(node), NodeView::Taken { .. }) {
            self.set(node, NodeView::Open);
        }
    }

    /// Records the key's expiry on `node`, and whether the node will notify of a change. Does
    /// nothing if the node is failing.
    pub(super) fn expires(
        &mut self,
        now: Time,
        node: NodeId,
        until: Option<Time>,
        is_tracked: bool,
    ) {
        if self.view(node) == NodeView::Failing {
            return;
        }
        if let Some(until) = until {
            self.learn_timing(now, until);
        }
        // A server whose tracking table is full sends spurious notifications without end.
        let tracking = if is_tracked && self.refusals < REFUSALS_MAX {
            Tracking::Active
        } else {
            Tracking::None
        };
        self.set(node, NodeView::Taken { until, tracking });
    }

    /// Learns the timing of the holder's extensions, so that later ones can be recognized.
    ///
    /// `until` is the key's expiry, which was just read. It is used to infer whether an extension
    /// caused the latest notification.
    fn learn_timing(&mut self, now: Time, until: Time) {
        if let Some((at, left)) = self.changed {
            // A key that still had nearly its whole TTL changed holders; it was not extended.
            self.extends_at = Some(left).filter(|left| *left < until.since(at) * 7 / 8);
        }
        let is_moved = |(at, end): (Time, Time)| {
            until.since(end).max(end.since(until)) > now.since(at) / 4 + PRECISION
        };
        if self.moved.is_none_or(is_moved) {
            self.moved = Some((now, until));
            self.refusals = 0;
        }
    }

    /// Handles a notification from `node` that the key has changed. If the change looks like an
    /// extension, returns the TTL that the key had left. Otherwise assumes that the key is free on
    /// `node`, and returns `None`.
    ///
    /// The notification does not say whether the key was deleted or extended, so this guesses from
    /// the timing. Automatic extensions normally happen with about the same TTL left each time.
    ///
    /// If the waiter has no active subscription on `node`, this does nothing and returns `None`.
    pub(super) fn changed(&mut self, now: Time, node: NodeId) -> Option<Duration> {
        // Without an active subscription, a newer reply is on its way or the node is unreliable.
        let NodeView::Taken { until, tracking: Tracking::Active } = self.view(node) else {
            return None;
        };
        let left = until.map_or(Duration::MAX, |until| until.since(now));
        self.changed = Some((now, left));
        let extends =
            |extends_at: Duration| left.abs_diff(extends_at) <= extends_at / 64 + PRECISION;
        if self.extends_at.is_some_and(extends) {
            self.set(node, NodeView::Taken { until, tracking: Tracking::Fired });
            return Some(left);
        }
        self.freed(node);
        None
    }

    /// Records that `node` will not notify of the key's next change.
    pub(super) fn untracked(&mut self, node: NodeId) {
        if let NodeView::Taken { until, .. } = self.view(node) {
            self.set(node, NodeView::Taken { until, tracking: Tracking::None });
        }
    }

    /// Returns `true` if `node` should have notified the waiter that the key was deleted. Call this
    /// after finding the key gone at `now`. A notification was due if the waiter was subscribed and
    /// the key had not reached its expiry time.
    pub(super) fn missed_notification(&self, now: Time, node: NodeId) -> bool {
        matches!(
            self.view(node),
            NodeView::Taken { until: Some(until), tracking: Tracking::Active } if until > now
        )
    }

    /// Returns the nodes on which to read the key's TTL again.
    ///
    /// The nodes on which the key seems free are always included. If some nodes have signalled an
    /// extension, those are added. Otherwise all nodes on which the key is taken are added.
    pub(super) fn nodes_to_query(&mut self) -> NodeSet {
        let (mut known, mut fired, mut open) = Default::default();
        for node in self.all() {
            let into: &mut NodeSet = match self.view(node) {
                NodeView::Taken { until, tracking: Tracking::Fired } => {
                    self.set(node, NodeView::Taken { until, tracking: Tracking::None });
                    &mut fired
                }
                NodeView::Taken { .. } => &mut known,
                NodeView::Open => &mut open,
                NodeView::Quarantined { .. } | NodeView::Disconnected | NodeView::Failing => {
                    continue;
                }
            };
            into.insert(node);
        }
        let asked = if fired.is_empty() { known } else { fired };
        asked.chain(open).collect()
    }

    /// Returns the time at which the key should be free on a quorum of nodes, unless it is released
    /// or extended first. This is a past time if it may be free now, and `None` if the time is
    /// unknown.
    pub(super) fn free_at(&self, quorum: Quorum) -> Option<Time> {
        let closed = self.nodes.iter().filter(|view| **view != NodeView::Open).count();
        // This many more nodes must become free.
        let too_many = closed.saturating_sub(quorum.spare());
        if too_many == 0 {
            return Some(Time::from_nanos(0));
        }
        let mut ends: SmallVec<[Time; 7]> = self
            .nodes
            .iter()
            .filter_map(|view| match view {
                NodeView::Taken { until, .. } => *until,
                NodeView::Quarantined { until } => Some(*until),
                NodeView::Disconnected | NodeView::Failing | NodeView::Open => None,
            })
            .collect();
        ends.sort_unstable();
        ends.get(too_many - 1).copied()
    }

    /// Returns `true` if the waiter can rely on notifications instead of polling.
    ///
    /// In that case, the waiter will be informed if the key becomes free on a quorum earlier than
    /// expected. This assumes that no notification is lost.
    pub(super) fn is_notified(&self, quorum: Quorum) -> bool {
        let is_watched = |view: &&NodeView| match view {
            NodeView::Disconnected | NodeView::Quarantined { .. } => true,
            NodeView::Taken { tracking, .. } => *tracking != Tracking::None,
            NodeView::Open | NodeView::Failing => false,
        };
        self.nodes.iter().filter(is_watched).count() > quorum.spare()
    }

    fn all(&self) -> impl Iterator<Item = NodeId> + use<> {
        NodeId::all(u8::try_from(self.nodes.len()).unwrap_or(u8::MAX))
    }

    fn view(&self, node: NodeId) -> NodeView {
        self.nodes.get(node.index()).copied().unwrap_or_default()
    }

    fn set(&mut self, node: NodeId, view: NodeView) {
        if let Some(slot) = self.nodes.get_mut(node.index()) {
            *slot = view;
        }
    }
}

/// The tolerance for comparing expiry times, which servers report in whole milliseconds.
const PRECISION: Duration = Duration::from_millis(2);

/// The limit on refused attempts while the key's expiry stays the same. At this limit, a waiter
/// treats the nodes' notifications as spurious and polls instead.
///
/// A lock is unlikely to change holders this often without a visible change in its expiry.
const REFUSALS_MAX: u32 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::from_nanos(millis * 1_000_000)
    }

    fn availability(nodes: u8) -> (Availability, Vec<NodeId>) {
        let mut availability = Availability::default();
        availability.begin(nodes.into());
        (availability, NodeId::all(nodes).collect())
    }

    #[test]
    fn a_quorum_may_be_free_once_enough_keys_have_ended() {
        let (mut availability, nodes) = availability(5);
        let quorum = Quorum::of(5);
        nodes.iter().take(4).for_each(|node| availability.taken(*node));
        assert_eq!(availability.free_at(quorum), None, "no expiry is known");
        availability.expires(at(0), nodes[0], Some(at(30)), true);
        assert_eq!(availability.free_at(quorum), None, "one of two");
        availability.expires(at(0), nodes[1], Some(at(10)), true);
        availability.quarantined(nodes[2], at(20));
        assert_eq!(availability.free_at(quorum), Some(at(20)), "the second of four");
        availability.freed(nodes[3]);
        assert_eq!(availability.free_at(quorum), Some(at(10)), "the first of three");
        availability.freed(nodes[0]);
        assert_eq!(availability.free_at(quorum), Some(at(0)), "now");
        availability.begin(5);
        nodes.iter().take(3).for_each(|node| availability.failed(*node));
        assert_eq!(availability.free_at(quorum), None, "nodes that fail are not free");
        availability.freed(nodes[0]);
        assert_eq!(availability.free_at(quorum), None, "whatever becomes of their keys");
        availability.disconnected(nodes[0]);
        assert_eq!(availability.free_at(quorum), None, "nor are disconnected nodes");
        availability.freed(nodes[0]);
        assert_eq!(availability.free_at(quorum), Some(at(0)), "until they reconnect");
    }

    #[test]
    fn waiter_needs_notifications_from_enough_nodes() {
        let (mut availability, nodes) = availability(5);
        let quorum = Quorum::of(5);
        nodes.iter().for_each(|node| availability.taken(*node));
        nodes.iter().take(2).for_each(|node| availability.expires(at(0), *node, None, true));
        assert!(!availability.is_notified(quorum), "three may come free without a notification");
        availability.expires(at(0), nodes[2], Some(at(9)), false);
        assert!(!availability.is_notified(quorum), "the node does not track keys");
        availability.disconnected(nodes[2]);
        assert!(availability.is_notified(quorum), "a reconnect is noticed");
        availability.failed(nodes[2]);
        assert!(!availability.is_notified(quorum), "a recovery is not");
    }

    #[test]
    fn extension_is_recognized_by_its_timing() {
        let (mut availability, nodes) = availability(1);
        // Extended every three seconds, to live for nine.
        availability.expires(at(0), nodes[0], Some(at(9_000)), true);
        assert_eq!(
            availability.changed(at(3_000), nodes[0]),
            None,
            "the interval is not known yet"
        );
        availability.begin(1);
        availability.expires(at(0), nodes[0], Some(at(12_000)), true);
        assert_eq!(availability.changed(at(6_010), nodes[0]), Some(Duration::from_millis(5_990)));
        assert_eq!(availability.nodes_to_query().collect::<Vec<_>>(), nodes);
        assert!(!availability.is_notified(Quorum::of(1)), "until it has answered");
        availability.expires(at(0), nodes[0], Some(at(15_010)), true);
        assert_eq!(availability.changed(at(8_000), nodes[0]), None, "it is too early for that");
        assert_eq!(availability.free_at(Quorum::of(1)), Some(at(0)));
    }

    /// Successive holders each keep the lock for the same short time, so the notifications are as
    /// regular as those of automatic extensions. They must not be mistaken for extensions.
    #[test]
    fn regular_changes_of_holder_are_not_extensions() {
        let (mut availability, nodes) = availability(1);
        for release in [1_000, 2_000, 3_000] {
            availability.begin(1);
            availability.expires(at(0), nodes[0], Some(at(release + 8_000)), true);
            assert_eq!(availability.changed(at(release), nodes[0]), None, "{release}");
        }
    }
}
