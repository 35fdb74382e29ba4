//! Combines the nodes' reports on one key into an estimate of when a quorum may be free.

use std::time::Duration;

use smallvec::SmallVec;

use crate::{
    redlock::{
        quorum::Quorum,
        wire::{
            notification::RemainingTtl,
            queue::{CALL, Place, State},
        },
    },
    types::Time,
};

/// What one node has last reported to a waiter about one key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeReport {
    pub(super) status: Status,
    pub(super) tracking: Tracking,
    /// When the node reported a change that a read has yet to confirm as an extension.
    pub(super) doubted_at: Option<Time>,
}

/// Whether a node will send an invalidation when a key next changes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Tracking {
    #[default]
    Unavailable,
    /// The node could track the key, but has not been asked since its last change.
    Off,
    /// The `PTTL` that starts the tracking is unanswered.
    Requested,
    On,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Status {
    /// The waiter has no current information, and the node will send none unless it is asked.
    #[default]
    Unknown,
    /// A reply is on its way. Asking again would only add to the load of a slow node.
    Asked,
    /// The node relays the waiter's entry from the queue of another slot, and will call it.
    Relayed,
    /// The node would grant the lock to this waiter, or has done so.
    Open,
    /// The lock is not available, according to a report that arrived at `at`.
    Taken { place: Place, at: Time },
    /// The key has changed at `at`, since the node reported `place`.
    Changed { place: Place, at: Time },
    /// The node has restarted or lost the key, and is not asked for the lock before `until`.
    Quarantined { until: Time },
    /// The node is disconnected. The waiter is informed when it reconnects.
    Disconnected,
}

impl NodeReport {
    /// Returns the waiter's place, if the node has reported that the lock is not available.
    pub(super) fn place(&self) -> Option<Place> {
        match self.status {
            Status::Taken { place, .. } => Some(place),
            _ => None,
        }
    }

    /// Returns the latest place that the node has reported, even if the key has changed since.
    pub(super) fn last_place(&self) -> Option<Place> {
        match self.status {
            Status::Taken { place, .. } | Status::Changed { place, .. } => Some(place),
            _ => None,
        }
    }

    /// Records that the key has changed, which also ends its tracking. If its holder `is_staying`,
    /// the waiter reads the key before it believes that.
    pub(super) fn invalidate(&mut self, now: Time, is_staying: bool) {
        if self.tracking == Tracking::On {
            self.tracking = Tracking::Off;
        }
        match self.place() {
            Some(place) if is_staying && is_standby(place) => self.doubted_at = Some(now),
            Some(place) => self.status = Status::Changed { place, at: now },
            // A vanished key may have been written back, or reserved for this waiter.
            None if matches!(self.status, Status::Quarantined { .. }) => {
                self.status = Status::Quarantined { until: now };
            }
            None => {}
        }
    }

    /// Compares `ttl`, which was read when tracking of the key began, with the node's earlier
    /// report. No notification covers the time between the two, so a difference marks the key as
    /// changed, unless its holder `is_staying`.
    pub(super) fn compare_ttl(
        &mut self,
        now: Time,
        ttl: RemainingTtl,
        round_trip: Duration,
        is_staying: bool,
    ) {
        let doubted_at = self.doubted_at.take();
        let Status::Taken { place, at } = self.status else {
            return;
        };
        let expiry = place.ttl.map(|ttl| at.after(ttl));
        let is_same = match (place.state, ttl) {
            (State::Held, RemainingTtl::ExpiresIn(ttl)) => {
                is_near(expiry, Some(now.after(ttl)), round_trip)
            }
            (State::Held | State::Listed | State::Reserved, RemainingTtl::Gone) => false,
            _ => true,
        };
        self.status = match ttl {
            RemainingTtl::ExpiresIn(ttl) if !is_same && is_staying && is_standby(place) => {
                Status::Taken { place: Place { ttl: Some(ttl), ..place }, at: now }
            }
            // A notification without a new expiry may be spurious, and only checks count those.
            _ if !is_same || doubted_at.is_some() => Status::Changed { place, at },
            _ => self.status,
        };
    }

    /// Returns `true` if the node owes the waiter no reply, and will tell it when it comes first.
    pub(super) fn is_parked(&self) -> bool {
        let is_behind = match self.status {
            Status::Taken { place, .. } => place.position > 0 && place.is_subscribed,
            Status::Relayed | Status::Disconnected | Status::Quarantined { .. } => true,
            Status::Unknown | Status::Asked | Status::Open | Status::Changed { .. } => false,
        };
        is_behind && self.tracking != Tracking::Requested
    }

    /// Returns when the waiter must start to track the key, if it does not yet.
    ///
    /// Every waiter tracks the key eventually, because the waiters ahead may be paused, and a
    /// holder may not serve the queue or not be allowed to publish.
    pub(super) fn watch_at(&self) -> Option<Time> {
        let (Status::Taken { place, at }, Tracking::Off) = (self.status, self.tracking) else {
            return None;
        };
        Some(match self.doubted_at {
            Some(at) => at.after(backup_delay(place)),
            None if place.is_subscribed => at.after(watch_delay(place)),
            None => at,
        })
    }

