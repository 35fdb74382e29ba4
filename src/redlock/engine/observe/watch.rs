//! Runs the watches of held locks, by the rule in `rules/watch.rs`.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use smallvec::SmallVec;

use crate::{
    redlock::{
        connection::session::{ReadKind, Reading, Session, Watcher},
        engine::{
            Event, Settings,
            observe::inquiry::{HolderRead, Inquiries},
        },
        lease::Lease,
        rules::{READ_INTERVAL, Watch, read_interval},
        util::{LeaseId, LeaseTag, NodeId, NodeSet, Slab, Timers, names},
        wait::Waiters,
        wire::{occupants::RivalId, queue::queue_key, snapshot::empty_queue_ttl},
    },
    types::{KeyState, Time, valid_until},
};

/// The watched leases, by slab slot.
#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct Watches {
    by_slot: BTreeMap<u32, Watched>,
    /// The hash of each watched name, with the slot of its lease.
    by_name: BTreeSet<(u64, u32)>,
    timers: Timers,
    /// The number of watches that detect waiters.
    for_waiters: usize,
}

/// The watch of one lease, which lasts through its handoffs.
#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct Watched {
    pub(in crate::redlock::engine) watch: Watch,
    scope: Scope,
    signal: Signal,
    /// When to release the lease if it is still idle.
    pub(in crate::redlock::engine) idle_until: Time,
    /// The time of the lease's timer, which only moves earlier until it fires. Otherwise each cache
    /// hit would change the event loop's deadline, and wake its thread.
    due: Option<Time>,
    /// The nodes that were read in the latest read interval, and the end of that interval.
    resting: (NodeSet, Time),
    /// The nodes that were ever read, and so may have an empty queue.
    read: NodeSet,
    /// The nodes on which other data under a watched name is too large to read.
    unreadable: NodeSet,
    /// The nodes that have granted the lock, but on which a read has not found it.
    absent: NodeSet,
    /// The nodes that report no changes, and have been read since they reconnected.
    checked: NodeSet,
    /// The number of holders that the latest read has found.
    holders: u32,
    /// When to read the nodes that report no changes.
    poll_at: Time,
    /// How many more times a failed read is repeated after [`POLL_INTERVAL`].
    quick_retries: u8,
    /// The hashes of the lock's keys, and those of their queues.
    keys: SmallVec<u64, 1>,
    queues: SmallVec<u64, 2>,
}

/// The events that a watch detects.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Scope {
    /// Only the deletion of the lock. The watch creates no queue and polls no node.
    #[default]
    Deletion,
    /// The deletion of the lock, and requests that wait for it. The watch also reads the lock's
    /// wait queues.
    Waiters,
}

/// The state of the current holder's wanted signal.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Signal {
    #[default]
    Off,
    Armed,
    Fired,
}

impl Watches {
    #[inline]
    pub(in crate::redlock::engine) fn is_empty(&self) -> bool {
        self.by_slot.is_empty()
    }

    /// Returns `true` if any watch detects waiters.
    #[inline]
    pub(in crate::redlock::engine) fn detect_waiters(&self) -> bool {
        self.for_waiters > 0
    }

    pub(in crate::redlock::engine) fn contains(&self, id: LeaseId) -> bool {
        self.by_slot.contains_key(&id.slot())
    }

    /// Returns the watch of lease `id` if it detects waiters.
    pub(in crate::redlock::engine) fn get(&self, id: LeaseId) -> Option<&Watched> {
        self.by_slot.get(&id.slot()).filter(|watched| watched.scope == Scope::Waiters)
    }

    /// Returns the nodes on which any watch has not found the lock `id`.
    pub(in crate::redlock::engine) fn absent(&self, id: LeaseId) -> NodeSet {
        self.by_slot.get(&id.slot()).map_or_default(|watched| watched.absent)
    }

    fn get_mut(&mut self, id: LeaseId) -> Option<&mut Watched> {
        self.by_slot.get_mut(&id.slot())
    }

    fn at(&mut self, slot: u32) -> &mut Watched {
        self.by_slot.get_mut(&slot).expect("the lease is watched")
    }

