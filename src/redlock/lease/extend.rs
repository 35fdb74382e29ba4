//! Extending a held lease, at the holder's request or on a keep-alive schedule.

use std::{collections::VecDeque, mem, time::Duration};

use super::{Lease, Membership, Phase};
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
    types::{Drift, Time, Token, Ttl, valid_until},
};

/// The planned extensions of a lease, and the state of the current one.
#[derive(Debug, Default)]
pub(super) struct Extensions {
    /// The schedule of automatic extensions, if the holder requested keep-alive.
    schedule: Option<Schedule>,
    /// The TTL and node timeout of each extension that the holder requested and that has not begun.
    /// A TTL of `Ttl::NONE` is *open*: it is chosen when the extension begins.
    pub(super) queue: VecDeque<(Ttl, Duration)>,
    /// `true` if the holder requested the current extension, `false` if it is an automatic
    /// (keep-alive) one.
    is_requested: bool,
    /// The shortest TTL of the acquire and the extensions, or `None` before the first extension.
    shortest_ttl: Option<Ttl>,
    /// The latest expiry that any of them has requested, or `None` before the first extension.
    latest_expiry: Option<Time>,
    /// `true` if the latest finished extension found no quorum.
    has_failed: bool,
    /// `true` if the current extension only gives a member its own entry.
    pub(super) keeps_expiry: bool,
    /// The token of the host, while this member's commands refer to its entry.
    pub(super) source: Option<Token>,
    /// The nodes that have given this member its own entry.
    pub(super) copied: NodeSet,
    /// `true` if this member's guard has ended, and it is detached once it has its own entry.
    pub(super) detaches: bool,
}

impl Extensions {
    pub(super) fn begin(&mut self) {
        self.queue.clear();
        self.copied = NodeSet::default();
        (self.shortest_ttl, self.latest_expiry) = (None, None);
        (self.has_failed, self.source, self.detaches) = (false, None, false);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns the number of extensions whose outcome the holder is waiting for.
    pub(super) fn awaited(&self, phase: Phase) -> usize {
        self.queue.len()
            + usize::from(matches!(phase, Phase::Extending { .. }) && self.is_requested)
    }
}

/// A lock extension that has just begun: the nodes to which the engine must send it, whether it
/// shortens the lock, and whether it is ahead of schedule.
#[derive(Debug)]
pub struct Extension {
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
    pub(super) fn set_schedule(&mut self, now: Time, steps: Option<KeepAliveParams>) {
        if let Some(extensions) = self.extensions.get_mut_if(steps.is_some()) {
            extensions.schedule = steps.map(|steps| Schedule::new(steps, now));
        }
    }

    pub(super) fn schedule(&self) -> Option<&Schedule> {
        self.extensions.get()?.schedule.as_ref()
    }

    pub(super) fn schedule_mut(&mut self) -> Option<&mut Schedule> {
        self.extensions.get_mut()?.schedule.as_mut()
    }

    /// Returns the time of the next keep-alive extension, if there will be one.
    pub(super) fn next_scheduled(&self) -> Option<Time> {
        self.schedule()?.next()
    }

    /// Makes a nearly due keep-alive extension due now, and returns `true` in that case. A retry
    /// keeps its delay.
    pub fn join_other_extensions(&mut self, now: Time) -> bool {
        let is_idle = self.phase == Phase::Held && self.deferred().is_none();
        is_idle
            && !self.extensions.read(Extensions::has_failed)
            && self.schedule_mut().is_some_and(|schedule| schedule.join_others(now))
    }

    /// Queues an extension that the holder requested. Fails if the lock is no longer valid.
    pub fn request_extension(
        &mut self,
        now: Time,
        ttl: Ttl,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        match self.phase {
            Phase::Held if now < self.valid_until => {}
            Phase::Extending { .. } => {}
            _ => return Err(ExtendError::Expired),
        }
        self.extensions.force().queue.push_back((ttl, node_timeout));
        Ok(())
    }

    /// Returns the per-node timeout of the extension that should start now, or `None` if none is
    /// due. The flag is `true` if the holder requested the extension, and `false` if it is
    /// automatic.
    ///
    /// Extensions that the holder requested take priority over automatic ones.
    pub fn due_extension(&self, now: Time) -> Option<(Duration, bool)> {
        if let Some((_, node_timeout)) = self.extensions.get()?.queue.front() {
            return Some((*node_timeout, true));
        }
        if self.retries_separation(now) {
            return Some((self.separation_timeout(), false));
        }
        let schedule = self.schedule()?;
        (schedule.next()? <= now).then(|| (schedule.node_timeout().max(self.node_timeout), false))
    }

