//! The second round of a fenced lock: the nodes that granted it confirm its fencing token.

use std::time::Duration;

use super::Engine;
use crate::{
    redlock::{
        lease::Phase,
        util::ids::{LeaseId, RequestId},
        wire::command::Verb,
    },
    types::time::Time,
};

impl Engine {
    /// The second round of a fenced lock: the highest count is proposed to the nodes that have granted it. Says whether
    /// there is time for it.
    pub(super) fn begin_confirmation(&mut self, now: Time, id: LeaseId, by: RequestId) -> bool {
        let nodes = self.nodes();
        let (Some(lease), Some(request)) = (self.leases.get_mut(id), self.requests.get(by)) else {
            return false;
        };
        // All second rounds of an attempt have one deadline.
        let deadline = match lease.phase {
            Phase::Confirming { .. } => lease.change.deadline(),
            _ => {
                lease.round_timeout = (now.since(lease.claim.started()) * 2).max(ROUND_TIMEOUT_MIN);
                request.attempt_deadline(now).min(lease.valid_until)
            }
        };
        if deadline <= now {
            return false;
        }
        lease.phase = Phase::Confirming { request: by };
        lease.fence.propose(lease.claim.granted());
        lease.permits.begin_round(lease.valid_until);
        let to = lease.begin_change(nodes, Verb::Confirm, now, deadline);
        self.broadcast(now, id, Verb::Confirm, to);
        true
    }

    /// A node that fell silent between the rounds is not waited for if others have granted the lock meanwhile.
    pub(super) fn propose_again(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get(id) else {
            return;
        };
        let Phase::Confirming { request } = lease.phase else {
            return;
        };
        if lease.proposes_again_at(self.quorum).is_some_and(|at| at <= now) {
            self.begin_confirmation(now, id, request);
        }
    }
}

/// Below this a second round is not impatient: a busy machine takes as long.
const ROUND_TIMEOUT_MIN: Duration = Duration::from_millis(1);