    /// Returns the leases that may watch `name`, or all watched leases if it is `None`.
    pub(in crate::redlock::engine) fn watchers(
        &self,
        leases: &Slab<Lease, LeaseTag>,
        name: Option<&[u8]>,
    ) -> SmallVec<LeaseId, 2> {
        let id = |slot: &u32| leases.id_at(*slot).expect("a watch ends before its lease");
        match name.map(names::hash) {
            Some(hash) => {
                let listed = self.by_name.range((hash, 0)..=(hash, u32::MAX));
                listed.map(|(_, slot)| id(slot)).collect()
            }
            None => self.by_slot.keys().map(id).collect(),
        }
    }

    pub(in crate::redlock::engine) fn has_fired(&self, id: LeaseId) -> bool {
        self.get(id).is_some_and(|watched| watched.signal == Signal::Fired)
    }

    /// Returns `true` if the watch of lease `id` reads no more, because it has found a waiter and no
    /// holder listens to it.
    pub(in crate::redlock::engine) fn is_dormant(&self, id: LeaseId) -> bool {
        self.get(id).is_some_and(|it| it.watch.is_recalled() && it.signal == Signal::Off)
    }

    /// Turns off the wanted signal of lease `id`, whose holder has ended.
    pub(in crate::redlock::engine) fn disarm(&mut self, id: LeaseId) {
        if let Some(watched) = self.get_mut(id) {
            watched.signal = Signal::Off;
        }
    }

    /// Ends the watches on `node`, whose connection has closed.
    pub(in crate::redlock::engine) fn disconnected(&mut self, node: NodeId) {
        for watched in self.by_slot.values_mut() {
            watched.watch.disconnected(node);
            watched.checked.remove(node);
            watched.resting.0.remove(node);
        }
    }

    /// Makes all watches repeat failed reads quickly, because a server has restarted. A cluster's
    /// master rejects reads for its first 2 s, and its quarantine can end a second later.
    pub(in crate::redlock::engine) fn restarted(&mut self, now: Time) {
        for watched in self.by_slot.values_mut() {
            watched.poll_at = now;
            watched.quick_retries = QUICK_RETRIES;
        }
    }

    pub(in crate::redlock::engine) fn next_due(&self) -> Option<Time> {
        self.timers.next()
    }

    /// Takes a timer that is due, and returns the slab slot of its lease.
    pub(in crate::redlock::engine) fn pop_due(&mut self, now: Time) -> Option<u32> {
        let slot = self.timers.pop_due(now)?;
        self.at(slot).due = None;
        Some(slot)
    }

    /// Makes the timer of lease `id` fire no later than `at`.
    pub(in crate::redlock::engine) fn wake_by(&mut self, id: LeaseId, at: Time) {
        let watched = self.at(id.slot());
        if watched.due.is_none_or(|due| at < due) {
            watched.due = Some(at);
            self.timers.set(id.slot(), at);
        }
    }
}

/// A temporary value that runs the watches. It reads the nodes and signals holders, but cannot
/// change a lease. The engine marks a lease after each event that concerns its watch.
pub(in crate::redlock::engine) struct Watching<'a> {
    pub(in crate::redlock::engine) watches: &'a mut Watches,
    pub(in crate::redlock::engine) inquiries: &'a mut Inquiries,
    pub(in crate::redlock::engine) leases: &'a Slab<Lease, LeaseTag>,
    pub(in crate::redlock::engine) waiters: &'a Waiters,
    pub(in crate::redlock::engine) sessions: &'a mut [Session],
    pub(in crate::redlock::engine) events: &'a mut VecDeque<Event>,
    pub(in crate::redlock::engine) settings: &'a Settings,
}

