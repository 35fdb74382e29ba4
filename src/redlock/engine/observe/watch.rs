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
            nodes::upkeep::{Chore, Upkeep},
            observe::inquiry::{HolderRead, HolderTopic, Inquiries},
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
    /// Boxed, because the nodes of the map are only half full if the slots ascend.
    by_slot: BTreeMap<u32, Box<Watched>>,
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
    /// The nodes that may have lost the lock without a notice. They are read at once, even if they
    /// report no changes.
    doubted: NodeSet,
    /// The nodes whose latest notice suggests that an exclusive lock was deleted.
    alarmed: NodeSet,
    /// The nodes on which the latest read has failed.
    failing: NodeSet,
    /// The nodes that have been sent an extension since their latest read.
    extended: NodeSet,
    /// The number of holders that the latest read has found.
    holders: u32,
    /// When to read the nodes that report no changes.
    poll_at: Time,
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
        self.by_slot.get(&id.slot()).map(Box::as_ref).filter(|it| it.scope == Scope::Waiters)
    }

    /// Returns the nodes on which any watch has not found the lock `id`.
    pub(in crate::redlock::engine) fn absent(&self, id: LeaseId) -> NodeSet {
        self.by_slot.get(&id.slot()).map_or_default(|watched| watched.absent)
    }

    fn get_mut(&mut self, id: LeaseId) -> Option<&mut Watched> {
        self.by_slot.get_mut(&id.slot()).map(Box::as_mut)
    }

    fn at(&mut self, slot: u32) -> &mut Watched {
        self.by_slot.get_mut(&slot).expect("the lease is watched")
    }

    /// Returns the leases that may watch `name`.
    pub(in crate::redlock::engine) fn watchers(
        &self,
        leases: &Slab<Lease, LeaseTag>,
        name: &[u8],
    ) -> SmallVec<LeaseId, 2> {
        let id = |slot: &u32| leases.id_at(*slot).expect("a watch ends before its lease");
        let hash = names::hash(name);
        self.by_name.range((hash, 0)..=(hash, u32::MAX)).map(|(_, slot)| id(slot)).collect()
    }

    pub(in crate::redlock::engine) fn has_fired(&self, id: LeaseId) -> bool {
        self.get(id).is_some_and(|watched| watched.signal == Signal::Fired)
    }

    /// Returns `true` if the watch of lease `id` reads no more, because it has found a waiter and no
    /// holder listens to it.
    pub(in crate::redlock::engine) fn is_dormant(&self, id: LeaseId) -> bool {
        self.get(id).is_some_and(|it| it.watch.is_recalled() && it.signal == Signal::Off)
    }

    /// Records that the lease `id` changes its own keys on `nodes`.
    pub(in crate::redlock::engine) fn expect_change(&mut self, id: LeaseId, nodes: NodeSet) {
        if let Some(watched) = self.get_mut(id) {
            watched.extended |= nodes;
        }
    }

    /// Returns `true` if `name` is a key of the lease `id`, and no extension explains its change on
    /// `node`.
    pub(in crate::redlock::engine) fn is_foreign_change(
        &self,
        id: LeaseId,
        node: NodeId,
        name: &[u8],
    ) -> bool {
        let watched = &self.by_slot[&id.slot()];
        !watched.extended.contains(node) && !watched.queues.contains(&names::hash(name))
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
            watched.resting.0.remove(node);
        }
    }

    /// Makes the watch of lease `id` read `node` again. Returns `false` if there is no watch.
    pub(in crate::redlock::engine) fn doubt(&mut self, id: LeaseId, node: NodeId) -> bool {
        let Some(watched) = self.get_mut(id) else {
            return false;
        };
        watched.doubted.insert(node);
        watched.failing.remove(node);
        watched.watch.invalidate(node.into());
        true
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
    pub(in crate::redlock::engine) upkeep: &'a mut Upkeep,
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
            Box::new(Watched { keys, ..Watched::default() })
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
        let watchable = self.leases[id].watchable();
        let watched = self.watches.at(id.slot());
        watched.absent = watched.absent.within(watchable);
        let has_signal = watched.signal != Signal::Off;
        let (skipped, interval) = match watched.scope {
            Scope::Deletion => (watched.absent, read_interval(watched.holders)),
            Scope::Waiters if watched.watch.is_recalled() && !has_signal => return,
            Scope::Waiters => (watched.absent | watched.unreadable, READ_INTERVAL),
        };
        let is_useful = |node: &NodeId| match &self.sessions[node.index()] {
            // A node without room for a read is judged when the lease gets its turn there.
            session if !session.accepts_optional_commands() => session.is_ready(),
            _ if has_signal || watched.doubted.contains(*node) => true,
            // Only the queue script can end the tracking of an absent key.
            session if watched.scope == Scope::Deletion => session.can_report_changes(),
            session => session.can_report_waiters(),
        };
        let nodes = watchable.without(skipped).filter(is_useful).collect();
        let Watched { watch, resting, poll_at, doubted, alarmed, failing, .. } = watched;
        watch.confine_to(nodes);
        if *poll_at <= now {
            *poll_at = now.after(POLL_INTERVAL);
            watch.invalidate(watch.untracked());
        }
        if resting.1 <= now {
            resting.0 = NodeSet::default();
        }
        let early = resting.0.without(*doubted);
        let is_admitted = |node: &NodeId| {
            let chore = match *node {
                node if failing.contains(node) => Chore::Retry,
                node if alarmed.without(*doubted).contains(node) => Chore::Reread,
                _ => Chore::Read,
            };
            self.upkeep.admit(now, id, (*node, &mut self.sessions[node.index()]), chore)
        };
        let due: NodeSet = watch.outdated(nodes).without(early).filter(is_admitted).collect();
        if resting.0.is_empty() && !due.is_empty() {
            resting.1 = now.after(interval);
        }
        resting.0 |= due;
        let read_at = (!watch.outdated(nodes).within(early).is_empty()).then_some(resting.1);
        for node in due {
            let is_sent = match self.watches.at(id.slot()).scope {
                Scope::Deletion => self.read_for_deletion(now, id, node),
                Scope::Waiters => self.read_for_waiters(now, id, node),
            };
            let watch = &mut self.watches.at(id.slot()).watch;
            watch.read_sent(node);
            if !is_sent {
                watch.read_failed(node);
            }
        }
        let Watched { watch, poll_at, .. } = self.watches.at(id.slot());
        let poll_at = (!watch.untracked().is_empty()).then_some(*poll_at);
        if let Some(at) = Time::earliest(read_at, poll_at) {
            self.watches.wake_by(id, at);
        }
    }

    /// Reads the keys of the lock `id` on `node`. Returns `false` if not all reads could be sent.
    fn read_for_deletion(&mut self, now: Time, id: LeaseId, node: NodeId) -> bool {
        let lease = &self.leases[id];
        let timeout = lease.overdue(now, self.settings.connect_timeout).since(now);
        let mut keys = lease.keys().peekable();
        while let Some(key) = keys.next() {
            let topic = HolderTopic::Lock { is_last: keys.peek().is_none() };
            let read = HolderRead { lease: id, node, topic, timeout };
            if !self.inquiries.read_for_holder(now, &mut self.sessions[node.index()], key, read) {
                return false;
            }
        }
        true
    }

    /// Reads the keys of the lock `id` and their queues on `node`. Returns `false` if nothing could be
    /// sent.
    fn read_for_waiters(&mut self, now: Time, id: LeaseId, node: NodeId) -> bool {
        let Watches { by_slot, by_name, .. } = &mut *self.watches;
        let lease = &self.leases[id];
        let watched = by_slot.get_mut(&id.slot()).expect("the lease is watched");
        let session = &mut self.sessions[node.index()];
        let is_cluster_mode = session.identity().is_cluster_mode;
        for queue in lease.keys().filter_map(|key| queue_key(key, is_cluster_mode)) {
            let hash = names::hash(&queue);
            watched.queues.extend(by_name.insert((hash, id.slot())).then_some(hash));
        }
        watched.read.insert(node);
        // Only the release of a locker that uses the queue deletes an empty one.
        let kind = if self.settings.wait_queue { ReadKind::Tracked } else { ReadKind::Polled };
        session.watch(now, lease.keys(), watcher(now, id, lease, kind, self.settings))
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
        now: Time,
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
        // One absent key explains the notice, whatever the lock's later keys show.
        if read.lacks_lock {
            watched.alarmed.remove(node);
        }
        if read.is_last {
            watched.watch.read_ended(node);
            let has_failed = !read.lacks_lock && read.holders == 0 && !read.is_denied;
            if has_failed {
                watched.failing.insert(node);
            } else {
                watched.failing.remove(node);
                watched.doubted.remove(node);
            }
            if read.is_denied {
                watched.poll_at = now.after(DENIED_INTERVAL);
            }
            if has_failed {
                self.upkeep.record_rejection(now, node, Chore::Retry);
            } else if watched.alarmed.contains(node) && read.holders > 0 {
                self.upkeep.record_false_alarm(now, node);
            }
            watched.alarmed.remove(node);
            // An extension or repair that followed the read will cause another notification.
            if !lease.is_changing(node) {
                watched.extended.remove(node);
            }
        }
        read.lacks_lock.then(|| {
            watched.absent = (watched.absent | node.into()).within(lease.watchable());
            // A repair or a repeated acquire may follow.
            watched.watch.invalidate(node.into());
            watched.absent
        })
    }

    /// Handles a change of the key `name` on `node`.
    pub(in crate::redlock::engine) fn key_changed(&mut self, now: Time, node: NodeId, name: &[u8]) {
        for id in self.watches.watchers(self.leases, name) {
            let lease = &self.leases[id];
            let is_foreign = self.watches.is_foreign_change(id, node, name);
            let watched = self.watches.at(id.slot());
            if is_foreign {
                self.upkeep.record_change(now, node);
                if lease.kind().is_exclusive() {
                    watched.alarmed.insert(node);
                }
            }
            let was_recalled = watched.watch.is_recalled();
            match watched.queues.contains(&names::hash(name)) {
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
    is_last: bool,
    state: &KeyState,
) -> Reading {
    let ours = RivalId::of(lease.token().as_bytes());
    let is_ours = |token: &str| RivalId::of(token.as_bytes()) == ours;
    let failed = Reading { is_last, ..Reading::default() };
    let (has_lock, holders) = match state {
        KeyState::Unknown(error) => return Reading { is_denied: error.is_permanent(), ..failed },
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

/// The interval at which a watch repeats a read that will fail until an operator intervenes.
const DENIED_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a key is read if no notification is expected.
pub(in crate::redlock::engine) const POLL_INTERVAL: Duration = Duration::from_millis(250);
