//! The local queue of one key.
//!
//! Only the *active* requests at the front of the queue talk to the nodes. Consecutive requests that
//! can hold the lock at the same time are active together, up to a *window*. A refusal closes the
//! window to one request, so a thousand local waiters cost the nodes no more than that. Each grant
//! that shows room for more widens it again, so it doubles with every round trip while the lock has
//! room.
//!
//! A request is *patient* once a later one has given up. Loops of short timeouts keep their ranks
//! ahead of it, but are out of the nodes' queues at each timeout, or throttled. One patient request
//! is therefore always active, so that the locker stays in those queues.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    time::Duration,
};

use smallvec::SmallVec;

use crate::{
    error::Ending,
    redlock::{
        kind::LockKind,
        request::{Obstacle, Request},
        rules::Terms,
        util::RequestId,
    },
    types::Time,
};

/// This locker's requests for one key or one list of keys, and what earlier ones have learned.
#[derive(Debug, Default)]
pub(crate) struct LocalQueue {
    /// When the locker first acquired the lock, if it has retaken it since without a wait queue.
    pub(crate) retaken_since: Option<Time>,
    /// The active requests, in the order of their ranks.
    active: SmallVec<(Position, RequestId, SharingClass), 2>,
    /// The number of requests that may be active, if one was refused since the queue was empty.
    window: Option<usize>,
    /// The limit on the lock's holders, if the latest failed attempt has met it.
    pub(crate) limit_met: Option<Ending>,
    /// Whether the latest conclusive check has found a key without an expiry in every quorum.
    pub(crate) has_other_data: bool,
    /// The requests that are not active yet. There are none unless one is active.
    behind: BTreeMap<Position, (RequestId, SharingClass)>,
    /// The rank of each request in `behind`, by its serial number.
    arrivals: BTreeMap<u64, Time>,
    /// The highest serial number of a request that has given up. Lower ones are patient.
    patient_below: u64,
    contended_until: Time,
    /// Set if this locker's latest waiter at the nodes has given up.
    pub(crate) futile_wait: Option<FutileWait>,
    /// The latest obstacle known from a request or a hold that has ended, and when it ended.
    obstacle: (Obstacle, Time),
    /// The seniority of each request that gave up, oldest first, with the time until which another
    /// may inherit it. Every request removes one, so they never outnumber the concurrent requests.
    vacated: BinaryHeap<Reverse<(Seniority, Time)>>,
    /// The latest of those times.
    vacated_until: Time,
    /// `true` while the table has scheduled the queue's removal.
    pub(super) is_lingering: bool,
}

/// A request's place in a local queue.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Position {
    /// The time from which the request counts as waiting, here and on the nodes.
    pub(crate) rank: Time,
    /// A number that grows with each arrival, and orders requests of equal rank.
    pub(crate) serial: u64,
}

/// What a request has gained by waiting.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Seniority {
    /// See [`Position::rank`].
    pub(crate) rank: Time,
    /// For a request that needs several keys: the latest period for which it has reserved them all,
    /// and the end of that period if it is not over.
    pub(crate) reserve_for: Duration,
    pub(crate) reserved_until: Option<Time>,
}

/// A wait that has ended without the lock, and suggests that no shorter one would get it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FutileWait {
    pub(crate) length: Duration,
    /// When the wait is too long ago to suggest anything.
    pub(crate) expires_at: Time,
}

/// The properties that decide which requests can hold a lock at the same time.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct SharingClass {
    kind: LockKind,
    /// The most holders that the lock admits.
    size: usize,
    /// Readers with equal terms need only one active request, because they share its grant.
    terms: Option<Terms>,
}

impl SharingClass {
    pub(crate) fn of(request: &Request) -> Self {
        let size = match request.kind() {
            kind if kind.is_exclusive() => 1,
            _ if request.needs_any_key() => request.keys().count(),
            _ => request.spec().max_holders.try_into().unwrap_or(usize::MAX),
        };
        Self { kind: request.kind(), size, terms: request.terms() }
    }

    pub(crate) fn has_one_place(self) -> bool {
        self.size == 1
    }
}

// The waiting requests.
impl LocalQueue {
    /// Returns the first of the active requests.
    pub(crate) fn head(&self) -> Option<RequestId> {
        self.active().next()
    }

    pub(crate) fn active(&self) -> impl Iterator<Item = RequestId> {
        self.active.iter().map(|(_, id, _)| *id)
    }

