//! Locks that are given up, until no node holds them any more.

use std::time::Duration;

use super::{Engine, event::Event};
use crate::{
    error::{ReleaseError, Vote},
    redlock::{
        connection::session::Command,
        lease::{Ownership, Phase},
        rules::quorum::Verdict,
        util::{
            ids::LeaseId,
            nodes::{NodeId, NodeSet},
        },
        wire::{command::Verb, kind::Kind},
    },
    types::{time::Time, ttl::surely_over},
};

impl Engine {
    /// The locks that were given up and are not yet known to be gone from every node, or to be on all that they were to
    /// be left on.
    pub fn releases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.ids().filter(|id| {
            let lease = self.leases.get(*id);
            lease.is_some_and(|lease| lease.phase.is_given_up())
        })
    }

    /// How many of them there are.
    pub fn releasing(&self) -> usize {
        self.releasing
    }

    /// The nodes that are still to answer a lock's release; or if it was left, what took it or the latest extension, which
    /// would set another ttl than that of whoever has it then.
    pub fn owed_by(&self, id: LeaseId) -> NodeSet {
        self.leases.get(id).map_or_else(NodeSet::default, |lease| match lease.postponed {
            _ if lease.phase == Phase::Left => {
                let late = self.nodes().filter(|node| lease.claim.is_pending(*node));
                late.chain(lease.asked).chain(lease.setting.within(lease.repaired)).collect()
            }
            Some(_) => lease.sent,
            None => lease.owed,
        })
    }

    /// Whether any node that is not [`away`](Self::away) is still to answer a release.
    pub fn is_owed(&self) -> bool {
        let away = self.away();
        self.releases().any(|id| !self.owed_by(id).without(away).is_empty())
    }
}

impl Engine {
    /// Sends the release to every node that the `SET` was sent to, answered or not.
    pub(super) fn begin_release(&mut self, now: Time, id: LeaseId, reported: bool) {
        let node_timeout = self.leases.get(id).map(|lease| lease.node_timeout).unwrap_or_default();
        let crowded = reported && self.is_crowded(now, node_timeout, true);
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let was_held = match lease.phase {
            Phase::Left | Phase::Releasing { .. } => return,
            Phase::Claiming { .. } | Phase::Confirming { .. } if lease.adopted => {
                // It is whose it was, and ends when we have said.
                lease.phase = Phase::Lost;
                return self.tell_next(now, id);
            }
            Phase::Claiming { .. } | Phase::Confirming { .. } => false,
            Phase::Held | Phase::Extending { .. } => {
                self.stats.holds.add(now.since(lease.since));
                true
            }
            Phase::Lost => true,
        };
        lease.phase = Phase::Releasing { reported };
        self.postponed_leases.clear(id.slot());
        // The time that its answers are waited for begins when it is sent. What nobody waits for may lie in the
        // outboxes.
        if crowded {
            self.postpone_change(now, id, node_timeout, true);
        } else {
            self.send_release(now, id);
        }
        self.releasing += 1;
        if was_held {
            self.stats.released += 1;
            self.tell_next(now, id);
        }
    }

    /// What an attempt has got whose request needs no other: nobody is kept out for that any more.
    pub(super) fn give_back(&mut self, now: Time, id: LeaseId) {
        self.leases.get_mut(id).into_iter().for_each(|lease| lease.wish = Duration::ZERO);
        self.begin_release(now, id, false);
        self.settle(now, id);
    }

    pub(super) fn send_release(&mut self, now: Time, id: LeaseId) {
        let nodes = self.nodes();
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        lease.postponed = None;
        let deadline = now.after(lease.node_timeout);
        lease.owed = lease.begin_change(nodes, Verb::Release, now, deadline);
        let to = lease.owed;
        self.broadcast(now, id, Verb::Release, to);
    }

    /// The lock is free, as far as we are concerned, or its end is another than was known.
    pub(super) fn tell_next(&mut self, now: Time, id: LeaseId) {
        let in_company = self.leases.get(id).filter(|lease| !lease.kind.is_exclusive());
        if let Some(lease) = in_company {
            let heads = self.waiting_for_any_of(lease);
            return heads.into_iter().for_each(|head| self.stir(now, head));
        }
        let goes_on = self.goes_on(now, id);
        if !goes_on {
            self.look_for_word(now, id);
        }
        let Some(lease) = self.leases.get(id) else {
            return;
        };
        let stays = now < lease.stays_until;
        if stays || !matches!(lease.phase, Phase::Releasing { .. }) {
            // It ends at a time that nodes tell everybody but us.
            let heads = self.waiting_for_any_of(lease);
            heads.into_iter().for_each(|head| self.ask_anew(now, head));
        } else {
            // The nodes' answers tell the others.
            let heads = self.who_takes_any(lease);
            heads.into_iter().for_each(|head| self.stir(now, head));
        }
        if stays {
            return;
        }
        if let Some(lease) = self.leases.get_mut(id) {
            let (key, series, took) = (std::mem::take(&mut lease.key), lease.series, lease.took);
            self.freed_here(now, &key, series, goes_on, took);
            if let Some(lease) = self.leases.get_mut(id) {
                lease.key = key;
            }
        }
    }