impl Watching<'_> {
    /// Watches the lock `id` for its current holder.
    pub(in crate::redlock::engine) fn arm(&mut self, id: LeaseId) {
        let nodes = NodeSet::first_n(self.sessions.len());
        let watched = self.open_for_waiters(id);
        if watched.signal != Signal::Off {
            return;
        }
        watched.signal = Signal::Armed;
        // A waiter that an earlier holder has seen may have left.
        if watched.watch.is_recalled() {
            watched.watch.invalidate(nodes);
        }
    }

    /// Watches the lease `id`, which may be idle until `until`.
    pub(in crate::redlock::engine) fn watch_idle(&mut self, id: LeaseId, until: Time) {
        self.open_for_waiters(id).idle_until = until;
    }

    /// Returns the watch of the held lock `id`, and makes it detect waiters.
    fn open_for_waiters(&mut self, id: LeaseId) -> &mut Watched {
        let nodes = NodeSet::first_n(self.sessions.len());
        self.watches.for_waiters += usize::from(self.watches.get(id).is_none());
        let watched = self.open(id);
        if watched.scope == Scope::Deletion {
            watched.scope = Scope::Waiters;
            // No earlier read has tracked a queue.
            watched.watch.invalidate(nodes);
            (watched.resting, watched.poll_at) = Default::default();
        }
        watched
    }

    /// Returns the watch of the held lock `id`. If there is none, creates one that detects
    /// deletion.
    pub(in crate::redlock::engine) fn open(&mut self, id: LeaseId) -> &mut Watched {
        let lease = &self.leases[id];
        let Watches { by_slot, by_name, .. } = &mut *self.watches;
        by_slot.entry(id.slot()).or_insert_with(|| {
            let keys: SmallVec<_, _> = lease.keys().map(names::hash).collect();
            by_name.extend(keys.iter().map(|hash| (*hash, id.slot())));
            Watched { keys, ..Watched::default() }
        })
    }

    /// Fires the signal of lease `id` if a request waits for it in the local queue. Only the waiters
    /// for an exclusive lock stay out of the nodes' queues.
    pub(in crate::redlock::engine) fn signal_local_waiter(&mut self, id: LeaseId) {
        let lease = &self.leases[id];
        // This runs after the reply for each key, and the lookup hashes all of the lock's keys.
        let is_armed = self.watches.at(id.slot()).signal == Signal::Armed;
        if is_armed && lease.kind().is_exclusive() && self.waiters.next_for(lease).is_some() {
            self.signal(id);
        }
    }

    fn signal(&mut self, id: LeaseId) {
        let watched = self.watches.at(id.slot());
        if watched.signal == Signal::Armed {
            watched.signal = Signal::Fired;
            // The engine passes the signal of a host on to its members.
            if !self.leases[id].is_host() {
                self.events.push_back(Event::Wanted { lease: id });
            }
        }
    }

    /// Reads the nodes on which the watch of lease `id` is outdated, or sets the timer for that.
    pub(in crate::redlock::engine) fn read_outdated(&mut self, now: Time, id: LeaseId) {
        match self.watches.at(id.slot()).scope {
            Scope::Deletion => self.read_for_deletion(now, id),
            Scope::Waiters => self.read_for_waiters(now, id),
        }
    }

    fn read_for_deletion(&mut self, now: Time, id: LeaseId) {
        let lease = &self.leases[id];
        let watched = self.watches.at(id.slot());
        let Watched { watch, resting, poll_at, quick_retries, absent, checked, holders, .. } =
            watched;
        *absent = absent.within(lease.watchable());
        // Only the queue script can end the tracking of an absent key.
        let is_useful = |node: &NodeId| match &self.sessions[node.index()] {
            session if session.can_report_changes() => true,
            session => session.is_ready() && lease.interrupted().without(*checked).contains(*node),
        };
        let nodes = lease.watchable().without(*absent).filter(is_useful).collect();
        watch.confine_to(nodes);
        if *poll_at <= now {
            *poll_at = now.after(if *quick_retries > 0 { POLL_INTERVAL } else { RETRY_INTERVAL });
            *quick_retries = quick_retries.saturating_sub(1);
            watch.invalidate(watch.untracked());
        }
        if resting.1 <= now && !watch.outdated(nodes).is_empty() {
            *resting = (NodeSet::default(), now.after(read_interval(*holders)));
        }
        for node in watch.outdated(nodes).without(resting.0) {
            let session = &mut self.sessions[node.index()];
            let overdue = lease.overdue(now, self.settings.connect_timeout);
            resting.0.insert(node);
            checked.insert(node);
            watch.read_sent(node);
            let mut keys = lease.keys().peekable();
            while let Some(key) = keys.next() {
                let is_last = keys.peek().is_none();
                let timeout = overdue.since(now);
                let read = HolderRead { lease: id, node, is_last, timeout };
                if !self.inquiries.read_for_holder(now, session, key, read) {
                    watch.read_failed(node);
                }
            }
        }
        let read_at = (!watch.outdated(nodes).is_empty()).then_some(resting.1);
        let retry_at = (!watch.untracked().is_empty()).then_some(*poll_at);
        if let Some(at) = Time::earliest(read_at, retry_at) {
            self.watches.wake_by(id, at);
        }
    }

    fn read_for_waiters(&mut self, now: Time, id: LeaseId) {
        let Watches { by_slot, by_name, .. } = &mut *self.watches;
        let lease = &self.leases[id];
        let watched = by_slot.get_mut(&id.slot()).expect("the lease is watched");
        let Watched {
            watch,
            signal,
            resting,
            poll_at,
            quick_retries,
            queues,
            read,
            unreadable,
            absent,
            ..
        } = watched;
        *absent = absent.within(lease.watchable());
        let has_signal = *signal != Signal::Off;
        if watch.is_recalled() && !has_signal {
            return;
        }
        let is_useful = |node: &NodeId| match &self.sessions[node.index()] {
            session if has_signal => session.is_ready(),
            session => session.can_report_waiters(),
        };
        let nodes = lease.watchable().without(*unreadable | *absent).filter(is_useful).collect();
        watch.confine_to(nodes);
        let polls = has_signal || *quick_retries > 0;
        if polls && *poll_at <= now {
            *poll_at = now.after(POLL_INTERVAL);
            *quick_retries = quick_retries.saturating_sub(1);
            watch.invalidate(watch.untracked());
        }
        if resting.1 <= now && !watch.outdated(nodes).is_empty() {
            *resting = (NodeSet::default(), now.after(READ_INTERVAL));
        }
        for node in watch.outdated(nodes).without(resting.0) {
            let session = &mut self.sessions[node.index()];
            let is_cluster_mode = session.identity().is_cluster_mode;
            for queue in lease.keys().filter_map(|key| queue_key(key, is_cluster_mode)) {
                let hash = names::hash(&queue);
                queues.extend(by_name.insert((hash, id.slot())).then_some(hash));
            }
            // Only the release of a locker that uses the queue deletes an empty one.
            let kind = if self.settings.wait_queue { ReadKind::Tracked } else { ReadKind::Polled };
            let watcher = watcher(now, id, lease, kind, self.settings);
            resting.0.insert(node);
            read.insert(node);
            watch.read_sent(node);
            if !session.watch(now, lease.keys(), watcher) {
                watch.read_failed(node);
            }
        }
        let read_at = (!watch.outdated(nodes).is_empty()).then_some(resting.1);
        let poll_at = (polls && !watch.untracked().is_empty()).then_some(*poll_at);
        if let Some(at) = Time::earliest(read_at, poll_at) {
            self.watches.wake_by(id, at);
        }
    }

    /// Ends the watch of lease `id`, and deletes its empty queues unless its release does so.
    pub(in crate::redlock::engine) fn close(&mut self, now: Time, id: LeaseId) {
        let watched = self.watches.by_slot.remove(&id.slot()).expect("the lease is watched");
        self.watches.for_waiters -= usize::from(watched.scope == Scope::Waiters);
        for hash in watched.keys.iter().chain(&watched.queues) {
            self.watches.by_name.remove(&(*hash, id.slot()));
        }
        for node in watched.read {
            watched.keys.iter().for_each(|hash| self.sessions[node.index()].forget_queue(*hash));
        }
        self.watches.timers.reset(id.slot());
        if !self.leases[id].was_watched() {
            self.delete_empty_queues(now, id, watched.read);
        }
    }

    /// Deletes the queues of lease `id` on `nodes` if they are empty, which ends their tracking.
    fn delete_empty_queues(&mut self, now: Time, id: LeaseId, nodes: NodeSet) {
        if self.settings.wait_queue {
            let lease = &self.leases[id];
            let overdue = lease.overdue(now, self.settings.connect_timeout);
            for node in nodes {
                self.sessions[node.index()].serve_queues(now, lease.keys(), overdue);
            }
        }
    }
}

