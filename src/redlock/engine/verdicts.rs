//! Verdicts, and what is due: the only way out of voting, for whatever a lease has asked the nodes.

use super::Engine;
use crate::{
    error::LostReason,
    redlock::{
        lease::{Lease, Phase},
        rules::quorum::Verdict,
        util::ids::LeaseId,
        wire::kind::Kind,
    },
    types::time::Time,
};

impl Engine {
    /// Acts on the verdict, if there is one by now, and on the next one if that is due at once.
    pub(super) fn settle(&mut self, now: Time, id: LeaseId) {
        self.propose_again(now, id);
        while let Some((phase, verdict)) = self.verdict(id) {
            match phase {
                Phase::Claiming { request } | Phase::Confirming { request } => {
                    self.settle_claim(now, id, request, verdict);
                }
                Phase::Extending { until } => self.settle_extension(now, id, until, verdict),
                Phase::Held | Phase::Left | Phase::Lost | Phase::Releasing { .. } => {
                    self.settle_release(now, id, verdict);
                }
            }
        }
        self.lose_if_denied(now, id);
        self.spread(now, id);
        self.arm(id);
    }

    /// What the lease's timer stood for is due.
    pub(super) fn lease_due(&mut self, now: Time, id: LeaseId) {
        let nodes = self.nodes();
        let excused = self.excuse(now, id);
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        match lease.phase {
            _ if excused => {}
            Phase::Held if lease.valid_until <= now => self.lose(now, id, LostReason::Expired),
            Phase::Held => self.next_extension(now, id),
            // There is somebody else to ask: see `propose_again`.
            Phase::Confirming { .. } if now < lease.change.deadline() => {}
            Phase::Releasing { reported: false } => self.ask_denied(now, id),
            Phase::Releasing { reported: true } if lease.postponed.is_some() => {
                self.release_postponed(now, id);
            }
            _ => lease.expire(nodes),
        }
        self.settle(now, id);
    }

    /// What is being voted on, once it is decided.
    fn verdict(&self, id: LeaseId) -> Option<(Phase, Verdict)> {
        let lease = self.leases.get(id)?;
        if lease.kind == Kind::Permit
            && matches!(lease.phase, Phase::Confirming { .. } | Phase::Extending { .. })
            && lease.change.verdict(self.quorum) == Verdict::Won
        {
            let verdict = lease.verdict_on_admission(self.quorum);
            return (verdict != Verdict::Open).then_some((lease.phase, verdict));
        }
        let attempt = match lease.phase {
            Phase::Claiming { .. } => &lease.claim,
            // Until the round is decided. If it is lost, those that are left may be enough for another.
            Phase::Confirming { .. } => match lease.change.verdict(self.quorum) {
                Verdict::Won | Verdict::Open => &lease.change,
                Verdict::Contended | Verdict::NoQuorum => &lease.claim,
            },
            _ if lease.postponed.is_some() => return None,
            Phase::Extending { .. } | Phase::Releasing { reported: true } => &lease.change,
            Phase::Held | Phase::Left | Phase::Lost | Phase::Releasing { reported: false } => {
                return None;
            }
        };
        let verdict = match lease.phase {
            // Also by answers to an extension before this one.
            Phase::Extending { .. } if lease.is_denied(self.quorum) => Verdict::Contended,
            Phase::Releasing { .. } => attempt.verdict_on_release(self.quorum),
            _ => attempt.verdict(self.quorum),
        };
        (verdict != Verdict::Open).then_some((lease.phase, verdict))
    }

    /// Waits longer for votes that are due, once, if nobody looked in time. Says whether it does.
    fn excuse(&mut self, now: Time, id: LeaseId) -> bool {
        let is_sent = |lease: &&mut Lease| lease.postponed.is_none();
        let Some(lease) = self.leases.get_mut(id).filter(is_sent) else {
            return false;
        };
        let (attempt, last) = match lease.phase {
            Phase::Claiming { request } => {
                let request = self.requests.get(request);
                (&mut lease.claim, request.and_then(|request| request.last_call))
            }
            Phase::Extending { .. } => (&mut lease.change, Some(lease.valid_until)),
            Phase::Releasing { reported: true } => (&mut lease.change, None),
            _ => return false,
        };
        attempt.excuse(now, lease.node_timeout, last)
    }

    /// Sets the lease's timer to what is due next, or forgets it if nobody waits for it and no node can hold it.
    pub(super) fn arm(&mut self, id: LeaseId) {
        self.count_spreading(id);
        let Some(lease) = self.leases.get(id) else {
            return;
        };
        let is_settled = matches!(lease.phase, Phase::Left | Phase::Releasing { reported: false })
            && self.owed_by(id).is_empty();
        if is_settled || lease.phase == Phase::Lost {
            self.releasing -= usize::from(is_settled);
            self.leases_due.forget(id.slot());
            self.leases.free(id);
        } else if let Some(due) = lease.due(self.quorum) {
            self.leases_due.set(id.slot(), due);
        } else {
            self.leases_due.clear(id.slot());
        }
    }
}