    /// Returns `true` if a request waits for the active ones.
    pub(crate) fn has_inactive(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Returns the first inactive request, if it wants the same as the active ones.
    pub(crate) fn next_alike(&self) -> Option<RequestId> {
        let (_, (id, class)) = self.behind.first_key_value()?;
        self.active.iter().all(|(.., other)| other == class).then_some(*id)
    }

    /// Adds a request, and returns `true` if it is active.
    pub(crate) fn join(&mut self, id: RequestId, position: Position, class: SharingClass) -> bool {
        let is_active =
            self.precedes_head(position) || self.behind.is_empty() && self.has_room_for(class);
        if is_active {
            self.activate(id, position, class);
        } else {
            self.put_behind(id, position, class);
        }
        is_active
    }

    /// Removes a request. The caller must then call [`admit`](Self::admit) until it returns `None`.
    pub(crate) fn leave(&mut self, id: RequestId, position: Position) {
        if self.take_behind(position).is_none() {
            self.active.retain(|(_, other, _)| *other != id);
        }
        if self.active.is_empty() && self.behind.is_empty() {
            self.window = None;
            self.has_other_data = false;
        }
    }

    /// Activates a request that is not active, if one can be.
    pub(crate) fn admit(&mut self) -> Option<RequestId> {
        let position = self.next_to_admit()?;
        let (id, class) = self.take_behind(position).expect("the request is behind");
        self.activate(id, position, class);
        Some(id)
    }

    /// Records that the request at `position` has given up.
    pub(crate) fn record_give_up(&mut self, position: Position) {
        self.patient_below = self.patient_below.max(position.serial);
    }

    /// Records that an attempt of an active request has failed.
    pub(crate) fn close_window(&mut self) {
        self.window = Some(1);
    }

    /// Records that the nodes have granted a request, and may have room for more.
    pub(crate) fn widen_window(&mut self) {
        self.window = self.window.map(|window| window.saturating_add(1));
    }

    /// Returns `true` if the active request `id` must not wait at the nodes, because an earlier
    /// one for the same shared lock does so.
    pub(crate) fn is_surplus(&self, id: RequestId) -> bool {
        let mut later = self.active.iter().skip(1);
        later.any(|(_, other, class)| *other == id && !class.has_one_place())
            && self.active_patient() != Some(id)
    }

    /// Makes the [surplus](Self::is_surplus) request `id` inactive. It keeps its `position`.
    pub(crate) fn deactivate(&mut self, id: RequestId, position: Position) {
        let index = self.active().position(|other| other == id).expect("the request is active");
        let (.., class) = self.active.remove(index);
        self.put_behind(id, position, class);
    }

    /// Returns the active request that has arrived first, if it is patient.
    fn active_patient(&self) -> Option<RequestId> {
        let (position, id, _) = self.active.iter().min_by_key(|(position, ..)| position.serial)?;
        (position.serial < self.patient_below).then_some(*id)
    }

    /// Returns the position of the next request that becomes active, if any can.
    fn next_to_admit(&self) -> Option<Position> {
        let (&first, &(_, class)) = self.behind.first_key_value()?;
        if self.precedes_head(first) || self.has_room_for(class) {
            return Some(first);
        }
        let (&serial, &rank) = self.arrivals.first_key_value().expect("each request has arrived");
        let is_needed = serial < self.patient_below && self.active_patient().is_none();
        is_needed.then_some(Position { rank, serial })
    }

    fn put_behind(&mut self, id: RequestId, position: Position, class: SharingClass) {
        self.behind.insert(position, (id, class));
        self.arrivals.insert(position.serial, position.rank);
    }

    fn take_behind(&mut self, position: Position) -> Option<(RequestId, SharingClass)> {
        self.arrivals.remove(&position.serial);
        self.behind.remove(&position)
    }

    /// Returns `true` if `position` has an inherited rank that is older than all active ones. A
    /// caller that retries with short timeouts would starve if each of its requests had to wait for
    /// a later one.
    fn precedes_head(&self, position: Position) -> bool {
        self.active.first().is_some_and(|(head, ..)| position.rank < head.rank)
    }

    fn has_room_for(&self, class: SharingClass) -> bool {
        let is_compatible = |(.., other): &(Position, RequestId, SharingClass)| {
            (other.kind, other.size) == (class.kind, class.size)
                && (class.terms.is_none() || other.terms != class.terms)
        };
        let window = self.window.unwrap_or(usize::MAX).min(class.size);
        self.active.is_empty()
            || self.active.len() < window && self.active.iter().all(is_compatible)
    }

    fn activate(&mut self, id: RequestId, position: Position, class: SharingClass) {
        let index = self.active.partition_point(|(other, ..)| other.rank <= position.rank);
        self.active.insert(index, (position, id, class));
    }
}

// What the queue remembers of requests that have ended.
impl LocalQueue {
    /// Records that another client held or wanted the lock at this locker's latest request.
    pub(crate) fn record_contention(&mut self, now: Time) {
        self.contended_until = now.after(MEMORY);
    }

    /// Records that this locker's latest request found the lock free.
    pub(crate) fn forget_contention(&mut self) {
        self.contended_until = Time::default();
    }

    /// Returns `true` if a plain acquire would probably be refused. This only chooses a request's
    /// first command, so a wrong answer costs at most a round trip.
    pub(crate) fn is_contended(&self, now: Time) -> bool {
        now < self.contended_until
    }

    /// Keeps the `obstacle` known from a request or a hold that ends at `now`.
    pub(crate) fn record_obstacle(&mut self, now: Time, obstacle: Obstacle) {
        self.obstacle =
            (if obstacle.is_contention() { Obstacle::EarlierHolder } else { obstacle }, now);
    }

