//! Attempts to acquire: begun, confirmed, settled. The only place that hands out a lock.

use std::time::Duration;

use super::{
    Engine,
    event::{Event, Grant},
};
use crate::{
    error::{self, AcquireError},
    redlock::{
        connection::session::{Command, Delivery},
        lease::{Lease, Phase},
        rules::{fence::Block, handoff_streak::Series, keep_alive::Care, quorum::Verdict},
        util::{
            ids::{LeaseId, RequestId},
            nodes::{NodeId, NodeSet},
        },
        wire::kind::Kind,
    },
    types::{time::Time, ttl::valid_until},
};

impl Engine {
    /// Begins an attempt, or has it wait until it can be sent.
    pub(super) fn attempt(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let is_its_turn = !self.is_behind() && !self.is_crowded(now, request.node_timeout, true);
        if request.is_over(now) || is_its_turn {
            self.begin_attempt(now, id);
        } else {
            self.postpone_attempt(now, id);
        }
    }

    pub(super) fn begin_attempt(&mut self, now: Time, id: RequestId) {
        let nodes = self.nodes();
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        if request.is_over(now) {
            return self.run_out(now, id);
        }
        if request.kind == Kind::Any {
            request.slots.next(self.tokens.number());
        }
        let (lease_id, lease) = self.leases.claim();
        // As many as the lock may go to here. Who is driven by his caller is alone.
        let heirs = match request.care {
            Care::Engine { .. } if matches!(request.kind, Kind::Exclusive | Kind::Several) => {
                self.settings.hand_overs
            }
            _ => 0,
        };
        lease.begin(
            id,
            request.wanted(now, heirs.saturating_add(1).min(Block::LEN_MAX)),
            self.tokens.token(),
            nodes.len(),
            now,
        );
        lease.valid_until = valid_until(now, request.ttl, self.settings.drift);
        request.attempts += 1;
        request.is_stirred = false;
        self.stats.attempts += 1;
        self.stats.told += u64::from(request.free_at.is_some());
        request.lease = Some(lease_id);
        lease.series = std::mem::replace(&mut request.series, Series::NONE).begin(now);
        let verb = lease.claim_verb();
        let command = Command { lease: lease_id, kind: lease.kind, verb, round: lease.round };
        let mut to = NodeSet::default();
        for node in nodes {
            match self.forgetful(now, node) {
                None => to.insert(node),
                Some(error) => self.delivered(node, command, Delivery::Refused(error)),
            }
        }
        self.broadcast(now, lease_id, verb, to);
        self.settle(now, lease_id);
    }

