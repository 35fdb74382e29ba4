//! The engine's leases, and the record of those that have changed.

use std::{
    collections::VecDeque,
    ops::{Deref, Index, IndexMut},
};

use crate::redlock::{
    connection::session::Command,
    lease::Lease,
    util::{LeaseId, LeaseTag, Slab},
};

/// A slab of leases in which mutable access *marks* a lease, so that `settle.rs` acts on the
/// change.
///
/// Only settling frees a lease. An ID that was checked where it entered the engine therefore stays
/// valid until then, unless a handoff replaces it.
#[derive(Debug, Default)]
pub(super) struct Leases {
    slab: Slab<Lease, LeaseTag>,
    /// The slab slots of the marked leases, in the order in which they are settled.
    marked: VecDeque<u32>,
    /// `true` for the slots in `marked`, and for the one that is being settled.
    is_marked: Vec<bool>,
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

    pub(super) fn free(&mut self, id: LeaseId) {
        self.slab.free(id);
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
