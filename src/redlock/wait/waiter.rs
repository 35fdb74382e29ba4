//! The state of one waiting request.

use std::time::Duration;

use smallvec::SmallVec;

use super::{
    Step,
    outlook::{Outlook, Status, View},
};
use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
        wire::queue::{Place, State, Ticket},
    },
    types::Time,
};

/// What one waiting request has learned from the nodes, and when it must act next.
#[derive(Debug, Default)]
pub(super) struct Waiter {
    /// `true` if the request is in the local queue for its key.
    pub(super) is_queued: bool,
    /// The step to take when the request's timer fires.
    pub(super) next: Step,
    /// `true` if news about the key may reschedule the request's timer.
    pub(super) is_listening: bool,
    /// When the locker began to hold the lock without a break, if this request retakes it.
    pub(super) retaken_since: Option<Time>,
    pub(super) membership: Membership,
    pub(super) check: Check,
    pub(super) views: Views,
    pub(super) pace: Pace,
    pub(super) offer: OfferState,
    /// The nodes that failed the latest attempt for a reason other than contention.
    pub(super) failing: NodeSet,
    /// `true` if a node did not answer the latest attempt in time.
    pub(super) had_timeout: bool,
}

/// A request's presence in the wait queues on the nodes.
#[derive(Debug, Default)]
pub(super) struct Membership {
    pub(super) ticket: Option<Ticket>,
    /// `true` if the nodes have been asked for the time, which the ticket needs.
    pub(super) has_asked_time: bool,
    /// `true` if the request may have entries on the nodes.
    pub(super) has_joined: bool,
    /// When the request first joined.
    pub(super) joined_at: Option<Time>,
    /// `true` if the engine has reported the first join to its driver.
    pub(super) is_reported: bool,
    /// The nodes on which the queue script has failed. They are tried again at `retry_at`.
    pub(super) rejected_by: NodeSet,
    pub(super) retry_at: Time,
    /// The latest interval before such a retry.
    retry_after: Duration,
    /// The time from which checks must track the key.
    pub(super) track_from: Option<Time>,
    /// When the request was first known to be at the front.
    pub(super) first_since: Option<Time>,
}

/// The latest *check*: one query per key and node, which joins the queue or reads the key's TTL.
#[derive(Debug, Default)]
pub(super) struct Check {
    /// Identifies the replies to this check.
    pub(super) number: u32,
    pub(super) at: Time,
    pub(super) kind: CheckKind,
    /// The nodes on which the key was tracked, unchanged and unexpired when the check began. If the
    /// key turns out to be gone there, the node has failed to send a notification.
    pub(super) unchanged: NodeSet,
    /// The number of nodes that have replied.
    pub(super) replies: u8,
    /// When the next check is needed, whatever the state of the lock.
    pub(super) again_at: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum CheckKind {
    /// `PTTL`, because the queue cannot be used.
    #[default]
    Ttl,
    /// A call of the queue script that only reports the server's time.
    Clock,
    Join,
    /// A join that also offers a token.
    Offer,
}

/// The state of a request that can offer a token.
#[derive(Debug, Default)]
pub(super) struct OfferState {
    /// When the first node granted the current offer.
    pub(super) granted_at: Option<Time>,
    /// `true` if the request gave up a minority of grants. It offers again only if the lock may be
    /// free, because a holder may need those nodes.
    pub(super) is_withheld: bool,
    /// `true` if a node could not use an offer, or its grant did not count. The request then claims
    /// its turn with an ordinary acquire, whose votes report any lasting cause.
    pub(super) has_failed: bool,
}

/// The timers that keep a waiter from asking the nodes too often or too rarely.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// How long a quorum of nodes takes to reply.
    pub(super) round_trip: Duration,
    /// The number of checks that have asked about the lock, by which retry delays grow.
    pub(super) checks: u32,
    /// When to ask again if the waiter cannot rely on notifications.
    pub(super) poll_at: Time,
    /// The current polling interval in a queue that is moving, and the position last seen there.
    pub(super) poll: Duration,
    pub(super) position: Option<u16>,
    /// When to ask again if the waiter can rely on notifications, and the current interval.
    pub(super) recheck_at: Time,
    pub(super) recheck: Duration,
    /// `true` if the scheduled or current attempt was prompted by a lock that seemed free.
    pub(super) is_prompted: bool,
    /// The number of such attempts that have failed in a row, and when the last one did.
    pub(super) misses: u32,
    pub(super) missed_at: Time,
    /// The lock's expiry as last seen, and the number of checks that have found it unchanged.
    pub(super) expiry: Option<Time>,
    pub(super) idle_checks: u32,
}

