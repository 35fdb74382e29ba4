//! Decides when a holder's next extension begins, and which TTL it sets.

use std::{collections::VecDeque, time::Duration};

use super::{Reporting, shorten::Shortening};
use crate::{
    error::ExtendError,
    redlock::rules::Schedule,
    types::{Drift, Time, Ttl, valid_until},
};

/// The planned extensions of one holder, and the current one.
#[derive(Debug, Default)]
pub(super) struct Extensions {
    /// The schedule of automatic extensions, if the holder requested keep-alive.
    pub(super) schedule: Option<Schedule>,
    /// The extensions that the holder has requested and that have not begun.
    pub(super) queue: VecDeque<Extension>,
    pub(super) current: Option<Extension>,
    /// The shortest TTL of the acquire and the extensions, or `None` before the first extension.
    pub(super) shortest_ttl: Option<Ttl>,
    /// The latest expiry that any of them has requested, or `None` before the first extension.
    pub(super) latest_expiry: Option<Time>,
    /// The end of the holder's minimum hold. Every extension and repair keeps the keys that long,
    /// so that the hold outlasts a process that exits without a release.
    pub(super) min_hold_until: Time,
    /// `true` if the latest finished extension found no quorum.
    has_failed: bool,
    pub(super) shortening: Shortening,
}

/// The parameters of one extension.
#[derive(Clone, Copy, Debug)]
pub struct Extension {
    pub goal: Goal,
    pub node_timeout: Duration,
    pub reporting: Reporting,
}

/// The purpose of an extension, from which its TTL follows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Goal {
    /// Sets this TTL.
    Ttl(Ttl),
    /// Sets the TTL of the keep-alive schedule.
    KeepAlive,
    /// Writes a changed minimum hold to the nodes, and keeps the validity.
    MinHold,
    /// Gives a member of a group its own entry, and keeps its expiry.
    Separate,
    /// Sets a host's TTL to the longest of its members. The group replaces this goal with that TTL
    /// just before the extension begins.
    CoverMembers,
}

impl Goal {
    /// Returns `true` if success moves the end of the validity.
    pub fn renews(self) -> bool {
        !matches!(self, Self::MinHold | Self::Separate)
    }
}

/// A lock as it is before an extension.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    pub(super) acquired_at: Time,
    pub(super) ttl: Ttl,
    pub(super) valid_until: Time,
}

/// A lock as a successful extension leaves it.
#[derive(Clone, Copy, Debug)]
pub(super) struct After {
    pub(super) ttl: Ttl,
    pub(super) until: Time,
    /// `true` if a node may have a later expiry than the extension asks for.
    pub(super) lowers_expiry: bool,
}