// Events.
impl Watching<'_> {
    /// Records the reply of `node` to a read for lease `id`. If that node lacks the lock, returns all
    /// nodes that are known to lack it.
    pub(in crate::redlock::engine) fn record_reading(
        &mut self,
        node: NodeId,
        id: LeaseId,
        read: Reading,
    ) -> Option<NodeSet> {
        if !self.watches.contains(id) {
            return None; // The hold has ended while the reply was in flight.
        }
        let lease = &self.leases[id];
        if read.has_waiter {
            self.signal(id);
        }
        let watched = self.watches.at(id.slot());
        watched.watch.key_read(node, read.has_waiter, read.is_tracked);
        watched.holders = read.holders;
        if read.is_last {
            watched.watch.read_ended(node);
        }
        read.lacks_lock.then(|| {
            watched.absent = (watched.absent | node.into()).within(lease.watchable());
            // A repair or a repeated acquire may follow.
            watched.watch.invalidate(node.into());
            watched.absent
        })
    }

    /// Handles a change of the key `name` on `node`, or of any key if it is `None`.
    pub(in crate::redlock::engine) fn key_changed(
        &mut self,
        now: Time,
        node: NodeId,
        name: Option<&[u8]>,
    ) {
        for id in self.watches.watchers(self.leases, name) {
            let lease = &self.leases[id];
            let watched = self.watches.at(id.slot());
            // A flush is not the work of another holder, so their number does not delay the read.
            if name.is_none() {
                watched.resting.1 = watched.resting.1.min(now.after(READ_INTERVAL));
            }
            let was_recalled = watched.watch.is_recalled();
            match name.is_some_and(|name| watched.queues.contains(&names::hash(name))) {
                // The holder knows of a waiter, so another change of the queue needs no read.
                true if watched.signal == Signal::Fired && was_recalled => {}
                true => watched.watch.queue_changed(node),
                false => watched.watch.invalidate(node.into()),
            }
            // A waiter joins the queue, whereas a try deletes it. One read tells them apart.
            let session = &mut self.sessions[node.index()];
            let is_recall = !was_recalled && watched.watch.is_recalled() && lease.is_cached();
            if is_recall && session.expects_queue(now, lease.key()) {
                let watcher = watcher(now, id, lease, ReadKind::Recall, self.settings);
                session.watch(now, lease.keys(), watcher);
            }
        }
    }

    /// Keeps the watch that has caused an oversized reply from closing the next connection too.
    pub(in crate::redlock::engine) fn skip_oversized_read(&mut self, node: NodeId) {
        let id = self.sessions[node.index()].next_reader().and_then(|id| self.leases.latest(id));
        if let Some(watched) = id.and_then(|id| self.watches.get_mut(id)) {
            watched.unreadable.insert(node);
        }
    }
}

