//! The engine's leases with their timers and counts, and the record of those that have changed.

use std::{
    collections::VecDeque,
    ops::{Deref, Index, IndexMut},
};

use crate::{
    redlock::{
        connection::session::Command,
        lease::{Lease, Phase, Reporting},
        quorum::Quorum,
        util::{LeaseId, LeaseTag, NodeId, NodeSet, Slab, Timers},
    },
    types::{Time, Ttl},
};

/// A slab of leases in which mutable access *marks* a lease, so that `settle.rs` acts on the
/// change.
///
/// Only settling frees a lease. An ID that was checked where it entered the engine therefore stays
/// valid until then, unless a handoff replaces it.
#[derive(Debug, Default)]
pub struct Leases {
    slab: Slab<Lease, LeaseTag>,
    /// The slab slots of the marked leases, in the order in which they are settled.
    marked: VecDeque<u32>,
    /// `true` for the slots in `marked`, and for the one that is being settled.
    is_marked: Vec<bool>,
    /// The timers of the leases, and of the members of reader groups.
    timers: Timers,
    /// The number of given-up leases that still await replies from nodes.
    releasing: usize,
    /// The number of held locks that need an extension ahead of schedule, or may need one once a
    /// reply in flight arrives. A repaired or late node can vote only after an extension.
    spreading: usize,
    /// The longest TTL of any lost lock. It bounds the life of the keys that the guard of such a
    /// lock releases after its lease was freed.
    longest_lost_ttl: Option<Ttl>,
}

// Access.
impl Leases {
    /// Allocates a lease, which the caller must reset.
    pub(super) fn allocate(&mut self) -> (LeaseId, &mut Lease) {
        let (id, _) = self.slab.allocate();
        self.is_marked.resize(self.slab.slots(), false);
        (id, &mut self[id])
    }

    /// Allocates the ID of a guard that has no lease, because it is a member of a group.
    pub(super) fn reserve(&mut self) -> LeaseId {
        self.slab.reserve()
    }

    /// Gives the reserved `id` a lease, which the caller must reset.
    pub(super) fn occupy(&mut self, id: LeaseId) {
        self.slab.occupy(id);
        self.is_marked.resize(self.slab.slots(), false);
    }

    /// Gives a lease a new ID, and makes the old one stale.
    pub(super) fn renew(&mut self, id: LeaseId) -> LeaseId {
        self.slab.renew(id)
    }

    /// Frees a lease or a reserved ID, and ends its timer.
    pub(super) fn free(&mut self, id: LeaseId) {
        self.timers.reset(id.slot());
        self.slab.free(id);
        debug_assert!(
            self.releasing.max(self.spreading) <= self.slab.used(),
            "a freed lease is counted"
        );
    }

    pub(super) fn get_mut(&mut self, id: LeaseId) -> Option<&mut Lease> {
        self.slab.get(id)?;
        Some(&mut self[id])
    }

    /// Returns the lease `id` without marking it, for a change that usually decides nothing.
    #[inline]
    pub(super) fn get_unmarked(&mut self, id: LeaseId) -> Option<&mut Lease> {
        self.slab.get_mut(id)
    }

    /// Returns the lease `id` for changing, and the different lease `other` for reading.
    pub(super) fn pair(&mut self, id: LeaseId, other: LeaseId) -> (&mut Lease, &Lease) {
        self.mark(id);
        self.slab.pair(id, other)
    }

    /// Returns `command` with the current ID of its lease, or `None` if that has been freed.
    ///
    /// A handoff replaces the ID. The keys stay the same, so a reply to an earlier command applies
    /// to the new holder.
    pub(super) fn current(&self, command: Command) -> Option<Command> {
        Some(Command { lease: self.slab.latest(command.lease)?, ..command })
    }

    /// Returns the ID that uses `slot`, which a timer or a mark refers to.
    #[inline]
    pub(super) fn id_in(&self, slot: u32) -> LeaseId {
        self.slab.id_at(slot).expect("nothing refers to a free slot")
    }