    pub(super) fn settle_release(&mut self, now: Time, id: LeaseId, verdict: Verdict) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        lease.phase = Phase::Releasing { reported: false };
        let result = if verdict == Verdict::Won {
            Ok(())
        } else {
            let attempt = Box::new(lease.change.record(now, 1, &self.settings.names));
            Err(if attempt.refused() >= attempt.quorum() {
                ReleaseError::NotHeld(attempt)
            } else {
                ReleaseError::NoQuorum(attempt)
            })
        };
        self.events.push_back(Event::Released { lease: id, result });
    }

    /// Nodes that are to take a release may have fallen silent.
    pub(super) fn release_postponed(&mut self, now: Time, id: LeaseId) {
        let node_timeout = self.leases.get(id).map(|lease| lease.node_timeout).unwrap_or_default();
        if self.is_crowded(now, node_timeout, true) {
            self.postpone_change(now, id, node_timeout, true);
        } else {
            self.postponed_leases.clear(id.slot());
            self.send_release(now, id);
        }
    }

    /// Our user may not release it on this node, where it is. A person can mend that, and servers log each try: so it
    /// is asked for again after a second, twice as late each time, and not once the key is over.
    pub(super) fn ask_later(&mut self, now: Time, node: NodeId, command: Command, vote: Vote) {
        let drift = self.settings.drift;
        let Some(lease) = self.leases.get_mut(command.lease) else {
            return;
        };
        let since = now.since(lease.change.started());
        let again = now.after(since.clamp(DENIED_PAUSE_MIN, DENIED_PAUSE_MAX));
        let over = lease.change.started().after(surely_over(lease.ttl, drift));
        if !lease.mine.contains(node) || again >= over {
            return self.credit(now, node, command, vote);
        }
        lease.denied_release.insert(node);
        lease.asks_again_at = Some(again);
        lease.change.cast(node, vote);
        self.settle(now, command.lease);
    }

    pub(super) fn ask_denied(&mut self, now: Time, id: LeaseId) {
        if let Some(lease) = self.leases.get_mut(id) {
            lease.asks_again_at = None;
            let to = std::mem::take(&mut lease.denied_release);
            self.broadcast(now, id, Verb::Release, to);
        }
    }
}

// Of which the holder keeps a part.
impl Engine {
    /// From the next extension on, which is to follow, the lock is one of those that are shared: whoever waits to read may have
    /// it too. No moment is between, as each node makes the writer a reader in one step.
    pub fn share(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id).filter(|lease| lease.kind.is_plain()) else {
            return;
        };
        lease.kind = Kind::Shared;
        if let Some(head) = self.lines.line(&lease.key).map(|line| line.head()) {
            self.ask_anew(now, head);
        }
    }

    /// Gives up one of several resources, whose name and token are here. The lock goes on without it.
    pub fn release_one(&mut self, now: Time, id: LeaseId, own: Ownership<'_>) {
        self.prolonged.record(now, own.at_least);
        // As a lock of its own, so that it is owed where a node does not answer.
        let one = self.take_up(now, own);
        let mut waits = None;
        if let Some(lease) = self.leases.get_mut(id) {
            waits = self.lines.line(&lease.key).map(|line| line.head());
            let mut key = Vec::new();
            own.kind.put(&mut key, &self.settings.key_prefix, own.resource, b"");
            lease.leave_out(&key);
            let (since, valid_until) = (lease.since, lease.valid_until);
            if let Some(one) = self.leases.get_mut(one) {
                (one.since, one.valid_until) = (since, valid_until);
                one.outlive(now, own.at_least);
            }
        }
        self.release(now, one, false);
        // Who waits for the same ones as before is not told by us when they are free.
        waits.into_iter().for_each(|head| self.ask_anew(now, head));
    }
}

/// Between one try and the next to release what our user may not.
const DENIED_PAUSE_MIN: Duration = Duration::from_secs(1);
const DENIED_PAUSE_MAX: Duration = Duration::from_secs(30);
