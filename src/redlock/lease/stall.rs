//! Keeps a round open after the node timeout if it would otherwise end without a quorum.

use std::time::Duration;

use super::{Extensions, Lease, Phase, Reporting};
use crate::{
    redlock::{
        quorum::Quorum,
        request::Request,
        util::{NodeId, NodeSet},
    },
    types::{Time, node_timeout::stall_timeout},
};

impl Lease {
    /// Postpones the deadline of the current round by up to one node timeout, if it has passed and
    /// the outcome depends on late nodes. Returns `true` if the deadline moved.
    ///
    /// `request` is the request that is acquiring the lock. `patience` returns the time until
    /// which a node may be awaited.
    pub fn await_stalled(
        &mut self,
        now: Time,
        quorum: Quorum,
        request: Option<&Request>,
        patience: impl Fn(NodeId) -> Time,
    ) -> bool {
        let Some((counted, late)) = self.shortfall(quorum) else {
            return false;
        };
        let awaited: NodeSet = late.filter(|node| now < patience(*node)).collect();
        let limit = match request {
            Some(request) => self
                .valid_until
                .before(request.spec().min_validity)
                .min(request.final_deadline().unwrap_or(Time::NEVER)),
            None if self.phase.is_held() => self.valid_until,
            None => Time::NEVER,
        };
        // A lock that is released by its token alone has no known TTL.
        let ttl = if self.is_recovered() { Duration::MAX } else { self.ttl.duration() };
        let is_acquiring = matches!(self.phase, Phase::Acquiring { .. });
        let round = if is_acquiring { &mut self.acquire } else { &mut self.change };
        let last = limit.min(round.started().after(stall_timeout(ttl)));
        let until = awaited.map(patience).fold(last.min(now.after(self.node_timeout)), Time::min);
        let waits = round.deadline() <= now && now < until && quorum.is_met_by(counted | awaited);
        if waits {
            round.reschedule(round.started(), until);
        }
        waits
    }

    /// Returns the nodes that count towards the quorum of the current round, and those that have
    /// yet to reply. Returns `None` if the round would not fail for lack of replies.
    ///
    /// An acquire counts refusals too. Once a quorum has replied, it is contended, and a dead
    /// minority must not delay that outcome.
    fn shortfall(&self, quorum: Quorum) -> Option<(NodeSet, NodeSet)> {
        let (counted, late) = match self.phase {
            _ if self.deferred().is_some() => return None,
            Phase::Acquiring { .. } => (self.acquire.granted(), self.acquire.pending()),
            Phase::Confirming { .. } => {
                (self.change.granted(), self.change.pending() | self.acquire.pending())
            }
            Phase::Extending { .. } if !self.extensions.read(Extensions::is_current_awaited) => {
                return None;
            }
            Phase::Extending { .. } | Phase::Releasing(Reporting::Awaited) => {
                return Some((self.change.granted(), self.change.pending()));
            }
            _ => return None,
        };
        let counted = if self.is_adopted() { counted } else { counted | self.acquire.refused() };
        (!quorum.is_met_by(counted)).then_some((counted, late))
    }
}
