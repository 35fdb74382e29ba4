//! Locks that are held: extended when asked or by schedule, handed over, left to another process, and lost.

use std::time::Duration;

use super::{
    Engine,
    event::{Event, Grant},
};
use crate::{
    error::{self, ExtendError, LostReason},
    redlock::{
        lease::{Lease, Phase},
        rules::{
            keep_alive::{Care, Schedule},
            quorum::Verdict,
        },
        util::ids::{LeaseId, RequestId},
        wire::{command::Verb, kind::Kind},
    },
    types::{
        fencing::Fencing,
        time::Time,
        ttl::{Ttl, valid_until},
    },
};

impl Engine {
    /// Begins the next extension, or has it wait until it can be sent: one that the holder has asked for, else the
    /// schedule's, if that is due.
    pub(super) fn next_extension(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let is_its_turn = lease.postponed.take().is_some();
        self.postponed_leases.clear(id.slot());
        let asked_for = lease.extensions.front().copied();
        let due = lease.schedule.filter(|schedule| schedule.next().is_some_and(|next| next <= now));
        let node_timeout = match (asked_for, due) {
            (Some((_, node_timeout)), _) => node_timeout,
            (None, Some(schedule)) => schedule.node_timeout().max(lease.node_timeout),
            (None, None) => return,
        };
        let is_its_turn = is_its_turn || self.postponed_leases.next().is_none();
        let is_waited_for = asked_for.is_some();
        if !is_its_turn || self.is_crowded(now, node_timeout, is_waited_for) {
            return self.postpone_change(now, id, node_timeout, is_waited_for);
        }
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let held = lease.valid_until;
        // What the holder has asked for is never cut short.
        let is_longer = |ttl: &Ttl| valid_until(now, *ttl, self.settings.drift) >= held;
        let ttl = match (lease.extensions.pop_front(), &mut lease.schedule) {
            (Some((ttl, _)), _) => ttl,
            (None, Some(schedule)) => match schedule.ttl(now).filter(is_longer) {
                Some(ttl) => ttl,
                None => return schedule.end(),
            },
            (None, None) => return,
        };
        self.begin_extension(now, id, ttl, node_timeout, is_waited_for);
    }

    /// Asks the nodes that hold the lock to let it live longer.
    fn begin_extension(
        &mut self,
        now: Time,
        id: LeaseId,
        ttl: Ttl,
        node_timeout: Duration,
        asked_for: bool,
    ) {
        let nodes = self.nodes();
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let until = valid_until(now, ttl, self.settings.drift);
        // A shorter ttl may take effect on nodes whose answers we never see. Whoever relies on the lock is told
        // before the first byte is written.
        if until < lease.valid_until {
            lease.valid_until = until;
            self.events.push_back(Event::Shortened { lease: id, until });
        }
        lease.ttl = ttl;
        lease.permits.begin_round(until);
        // If the last extension found no quorum for its whole TTL, keep-alive takes shorter steps.
        let fully_extended = std::mem::take(&mut lease.fully_extended);
        lease.accepts_shorter = !asked_for && !self.quorum.is_met_by(fully_extended);
        let is_early = lease.schedule.as_mut().is_some_and(Schedule::take_early);
        if asked_for {
            lease.node_timeout = node_timeout;
        }
        lease.asked_for = asked_for;
        lease.phase = Phase::Extending { until };
        let deadline = now.after(node_timeout).min(lease.valid_until);
        let to = lease.begin_change(nodes, Verb::Extend, now, deadline);
        self.broadcast(now, id, Verb::Extend, to);
        if !is_early {
            self.repair_with_extension(now, id);
        }
    }