    pub(super) fn settle_claim(&mut self, now: Time, id: LeaseId, by: RequestId, verdict: Verdict) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let complete = verdict == Verdict::Won && lease.is_complete(self.quorum);
        let asks_again = !complete && (verdict == Verdict::Won || lease.stays_in_line(now));
        if asks_again && self.begin_confirmation(now, id, by) {
            return;
        }
        let (Some(lease), Some(request)) = (self.leases.get_mut(id), self.requests.get_mut(by))
        else {
            return;
        };
        if lease.adopted && verdict == Verdict::Contended {
            lease.revoke_unadmitted();
        }
        let mut attempt = lease.claim.record(now, request.attempts, &self.settings.names);
        for (node, vote) in self.stats.nodes.iter_mut().zip(&attempt.votes) {
            node.count(vote);
        }
        let validity = lease.validity(now);
        let in_time = request.last_call.is_none_or(|last| now <= last);
        let valid = in_time && !validity.is_zero() && validity >= request.min_validity;
        if complete && valid {
            assert!(validity <= lease.ttl.duration(), "more validity than was asked for");
            lease.phase = Phase::Held;
            lease.wish = Duration::ZERO;
            lease.took = attempt.elapsed;
            if lease.adopted {
                lease.sent = NodeId::all(self.nodes).collect();
            }
            return self.hand_out(now, id, by, attempt);
        }
        match verdict {
            Verdict::Won => self.stats.expired += 1,
            Verdict::Contended => self.stats.contended += 1,
            Verdict::NoQuorum | Verdict::Open => self.stats.no_quorum += 1,
        }
        attempt.taken = lease.resources_taken(self.settings.key_prefix.len());
        request.taken.clone_from(&lease.taken);
        // Who gives up, or was kept out by somebody alone, asks nobody to stay out.
        if request.last_attempt(now).is_none() || !request.keeps_others_out() {
            lease.wish = Duration::ZERO;
        }
        request.lease = None;
        request.elapsed = attempt.elapsed;
        if !request.slots.has_more() {
            let is_told = request.free_at.take().is_some();
            request.misses = if is_told { request.misses + 1 } else { 0 };
        }
        let taken = lease.not_granted(NodeId::all(self.nodes));
        self.begin_release(now, id, false);
        self.again(now, by, verdict, attempt, taken);
    }

    /// The lock is the request's, which waits no longer.
    pub(super) fn hand_out(
        &mut self,
        now: Time,
        id: LeaseId,
        by: RequestId,
        attempt: error::Attempt,
    ) {
        let (Some(lease), Some(request)) = (self.leases.get(id), self.requests.get(by)) else {
            return;
        };
        self.stats.acquired += 1;
        self.stats.waits.add(now.since(request.asked_at));
        let slot = (request.kind == Kind::Any).then(|| request.slots.at());
        let kind = if slot.is_some() { Kind::Exclusive } else { request.kind };
        let Lease { token, adopted, valid_until, fencing_token, watched, .. } = *lease;
        let grant =
            Grant { lease: id, kind, slot, token, adopted, valid_until, fencing_token, attempt };
        self.events.push_back(Event::Acquired { request: by, grant });
        let pause = match request.kind.is_exclusive() {
            // The next one in line would be refused until this lock is given up or lost, which we tell him if we know.
            true if watched => Duration::MAX,
            true => self.pause(by),
            false => Duration::ZERO,
        };
        self.leave_line(now, by, pause);
        self.forget(by);
    }

    /// After a lost attempt: another one later, or the end.
    fn again(
        &mut self,
        now: Time,
        id: RequestId,
        verdict: Verdict,
        attempt: error::Attempt,
        taken: NodeSet,
    ) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        if verdict == Verdict::Contended && request.slots.has_more() && !request.is_over(now) {
            return self.attempt(now, id);
        }
        let hopeless = attempt.permanently_failed() > attempt.votes.len() - attempt.quorum();
        if request.last_attempt(now).is_some() && !hopeless {
            self.look_out(now, id, taken, &attempt);
            if self.tells_attempts {
                let attempt = Box::new(attempt.clone());
                self.events.push_back(Event::Attempted { request: id, attempt });
            }
            if let Some(request) = self.requests.get_mut(id) {
                request.last = Some(Box::new(attempt));
            }
            return;
        }
        let mut attempt = Box::new(attempt);
        if request.was_cut_short(&attempt) && !attempt.is_contended() {
            // Who has the lock is known from the one before.
            if let Some(before) = request.last.take().filter(|before| before.is_contended()) {
                *attempt = error::Attempt { number: attempt.number, ..*before };
            }
        }
        let error = match verdict {
            _ if request.deadline.is_some() && !hopeless => {
                self.stats.timed_out += 1;
                AcquireError::DeadlineExceeded(Some(attempt))
            }
            Verdict::Won => AcquireError::Expired(attempt),
            Verdict::Contended if request.token.is_some() => {
                // A node that did not answer may have it.
                match attempt.refused() > attempt.votes.len() - attempt.quorum() {
                    true => AcquireError::NotHeld(attempt),
                    false => AcquireError::NoQuorum(attempt),
                }
            }
            Verdict::Contended => AcquireError::Contended(attempt),
            Verdict::NoQuorum | Verdict::Open => AcquireError::NoQuorum(attempt),
        };
        self.events.push_back(Event::NotAcquired { request: id, error });
        self.leave_line(now, id, Duration::ZERO);
        self.forget(id);
    }
}
