//! Decides which commands of a lease may lower its expiry, by the rule in `kind/stamp.rs`.

use super::{Lease, Phase};
use crate::{
    redlock::{
        connection::session::{Command, Session},
        kind::{Verb, stamp::ExtendStep},
        util::{NodeSet, TokenSource},
    },
    types::Time,
};

/// The state of a lease's attempts to lower its expiry.
#[derive(Debug, Default)]
pub(super) struct Shortening {
    /// The latest round that asks for an earlier expiry than a node may have.
    pub(super) requested_in: Option<u32>,
    /// The latest round in which a node has reported a stamp.
    stamped_in: Option<u32>,
    /// `true` if a prepare was sent, so that a node's value may contain a stamp.
    pub(super) may_be_stamped: bool,
    /// The latest round that another guard of the same token has superseded.
    cancelled_in: Option<u32>,
    /// The latest end of validity that the current extension or adoption can reach, if another
    /// guard of the same token has weakened the lock during it.
    limit: Option<Time>,
}

impl Lease {
    /// Returns the step with which `command` starts on the node of `session`.
    #[inline]
    pub fn first_step(
        &mut self,
        command: Command,
        session: &Session,
        random: &mut TokenSource,
    ) -> ExtendStep {
        let prepares = match command.verb {
            Verb::Adopt => true,
            Verb::Extend => {
                // A script that cannot read the expiry must assume that it lowers it.
                self.extensions.read(|it| it.shortening.requested_in) == Some(command.round)
                    || session.lacks_pttl()
            }
            _ => false,
        };
        if !prepares || !self.may_shorten() {
            return ExtendStep::Raise;
        }
        self.extensions.force().shortening.may_be_stamped = true;
        ExtendStep::Prepare(random.id())
    }

    /// Returns the step that follows a node's report of `stamp`. If it is too late for a commit,
    /// that step only removes the stamp.
    pub fn second_step(&self, stamp: u64) -> ExtendStep {
        if self.extensions.read(|it| it.shortening.cancelled_in) == Some(self.round) {
            return ExtendStep::Raise;
        }
        if self.may_shorten() { ExtendStep::Commit(stamp) } else { ExtendStep::Raise }
    }

    /// Returns `true` if no other holder and no minimum hold can rely on the lock. This lease's own
    /// validity is safe, because every command carries its latest TTL.
    pub fn may_shorten(&self) -> bool {
        !self.phase.is_given_up()
    }

    /// Returns `true` if this lease has requested a longer TTL than `other`, and has done so later.
    pub fn supersedes(&self, other: &Self) -> bool {
        let requested_at = |lease: &Self| lease.acquire.started().max(lease.change.started());
        self.ttl > other.ttl && requested_at(self) > requested_at(other)
    }

    /// Makes the current round remove its remaining stamps instead of committing them.
    pub fn cancel_shortening(&mut self) {
        self.extensions.force().shortening.cancelled_in = Some(self.round);
    }

    /// Ends the validity by `until`, even if a command in flight succeeds. Returns `true` if that
    /// shortens a held lock.
    pub fn limit_validity(&mut self, now: Time, until: Time) -> bool {
        if self.phase != Phase::Held {
            let limit = self.extensions.force().shortening.limit.get_or_insert(until);
            *limit = until.min(*limit);
        }
        if let Phase::Extending { .. } = self.phase {
            self.change.reschedule(self.change.started(), self.change.deadline().min(until));
        }
        // An adoption runs to its end, so that it reports the nodes' refusals.
        if !self.phase.is_held() || self.valid_until <= until {
            return false;
        }
        self.valid_until = until;
        if let Some(schedule) = self.schedule_mut() {
            schedule.shortened(now, until.since(now));
        }
        true
    }

    /// Removes and returns the limit for the extension or adoption that is ending.
    pub(super) fn take_validity_limit(&mut self) -> Time {
        self.extensions.force().shortening.limit.take().unwrap_or(Time::NEVER)
    }

    /// Records that a node has answered `command` with a stamp, and allows a second node timeout
    /// for the commit.
    ///
    /// If the lease repeats an interrupted adoption, both timeouts count from `first_start`.
    pub fn record_stamp(&mut self, now: Time, command: Command, first_start: Option<Time>) {
        if !self.may_shorten() || command.round != self.round {
            return;
        }
        self.extensions.force().shortening.stamped_in = Some(self.round);
        let round = if command.verb == Verb::Adopt { &mut self.acquire } else { &mut self.change };
        let started = first_start.unwrap_or_else(|| round.started());
        let replied_at = now.min(started.after(self.node_timeout));
        let deadline = replied_at.after(self.node_timeout).min(self.valid_until);
        round.reschedule(round.started(), deadline.max(round.deadline()));
    }

    /// Returns the nodes that have yet to shorten this held lock, if any node has begun to.
    pub fn unshortened(&self) -> NodeSet {
        match self.extensions.read(|it| it.shortening.stamped_in) {
            _ if !self.phase.is_held() => NodeSet::default(),
            Some(0) => self.acquire.pending(),
            Some(round) if round == self.round => self.nodes.changing(),
            _ => NodeSet::default(),
        }
    }
}
