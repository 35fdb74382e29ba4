//! A reader's hold on the entry of a host. See `engine/reuse/groups/mod.rs`.

use std::{mem, time::Duration};

use super::{
    Lease,
    extensions::{Before, Extension, Extensions, Goal},
};
use crate::{
    error::{Attempt, ExtendError},
    redlock::{
        request::Spec,
        rules::{Schedule, Supervision},
    },
    types::{Drift, Time, Token, Ttl, valid_until},
};

/// The token, validity and extensions of a reader that has no entry on any node. It is never valid
/// for longer than its host, which `tests/offline/group_model.rs` checks.
#[derive(Debug)]
pub struct Share {
    pub token: Token,
    /// The TTL of the request, or of the latest extension.
    pub ttl: Ttl,
    pub longest_ttl: Ttl,
    pub node_timeout: Duration,
    /// When the entry that the reader has joined was requested from the nodes.
    pub acquired_at: Time,
    pub held_since: Time,
    pub(super) valid_until: Time,
    pub(super) extensions: Extensions,
    /// The start of the current extension, and the end of the validity that it asks for.
    extending: Option<(Time, Time)>,
}

impl Share {
    /// Creates the share of `host` for the request `spec`.
    pub fn new(now: Time, token: Token, spec: &Spec<'_>, host: &Lease, drift: Drift) -> Self {
        let valid_until = valid_until(now, spec.ttl, drift).min(host.valid_until);
        let mut extensions = Extensions::default();
        if let Supervision::Engine { keep_alive: Some(steps) } = spec.supervision {
            // Schedule as if an extension had produced the remaining validity.
            let schedule = extensions.schedule.insert(Schedule::new(steps, now, drift));
            schedule.extended(valid_until.before(spec.ttl.validity(drift)));
        }
        Self {
            token,
            ttl: spec.ttl,
            longest_ttl: spec.ttl,
            node_timeout: spec.node_timeout,
            acquired_at: host.acquired_at(),
            held_since: now,
            valid_until,
            extensions,
            extending: None,
        }
    }

    pub fn valid_until(&self) -> Time {
        self.valid_until
    }

    pub fn is_extending(&self) -> bool {
        self.extending.is_some()
    }

    /// Returns the number of extensions whose outcome the holder is waiting for.
    pub fn awaited_extensions(&self) -> usize {
        self.extensions.awaited()
    }

    /// Returns `true` if the next requested extension is a separation.
    pub fn awaits_separation(&self) -> bool {
        self.extensions.next_goal() == Some(Goal::Separate)
    }

    pub fn schedule(&self) -> Option<&Schedule> {
        self.extensions.schedule.as_ref()
    }

    /// Returns when the share expires, needs a keep-alive extension, or must be told to stop.
    pub fn due(&self) -> Time {
        let notice_at = self.schedule().and_then(|schedule| schedule.notice_at(self.valid_until));
        let end = notice_at.unwrap_or(self.valid_until);
        match self.extensions.next_scheduled() {
            Some(next) if !self.is_extending() => next.min(end),
            _ => end,
        }
    }

    /// See [`Lease::take_due_notice`].
    pub fn take_due_notice(&mut self, now: Time) -> bool {
        let schedule = self.extensions.schedule.as_mut();
        schedule.is_some_and(|schedule| schedule.take_due_notice(now, self.valid_until))
    }

    /// Returns the end of the reader's minimum hold, which its host's extensions must carry.
    pub fn min_hold_until(&self) -> Time {
        self.extensions.min_hold_until
    }

    /// See [`Lease::replace_min_hold`].
    pub fn replace_min_hold(&mut self, until: Time) -> Time {
        mem::replace(&mut self.extensions.min_hold_until, until)
    }

    /// Ends the validity. Returns the number of extensions that must now be reported as failed.
    pub fn lose(&mut self, now: Time) -> usize {
        self.valid_until = self.valid_until.min(now);
        self.awaited_extensions()
    }

    pub fn stop_keep_alive(&mut self) {
        self.extensions.schedule = None;
    }

    /// See [`Lease::join_other_extensions`].
    pub fn join_other_extensions(&mut self, now: Time) -> bool {
        !self.awaits_separation() && self.extensions.join_others(now)
    }

    /// Queues an extension that the holder requested. Fails if the share is no longer valid.
    pub fn request_extension(
        &mut self,
        now: Time,
        goal: Goal,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        if self.valid_until <= now && !self.is_extending() {
            return Err(ExtendError::Expired);
        }
        self.extensions.request(goal, node_timeout);
        Ok(())
    }

    /// Returns the extension that should begin now, if any.
    pub fn due_extension(&self, now: Time) -> Option<Extension> {
        if self.is_extending() { None } else { self.extensions.due(now, self.node_timeout) }
    }

    /// Starts the `due` extension, which takes its result from the host's next one. Returns `false`
    /// if keep-alive ends instead.
    pub fn begin_extension(&mut self, now: Time, due: Extension, drift: Drift) -> bool {
        let Self { acquired_at, ttl, valid_until, .. } = *self;
        let lock = Before { acquired_at, ttl, valid_until };
        let Some(after) = self.extensions.begin(now, due, lock, drift) else {
            return false;
        };
        // The host's extension may shorten the entry, even if its replies are lost.
        self.valid_until = valid_until.min(after.until);
        self.ttl = after.ttl;
        self.longest_ttl = self.longest_ttl.max(after.ttl);
        if matches!(due.goal, Goal::Ttl(_)) {
            self.node_timeout = due.node_timeout;
        }
        self.extending = Some((now, after.until));
        true
    }

    /// Ends the current extension, given the result of the host's. Returns the extension, and the
    /// new end of validity or the error.
    pub fn end_extension(
        &mut self,
        now: Time,
        of_host: &Result<Time, ExtendError>,
        drift: Drift,
    ) -> (Extension, Result<Time, ExtendError>) {
        let (started, until) = self.extending.take().expect("the share is being extended");
        let own =
            |votes: &Attempt| Box::new(Attempt { elapsed: now.since(started), ..votes.clone() });
        let validity = self.valid_until.since(now);
        let result = match of_host {
            _ if validity.is_zero() => Err(ExtendError::Expired),
            Ok(host_until) => Ok(until.min(*host_until)),
            Err(ExtendError::Lost(attempt)) => Err(ExtendError::Lost(own(attempt))),
            Err(ExtendError::NoQuorum { attempt, .. }) => {
                Err(ExtendError::NoQuorum { attempt: own(attempt), validity })
            }
            Err(error) => Err(error.clone()),
        };
        if let Ok(until) = result {
            self.valid_until = until;
        }
        (self.extensions.end(now, &result, started, until, self.valid_until, drift), result)
    }
}
