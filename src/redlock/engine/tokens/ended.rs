//! Remembers the guards that have ended while their token may still lock a resource.
//!
//! Such a guard has lost its lease, but its caller will still release it. That release must not
//! shorten a minimum hold that another guard of the token has left on the nodes. If this locker
//! has ended the guard, its own minimum hold applies too. A hold only changes keys that still
//! contain the token, so it cannot affect a later holder.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use crate::{
    redlock::{engine::Engine, lease::Ownership, util::LeaseId},
    types::{Time, Token},
};

/// The ended guards that their callers have yet to release or detach.
#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct EndedGuards {
    guards: BTreeMap<LeaseId, EndedGuard>,
    /// The records of their tokens, by the token's digits.
    tokens: BTreeMap<Box<[u8]>, TokenRecord>,
}

#[derive(Debug)]
struct EndedGuard {
    token: Token,
    /// The start of the hold, and the time until which it may ask for a minimum.
    tenure: (Time, Time),
}

#[derive(Debug, Default)]
struct TokenRecord {
    /// The number of ended guards with the token. The record is freed with the last of them.
    guards: usize,
    /// The latest minimum hold of each resource.
    holds: BTreeMap<Box<[u8]>, MinHold>,
}

#[derive(Clone, Copy, Debug)]
struct MinHold {
    until: Time,
    /// The lease that has carried the hold to the nodes. It may have been freed.
    release: LeaseId,
}

impl EndedGuards {
    pub(in crate::redlock::engine) fn add(
        &mut self,
        id: LeaseId,
        token: Token,
        tenure: (Time, Time),
    ) {
        if self.guards.insert(id, EndedGuard { token, tenure }).is_none() {
            self.tokens.entry(token.as_bytes().into()).or_default().guards += 1;
        }
    }

    /// Forgets the guard `id`, if it has ended.
    #[inline]
    pub(in crate::redlock::engine) fn remove(&mut self, id: LeaseId) {
        let Some(EndedGuard { token, .. }) = self.guards.remove(&id) else {
            return;
        };
        let record = self.tokens.get_mut(token.as_bytes()).expect("a record outlasts its guards");
        record.guards -= 1;
        if record.guards == 0 {
            self.tokens.remove(token.as_bytes());
        }
    }

    #[cfg(feature = "internals")]
    pub(in crate::redlock::engine) fn len(&self) -> usize {
        self.guards.len()
    }

    /// Returns the start of the hold of `id` and the end of its validity, if that guard has ended.
    #[inline]
    pub(in crate::redlock::engine) fn tenure(&self, id: LeaseId) -> Option<(Time, Time)> {
        Some(self.guards.get(&id)?.tenure)
    }

    /// Returns the end of the minimum hold that the guard `id` must leave on `resource`, if any.
    pub(in crate::redlock::engine) fn hold_on(&self, id: LeaseId, resource: &[u8]) -> Option<Time> {
        let token = self.guards.get(&id)?.token;
        Some(self.tokens[token.as_bytes()].holds.get(resource)?.until)
    }

    /// Returns until when the guard `id` must leave all resources of `owner` locked, if at all.
    #[inline]
    pub(in crate::redlock::engine) fn common_hold(
        &self,
        id: LeaseId,
        owner: Ownership<'_>,
    ) -> Option<Time> {
        self.guards.get(&id)?;
        owner.resources().map(|resource| self.hold_on(id, resource)).min()?
    }
}

impl Engine {
    /// Removes the keys from the recovered lease `release` that the guard `id` must leave locked
    /// for longer than its others. An earlier release has covered those.
    pub(in crate::redlock::engine) fn skip_longer_holds(
        &mut self,
        now: Time,
        id: LeaseId,
        owner: Ownership<'_>,
        release: LeaseId,
    ) {
        let keep_until = self.leases[release].keep_until().max(now);
        for resource in owner.resources() {
            if self.ended.hold_on(id, resource).is_some_and(|until| until > keep_until) {
                self.leases[release].remove_key(&[&self.settings.key_prefix, resource].concat());
            }
        }
    }

    /// Records that `release` leaves the resources of `owner` locked until `until`, if an ended
    /// guard has the same token.
    #[inline]
    pub(in crate::redlock::engine) fn share_hold(
        &mut self,
        now: Time,
        owner: Ownership<'_>,
        release: LeaseId,
        until: Time,
    ) {
        if until <= now {
            return;
        }
        let Some(record) = self.ended.tokens.get_mut(owner.token.as_bytes()) else {
            return;
        };
        let hold = MinHold { until, release };
        let mut superseded = BTreeSet::new();
        for resource in owner.resources() {
            let earlier = record.holds.entry(resource.into()).or_insert(hold);
            if earlier.until < until {
                superseded.insert(mem::replace(earlier, hold).release);
            }
        }
        // A release that is postponed or resent reaches a node after this one.
        for earlier in superseded {
            if let Some(lease) = self.leases.get_unmarked(earlier)
                && lease.is_within(owner, &self.settings.key_prefix)
            {
                lease.set_keep_until(until);
            }
        }
    }
}
