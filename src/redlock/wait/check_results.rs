//! The nodes' reports on a waiter's keys since its latest check.

use std::iter;

use smallvec::SmallVec;

use super::{
    availability::{Availability, NodeReport, Status, Tracking},
    history::RetryHistory,
    key_set::KeySet,
};
use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
        wire::queue::{Place, State},
    },
    types::Time,
};

/// One check, and each node's latest report on each checked key.
#[derive(Debug)]
pub(super) struct CheckResults {
    pub(super) sent_at: Time,
    /// The indices of the checked keys among the request's keys.
    pub(super) keys: KeySet,
    reports: SmallVec<NodeReport, 5>,
    /// The nodes on which the keys were tracked, unchanged and unexpired when the check began. If a
    /// key turns out to be gone there, the node has failed to send a notification.
    pub(super) unchanged: NodeSet,
    /// The number of nodes that have replied, or that are not asked because they have granted the
    /// offer. Without the latter, a check might never reach a quorum and measure the round trip.
    pub(super) replies: u8,
    /// `true` if the waiter's timers do not reflect the latest reports yet.
    pub(super) has_news: bool,
    /// Until when the waiter leaves overloaded nodes alone.
    pub(super) quiet_until: Time,
    /// When to ask again if the waiter cannot rely on notifications, and if it can.
    pub(super) poll_at: Time,
    pub(super) recheck_at: Time,
}

impl CheckResults {
    pub(super) fn new(
        now: Time,
        keys: KeySet,
        nodes: usize,
        poll_at: Time,
        recheck_at: Time,
    ) -> Self {
        let reports = iter::repeat_n(NodeReport::default(), keys.len() * nodes).collect();
        Self {
            sent_at: now,
            keys,
            reports,
            unchanged: NodeSet::default(),
            replies: 0,
            has_news: false,
            quiet_until: now,
            poll_at,
            recheck_at,
        }
    }

    fn nodes(&self) -> usize {
        self.reports.len() / self.keys.len()
    }

