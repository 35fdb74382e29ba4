//! Ends or shortens a guard when this locker weakens its lock by other means: with a release by
//! token, or through a second guard that adopts the token. An adoption in progress counts as a
//! guard, because its votes may predate the change.
//!
//! The index that finds a guard by its token also finds it by its keys, to explain a refusal.
//! Searches are rarer than grants, so only a search brings the index up to date. A grant just marks
//! its slab slot, and the end of a guard leaves stale entries, which a later search removes.
//! A guard that expires is remembered for the requests that were waiting at that time.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use smallvec::SmallVec;

use crate::{
    error::{LostReason, OwnGuard},
    redlock::{
        engine::{Engine, Event},
        kind::Sharing,
        lease::{Lease, Ownership, Phase},
        util::{BySlot, LeaseId, RequestId, names},
    },
    types::{Time, Token, valid_until},
};

/// An index of the guards' slab slots by token and by key.
#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct Guards {
    /// Pairs of the hash of a token or key, and a slot.
    index: BTreeSet<(u64, u32)>,
    /// The hashes under which each slot is in `index`.
    hashes: BySlot<SmallVec<u64, 2>>,
    /// The slots that no search has covered yet. They need no marks, so a locker that never
    /// searches stores nothing for each lock.
    unseen: Range<u32>,
    /// The lower slots whose entries the next search must renew.
    outdated: Vec<u32>,
    /// `true` for the slots in `outdated`.
    is_outdated: BySlot<bool>,
    /// Whether two guards have ever had the same token. Until then, a guard's commands need no
    /// search.
    has_duplicates: bool,
    /// The latest time at which a guard expired while any request was open, by the hash of its key.
    expiries: BTreeMap<u64, Time>,
    /// The size of `expiries` after it was last trimmed.
    expiries_kept: usize,
}

impl Guards {
    /// Makes the next search renew the entries of `slot`.
    #[inline]
    fn outdate(&mut self, slot: u32) {
        if slot >= self.unseen.start {
            self.unseen.end = self.unseen.end.max(slot + 1);
        } else if !std::mem::replace(self.is_outdated.at(slot), true) {
            self.outdated.push(slot);
        }
    }

    /// Iterates over the slots that may have a guard with the token or key `name`.
    fn slots(&self, name: &[u8]) -> impl Iterator<Item = u32> + use<'_> {
        let hash = names::hash(name);
        self.index.range((hash, 0)..=(hash, u32::MAX)).map(|(_, slot)| *slot)
    }
}

impl Engine {
    /// Records the new guard of `id`.
    #[inline]
    pub(in crate::redlock::engine) fn add_guard(&mut self, id: LeaseId) {
        self.guards.outdate(id.slot());
    }

    /// Returns the state of this locker's guard for one of the keys of `request`, if it has one
    /// that was valid during that request. A released guard does not count, because its holder was
    /// not waiting for the request.
    pub(in crate::redlock::engine) fn own_guard(
        &mut self,
        now: Time,
        request: RequestId,
    ) -> Option<OwnGuard> {
        let requested_at = self.requests[request].requested_at();
        let (until, is_lost) = self.own_exclusion(now, request)?;
        match (now < until, is_lost) {
            (true, true) => Some(OwnGuard::Lost),
            (true, false) => Some(OwnGuard::Valid),
            (false, _) => (requested_at < until).then_some(OwnGuard::Expired),
        }
    }