    pub(super) fn settle_extension(
        &mut self,
        now: Time,
        id: LeaseId,
        until: Time,
        verdict: Verdict,
    ) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        lease.revoke_unadmitted();
        lease.phase = Phase::Held;
        let until = match lease.shorter_ttl() {
            Some(ttl) => {
                valid_until(lease.change.started(), ttl, self.settings.drift).max(lease.valid_until)
            }
            None => until,
        };
        let attempt = || Box::new(lease.change.record(now, 1, &self.settings.names));
        let denied = lease.is_denied(self.quorum);
        let result = if lease.valid_until <= now {
            // Too late, whatever they say: to go on now would be to hold a lock that was lost in between.
            Err(ExtendError::Expired)
        } else if verdict == Verdict::Won {
            Ok(until)
        } else if denied {
            Err(ExtendError::Lost(attempt()))
        } else {
            Err(ExtendError::NoQuorum { attempt: attempt(), validity: lease.validity(now) })
        };
        self.extension_settled(now, id, result);
    }

    /// Acts on an extension's outcome, says it to whom it matters, and begins the next one that waits.
    fn extension_settled(&mut self, now: Time, id: LeaseId, result: Result<Time, ExtendError>) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let asked_for = lease.asked_for;
        let lost = result.as_ref().err().and_then(ExtendError::loss);
        if let Ok(until) = &result {
            lease.valid_until = *until;
            lease.let_join();
        }
        lease.extension_failed = result.is_err();
        let (left, is_whole) = (lease.validity(now), lease.shorter_ttl().is_none());
        if let Some(schedule) = &mut lease.schedule {
            if asked_for && result.is_ok() {
                schedule.follow(lease.ttl, self.settings.drift);
            }
            match &result {
                Ok(_) if is_whole => schedule.extended(lease.change.started()),
                _ => schedule.failed(now, left),
            }
        }
        match &result {
            Ok(_) => self.stats.extended += 1,
            Err(_) => self.stats.not_extended += 1,
        }
        self.events.push_back(Event::Extended { lease: id, asked_for, result });
        match lost {
            Some(reason) => self.lose(now, id, reason),
            None => self.next_extension(now, id),
        }
    }

    /// Denials count whenever they come, also in answer to an extension that was given up.
    pub(super) fn lose_if_denied(&mut self, now: Time, id: LeaseId) {
        let denied = self.leases.get(id).is_some_and(|lease| {
            let held = lease.phase == Phase::Held && lease.valid_until > now;
            held && lease.is_denied(self.quorum)
        });
        if denied {
            self.lose(now, id, LostReason::Refused);
        }
    }

    /// One way. The keys stay as they are, until the holder has let go.
    pub(super) fn lose(&mut self, now: Time, id: LeaseId, reason: LostReason) {
        let is_held =
            |lease: &&mut Lease| matches!(lease.phase, Phase::Held | Phase::Extending { .. });
        let Some(lease) = self.leases.get_mut(id).filter(is_held) else {
            return;
        };
        // Only a locker that is closed, or a test, ends a lock while it is being extended.
        let under_way = matches!(lease.phase, Phase::Extending { .. }) && lease.asked_for;
        lease.phase = Phase::Lost;
        self.postponed_leases.clear(id.slot());
        self.stats.holds.add(now.since(lease.since));
        lease.valid_until = lease.valid_until.min(now);
        lease.schedule = None;
        let extensions = lease.extensions.drain(..).count() + usize::from(under_way);
        if std::mem::take(&mut lease.watched) {
            self.stats.lost(reason);
            self.events.push_back(Event::Lost { lease: id, reason });
            self.tell_next(now, id);
        }
        // Behind that, as they do not say why.
        for _ in 0..extensions {
            let result = Err(match reason {
                LostReason::Closed => ExtendError::Closed,
                _ => ExtendError::Expired,
            });
            self.events.push_back(Event::Extended { lease: id, asked_for: true, result });
        }
    }
}

#[cfg(feature = "testing")]
impl Engine {
    /// As if a quorum of nodes had said that it does not hold the locks on this resource. Says whether there were any.
    pub fn lose_all(&mut self, now: Time, resource: &[u8]) -> bool {
        let key = [&self.settings.key_prefix, resource].concat();
        let is_held = |id: &LeaseId| {
            let is_on = |lease: &&Lease| lease.kind.each(&lease.key).any(|of| of == key);
            let lease = self.leases.get(*id).filter(is_on);
            lease.is_some_and(|lease| matches!(lease.phase, Phase::Held | Phase::Extending { .. }))
        };
        let held: Vec<_> = self.leases.ids().filter(is_held).collect();
        held.iter().for_each(|id| self.lose(now, *id, LostReason::Refused));
        !held.is_empty()
    }
}

// From one process to the next.
impl Engine {
    /// Leaves a lock to whoever has its token, and to its ttl: it is neither extended nor released here any more. What takes
    /// it on a node that is late is still sent.
    pub fn leave(&mut self, now: Time, id: LeaseId) {
        let is_held =
            |lease: &&mut Lease| matches!(lease.phase, Phase::Held | Phase::Extending { .. });
        let Some(lease) = self.leases.get_mut(id).filter(is_held) else {
            return;
        };
        lease.phase = Phase::Left;
        self.postponed_leases.clear(id.slot());
        self.stats.holds.add(now.since(lease.since));
        self.releasing += 1;
        self.tell_next(now, id);
        self.settle(now, id);
    }

