//! The calls that callers make on their requests and locks.
//!
//! A caller's ID may be stale, or belong to a member of a reader group. Both are found out here.

use std::time::Duration;

#[cfg(doc)]
use super::Event;
use super::{Engine, Grant};
use crate::{
    error::{Attempt, Ending, ExtendError, NodeError, Vote},
    redlock::{
        kind::{Verb, rwlock},
        lease::{Goal, Lease, Ownership, Reporting, Reuse, Share, separation_timeout},
        request::Spec,
        util::{LeaseId, RequestId},
    },
    types::{Time, Ttl, node_timeout::widen},
};

/// The state of the lock behind a guard's ID.
pub(super) enum Lock<'a> {
    /// The lock is held, and has its own entry on the nodes.
    Own(&'a Lease),
    /// The lock is a member of a group.
    Shared(&'a Share),
    /// The lock is a member of a group, and is about to get its own entry.
    Separating(&'a Lease),
    /// The lock has been released, detached, handed off or lost.
    Ended,
}

// Requests.
impl Engine {
    /// Starts a request to acquire a lock. The outcome is reported as [`Event::Acquired`] or
    /// [`Event::NotAcquired`].
    pub fn acquire(&mut self, now: Time, spec: Spec<'_>) -> RequestId {
        self.step(now, |engine| engine.begin_request(now, &spec))
    }

    /// Cancels a request for a lock, and releases any keys that its current attempt has set. The
    /// cancellation itself emits no event.
    ///
    /// If the request has already ended, the event with its outcome is still delivered. If that
    /// event grants the lock, the receiver must pass the grant to [`decline`](Self::decline).
    pub fn cancel(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        let lease = request.take_lease();
        self.stats.cancelled += 1;
        self.step(now, |engine| {
            engine.end_request(now, id, None);
            if let Some(lease) = lease {
                engine.abandon_attempt(now, lease);
            }
        });
    }

    /// Releases a lock that was granted after its caller stopped waiting. An adopted lock is
    /// detached instead, so that it stays with the process that acquired it.
    pub fn decline(&mut self, now: Time, grant: &Grant) {
        if grant.adopted {
            self.detach(now, grant.lease);
        } else {
            self.release(now, grant.lease, Reporting::Unawaited);
        }
    }
}

// Held locks.
impl Engine {
    #[inline]
    pub(super) fn lock(&self, id: LeaseId) -> Lock<'_> {
        match self.leases.get(id) {
            Some(lease) if !lease.phase().is_held() => Lock::Ended,
            Some(lease) if lease.link().is_some() => Lock::Separating(lease),
            Some(lease) => Lock::Own(lease),
            None => self.groups.share(id).map_or(Lock::Ended, Lock::Shared),
        }
    }

    /// Returns the start of the hold and the end of its validity, if the lock `id` is held.
    #[inline]
    pub(super) fn tenure(&self, id: LeaseId) -> Option<(Time, Time)> {
        match self.lock(id) {
            Lock::Own(lease) | Lock::Separating(lease) => {
                Some((lease.held_since(), lease.valid_until()))
            }
            Lock::Shared(share) => Some((share.held_since, share.valid_until())),
            Lock::Ended => None,
        }
    }

    /// Returns the end of a lock's validity, or a time in the past if the engine does not know
    /// `id`.
    pub fn valid_until(&self, id: LeaseId) -> Time {
        match self.leases.get(id) {
            Some(lease) => lease.valid_until(),
            None => self.groups.share(id).map_or_default(Share::valid_until),
        }
    }

    /// Returns the votes received so far on a lock's acquire. If other commands followed, such as
    /// extensions, also returns the votes on the latest one.
    #[cfg(feature = "internals")]
    pub fn votes(&self, now: Time, id: LeaseId) -> Option<crate::redlock::lease::Votes> {
        let lease = self.leases.get(self.groups.host_of(id).unwrap_or(id))?;
        Some(lease.votes(now, &self.settings))
    }

    /// Extends a lock to `ttl`, counted from the start of the extension. The extension starts after
    /// any earlier one has ended. It can also be postponed while the nodes are congested.
    ///
    /// The outcome is reported as an [`Event::Extended`]. There is no event if this call returns an
    /// error, or if the lock is released or detached first.
    pub fn extend(
        &mut self,
        now: Time,
        id: LeaseId,
        ttl: Ttl,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        let longest_ttl = match self.lock(id) {
            Lock::Own(lease) | Lock::Separating(lease) => lease.longest_ttl(),
            Lock::Shared(share) => Some(share.longest_ttl),
            Lock::Ended => return Err(ExtendError::Expired),
        };
        if longest_ttl.is_none_or(|longest| ttl > longest) {
            self.nodes.quarantines_mut().record_extension(now, ttl);
        }
        let node_timeout = widen(node_timeout, self.nodes.distance(), ttl.duration());
        self.request_extension(now, id, Goal::Ttl(ttl), node_timeout)
    }

    /// Makes the nodes keep the lock `id` for `min_hold`, counted from the start of its hold, even if
    /// it is never released. Returns `true` if an [`Event::Extended`] will report the outcome.
    pub fn write_min_hold(&mut self, now: Time, id: LeaseId, min_hold: Option<Ttl>) -> bool {
        let Some((since, valid_until)) = self.tenure(id) else {
            return false;
        };
        let until = since.after(min_hold.unwrap_or(Ttl::ZERO).duration());
        let (previous, node_timeout) = self.step(now, |engine| match engine.lock(id) {
            Lock::Shared(_) => engine.replace_member_min_hold(id, until),
            _ => {
                let lease = &mut engine.leases[id];
                // The next holder's crash must not leave the keys for that long.
                if until > valid_until {
                    lease.forbid_reuse();
                }
                (lease.replace_min_hold(until), lease.node_timeout())
            }
        });
        // The keys outlast the validity anyway.
        until.max(previous) > valid_until
            && self.request_extension(now, id, Goal::MinHold, node_timeout).is_ok()
    }

    /// Records that a caller has read the token of the reader `id`. Returns `true` if an
    /// [`Event::Extended`] will report whether the token has got its own entry.
    pub fn reveal_token(&mut self, now: Time, id: LeaseId) -> bool {
        if !matches!(self.lock(id), Lock::Separating(_)) {
            self.groups.token_reads.record_read();
        }
        let node_timeout = match self.lock(id) {
            Lock::Shared(share) => share.node_timeout,
            Lock::Separating(lease) => lease.node_timeout(),
            Lock::Own(_) | Lock::Ended => return false,
        };
        self.request_extension(now, id, Goal::Separate, separation_timeout(node_timeout)).is_ok()
    }

    fn request_extension(
        &mut self,
        now: Time,
        id: LeaseId,
        goal: Goal,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        self.step(now, |engine| {
            if let Lock::Shared(_) = engine.lock(id) {
                return engine.extend_share(now, id, goal, node_timeout);
            }
            engine.leases[id].request_extension(now, goal, node_timeout)?;
            engine.next_extension(now, id);
            Ok(())
        })
    }

    /// Downgrades an exclusive lock on one resource to a read lock. The caller must then extend the
    /// lock, because the nodes convert it only when they run an extension.
    ///
    /// Each node converts the key in one step, so the lock is never free in between.
    ///
    /// Some nodes may be known to deny the ACL permissions for read locks. If the other nodes
    /// cannot form a quorum, this call fails and the lock stays exclusive.
    pub fn downgrade(&mut self, now: Time, id: LeaseId) -> Result<(), ExtendError> {
        let votes = self.nodes.sessions_mut().iter_mut().map(|session| {
            let error = session.check_permissions(now, rwlock::READER, Verb::Acquire).err();
            Vote::NotSent(error.unwrap_or(NodeError::LeftOut))
        });
        let votes = votes.collect();
        let names = self.names();
        let attempt = Attempt {
            ending: Ending::Voted,
            elapsed: Duration::ZERO,
            names,
            number: 1,
            permit_mismatch: None,
            taken: None,
            votes,
        };
        let validity = self.valid_until(id).since(now);
        if attempt.permanently_failed() > self.nodes.quorum().spare() && !validity.is_zero() {
            return Err(ExtendError::NoQuorum { attempt: Box::new(attempt), validity });
        }
        if matches!(self.lock(id), Lock::Own(lease) if lease.kind().is_plain()) {
            self.step(now, |engine| {
                engine.leases[id].downgrade();
                engine.waiting().hold_ended(now, id, None);
                engine.leave_queue(now, id);
            });
        }
        Ok(())
    }

    /// Watches the lock `id` for its current holder. [`Event::Wanted`] reports the first waiter,
    /// and [`Event::Lost`] the deletion of the lock.
    pub fn watch(&mut self, now: Time, id: LeaseId) {
        self.step(now, |engine| match engine.lock(id) {
            Lock::Own(_) => {
                engine.watching().arm(id);
                engine.leases.mark(id);
            }
            Lock::Shared(_) | Lock::Separating(_) => engine.watch_member(id),
            Lock::Ended => {}
        });
    }

    /// Watches the lock `id` so that [`Event::Lost`] reports its deletion.
    pub fn watch_deletion(&mut self, now: Time, id: LeaseId) {
        self.step(now, |engine| match engine.lock(id) {
            Lock::Own(_) => engine.watch_for_deletion(id),
            Lock::Shared(_) | Lock::Separating(_) => engine.watch_member_for_deletion(id),
            Lock::Ended => {}
        });
    }

    /// Makes the holder of lock `id` the last one of its lease, because a caller knows the token.
    pub fn forbid_reuse(&mut self, id: LeaseId) {
        // This has no effect before the holder's release.
        if let Some(lease) = self.leases.get_unmarked(id) {
            lease.forbid_reuse();
        }
    }

    /// Marks every held lock on `resource` as lost, as if a quorum of nodes had replied that they
    /// do not have it. Returns `true` if there was such a lock.
    #[cfg(feature = "testing")]
    pub fn lose_all(&mut self, now: Time, resource: &[u8]) -> bool {
        let key = [&self.settings.key_prefix, resource].concat();
        let is_affected =
            |lease: &Lease| lease.phase().is_held() && lease.keys().any(|it| it == key);
        let held: Vec<_> = self.leases.select(is_affected).collect();
        let has_holder = held.iter().any(|id| !self.leases[*id].is_idle());
        self.step(now, |engine| {
            for id in held {
                engine.lose(now, id, crate::LostReason::Refused);
            }
        });
        has_holder
    }
}

// Releases.
impl Engine {
    /// Releases a lock: hands it off or keeps it idle if possible, and otherwise releases it on the
    /// nodes. Does nothing if the lock is unknown, or already released or detached.
    ///
    /// The outcome of an awaited release is emitted as an [`Event::Released`]. In any case, the
    /// engine keeps the lock's lease while the release is pending on any node.
    pub fn release(&mut self, now: Time, id: LeaseId, reporting: Reporting) {
        self.ended.remove(id);
        if let Some((since, _)) = self.tenure(id) {
            self.end_hold(now, id, since, since, reporting);
        } else {
            self.end_defence(now, id, now, reporting);
        }
    }

    /// Releases a guard's lock. If the lock was lost and the engine no longer has a record of it,
    /// the release uses the data in `owner`.
    ///
    /// Returns the ID that the release runs under, which can differ from `id`. If the release
    /// is awaited, an [`Event::Released`] with that ID will report the outcome.
    pub fn release_owned(
        &mut self,
        now: Time,
        id: LeaseId,
        owner: Ownership<'_>,
        reporting: Reporting,
    ) -> LeaseId {
        self.release_stopping(now, id, owner, Time::default(), reporting)
    }

    /// Releases a guard's lock like [`release_owned`](Self::release_owned), but leaves its keys on
    /// the nodes until its cancelled work has `stopped_by`.
    pub fn release_stopping(
        &mut self,
        now: Time,
        id: LeaseId,
        owner: Ownership<'_>,
        stopped_by: Time,
        reporting: Reporting,
    ) -> LeaseId {
        self.end_other_guards(now, id, owner);
        if now < stopped_by && self.leases.get(id).is_some() {
            self.step(now, |engine| engine.leases[id].set_stopping());
        }
        let keep_until = self.begin_min_hold(now, id, owner).max(stopped_by);
        let release = if let Some((since, _)) = self.tenure(id) {
            self.end_hold(now, id, since, keep_until, reporting);
            id
        } else if self.end_defence(now, id, keep_until, reporting) || self.leases.is_passed_on(id) {
            id
        } else {
            self.step(now, |engine| {
                let release = engine.recover(now, owner);
                let longest_ttl = engine.leases.longest_lost_ttl();
                engine.leases[release].set_longest_ttl(longest_ttl);
                engine.leases[release].set_keep_until(keep_until);
                if now < stopped_by {
                    engine.leases[release].set_stopping();
                }
                engine.skip_longer_holds(now, id, owner, release);
                engine.release_recovered(now, release, reporting);
                release
            })
        };
        self.share_hold(now, owner, release, keep_until);
        self.ended.remove(id);
        release
    }

    /// Records the minimum hold of the guard `id` for quarantines. Returns until when its release
    /// must leave the resources of `owner` locked.
    #[inline]
    fn begin_min_hold(&mut self, now: Time, id: LeaseId, owner: Ownership<'_>) -> Time {
        let tenure = self.tenure(id).or_else(|| self.ended.tenure(id));
        let (since, valid_until) = tenure.unwrap_or((now, now));
        self.record_min_hold(now, since, owner);
        let own = owner.keep_until(now, since, valid_until);
        match self.ended.common_hold(id, owner) {
            Some(earlier) => own.max(earlier),
            None => own,
        }
    }

    /// Releases the held lock `id`, whose hold began at `since` and must last until `keep_until`.
    #[inline]
    fn end_hold(
        &mut self,
        now: Time,
        id: LeaseId,
        since: Time,
        keep_until: Time,
        reporting: Reporting,
    ) {
        self.step(now, |engine| {
            if let Lock::Own(_) = engine.lock(id) {
                engine.leases[id].set_keep_until(keep_until);
                engine.release_lease(now, id, reporting);
            } else {
                engine.stats.holds.add(now.since(since));
                engine.depart(now, id, keep_until, reporting);
            }
        });
    }

    /// Releases the lock of a token that a caller has supplied, and ends this engine's guards of
    /// it. Returns the ID that the release runs under.
    pub fn release_token(
        &mut self,
        now: Time,
        owner: Ownership<'_>,
        reporting: Reporting,
    ) -> LeaseId {
        self.end_guards(now, owner, None);
        self.step(now, |engine| {
            let id = engine.recover(now, owner);
            engine.leases[id].allow_late_entry(0);
            engine.release_recovered(now, id, reporting);
            id
        })
    }

    /// Releases one resource of a multi-resource lock, the one named in `owner`. The other
    /// resources stay locked.
    pub fn release_one(&mut self, now: Time, id: LeaseId, owner: Ownership<'_>) {
        self.end_other_guards(now, id, owner);
        self.step(now, |engine| {
            // A lease of its own keeps the release pending on nodes that do not reply.
            let part = engine.recover(now, owner);
            let keep_until = engine.begin_min_hold(now, id, owner);
            engine.leases[part].set_keep_until(keep_until);
            engine.share_hold(now, owner, part, keep_until);
            if engine.leases.get(id).is_some_and(|it| it.phase().excludes_others()) {
                // The reduced lock's release will not wake the waiters for all of its resources.
                engine.waiting().hold_ended(now, id, None);
                let (lease, released) = engine.leases.pair(id, part);
                lease.remove_key(released.key());
            }
            engine.release_lease(now, part, Reporting::Unawaited);
        });
    }

    /// Detaches a lock.
    ///
    /// A node that is slow to connect may not have received the original acquire yet. It is still
    /// sent that command.
    pub fn detach(&mut self, now: Time, id: LeaseId) {
        self.ended.remove(id);
        self.end_host_defence(now, id, now);
        self.step(now, |engine| match engine.lock(id) {
            Lock::Own(_) => engine.detach_lease(now, id),
            Lock::Shared(_) | Lock::Separating(_) => engine.detach_member(id),
            // The token was passed on before the loss, and a release could follow its adoption.
            Lock::Ended if engine.leases.is_defending(id) => engine.abandon_defence(now, id),
            Lock::Ended => {}
        });
    }

    /// Returns `true` if a release of lock `id` would hand it off or put it back in the cache,
    /// without a command.
    pub fn releases_locally(&self, now: Time, id: LeaseId) -> bool {
        let Lock::Own(lease) = self.lock(id) else {
            return false;
        };
        let next = self.waiters.successor(&self.requests, lease);
        match self.reuse(now, id, next) {
            Reuse::HandOff => true,
            Reuse::Cache { .. } => self.watches.get(id).is_some(),
            Reuse::Release => false,
        }
    }

    /// Releases all idle leases.
    pub fn clear_cache(&mut self, now: Time) {
        self.step(now, |engine| {
            for id in engine.leases.select(Lease::is_idle).collect::<Vec<_>>() {
                engine.leases[id].forbid_reuse();
            }
        });
    }
}