impl Extensions {
    /// Forgets the extensions of the previous lock, and keeps the queue's buffer.
    pub(super) fn reset(&mut self) {
        self.queue.clear();
        self.shortening = Shortening::default();
        self.shortest_ttl = None;
        self.latest_expiry = None;
        self.min_hold_until = Time::default();
        self.current = None;
        self.has_failed = false;
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns `true` if a caller waits for the current extension.
    pub(super) fn is_current_awaited(&self) -> bool {
        self.current.is_some_and(|current| current.reporting == Reporting::Awaited)
    }

    /// Returns the number of extensions whose outcome the holder is waiting for.
    pub(super) fn awaited(&self) -> usize {
        self.queue.len() + usize::from(self.is_current_awaited())
    }

    /// Returns the time of the next keep-alive extension, if there will be one.
    pub(super) fn next_scheduled(&self) -> Option<Time> {
        self.schedule.as_ref()?.next()
    }

    /// Returns the goal of the first requested extension that has not begun.
    pub(super) fn next_goal(&self) -> Option<Goal> {
        self.queue.front().map(|next| next.goal)
    }

    pub(super) fn request(&mut self, goal: Goal, node_timeout: Duration) {
        self.queue.push_back(Extension { goal, node_timeout, reporting: Reporting::Awaited });
    }

    /// Makes a nearly due keep-alive extension due now, and returns `true` in that case. A retry
    /// keeps its delay.
    pub(super) fn join_others(&mut self, now: Time) -> bool {
        self.current.is_none()
            && !self.has_failed
            && self.schedule.as_mut().is_some_and(|schedule| schedule.join_others(now))
    }

    /// Returns the extension that should begin now. Requested ones precede automatic ones, which
    /// wait for the nodes for at least `node_timeout`.
    pub(super) fn due(&self, now: Time, node_timeout: Duration) -> Option<Extension> {
        if let Some(requested) = self.queue.front() {
            return Some(*requested);
        }
        let schedule = self.schedule.as_ref()?;
        (schedule.next()? <= now).then(|| Extension {
            goal: Goal::KeepAlive,
            node_timeout: schedule.node_timeout().max(node_timeout),
            reporting: Reporting::Unawaited,
        })
    }

    /// Begins the `due` extension of `lock`.
    ///
    /// Automatic extensions use shorter TTLs as the lock nears its maximum hold time. Once the next
    /// one would shorten the lock, this method stops them and returns `None`.
    pub(super) fn begin(
        &mut self,
        now: Time,
        due: Extension,
        lock: Before,
        drift: Drift,
    ) -> Option<After> {
        let ttl = match due.goal {
            Goal::Ttl(ttl) => ttl,
            Goal::MinHold => lock.ttl,
            Goal::Separate => lock.ttl.covering(lock.valid_until.since(now), drift),
            Goal::CoverMembers => unreachable!("the group has chosen its host's TTL"),
            Goal::KeepAlive => {
                let schedule = self.schedule.as_mut().expect("a keep-alive has a schedule");
                let is_longer = |ttl: &Ttl| valid_until(now, *ttl, drift) >= lock.valid_until;
                let Some(ttl) = schedule.ttl(now).filter(is_longer) else {
                    schedule.stop();
                    return None;
                };
                ttl
            }
        };
        self.queue.pop_front();
        self.current = Some(due);
        self.shortest_ttl = Some(self.shortest_ttl.unwrap_or(lock.ttl).min(ttl));
        let first_expiry = lock.acquired_at.after(lock.ttl.duration());
        let expiry = now.after(ttl.duration()).max(self.min_hold_until);
        let latest = self.latest_expiry.unwrap_or(first_expiry);
        self.latest_expiry = Some(latest.max(expiry));
        let until = if due.goal.renews() { valid_until(now, ttl, drift) } else { lock.valid_until };
        if until < lock.valid_until
            && let Some(schedule) = &mut self.schedule
        {
            schedule.limit_notice(until.since(now));
        }
        Some(After { ttl, until, lowers_expiry: due.goal != Goal::Separate && expiry < latest })
    }

    /// Ends the current extension with `result`, schedules the next automatic one, and returns the
    /// ended one. It began at `started` to reach `until`, and has left the lock valid until
    /// `valid_until`.
    pub(super) fn end(
        &mut self,
        now: Time,
        result: &Result<Time, ExtendError>,
        started: Time,
        until: Time,
        valid_until: Time,
        drift: Drift,
    ) -> Extension {
        let ended = self.current.take().expect("an extension is in progress");
        self.has_failed = result.is_err();
        if let Some(schedule) = self.schedule.as_mut()
            && ended.goal.renews()
        {
            if let (Goal::Ttl(ttl), Ok(_)) = (ended.goal, result) {
                schedule.set_ttl(ttl, drift);
            }
            if result.is_ok() {
                schedule.renew_notice(valid_until, drift);
            }
            match result {
                // A member may have got less than it asked for, because its host has no more.
                Ok(_) if valid_until == until => schedule.extended(started),
                _ => schedule.failed(now, valid_until.since(now)),
            }
        }
        ended
    }
}