    /// Iterates over the IDs of the leases for which `is_wanted` holds.
    pub(super) fn select(
        &self,
        is_wanted: impl Fn(&Lease) -> bool,
    ) -> impl Iterator<Item = LeaseId> {
        self.slab.ids().filter(move |id| is_wanted(&self.slab[*id]))
    }

    /// Applies `change` to every lease.
    pub(super) fn change_all(&mut self, change: impl Fn(&mut Lease)) {
        for id in self.slab.ids().collect::<Vec<_>>() {
            change(&mut self[id]);
        }
    }
}

// Timers.
impl Leases {
    pub(super) fn set_timer(&mut self, id: LeaseId, at: Time) {
        debug_assert!(self.slab.id_at(id.slot()) == Some(id), "only a current ID has a timer");
        self.timers.set(id.slot(), at);
    }

    pub(super) fn clear_timer(&mut self, id: LeaseId) {
        self.timers.clear(id.slot());
    }

    pub(super) fn next_due(&self) -> Option<Time> {
        self.timers.next()
    }

    /// Returns the lease or member whose timer is due first.
    pub(super) fn first_timer(&self) -> Option<LeaseId> {
        Some(self.id_in(self.timers.first()?))
    }

    /// Takes a timer that is due, and returns its lease or member.
    pub(super) fn pop_due(&mut self, now: Time) -> Option<LeaseId> {
        let slot = self.timers.pop_due(now)?;
        Some(self.id_in(slot))
    }

    /// Updates the counts and the timer of the settled lease `id`. Returns `true` if it must be freed.
    ///
    /// A lost lock is freed at once. A lock that was released or detached is freed when no caller
    /// waits for the result and no reply from a node is awaited.
    #[inline]
    pub(super) fn rearm(&mut self, id: LeaseId, quorum: Quorum) -> bool {
        let lease = &mut self.slab[id];
        let (was_spreading, is_spreading) = lease.update_spreading();
        self.spreading = self.spreading + usize::from(is_spreading) - usize::from(was_spreading);
        if lease.is_finished() {
            self.releasing -= 1;
            return true;
        }
        if lease.phase() == Phase::Lost {
            self.longest_lost_ttl = self.longest_lost_ttl.max(lease.longest_ttl());
            return true;
        }
        match lease.due(quorum) {
            Some(due) => self.timers.set(id.slot(), due),
            None => self.timers.clear(id.slot()),
        }
        false
    }
}

// Releases and losses.
impl Leases {
    /// Ends the hold or attempt of the lease `id`, whose keys are about to be released.
    #[inline]
    pub(super) fn give_up(&mut self, id: LeaseId, reporting: Reporting) -> &mut Lease {
        let lease = self.count_release(id);
        lease.give_up(reporting);
        lease
    }

    /// Ends the hold of the lease `id`, and leaves its keys on the nodes.
    pub(super) fn detach(&mut self, id: LeaseId) -> &mut Lease {
        let lease = self.count_release(id);
        lease.detach();
        lease
    }

    #[inline]
    fn count_release(&mut self, id: LeaseId) -> &mut Lease {
        debug_assert!(!self.slab[id].phase().is_given_up(), "a lease is given up once");
        self.releasing += 1;
        &mut self[id]
    }

    /// Records the loss of a lock whose keys can last for `ttl`.
    pub(super) fn record_loss(&mut self, ttl: Ttl) {
        self.longest_lost_ttl = self.longest_lost_ttl.max(Some(ttl));
    }

    pub(super) fn longest_lost_ttl(&self) -> Option<Ttl> {
        self.longest_lost_ttl
    }
}

// Queries.
impl Leases {
    /// Returns `true` if a request or a lock remains, including one that is only defended.
    pub fn has_locks(&self) -> bool {
        self.used() > self.releasing
    }

    pub(super) fn is_holding(&self) -> bool {
        self.values().any(|lease| lease.phase().excludes_others())
    }