    /// Returns the report on the request's key with the index `key`, if that key was checked.
    pub(super) fn report(&mut self, key: usize, node: NodeId) -> Option<&mut NodeReport> {
        let index = self.keys.position(key)? * self.nodes() + node.index();
        self.reports.get_mut(index)
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &NodeReport> {
        self.reports.iter()
    }

    /// Iterates over the reports of `node` on all keys.
    pub(super) fn on(&mut self, node: NodeId) -> impl Iterator<Item = &mut NodeReport> {
        let nodes = self.nodes();
        self.reports.iter_mut().skip(node.index()).step_by(nodes)
    }

    pub(super) fn set_all(&mut self, node: NodeId, status: Status) {
        self.on(node).for_each(|report| *report = NodeReport { status, ..NodeReport::default() });
    }

    pub(super) fn forget_reports(&mut self) {
        self.reports.fill(NodeReport::default());
    }

    /// Records that the `unchanged` nodes still track the keys since the previous check.
    pub(super) fn keep_tracking(&mut self, unchanged: NodeSet) {
        self.unchanged = unchanged;
        unchanged.for_each(|node| self.on(node).for_each(|report| report.tracking = Tracking::On));
    }

    /// Returns `true` if `node` will report the next change of every key.
    pub(super) fn is_tracked(&mut self, node: NodeId) -> bool {
        self.on(node).all(|report| report.tracking == Tracking::On)
    }

    /// Returns `true` if no key can become free on `node` before `until` without a notification.
    pub(super) fn is_watched(&mut self, node: NodeId, until: Time) -> bool {
        self.on(node).all(|report| match (report.status, report.tracking) {
            (Status::Taken { place, at }, Tracking::On) => {
                place.state == State::Held && place.ttl.is_some_and(|ttl| until < at.after(ttl))
            }
            _ => false,
        })
    }

    /// Returns `true` if every quorum includes a node that has yet to answer the check.
    pub(super) fn is_in_flight(&self, quorum: Quorum) -> bool {
        let last_key = self.reports.iter().rev().take(self.nodes());
        last_key.filter(|report| report.status == Status::Asked).count() > quorum.spare()
    }

    /// Returns the waiter's most promising place for any key. While a key may be held on so many nodes
    /// that no quorum is left, movement on its other nodes is ignored.
    pub(super) fn best_place(&self, quorum: Quorum) -> Option<Place> {
        let is_held = |place: &Place| place.state == State::Held;
        let places = self.reports.chunks(self.nodes()).flat_map(|reports| {
            let places = reports.iter().filter_map(NodeReport::place);
            let held = places.clone().filter(is_held).count();
            let asked = reports.iter().filter(|report| report.status == Status::Asked).count();
            let is_blocked = held > 0 && held + asked > quorum.spare();
            places.filter(move |place| !is_blocked || is_held(place))
        });
        places.min_by_key(|place| (is_held(place), place.position))
    }

    /// Returns the index of the key that a request for all keys waits for next. That stays `current`
    /// until it is free and another key is known to have no free quorum.
    pub(super) fn key_to_await(&self, current: usize, quorum: Quorum) -> usize {
        let is_free = |(index, key): (usize, Availability)| index == current && key.is_open;
        if !self.availabilities(quorum, &RetryHistory::default()).any(is_free) {
            return current;
        }
        self.blocked_key(quorum, |_| true).unwrap_or(current)
    }

    /// Returns the index of a key for which an earlier waiter is ahead in every quorum.
    pub(super) fn key_with_earlier_waiter(&self, quorum: Quorum) -> Option<usize> {
        self.blocked_key(quorum, |place| {
            place.position > 0 || place.state == State::Reserved && !place.asks_to_rejoin()
        })
    }

    /// Returns `true` if a key has a holder in every quorum.
    pub(super) fn has_held_key(&self, quorum: Quorum) -> bool {
        self.blocked_key(quorum, |place| place.state != State::Reserved).is_some()
    }

    /// Returns whether a key lacks an expiry in every quorum, so that no holder will free it.
    /// Returns `None` if too few nodes have reported.
    pub(super) fn has_endless_key(&self, quorum: Quorum) -> Option<bool> {
        let is_endless = |place: &Place| place.state == State::Held && place.ttl.is_none();
        if self.blocked_key(quorum, is_endless).is_some() {
            return Some(true);
        }
        let may_be_endless = |report: &&NodeReport| match report.status {
            Status::Taken { place, .. } => is_endless(&place),
            status => status != Status::Open,
        };
        let mut keys = self.reports.chunks(self.nodes());
        keys.all(|reports| reports.iter().filter(may_be_endless).count() <= quorum.spare())
            .then_some(false)
    }

    /// Returns the index of the first key for which every quorum reports a place that `blocks`.
    fn blocked_key(&self, quorum: Quorum, blocks: fn(&Place) -> bool) -> Option<usize> {
        let count = |reports: &[NodeReport]| {
            reports.iter().filter_map(NodeReport::place).filter(blocks).count()
        };
        let mut keys = self.keys.iter().zip(self.reports.chunks(self.nodes()));
        keys.find(|(_, reports)| count(reports) > quorum.spare()).map(|(index, _)| index)
    }

    /// Returns `true` if a quorum of nodes would grant one of the checked keys.
    pub(super) fn is_any_open(&self, quorum: Quorum) -> bool {
        self.availabilities(quorum, &RetryHistory::default()).any(|(_, key)| key.is_open)
    }

    /// Iterates over the index and the availability of each checked key.
    pub(super) fn availabilities(
        &self,
        quorum: Quorum,
        history: &RetryHistory,
    ) -> impl Iterator<Item = (usize, Availability)> {
        let availability = move |reports| Availability::of(reports, quorum, history.round_trip);
        self.keys.iter().zip(self.reports.chunks(self.nodes()).map(availability))
    }
}