    /// Returns when the node is worth asking again, if that is known.
    ///
    /// Waiters further back ask later, because one waiter at the front is enough to move the queue.
    fn due(&self, round_trip: Duration) -> Option<Time> {
        // Only a check tells a waiter without a subscription that it has moved up.
        let delay = |place: Place| match place.is_subscribed {
            true => backup_delay(place),
            false => (round_trip * place.position.into()).min(CALL / 3),
        };
        match self.status {
            Status::Open => Some(Time::from_nanos(0)),
            Status::Changed { place, at } => Some(at.after(delay(place))),
            Status::Taken { place, at } => place.ttl.map(|ttl| {
                let delay =
                    if place.state == State::Held { delay(place) } else { backup_delay(place) };
                at.after(ttl.saturating_add(EXPIRY_SLACK + delay))
            }),
            Status::Quarantined { until } => Some(until),
            Status::Unknown | Status::Asked | Status::Relayed | Status::Disconnected => None,
        }
    }

    /// Returns `true` if the waiter will learn, without polling, when the lock is free on the node.
    fn is_notified(&self) -> bool {
        match self.status {
            Status::Taken { place, .. } => {
                self.tracking != Tracking::Unavailable || will_be_called(place)
            }
            Status::Asked
            | Status::Relayed
            | Status::Changed { .. }
            | Status::Quarantined { .. }
            | Status::Disconnected => true,
            Status::Unknown | Status::Open => false,
        }
    }
}

/// Returns `true` if `place` stays valid for as long as the lock's holder does. A waiter without a
/// subscription learns only from a join that those ahead have left.
pub(super) fn is_standby(place: Place) -> bool {
    place.state == State::Held && place.is_subscribed
}

/// Returns `true` if the holder is known to serve the queue, and the node can notify the waiter.
fn will_be_called(place: Place) -> bool {
    place.is_subscribed && place.is_managed
}

/// Returns how long a waiter relies on the waiters ahead of it to keep the queue moving.
pub(super) fn backup_delay(place: Place) -> Duration {
    BACKUP_STEP * place.position.into()
}

/// Returns how long a subscribed waiter relies on notices before it tracks the key.
fn watch_delay(place: Place) -> Duration {
    match place.state {
        _ if !place.is_managed => backup_delay(place),
        // Such a holder serves the queue unless its key is deleted, and each handoff costs a tracking
        // waiter a join. With the square of the position, a queue of any length causes few of them.
        State::Held => BACKUP_STEP + backup_delay(place) * place.position.into(),
        State::Listed | State::Reserved | State::Turn => BACKUP_STEP + backup_delay(place),
    }
}

/// Returns `true` if two reported expiry times can be the same, given that a report can be late by
/// `delay`. `None` is a key without an expiry.
pub(super) fn is_near(one: Option<Time>, other: Option<Time>, delay: Duration) -> bool {
    one.zip(other).map_or(one == other, |(one, other)| {
        one.since(other).max(other.since(one)) <= EXPIRY_PRECISION + delay
    })
}

/// Whether and when a quorum of nodes may grant one key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Availability {
    /// `true` if a quorum of nodes has reported that it would grant the lock.
    pub(super) is_open: bool,
    /// When the lock may be free on a quorum, if that is known.
    pub(super) due: Option<Time>,
    /// `true` if the waiter will be informed before the lock is free on a quorum.
    pub(super) is_notified: bool,
    /// `true` if the waiter is first in line on a quorum, where no node is about to call it. It can
    /// then try to acquire the lock at `due` without asking first.
    pub(super) is_next: bool,
}

impl Availability {
    pub(super) fn of(reports: &[NodeReport], quorum: Quorum, round_trip: Duration) -> Self {
        let needed = usize::from(quorum.needed());
        let count =
            |is: &dyn Fn(&NodeReport) -> bool| reports.iter().filter(|report| is(report)).count();
        let mut dues: SmallVec<Time, 7> =
            reports.iter().filter_map(|report| report.due(round_trip)).collect();
        dues.sort_unstable();
        let is_next = |report: &NodeReport| match report.status {
            Status::Open => true,
            Status::Taken { place, .. } => place.position == 0 && place.state == State::Held,
            _ => false,
        };
        let open = count(&|report| report.status == Status::Open);
        let changed = count(&|report| matches!(report.status, Status::Changed { .. }));
        let reserved = count(&|report| {
            report.is_notified() && report.place().is_some_and(|it| it.state == State::Reserved)
        });
        let silent = count(&|report| report.place().is_some() && !report.is_notified());
        // The nodes that send no notifications may have seen the same change. A reservation also
        // shows that the holder has gone, but its node may never become due.
        let may_be_free_unseen = [changed, changed + reserved]
            .into_iter()
            .any(|seen| seen > 0 && (open + seen + 1..=open + seen + silent).contains(&needed));
        let can_become_due = count(&|report| report.status != Status::Unknown) >= needed;
        Self {
            is_open: open >= needed,
            due: dues.get(needed - 1).copied(),
            is_notified: count(&NodeReport::is_notified) > quorum.spare()
                && can_become_due
                && !may_be_free_unseen,
            is_next: count(&is_next) >= needed,
        }
    }