/// Returns what the `state` of a key shows to the holder of `lease`.
pub(in crate::redlock::engine) fn interpret(
    lease: &Lease,
    read: HolderRead,
    state: &KeyState,
) -> Reading {
    let ours = RivalId::of(lease.token().as_bytes());
    let is_ours = |token: &str| RivalId::of(token.as_bytes()) == ours;
    let failed = Reading { is_last: read.is_last, ..Reading::default() };
    let (has_lock, holders) = match state {
        KeyState::Unknown(_) => return failed,
        KeyState::Free | KeyState::NotALock => (false, 0),
        KeyState::Held { token, .. } => (is_ours(token), 1),
        KeyState::Shared { holders, .. } | KeyState::Permits { holders, .. } => {
            (holders.iter().any(|holder| is_ours(&holder.token)), holders.len())
        }
    };
    let holders = if has_lock { holders.try_into().unwrap_or(u32::MAX) } else { 0 };
    Reading { lacks_lock: !has_lock, is_tracked: has_lock, holders, ..failed }
}

fn watcher(now: Time, id: LeaseId, lease: &Lease, kind: ReadKind, settings: &Settings) -> Watcher {
    let holder = RivalId::of(lease.token().as_bytes());
    let timeout = lease.overdue(now, settings.connect_timeout).since(now);
    let queue_until = valid_until(now, empty_queue_ttl(lease.ttl()), settings.drift);
    Watcher {
        lease: id,
        holder,
        ticket: lease.ticket(),
        ttl: lease.ttl(),
        queue_until,
        kind,
        timeout,
    }
}

/// The interval at which a watch for deletion repeats a read that has failed, as during a slot's
/// migration. The failure may be permanent, so this is as rare as extensions at the default TTL.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The number of quick retries after a restart. They cover 5 s.
const QUICK_RETRIES: u8 = 20;

/// The interval at which a key is read if no notification is expected.
pub(in crate::redlock::engine) const POLL_INTERVAL: Duration = Duration::from_millis(250);