    /// Nobody takes a lock that was granted. One that was taken over stays whose it was.
    pub fn decline(&mut self, now: Time, grant: &Grant) {
        if grant.adopted {
            self.leave(now, grant.lease);
        } else {
            self.release(now, grant.lease, false);
        }
    }
}

// From one holder in this process to the next.
impl Engine {
    /// Whether a lock that is given up now goes to somebody who waits for it here.
    pub fn has_heir(&self, now: Time, id: LeaseId) -> bool {
        self.heir(now, id).is_some()
    }

    /// Whether somebody waits for a resource here, so that another would stand in line behind.
    pub fn has_line(&mut self, kind: Kind, resource: &[u8]) -> bool {
        if self.lines.is_empty() || !kind.is_exclusive() {
            return false;
        }
        kind.put(&mut self.scratch, &self.settings.key_prefix, resource, b"");
        self.lines.line(&self.scratch).is_some()
    }

    /// Who is next in line for a lock, if that can have it as it is: valid for no longer than the nodes would have granted
    /// it now, and for little less, or for half of that where it is kept alive. Each has a fencing token of his own, where
    /// they have any.
    fn heir(&self, now: Time, id: LeaseId) -> Option<RequestId> {
        let lease = self.leases.get(id)?;
        let heir = self.lines.line(&lease.key).filter(|line| line.is_for(lease.kind))?.head();
        let request = self.requests.get(heir).filter(|request| !request.is_over(now))?;
        // Who else knows its token could release it.
        let is_free = !lease.adopted && lease.stays_until <= now;
        let is_alone = lease.kind.is_exclusive() && request.kind.is_exclusive();
        let is_settled = match (lease.phase, request.care) {
            (Phase::Held, _) => lease.postponed.is_none(),
            // A keep-alive extension in flight passes to a holder that would have sent the same.
            (Phase::Extending { .. }, Care::Engine { keep_alive: Some(steps) }) => {
                !lease.asked_for && lease.extensions.is_empty() && lease.ttl == steps.ttl
            }
            _ => false,
        };
        let is_numbered = lease.fence.mode() == request.fencing
            && (request.fencing == Fencing::Off || !lease.block.is_used_up());
        let (left, whole) = (lease.validity(now), request.ttl.validity(self.settings.drift));
        let least = match request.care {
            Care::Engine { keep_alive: Some(_) } => whole / 2,
            _ => whole - whole / 8,
        };
        let fits = (request.min_validity.max(least)..=whole).contains(&left);
        let is_fit = is_free
            && is_alone
            && is_settled
            && is_numbered
            && fits
            && self.settings.hand_overs > 0;
        (is_fit && self.goes_on(now, id)).then_some(heir)
    }

    /// Whether a lock may have one more holder here before others have their chance.
    pub(super) fn goes_on(&self, now: Time, id: LeaseId) -> bool {
        let most = match self.settings.hand_overs {
            0 => ASKED_ANEW_MAX,
            most => most,
        };
        self.leases.get(id).is_some_and(|lease| lease.series.goes_on(now, lease.ttl, most))
    }

    /// Gives a lock to its heir, if there is one. No node hears of it: the keys and all that is known of them stay, and so
    /// does the validity. Whoever had it finds nothing by its identity any more, and has released it.
    pub(super) fn hand_over(&mut self, now: Time, id: LeaseId, reported: bool) -> bool {
        let Some(heir) = self.heir(now, id) else {
            return false;
        };
        let (before, id) = (id, self.leases.renew(id));
        let (Some(lease), Some(request)) = (self.leases.get_mut(id), self.requests.get_mut(heir))
        else {
            return false;
        };
        self.stats.holds.add(now.since(lease.since));
        self.stats.released += 1;
        self.stats.handed_over += 1;
        if reported {
            self.events.push_back(Event::Released { lease: before, result: Ok(()) });
        }
        lease.series = lease.series.next();
        lease.fencing_token = lease.fencing_token.and_then(|_| lease.block.take());
        lease.node_timeout = request.node_timeout;
        lease.begin_hold(request.care, now);
        if let Some(schedule) = &mut lease.schedule {
            // As if the nodes had granted what is left of it.
            schedule.extended(lease.valid_until.before(request.ttl.validity(self.settings.drift)));
        }
        let record = lease.claim.record(now, 0, &self.settings.names);
        let attempt = error::Attempt { elapsed: lease.took, ..record };
        if let Some(in_vain) = request.lease.take() {
            self.give_back(now, in_vain);
        }
        self.hand_out(now, id, heir, attempt);
        self.spread(now, id);
        self.arm(id);
        true
    }
}

/// How often in a row a lock may be asked for right behind its release, where hand-overs are off.
const ASKED_ANEW_MAX: u32 = 16;
