//! What a lock has to mind that is not one holder's of one resource.

use super::{Lease, Phase};
use crate::{
    error::{NodeError, Taken, Vote},
    redlock::{
        rules::quorum::{Quorum, Verdict},
        util::nodes::{NodeId, NodeSet},
        wire::{ballot::Entry, kind::Kind},
    },
    types::{drift::Drift, time::Time, ttl::valid_until},
};

impl Lease {
    /// Which of several resources each node has refused, without what stands before them in its keys.
    pub fn resources_taken(&self, prefix: usize) -> Option<Taken> {
        if self.kind != Kind::Several {
            return None;
        }
        let nodes = NodeId::all(self.claim.nodes());
        let refused = nodes.filter(|node| matches!(self.claim.vote(*node), Vote::Refused));
        let named = |node: NodeId| {
            let taken = self.taken.iter().find(|(of, _)| *of == node);
            let place = taken.map_or(0, |(_, what)| usize::from(*what).saturating_sub(1));
            let key = self.kind.each(&self.key).nth(place)?;
            Some((node.index(), key.get(prefix..)?.into()))
        };
        Some(refused.filter_map(named).collect())
    }

    /// One of several resources is not part of it any more.
    pub fn leave_out(&mut self, key: &[u8]) {
        let place = self.kind.each(&self.key).position(|of| of == key);
        for names in [&mut self.key, &mut self.counter] {
            *names = self.kind.without(names, place);
        }
    }

    /// Returns those of `nodes` that the admission rule lets count. Only permits have such a rule.
    pub fn admitted(&self, nodes: NodeSet) -> NodeSet {
        if self.kind == Kind::Permit { nodes.within(self.permits.admitted()) } else { nodes }
    }

    /// Records that `node` had the permit's entry when it ran the command of `round`.
    pub fn record_entry(&mut self, now: Time, node: NodeId, round: u32, drift: Drift) {
        let started = match round {
            0 => self.claim.started(),
            _ if round == self.round => self.change.started(),
            _ => return,
        };
        let until = valid_until(started, self.strays.assured_ttl(node, round), drift);
        self.permits.record_entry(now, node, until);
    }

    /// Passes the other entries that `node` has named to the admission rule.
    pub fn record_others(&mut self, node: NodeId, entry: Entry, quorum: Quorum) {
        if self.adopted {
            // An adopter need not know the number of permits. No node lists more entries than that.
            self.most = self.most.max(u32::try_from(entry.others.len() + 1).unwrap_or(0));
        }
        if entry.round == self.round && !self.joining.contains(node) {
            self.permits.record_reply(node, entry, self.most, quorum);
        }
    }

    /// Returns the verdict on the current confirmation or extension, given that a quorum granted it.
    pub fn verdict_on_admission(&self, quorum: Quorum) -> Verdict {
        match self.phase {
            _ if quorum.is_met_by(self.admitted(self.change.granted())) => Verdict::Won,
            _ if self.change.is_open() => Verdict::Open,
            // The claim stands, and another round can ask more nodes.
            Phase::Confirming { .. } if self.has_late_grants() => Verdict::Won,
            _ => Verdict::Contended,
        }
    }

    /// Marks the grants of nodes that are not admitted as not counted, for the error report.
    pub fn revoke_unadmitted(&mut self) {
        let round = match self.phase {
            Phase::Claiming { .. } => return,
            Phase::Confirming { .. } => &mut self.claim,
            _ => &mut self.change,
        };
        if self.kind == Kind::Permit {
            for node in round.granted().without(self.permits.admitted()) {
                round.revoke(node, Vote::Failed(NodeError::Joining));
            }
        }
    }

    /// Whether one who found others where he wants a permit asks again at once, as they have come later and give way.
    pub fn stays_in_line(&self, now: Time) -> bool {
        let is_entered =
            self.kind == Kind::Permit && matches!(self.phase, Phase::Confirming { .. });
        let waited = now.since(self.asked_at).as_millis().try_into().unwrap_or(u64::MAX);
        is_entered
            && match self.adopted {
                true => self.round < ADOPTION_ROUNDS_MAX,
                false => {
                    self.round < ROUNDS_MAX && !self.permits.yields(self.most, waited, &self.token)
                }
            }
    }
}

/// How often in a row. After that he pauses, as whoever has come later may have got it.
const ROUNDS_MAX: u32 = 4;

/// An adoption does not yield to candidates and is not retried, so it gets more rounds.
const ADOPTION_ROUNDS_MAX: u32 = 16;
