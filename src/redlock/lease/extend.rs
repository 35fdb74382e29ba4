//! Extending a held lease, at the holder's request or on a keep-alive schedule.

use std::{mem, time::Duration};

use super::{
    Lease, Membership, Phase,
    extensions::{After, Before, Extension, Extensions, Goal},
};
use crate::{
    error::{ExtendError, NodeError, Vote},
    redlock::{
        connection::session::Command,
        kind::Verb,
        quorum::{Quorum, Verdict},
        rules::{KeepAliveParams, Schedule},
        settings::Settings,
        util::{NodeId, NodeSet},
    },
    types::{Drift, Time, Ttl},
};

/// A lock extension that has just begun: the nodes to which the engine must send it, whether it
/// shortens the lock, and whether it is ahead of schedule.
#[derive(Debug)]
pub struct BegunExtension {
    /// The nodes to send the extension to.
    pub targets: NodeSet,
    /// The new end of the lock's validity, if the extension's TTL makes the lock end earlier than
    /// before.
    pub shortened_to: Option<Time>,
    /// `true` if the extension runs ahead of schedule, so that another node can vote sooner. A node
    /// that got the lock late, for example from a repair, can vote only after an extension has
    /// succeeded.
    pub is_early: bool,
}

impl Lease {
    /// Starts the schedule of automatic extensions for a holder that gets the lock at `now`, or
    /// removes the schedule if `steps` is `None`.
    pub fn set_schedule(&mut self, now: Time, steps: Option<KeepAliveParams>, drift: Drift) {
        if let Some(extensions) = self.extensions.get_mut_if(steps.is_some()) {
            extensions.schedule = steps.map(|steps| Schedule::new(steps, now, drift));
        }
    }

    /// Ends the automatic extensions.
    pub fn stop_keep_alive(&mut self) {
        self.extensions.update(|extensions| extensions.schedule = None);
    }

    /// Returns `true`, once for each validity, if the holder of this lock must be told to stop.
    pub fn take_due_notice(&mut self, now: Time) -> bool {
        let valid_until = self.valid_until;
        self.phase.is_held()
            && self.schedule_mut().is_some_and(|it| it.take_due_notice(now, valid_until))
    }

    /// Returns when the holder must be told to stop, unless an extension succeeds first.
    #[inline]
    pub(super) fn notice_at(&self) -> Option<Time> {
        self.schedule()?.notice_at(self.valid_until)
    }

    /// Makes extensions and repairs keep the keys `until` the end of a minimum hold. Returns the
    /// previous end.
    pub fn replace_min_hold(&mut self, until: Time) -> Time {
        mem::replace(&mut self.extensions.force().min_hold_until, until)
    }

    /// Returns the latest expiry that a node may have for this lock.
    pub fn latest_expiry(&self) -> Time {
        self.excludes_until().max(self.extensions.read(|it| it.latest_expiry.unwrap_or_default()))
    }

    pub fn schedule(&self) -> Option<&Schedule> {
        self.extensions.get()?.schedule.as_ref()
    }

    pub(super) fn schedule_mut(&mut self) -> Option<&mut Schedule> {
        self.extensions.get_mut()?.schedule.as_mut()
    }

    /// Returns the time of the next keep-alive extension, if there will be one.
    pub(super) fn next_scheduled(&self) -> Option<Time> {
        self.extensions.get()?.next_scheduled()
    }

    /// Makes a nearly due keep-alive extension due now, and returns `true` in that case. A retry
    /// keeps its delay.
    pub fn join_other_extensions(&mut self, now: Time) -> bool {
        self.phase == Phase::Held
            && self.deferred().is_none()
            && self.extensions.get_mut().is_some_and(|it| it.join_others(now))
    }

    /// Queues an extension that the holder requested. Fails if the lock is no longer valid.
    pub fn request_extension(
        &mut self,
        now: Time,
        goal: Goal,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        match self.phase {
            Phase::Held if now < self.valid_until => {}
            Phase::Extending { .. } => {}
            _ => return Err(ExtendError::Expired),
        }
        self.extensions.force().request(goal, node_timeout);
        Ok(())
    }

    /// Returns the extension that should begin now, if any.
    pub fn due_extension(&self, now: Time) -> Option<Extension> {
        let planned = self.extensions.get()?.due(now, self.node_timeout);
        planned.or_else(|| self.due_separation(now))
    }

