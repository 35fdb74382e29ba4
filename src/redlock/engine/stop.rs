//! Gives a holder's work time to stop before its lock ends. `rules/stop.rs` defines that time.

use std::time::Duration;

use super::{Engine, Event, commands::Lock};
use crate::{
    error::AcquireError,
    redlock::{
        lease::Lease,
        rules::{Schedule, stop_time},
        util::LeaseId,
    },
    types::Time,
};

/// The times that govern the end of one holder's work.
#[derive(Clone, Copy, Debug, Default)]
pub struct StopTerms {
    pub stop_time: Duration,
    /// How long before the end of its validity the holder is told to stop. Zero for a fixed lease.
    pub notice: Duration,
    /// The time beyond which nothing may extend the lock by itself. It is in the past for a fixed
    /// lease.
    pub kept_until: Time,
}

impl Engine {
    /// Returns the terms of the held lock `id`. They can change with each [`Event::Extended`] and
    /// [`Event::Shortened`].
    #[inline]
    pub fn stop_terms(&self, id: LeaseId) -> StopTerms {
        let (ttl, schedule) = match self.lock(id) {
            Lock::Own(lease) | Lock::Separating(lease) => (lease.ttl(), lease.schedule()),
            Lock::Shared(share) => (share.ttl, share.schedule()),
            Lock::Ended => return StopTerms::default(),
        };
        match schedule {
            Some(schedule) => StopTerms {
                stop_time: schedule.stop_time(),
                notice: schedule.notice(),
                kept_until: schedule.end(),
            },
            None => StopTerms { stop_time: stop_time(ttl.duration()), ..StopTerms::default() },
        }
    }

    /// Lets the held lock `id` expire with its current validity.
    pub fn stop_keep_alive(&mut self, now: Time, id: LeaseId) {
        self.step(now, |engine| match engine.lock(id) {
            Lock::Own(_) => engine.leases[id].stop_keep_alive(),
            Lock::Shared(_) | Lock::Separating(_) => engine.stop_member_keep_alive(id),
            Lock::Ended => {}
        });
    }

    /// Keeps others out for another TTL, because the work of the lost or expiring guard `id` still
    /// runs. `limit` is its [`StopTerms::kept_until`].
    ///
    /// Returns when to call this method again if the work has not ended, or `None` if that would
    /// have no effect.
    pub fn prolong_defence(&mut self, now: Time, id: LeaseId, limit: Time) -> Option<Time> {
        let is_expiring = |schedule: Option<&Schedule>| schedule.is_some_and(Schedule::is_expiring);
        let entry = match self.lock(id) {
            Lock::Own(lease) => is_expiring(lease.schedule()).then_some(id)?,
            Lock::Separating(lease) if !is_expiring(lease.schedule()) => return None,
            Lock::Shared(share) if !is_expiring(share.schedule()) => return None,
            Lock::Separating(_) | Lock::Shared(_) => self.groups.host_for(id),
            Lock::Ended => self.groups.host_of_lost(id).unwrap_or(id),
        };
        let lease = self.leases.get(entry)?;
        if !lease.phase().excludes_others() || lease.is_forced() || limit <= now {
            return None;
        }
        let next = now.after(lease.ttl().duration() / 3);
        let drift = self.settings.drift;
        let until = lease.prolonged_end(now, limit, drift);
        self.step(now, |engine| {
            let lease = &mut engine.leases[entry];
            if lease.is_defending() {
                let targets = lease.prolong_defence(now, until, drift);
                engine.send_extension(now, entry, targets);
            } else if entry == id {
                lease.plan_defence(until);
            } else {
                engine.groups.plan_defence(entry, id, until);
            }
        });
        Some(next)
    }

    /// Fails all requests, and reports each guard with an [`Event::Closing`].
    ///
    /// The locks are kept as before, but no longer pass to another holder.
    /// [`has_locks`](Self::has_locks) reports when the last one has ended.
    pub fn close(&mut self, now: Time) {
        for id in self.requests.ids().collect::<Vec<_>>() {
            self.cancel(now, id);
            self.output.emit(Event::NotAcquired { request: id, error: AcquireError::Closed });
        }
        self.inquiring().close();
        self.clear_cache(now);
        self.step(now, |engine| {
            engine.close_groups(now);
            let has_guard = |lease: &Lease| lease.phase().excludes_others() && !lease.is_in_group();
            for id in engine.leases.select(has_guard).collect::<Vec<_>>() {
                engine.leases[id].forbid_reuse();
                engine.output.emit(Event::Closing { lease: id });
            }
            engine.resume_all_leases(now);
        });
    }
}