    /// Returns `true` if there is urgent work to get an automatically extended lock onto more
    /// nodes. The work, such as writing the lock to a node that lacks it, is due as soon as the
    /// event loop runs or a reply arrives.
    ///
    /// It should not be delayed. Until it is done, the lock can be lost even if only a minority of
    /// the nodes fails.
    pub fn is_spreading(&self) -> bool {
        self.spreading > 0
    }

    /// Iterates over the given-up leases that still await replies from nodes.
    pub fn releases(&self) -> impl Iterator<Item = LeaseId> {
        self.select(|lease| lease.phase().is_given_up())
    }

    /// Returns the number of given-up leases that still await replies from nodes.
    pub fn releasing(&self) -> usize {
        self.releasing
    }

    /// Returns the nodes whose replies a given-up lease still awaits.
    pub fn pending_nodes(&self, id: LeaseId) -> NodeSet {
        self.get(id).map_or_default(Lease::pending_nodes)
    }

    #[inline]
    pub(super) fn is_defending(&self, id: LeaseId) -> bool {
        self.get(id).is_some_and(Lease::is_defending)
    }

    /// Returns `true` if the guard `id` has already released its lock, or handed it to the next
    /// holder. The release that follows the timeout of a defence is not the guard's own.
    pub(super) fn is_passed_on(&self, id: LeaseId) -> bool {
        match self.latest(id) {
            Some(latest) => !self[latest].has_defence_timed_out(),
            None => self.is_reserved(id),
        }
    }

    /// Returns `true` if `node` has yet to answer for a lock that is meant to stay on it.
    pub(crate) fn leaves_lock_on(&self, node: NodeId) -> bool {
        self.releases().any(|id| self.stays_on_nodes(id) && self.pending_nodes(id).contains(node))
    }

    /// Returns `true` if a lock was detached, or released with a minimum hold time that outlasts
    /// its TTL.
    pub(super) fn stays_on_nodes(&self, id: LeaseId) -> bool {
        let Some(lease) = self.latest(id).map(|id| &self[id]) else {
            return false;
        };
        match lease.phase() {
            Phase::Detached => true,
            Phase::Releasing(_) => lease.keep_until() > lease.valid_until(),
            _ => false,
        }
    }
}

// Marks.
impl Leases {
    /// Marks the lease `id`, because something that concerns it has changed.
    #[inline]
    pub(super) fn mark(&mut self, id: LeaseId) {
        if !*self.flag(id.slot()) {
            *self.flag(id.slot()) = true;
            self.marked.push_back(id.slot());
        }
    }

    /// Marks the lease `id` ahead of all others, unless it is marked already.
    pub(super) fn mark_first(&mut self, id: LeaseId) {
        if !*self.flag(id.slot()) {
            *self.flag(id.slot()) = true;
            self.marked.push_front(id.slot());
        }
    }

    #[inline]
    pub(super) fn are_settled(&self) -> bool {
        self.marked.is_empty()
    }

    /// Returns the slot of the next lease to settle. It stays marked until
    /// [`unmark`](Self::unmark).
    #[inline]
    pub(super) fn next_marked(&mut self) -> Option<u32> {
        self.marked.pop_front()
    }

    #[inline]
    pub(super) fn unmark(&mut self, slot: u32) {
        *self.flag(slot) = false;
    }

    #[inline]
    fn flag(&mut self, slot: u32) -> &mut bool {
        &mut self.is_marked[usize::try_from(slot).unwrap_or(usize::MAX)]
    }
}

impl Deref for Leases {
    type Target = Slab<Lease, LeaseTag>;

    fn deref(&self) -> &Self::Target {
        &self.slab
    }
}

impl Index<LeaseId> for Leases {
    type Output = Lease;

    #[inline]
    #[track_caller]
    fn index(&self, id: LeaseId) -> &Lease {
        &self.slab[id]
    }
}

impl IndexMut<LeaseId> for Leases {
    #[inline]
    #[track_caller]
    fn index_mut(&mut self, id: LeaseId) -> &mut Lease {
        self.mark(id);
        &mut self.slab[id]
    }
}