    /// Combines the availabilities of two keys that are both needed.
    pub(super) fn and(self, other: Self) -> Self {
        // A closed key needs attention when it is due, because its queue may have to be served.
        match (self.is_open, other.is_open) {
            (true, _) => other,
            (_, true) => self,
            _ => Self { is_next: false, ..self.or(other) },
        }
    }

    /// Combines the availabilities of two keys of which either is enough.
    pub(super) fn or(self, other: Self) -> Self {
        let first = if other.rank() < self.rank() { other } else { self };
        Self { is_notified: self.is_notified && other.is_notified, ..first }
    }

    /// Returns a value that is lower for a key that is open or due sooner.
    pub(super) fn rank(&self) -> (bool, Time) {
        (!self.is_open, self.due.unwrap_or(Time::NEVER))
    }
}

/// Added to a reported TTL, because a key still exists during the millisecond in which it expires.
const EXPIRY_SLACK: Duration = Duration::from_millis(1);

/// The tolerance for comparing expiry times, which servers report in whole milliseconds.
const EXPIRY_PRECISION: Duration = Duration::from_millis(2);

/// The delay for each waiter ahead before a waiter checks that the queue still moves. A queue of
/// any length then causes only a few dozen such checks per second.
pub(super) const BACKUP_STEP: Duration = Duration::from_millis(150);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::from_nanos(millis * 1_000_000)
    }

    fn held(millis: u64, position: u16, is_tracked: bool) -> NodeReport {
        let place = Place { position, ..Place::held(Some(Duration::from_millis(millis))) };
        let tracking = if is_tracked { Tracking::On } else { Tracking::Unavailable };
        NodeReport { status: Status::Taken { place, at: at(0) }, tracking, doubted_at: None }
    }

    fn report(status: Status) -> NodeReport {
        NodeReport { status, ..NodeReport::default() }
    }

    fn availability(reports: &[NodeReport]) -> Availability {
        let quorum = Quorum::of(reports.len().try_into().unwrap());
        Availability::of(reports, quorum, Duration::from_millis(2))
    }

    #[test]
    fn a_quorum_may_be_free_once_enough_keys_have_ended() {
        let open = report(Status::Open);
        let unknown = report(Status::Unknown);
        let quarantined = report(Status::Quarantined { until: at(20) });
        let late = held(30, 0, true);
        let early = held(10, 0, true);
        assert_eq!(availability(&[late, early, unknown, unknown, unknown]).due, None);
        assert_eq!(availability(&[late, early, quarantined, unknown, open]).due, Some(at(20)));
        assert_eq!(availability(&[late, early, quarantined, open, open]).due, Some(at(11)));
        assert!(availability(&[open, early, quarantined, open, open]).is_open);
        assert_eq!(availability(&[held(10, 3, true)]).due, Some(at(17)), "three round trips later");
        assert_eq!(availability(&[held(10, 1020, true)]).due, Some(at(111)), "in time for a call");
    }

    #[test]
    fn waiter_needs_notifications_from_enough_nodes() {
        let tracked = held(9, 0, true);
        let untracked = held(9, 0, false);
        assert!(!availability(&[tracked, untracked, untracked]).is_notified);
        assert!(!availability(&[tracked, untracked, report(Status::Unknown)]).is_notified);
        assert!(availability(&[tracked, untracked, report(Status::Disconnected)]).is_notified);
        assert!(
            !availability(&[tracked, report(Status::Unknown)]).is_notified,
            "one node is no quorum"
        );
    }

    #[test]
    fn waiter_polls_if_changed_and_untracked_nodes_form_a_quorum() {
        let tracked = held(9, 0, true);
        let untracked = held(9, 0, false);
        let changed = report(Status::Changed { place: Place::held(None), at: at(1) });
        assert!(availability(&[tracked, untracked]).is_notified);
        assert!(!availability(&[changed, untracked]).is_notified);
        assert!(!availability(&[changed, tracked, untracked]).is_notified);
        assert!(availability(&[changed, tracked, tracked]).is_notified);
        let place = Place { state: State::Reserved, ..Place::held(Some(CALL)) };
        let reserved = NodeReport { status: Status::Taken { place, at: at(1) }, ..tracked };
        assert!(!availability(&[reserved, untracked]).is_notified);
        assert!(!availability(&[changed, reserved, untracked]).is_notified);
        assert!(availability(&[changed, changed, untracked]).is_notified, "the key is due already");
    }

    #[test]
    fn several_keys_are_open_if_all_or_any_are() {
        let open = availability(&[report(Status::Open)]);
        let closed = availability(&[held(9, 0, true)]);
        assert_eq!((open.and(closed).is_open, open.and(closed).due), (false, Some(at(10))));
        assert!(open.and(open).is_open && closed.or(open).is_open && !closed.or(closed).is_open);
    }
}