    /// Returns until when an unreleased guard for one of the keys of `request` keeps others out, and
    /// `true` if it is lost. If none does any longer, this is the guard that has expired last.
    fn own_exclusion(&mut self, now: Time, request: RequestId) -> Option<(Time, bool)> {
        self.update_guard_index();
        let mut ended = SmallVec::<u32, 4>::new();
        let mut latest = None;
        'keys: for key in self.requests[request].keys() {
            latest = latest.max(self.guards.expiries.get(&names::hash(key)).map(|at| (*at, false)));
            for slot in self.guards.slots(key) {
                let Some((id, _)) = self.guard_in(slot) else {
                    ended.push(slot);
                    continue;
                };
                let lease = self.lease_behind(id);
                if lease.phase().excludes_others() && lease.keys().any(|own| own == key) {
                    let is_lost = lease.is_defending();
                    let until = if is_lost { lease.excludes_until() } else { self.valid_until(id) };
                    latest = latest.max(Some((until, is_lost)));
                }
                if latest.is_some_and(|(until, _)| now < until) {
                    break 'keys;
                }
            }
        }
        // Otherwise every refusal would visit all former readers of the key.
        for slot in ended {
            self.guards.outdate(slot);
        }
        latest
    }

    /// Records that the guard `id` has expired, so that the requests for its keys can name it after
    /// its lease is freed.
    #[cold]
    pub(in crate::redlock::engine) fn record_expiry(&mut self, now: Time, id: LeaseId) {
        if self.requests.used() == 0 {
            return self.guards.expiries.clear();
        }
        let expired_at = self.valid_until(id).min(now);
        let hashes: SmallVec<u64, 2> = self.lease_behind(id).keys().map(names::hash).collect();
        for hash in hashes {
            let latest = self.guards.expiries.entry(hash).or_insert(expired_at);
            *latest = expired_at.max(*latest);
        }
        // A trim visits every request, so it waits until as many entries have been added.
        if self.guards.expiries.len() > self.guards.expiries_kept + self.requests.slots() {
            let keys = self.requests.values().flat_map(|request| request.keys());
            let wanted: BTreeSet<_> = keys.map(names::hash).collect();
            self.guards.expiries.retain(|hash, _| wanted.contains(hash));
            self.guards.expiries_kept = self.guards.expiries.len();
        }
    }

    /// Records that `id` is about to adopt `token`, which another guard may still have.
    #[cold]
    pub(in crate::redlock::engine) fn add_adoption(
        &mut self,
        now: Time,
        id: LeaseId,
        token: Token,
    ) {
        self.add_guard(id);
        self.guards.has_duplicates |= self.guards_with(token).len() > 1;
        self.end_downgraded_guards(now, id);
    }

    /// Ends the exclusive guards whose key the adoption or extension of `id` is about to turn into
    /// a read lock.
    #[inline]
    pub(in crate::redlock::engine) fn end_downgraded_guards(&mut self, now: Time, id: LeaseId) {
        if !self.guards.has_duplicates || self.leases[id].kind().sharing() != Sharing::Readers {
            return;
        }
        for other in self.duplicates_of(id) {
            if self.leases[other].kind().sharing() == Sharing::None {
                self.end_guard(now, other);
            }
        }
    }

    /// Limits the other guards of the lock to the expiry that `id` is about to commit.
    ///
    /// If one of them has requested a longer TTL since, cancels the commit instead. A slow node's
    /// stamp would otherwise undo that extension.
    pub(in crate::redlock::engine) fn shorten_other_guards(&mut self, now: Time, id: LeaseId) {
        if !self.guards.has_duplicates || !self.leases[id].may_shorten() {
            return;
        }
        let others = self.duplicates_of(id);
        if others.iter().any(|other| self.leases[*other].supersedes(&self.leases[id])) {
            return self.leases[id].cancel_shortening();
        }
        let until = valid_until(now, self.leases[id].ttl(), self.settings.drift);
        for other in others {
            if self.leases[other].limit_validity(now, until) {
                self.output.emit(Event::Shortened { lease: other, until });
            }
        }
    }

    /// Ends the other guards whose lock the guard of `id` is about to release.
    #[inline]
    pub(in crate::redlock::engine) fn end_other_guards(
        &mut self,
        now: Time,
        id: LeaseId,
        owner: Ownership<'_>,
    ) {
        if self.guards.has_duplicates {
            self.end_guards(now, owner, Some(id));
        }
    }

    /// Ends the guards from which a release for `owner` takes a key. This is a step of its own.
    #[cold]
    pub(in crate::redlock::engine) fn end_guards(
        &mut self,
        now: Time,
        owner: Ownership<'_>,
        except: Option<LeaseId>,
    ) {
        for id in self.guards_with(owner.token) {
            let lease = self.lease_behind(id);
            if Some(id) == except || !lease.is_released_by(owner, &self.settings.key_prefix) {
                continue;
            }
            if lease.is_in_group() {
                if self.groups.has_guard(id) {
                    self.record_ended_guard(id, owner.token);
                }
                self.step(now, |engine| engine.end_member_guard(id));
            } else {
                self.step(now, |engine| engine.end_guard(now, id));
            }
        }
    }

    fn end_guard(&mut self, now: Time, id: LeaseId) {
        if self.leases[id].phase().is_held() {
            self.record_ended_guard(id, *self.leases[id].token());
            self.report_loss(now, id, LostReason::Released);
        } else if self.leases[id].is_defending() {
            self.abandon_defence(now, id);
        } else {
            self.leases[id].limit_validity(now, now);
            // The adoption may run after the release, and must not shorten its minimum hold.
            self.leases[id].cancel_shortening();
        }
    }

    /// Records the guard `id`, which this locker is about to end, so that it keeps its minimum hold.
    fn record_ended_guard(&mut self, id: LeaseId, token: Token) {
        let tenure = self.tenure(id).expect("the guard holds its lock");
        self.ended.add(id, token, tenure);
    }

    /// Records the guard of `id`, which has lost its lock, if another guard may have its token.
    pub(in crate::redlock::engine) fn record_lost_guard(&mut self, now: Time, id: LeaseId) {
        if self.guards.has_duplicates {
            let lease = &self.leases[id];
            self.ended.add(id, *lease.token(), (lease.held_since(), now));
        }
    }

    /// Returns the other guards that have the token of `id` and one of its keys. Omits a member
    /// without a lease, which relies only on its host's entry.
    #[cold]
    fn duplicates_of(&mut self, id: LeaseId) -> SmallVec<LeaseId, 2> {
        let mut guards = self.guards_with(*self.leases[id].token());
        let has_key = |key: &[u8]| self.leases[id].keys().any(|own| own == key);
        guards.retain(|other| match self.leases.get(*other) {
            Some(lease) => *other != id && lease.keys().any(has_key),
            None => false,
        });
        guards
    }

    fn guards_with(&mut self, token: Token) -> SmallVec<LeaseId, 2> {
        self.update_guard_index();
        let guards = self.guards.slots(token.as_bytes()).filter_map(|slot| self.guard_in(slot));
        let is_host = |id: &LeaseId| self.leases.get(*id).is_some_and(Lease::is_host);
        guards.filter(|(id, own)| *own == token && !is_host(id)).map(|(id, _)| id).collect()
    }

    fn update_guard_index(&mut self) {
        self.guards.outdated.extend(&mut self.guards.unseen);
        while let Some(slot) = self.guards.outdated.pop() {
            *self.guards.is_outdated.at(slot) = false;
            for hash in std::mem::take(self.guards.hashes.at(slot)) {
                self.guards.index.remove(&(hash, slot));
            }
            if let Some((id, token)) = self.guard_in(slot) {
                let mut hashes: SmallVec<_, _> =
                    self.lease_behind(id).keys().map(names::hash).collect();
                hashes.push(names::hash(token.as_bytes()));
                self.guards.index.extend(hashes.iter().map(|hash| (*hash, slot)));
                *self.guards.hashes.at(slot) = hashes;
            }
        }
    }

    /// Returns the lease of the guard `id`, or its host's if it is a member without one.
    fn lease_behind(&self, id: LeaseId) -> &Lease {
        &self.leases[self.groups.host_of(id).unwrap_or(id)]
    }

    /// Returns the ID and the token of the lock in `slot`, if a guard holds or adopts it.
    fn guard_in(&self, slot: u32) -> Option<(LeaseId, Token)> {
        let id = self.leases.id_at(slot)?;
        let Some(lease) = self.leases.get(id) else {
            return Some((id, self.groups.share(id)?.token));
        };
        let has_guard = match lease.phase() {
            Phase::Acquiring { .. } | Phase::Confirming { .. } => lease.is_adopted(),
            // A host stands in for its lost members.
            Phase::Defending => true,
            phase => phase.is_held() && !lease.is_idle() && !lease.is_host(),
        };
        has_guard.then_some((id, *lease.token()))
    }
}