/// A waiter's view of each of its keys on each node.
#[derive(Debug, Default)]
pub(super) struct Views {
    nodes: usize,
    views: SmallVec<[View; 5]>,
}

impl Waiter {
    /// Resets the state for a new request.
    pub(super) fn begin(&mut self, is_queued: bool, retaken_since: Option<Time>) {
        *self = Self { is_queued, retaken_since, ..Self::default() };
    }

    /// Replaces the latest check with a new one of `kind`, which `nodes` may take `node_timeout` to
    /// answer.
    pub(super) fn next_check(
        &mut self,
        now: Time,
        kind: CheckKind,
        nodes: impl Iterator<Item = NodeId>,
        node_timeout: Duration,
    ) {
        let is_unchanged = |view: &mut View| match view.status {
            Status::Taken { place, at } => {
                view.is_tracked
                    && place.state == State::Held
                    && place.ttl.is_some_and(|ttl| now.after(node_timeout) < at.after(ttl))
            }
            _ => false,
        };
        let number = self.check.number + 1;
        let unchanged =
            nodes.filter(|node| number > 1 && self.views.on(*node).all(is_unchanged)).collect();
        self.check = Check { number, at: now, kind, unchanged, ..Check::default() };
    }

    /// Makes sure that the next check starts no later than `at`.
    pub(super) fn check_by(&mut self, at: Time) {
        self.check.again_at = Some(self.check.again_at.map_or(at, |other| other.min(at)));
    }

    /// Returns how long to wait for the remaining nodes after some have reported a turn or a grant.
    pub(super) fn patience(&self) -> Duration {
        PATIENCE_MIN.max(self.pace.round_trip * 4)
    }
}

impl Membership {
    /// Avoids the queue of `node` for a while, because the queue script has failed there.
    pub(super) fn reject(&mut self, now: Time, node: NodeId) {
        if self.rejected_by.is_empty() {
            self.retry_after = (self.retry_after * 2).clamp(QUEUE_RETRY_MIN, QUEUE_RETRY_MAX);
        }
        self.rejected_by.insert(node);
        self.retry_at = now.after(self.retry_after);
    }
}

impl Views {
    /// Forgets all knowledge of the `keys` keys on the `nodes` nodes.
    pub(super) fn reset(&mut self, keys: usize, nodes: usize) {
        self.nodes = nodes;
        self.views.clear();
        self.views.resize(keys * nodes, View::default());
    }

    pub(super) fn get_mut(&mut self, key: usize, node: NodeId) -> Option<&mut View> {
        self.views.get_mut(key * self.nodes + node.index())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &View> {
        self.views.iter()
    }

    /// Iterates over the views of all keys on `node`.
    pub(super) fn on(&mut self, node: NodeId) -> impl Iterator<Item = &mut View> {
        self.views.iter_mut().skip(node.index()).step_by(self.nodes.max(1))
    }

    pub(super) fn set_all(&mut self, node: NodeId, status: Status) {
        self.on(node).for_each(|view| *view = View { status, is_tracked: false });
    }

    /// Returns the waiter's most promising place for any key. While a key may be held on so many nodes
    /// that no quorum is left, movement on its other nodes is ignored.
    pub(super) fn best_place(&self, quorum: Quorum) -> Option<Place> {
        let is_held = |place: &Place| place.state == State::Held;
        let places = self.views.chunks(self.nodes.max(1)).flat_map(|views| {
            let places = views.iter().filter_map(View::place);
            let held = places.clone().filter(is_held).count();
            let asked = views.iter().filter(|view| view.status == Status::Asked).count();
            let is_blocked = held > 0 && held + asked > quorum.spare();
            places.filter(move |place| !is_blocked || is_held(place))
        });
        places.min_by_key(|place| (is_held(place), place.position))
    }

    /// Iterates over the outlook of each key.
    pub(super) fn outlooks(
        &self,
        quorum: Quorum,
        round_trip: Duration,
    ) -> impl Iterator<Item = Outlook> + Clone {
        let keys = self.views.chunks(self.nodes.max(1));
        keys.map(move |views| Outlook::of(views, quorum, round_trip))
    }
}

/// The shortest wait for the remaining nodes. A busy machine may need this long even if all nodes
/// are healthy.
const PATIENCE_MIN: Duration = Duration::from_millis(10);

/// The bounds of the time for which a waiter avoids a queue whose script has failed. The time
/// doubles with each failure, because the cause may be permanent.
const QUEUE_RETRY_MIN: Duration = Duration::from_secs(1);
const QUEUE_RETRY_MAX: Duration = Duration::from_secs(60);