    /// Starts the [due extension](Self::due_extension). Returns `None` if keep-alive ends instead,
    /// because the lock has reached its maximum hold time.
    pub fn begin_extension(&mut self, now: Time, drift: Drift) -> Option<BegunExtension> {
        let due = self.due_extension(now).expect("an extension is due");
        let lock = Before {
            acquired_at: self.acquired_at(),
            ttl: self.ttl,
            valid_until: self.valid_until,
        };
        let After { ttl, until, lowers_expiry } =
            self.extensions.force().begin(now, due, lock, drift)?;
        // A shorter TTL can take effect on nodes whose replies are lost, so it applies at once.
        let shortened_to = (until < self.valid_until).then_some(until);
        self.valid_until = shortened_to.unwrap_or(self.valid_until);
        // A host's entry carries the minimum holds of the members that have left.
        if lowers_expiry && self.keep_until() <= now {
            self.extensions.force().shortening.requested_in = Some(self.round + 1);
        }
        self.phase = Phase::Extending { until };
        self.ttl = ttl;
        self.longest_ttl = self.longest_ttl.max(Some(ttl));
        self.kind.begin_round(until);
        self.defence.update(|defence| defence.deleted = NodeSet::default());
        let is_early = self.schedule_mut().is_some_and(Schedule::take_early);
        if matches!(due.goal, Goal::Ttl(_)) && !self.is_host() {
            self.node_timeout = due.node_timeout;
        }
        let may_get_lock = self.nodes.with(Membership::Absent).within(self.acquire.pending());
        let candidates = self.nodes.holders() | may_get_lock;
        let deadline = now.after(due.node_timeout).min(self.valid_until);
        let targets = self.begin_round(now, deadline, candidates);
        Some(BegunExtension { targets, shortened_to, is_early })
    }

    /// Records the vote of `node` on the extension that was sent in `round`. If the node replies
    /// that it lacks the lock, that is recorded even if the extension has already ended.
    pub(super) fn record_extension(
        &mut self,
        node: NodeId,
        round: u32,
        mut vote: Vote,
        quarantine: Option<NodeError>,
    ) {
        if matches!(vote, Vote::Granted) {
            if let Some(link) = &mut self.link {
                link.copied.insert(node);
            }
            let may_be_unknown = self.may_have_unseen_grants();
            vote = self.nodes.count_grant(node, quarantine, may_be_unknown);
        }
        match vote {
            Vote::Refused => self.record_vanishing(node),
            // The node is unreachable, so expect no reply to a later round either.
            Vote::Unknown(_) => self.nodes.change_settled(node.into()),
            _ => {}
        }
        if self.is_extending(round) {
            self.change.cast(node, vote);
        }
    }

    /// Returns `true` if the holder has requested automatic extensions.
    pub fn has_keep_alive(&self) -> bool {
        self.schedule().is_some()
    }

    /// Returns `true` if the holder waits for the outcome of any extension.
    pub fn has_requested_extension(&self) -> bool {
        self.extensions.read(Extensions::awaited) > 0
    }

    /// Records that a connection has closed before `node` replied to `command`. Returns `true` if
    /// that is the current extension, so that it can be sent again.
    ///
    /// A node whose grant of the lock was lost too cannot vote, so it gets no second extension.
    pub fn retract_extension(&mut self, node: NodeId, command: Command) -> bool {
        let is_current = command.verb == Verb::Extend
            && self.is_extending(command.round)
            && self.nodes.holders().without(self.nodes.refused()).contains(node);
        if is_current {
            self.command_settled(node, command);
        }
        is_current
    }

    /// Returns a lower bound on the TTL that a node has after it ran the command of `round`.
    pub(super) fn ttl_of(&self, round: u32) -> Ttl {
        match self.extensions.read(|it| it.shortest_ttl) {
            Some(shortest) if round < self.round => shortest,
            _ => self.ttl,
        }
    }

    /// Ends the current extension with the nodes' `verdict`, and schedules the next automatic one.
    /// `until` is when the lock's validity would end after a fully successful extension.
    ///
    /// Returns the extension, and the new end of validity or the error.
    pub fn end_extension(
        &mut self,
        now: Time,
        until: Time,
        verdict: Verdict,
        quorum: Quorum,
        settings: &Settings,
    ) -> (Extension, Result<Time, ExtendError>) {
        self.change.revoke_unadmitted(&self.kind);
        self.phase = Phase::Held;
        let limit = self.take_validity_limit();
        let attempt = || Box::new(self.change.record(now, 1, &settings.names));
        let result = if self.valid_until <= now {
            // The votes no longer matter, because another client may have held the lock since.
            Err(ExtendError::Expired)
        } else if verdict == Verdict::Won {
            Ok(until.min(limit))
        } else if self.is_denied(quorum) {
            Err(ExtendError::Lost(attempt()))
        } else {
            Err(ExtendError::NoQuorum { attempt: attempt(), validity: self.valid_until.since(now) })
        };
        if let Ok(until) = result {
            self.valid_until = until;
            self.hold.extended();
            self.admit_joining();
        }
        let extensions = self.extensions.force();
        let started = self.change.started();
        (extensions.end(now, &result, started, until, self.valid_until, settings.drift), result)
    }

    /// Lets the nodes that got the lock late, for example from a repair, vote on later extensions.
    /// Call this after an extension has succeeded, which proves that the lock was held throughout.
    ///
    /// This applies only to nodes that already had the lock when that extension began.
    pub fn admit_joining(&mut self) {
        self.nodes.join();
    }
}