    /// Starts the [due extension](Self::due_extension).
    ///
    /// Automatic extensions use shorter TTLs as the lock nears the maximum hold time that its
    /// holder configured. Once the next one would shorten the lock, this method stops them and
    /// returns `None`.
    pub fn begin_extension(&mut self, now: Time, drift: Drift) -> Option<Extension> {
        let (node_timeout, is_requested) = self.due_extension(now)?;
        // A host's entry carries the minimum holds of the members that have left.
        let (is_host, has_min_hold) = (self.is_host(), now < self.keep_until());
        let keeps_expiry =
            self.has_open_extension() || !is_requested && self.retries_separation(now);
        let extensions = self.extensions.force();
        let is_longer = |ttl: &Ttl| valid_until(now, *ttl, drift) >= self.valid_until;
        let covering = keeps_expiry.then(|| self.ttl.covering(self.valid_until.since(now), drift));
        let requested = extensions.queue.pop_front().map(|(ttl, _)| ttl);
        let Some(ttl) =
            covering.or(requested).or_else(|| extensions.schedule?.ttl(now).filter(is_longer))
        else {
            extensions.schedule.as_mut()?.stop();
            return None;
        };
        // A shorter TTL can take effect on nodes whose replies are lost, so it applies at once.
        let until = if keeps_expiry { self.valid_until } else { valid_until(now, ttl, drift) };
        let shortened_to = (until < self.valid_until).then_some(until);
        self.valid_until = shortened_to.unwrap_or(self.valid_until);
        extensions.shortest_ttl = Some(extensions.shortest_ttl.unwrap_or(self.ttl).min(ttl));
        let first_expiry = self.claim.started().after(self.ttl.duration());
        let (expiry, latest) =
            (now.after(ttl.duration()), extensions.latest_expiry.unwrap_or(first_expiry));
        extensions.latest_expiry = Some(latest.max(expiry));
        if !keeps_expiry && expiry < latest && !has_min_hold {
            self.shortening.force().requested_in = Some(self.round + 1);
        }
        (self.phase, self.ttl) = (Phase::Extending { until }, ttl);
        self.kind.begin_round(until);
        (extensions.is_requested, extensions.keeps_expiry) = (is_requested, keeps_expiry);
        let is_early = extensions.schedule.as_mut().is_some_and(Schedule::take_early);
        if is_requested && !is_host && !keeps_expiry {
            self.node_timeout = node_timeout;
        }
        let may_get_lock = self.nodes.with(Membership::Absent).within(self.claim.pending());
        let candidates = self.nodes.holders() | may_get_lock;
        let deadline = now.after(node_timeout).min(self.valid_until);
        let targets = self.begin_round(now, deadline, candidates);
        Some(Extension { targets, shortened_to, is_early })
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
            if self.is_member() {
                self.extensions.force().copied.insert(node);
            }
            let may_be_unknown = self.is_adopted() || self.is_offer();
            vote = self.nodes.count_grant(node, quarantine, may_be_unknown);
        }
        match vote {
            Vote::Refused => self.deny(node),
            // The node is unreachable, so expect no reply to a later round either.
            Vote::Unknown(_) => self.nodes.command_settled(node.into(), Verb::Extend, true),
            _ => {}
        }
        if self.is_extending(round) {
            self.change.cast(node, vote);
        }
    }

    /// Returns `true` if late nodes are worth waiting for, because a caller has requested the
    /// current extension.
    pub(super) fn awaits_extension(&self) -> bool {
        self.extensions.read(|it| it.is_requested)
    }

    /// Returns `true` if the holder waits for the outcome of any extension.
    pub fn has_requested_extension(&self) -> bool {
        self.extensions.read(|it| it.awaited(self.phase)) > 0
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
    /// Returns a pair. The first element is the new end of validity, or the error. The second is
    /// `true` if the holder requested the extension, and `false` if it was automatic.
    pub fn end_extension(
        &mut self,
        now: Time,
        until: Time,
        verdict: Verdict,
        quorum: Quorum,
        settings: &Settings,
    ) -> (Result<Time, ExtendError>, bool) {
        self.change.revoke_unadmitted(&self.kind);
        // A member gets no more than its host has.
        let is_whole = mem::replace(&mut self.phase, Phase::Held) == Phase::Extending { until };
        let attempt = || Box::new(self.change.record(now, 1, &settings.names));
        let result = if self.valid_until <= now {
            // The votes no longer matter, because another client may have held the lock since.
            Err(ExtendError::Expired)
        } else if verdict == Verdict::Won {
            Ok(until)
        } else if self.is_denied(quorum) {
            Err(ExtendError::Lost(attempt()))
        } else {
            Err(ExtendError::NoQuorum { attempt: attempt(), validity: self.valid_until.since(now) })
        };
        if result.is_ok() {
            self.valid_until = until;
            self.hold.extended();
            self.admit_joining();
        }
        let Extensions { schedule, is_requested, has_failed, keeps_expiry, .. } =
            self.extensions.force();
        *has_failed = result.is_err();
        if let Some(schedule) = schedule.as_mut().filter(|_| !*keeps_expiry) {
            if *is_requested && result.is_ok() {
                schedule.set_ttl(self.ttl, settings.drift);
            }
            match result {
                Ok(_) if is_whole => schedule.extended(self.change.started()),
                _ => schedule.failed(now, self.valid_until.since(now)),
            }
        }
        (result, *is_requested)
    }

    /// Lets the nodes that got the lock late, for example from a repair, vote on later extensions.
    /// Call this after an extension has succeeded, which proves that the lock was held throughout.
    ///
    /// This applies only to nodes that already had the lock when that extension began.
    pub fn admit_joining(&mut self) {
        self.nodes.join();
    }
}
