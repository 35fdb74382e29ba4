//! Ends a guard when this locker releases its token by other means: with a release by token, or
//! through a second guard that has adopted the token.
//!
//! Few lockers do either, so the index by token is brought up to date only for a search. A grant
//! just marks its slab slot, and the end of a guard leaves a stale entry until that slot is reused.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::Engine;
use crate::{
    error::LostReason,
    redlock::{
        lease::Ownership,
        util::{BySlot, LeaseId, names},
    },
    types::{Time, Token},
};

/// An index of the guards' slab slots by token.
#[derive(Debug, Default)]
pub(super) struct Guards {
    /// Pairs of a token's hash and a slot.
    index: BTreeSet<(u64, u32)>,
    /// The hash under which each slot is in `index`.
    hashes: BySlot<Option<u64>>,
    /// The slots that have had a grant since the last search.
    outdated: Vec<u32>,
    /// `true` for the slots in `outdated`.
    is_outdated: BySlot<bool>,
    /// Whether two guards have ever had the same token. Until then, a guard's release needs no
    /// search.
    has_duplicates: bool,
}

impl Engine {
    /// Records the new guard of `id`.
    #[inline]
    pub(super) fn add_guard(&mut self, id: LeaseId) {
        if !std::mem::replace(self.guards.is_outdated.at(id.slot()), true) {
            self.guards.outdated.push(id.slot());
        }
    }

    /// Records that a new guard has adopted `token`, which another one may still have.
    pub(super) fn guard_adopted(&mut self, token: Token) {
        self.guards.has_duplicates |= self.guards_with(token).len() > 1;
    }

    /// Ends the other guards whose lock the guard of `id` is about to release.
    #[inline]
    pub(super) fn end_other_guards(&mut self, now: Time, id: LeaseId, owner: Ownership<'_>) {
        if self.guards.has_duplicates {
            self.end_guards(now, owner, Some(id));
        }
    }

    /// Ends the guards from which a release for `owner` takes a key. This is a step of its own.
    #[cold]
    pub(super) fn end_guards(&mut self, now: Time, owner: Ownership<'_>, except: Option<LeaseId>) {
        for id in self.guards_with(owner.token) {
            let lease = &self.leases[self.groups.host_of(id).unwrap_or(id)];
            if Some(id) == except || !lease.is_released_by(owner, &self.settings.key_prefix) {
                continue;
            }
            if lease.is_in_group() {
                self.step(now, |engine| engine.end_member_guard(now, id));
            } else {
                self.step(now, |engine| engine.report_loss(now, id, LostReason::Released));
            }
        }
    }

    fn guards_with(&mut self, token: Token) -> SmallVec<[LeaseId; 2]> {
        while let Some(slot) = self.guards.outdated.pop() {
            *self.guards.is_outdated.at(slot) = false;
            if let Some(hash) = self.guards.hashes.at(slot).take() {
                self.guards.index.remove(&(hash, slot));
            }
            if let Some((_, token)) = self.guard_in(slot) {
                let hash = names::hash(token.as_bytes());
                *self.guards.hashes.at(slot) = Some(hash);
                self.guards.index.insert((hash, slot));
            }
        }
        let hash = names::hash(token.as_bytes());
        let entries = self.guards.index.range((hash, 0)..=(hash, u32::MAX));
        let guards = entries.filter_map(|(_, slot)| self.guard_in(*slot));
        guards.filter(|(_, own)| *own == token).map(|(id, _)| id).collect()
    }

    /// Returns the ID and the token of the lock in `slot`, if a guard holds it.
    fn guard_in(&self, slot: u32) -> Option<(LeaseId, Token)> {
        let id = self.leases.id_at(slot)?;
        let Some(lease) = self.leases.get(id) else {
            return Some((id, self.groups.share(id)?.token));
        };
        let has_guard = lease.phase().is_held() && !lease.is_idle() && !lease.is_host();
        has_guard.then_some((id, *lease.token()))
    }
}