    /// Returns the recorded obstacle, if it applies to a request that began at `since`.
    pub(crate) fn obstacle_since(&self, since: Time) -> Option<&Obstacle> {
        let (obstacle, at) = &self.obstacle;
        (since <= *at).then_some(obstacle)
    }

    /// Keeps the `seniority` of a request that has stopped waiting, for a caller that asks again. A
    /// caller that retries with short timeouts would otherwise never reach the front.
    pub(crate) fn vacate(&mut self, now: Time, seniority: Seniority) {
        self.vacated_until = now.after(MEMORY);
        self.vacated.push(Reverse((seniority, self.vacated_until)));
    }

    /// Returns the seniority of a request that starts at `now`.
    pub(crate) fn take_seniority(&mut self, now: Time) -> Seniority {
        let inherited =
            std::iter::from_fn(|| self.vacated.pop()).find(|Reverse((_, until))| now < *until);
        let fresh = Seniority { rank: now, ..Seniority::default() };
        inherited.map_or(fresh, |Reverse((seniority, _))| seniority)
    }

    pub(super) fn remembered_until(&self) -> Time {
        let futile_until = self.futile_wait.map_or_default(|wait| wait.expires_at);
        self.vacated_until.max(self.contended_until).max(futile_until)
    }
}

/// How long a queue remembers contention and the seniority of a request that gave up.
pub(super) const MEMORY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::util::{RequestTag, Slab, ids::COMPARISONS};

    const WRITER: SharingClass = SharingClass { kind: LockKind::Exclusive, size: 1, terms: None };
    const READERS: SharingClass = SharingClass { kind: LockKind::Shared, size: 3, terms: None };

    fn position(serial: usize) -> Position {
        Position { rank: Time::default(), serial: serial.try_into().unwrap() }
    }

    /// Returns a queue whose first request was refused before the others arrived.
    fn refused_queue(classes: &[SharingClass]) -> (LocalQueue, Vec<RequestId>) {
        let mut slab = Slab::<(), RequestTag>::new();
        let mut queue = LocalQueue::default();
        let ids: Vec<_> = classes.iter().map(|_| slab.allocate().0).collect();
        for (index, (id, class)) in ids.iter().zip(classes).enumerate() {
            assert_eq!(queue.join(*id, position(index), *class), index == 0);
            queue.close_window();
        }
        (queue, ids)
    }

    fn admitted(queue: &mut LocalQueue) -> Vec<RequestId> {
        std::iter::from_fn(|| queue.admit()).collect()
    }

    /// Many requests can time out together, wherever they are in the queue.
    #[test]
    fn leaving_does_not_search_the_queue() {
        let (mut queue, ids) = refused_queue(&[WRITER; 1000]);
        COMPARISONS.set(0);
        (1..1000).rev().for_each(|index| queue.leave(ids[index], position(index)));
        assert_eq!(COMPARISONS.get(), 0);
        assert_eq!((queue.admit(), queue.head()), (None, Some(ids[0])));
    }

    #[test]
    fn grants_widen_the_window_up_to_the_limit_or_the_next_writer() {
        let (mut queue, ids) =
            refused_queue(&[READERS, READERS, READERS, READERS, READERS, WRITER, READERS]);
        let mut grant = |index: usize| {
            queue.leave(ids[index], position(index));
            queue.widen_window();
            admitted(&mut queue)
        };
        assert_eq!(grant(0), ids[1..3]);
        assert_eq!(grant(2), ids[3..5]);
        assert_eq!((grant(1), grant(3)), (vec![], vec![]));
        assert_eq!(grant(4), ids[5..6]);
    }

    #[test]
    fn timeout_on_a_taken_lock_activates_one_request() {
        let (mut queue, ids) = refused_queue(&[READERS; 4]);
        queue.leave(ids[0], position(0));
        assert_eq!(admitted(&mut queue), ids[1..2]);
    }

    #[test]
    fn heir_does_not_wait_behind_a_later_request_that_was_active_with_it() {
        let mut slab = Slab::<(), RequestTag>::new();
        let mut queue = LocalQueue::default();
        let [first, later, heir] = [(); 3].map(|()| slab.allocate().0);
        let ranked = |rank, serial| Position { rank: Time::from_nanos(rank), serial };
        assert!(
            queue.join(first, ranked(1, 1), READERS) && queue.join(later, ranked(2, 2), READERS)
        );
        queue.close_window();
        queue.leave(first, ranked(1, 1));
        assert!(queue.join(heir, ranked(1, 3), READERS));
        assert_eq!(queue.head(), Some(heir));
    }

    #[test]
    fn vacated_ranks_are_inherited_in_order_once_and_only_for_a_while() {
        let mut queue = LocalQueue::default();
        let at = Time::from_nanos;
        let since = |rank| Seniority { rank, ..Seniority::default() };
        queue.vacate(at(10), since(at(5)));
        queue.vacate(at(11), since(at(2)));
        assert_eq!([12, 13, 14].map(|now| queue.take_seniority(at(now)).rank), [2, 5, 14].map(at));
        queue.vacate(at(20), since(at(2)));
        let late = at(20).after(MEMORY);
        assert_eq!(queue.take_seniority(late).rank, late);
    }
}
