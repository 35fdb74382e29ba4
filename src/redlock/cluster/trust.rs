//! Decides whether a server's reply counts as a vote.
//!
//! Every reply that grants or keeps a lock passes through [`Cluster::verdict`]. It counts if:
//!
//! 1. Another master has recently named the server as a master. A replaced master that is cut off
//!    does not know that it was replaced.
//! 2. The server was probed just before the command, or after it. It may have been demoted and
//!    promoted again on the same connection.
//! 3. The owner's slot record lists the slot, so the slot's history is known.
//! 4. Neither the server nor the slot was quarantined when the command was sent.
//!
//! After `ASK`, these apply to both the owner and the importing server, because either may have
//! lost the key. A reply is held while evidence is missing.
//!
//! These sequences leave no evidence, and can give a second holder the cluster's vote.
//! `docs/sentinel-and-cluster.md` tells operators how to avoid them.
//!
//! - A master is replaced, resynchronized and promoted again within half a second.
//! - A replaced master is cut off with another master and a client. The masters vouch for each
//!   other until `cluster-node-timeout`.
//! - Slots leave a promoted replica before any client has reached it.
//! - Slots move to a master that fails over, and return before a client notices.
//! - A delayed command arrives while its slot is migrating back to the same master, or reaches the
//!   target of a cancelled migration. It can also miss a held key or leave one behind.

use std::time::Duration;

use super::{
    Cluster,
    commands::{Route, Status},
    dating::Origin,
    history::Moment,
    ids::{CommandNumber, ServerId},
    parse::Effect,
};
use crate::{
    config::RestartGuard,
    error::NodeError,
    redlock::rules::{KeyTtl, QuarantinePolicy, ROLE_VALIDITY, Restarts, STALE_MASTER_WINDOW},
    types::Time,
};

/// The decision on whether a cluster server's reply can be trusted as the node's vote on a lock.
pub(super) enum Verdict {
    /// The reply is trusted and is returned unchanged.
    Counts,
    /// The reply cannot be trusted yet, because the given evidence about this server is missing.
    Pending(ServerId, Missing),
    /// The reply is not trusted and is replaced with this error.
    Rejected(NodeError),
}

/// The evidence that is still needed before a cluster server's reply can be trusted as a vote.
#[derive(Clone, Copy, Debug)]
pub(super) enum Missing {
    /// A recent probe of the server.
    Probe,
    /// The history of the command's hash slot, which shows whether the slot underwent a failover
    /// before it migrated to its current master. Each master stores this in its slot record. The
    /// record does not list this slot yet.
    SlotHistory,
    /// A recent report from another master that the server is a master. A cluster's only master may
    /// report on itself.
    Witness,
}

impl Cluster {
    /// Decides whether a cluster server's reply, which arrived at `answered_at`, can be trusted as
    /// the node's vote. It is not trusted if a server on `route` may have been replaced, or may
    /// have lost locks in a recent restart or failover.
    pub(super) fn verdict(
        &self,
        route: Route,
        effect: Effect,
        key_ttl: KeyTtl,
        answered_at: Time,
    ) -> Verdict {
        for id in route.servers() {
            let server = &self.servers[id.index()];
            if server.is_disconnected() {
                return Verdict::Rejected(self.unavailable_error(id));
            }
            if server.witnessed_at.is_none_or(|at| answered_at.since(at) >= STALE_MASTER_WINDOW) {
                return Verdict::Pending(id, Missing::Witness);
            }
            match &server.probe.last {
                Some((at, Ok(()))) if answered_at.since(*at) < PROBE_VALIDITY => {}
                Some((at, Ok(()))) if *at >= route.sent_at => {}
                Some((at, Err(error))) if *at >= route.sent_at => {
                    return Verdict::Rejected(error.clone());
                }
                _ => return Verdict::Pending(id, Missing::Probe),
            }
        }
        if !self.servers[route.owner.index()].history.lists_slot(route.slot) {
            return Verdict::Pending(route.owner, Missing::SlotHistory);
        }
        if let Some(error) = self.startup_error(route, effect, key_ttl) {
            return Verdict::Rejected(error);
        }
        let quarantine = |failover| self.quarantine(failover, effect, key_ttl, route.sent_at);
        let assumed = route.servers().map(|id| self.servers[id.index()].history.assumed_failover);
        let known = self.known_failover(route);
        let assumed = assumed.max().flatten();
        let Some(error) = quarantine(known.max(assumed)) else {
            return Verdict::Counts;
        };
        match self.origin() {
            Origin::Started(at)
                if route.servers().all(|id| self.servers[id.index()].is_master()) =>
            {
                quarantine(known.max(assumed.min(Some(at))))
                    .map_or(Verdict::Counts, Verdict::Rejected)
            }
            Origin::Unprobed(id) if quarantine(known).is_none() => {
                Verdict::Pending(id, Missing::Probe)
            }
            _ => Verdict::Rejected(error),
        }
    }

    /// Prepares to send a command along `route`. Requests new evidence that the route's servers are
    /// still masters if the existing evidence is getting old.
    ///
    /// Fails if the command acquires a lock too soon after a known restart or failover, because its
    /// reply could not be trusted.
    pub(super) fn prepare(
        &mut self,
        route: Route,
        effect: Effect,
        key_ttl: KeyTtl,
    ) -> Result<(), NodeError> {
        if effect == Effect::None {
            return Ok(());
        }
        let now = route.sent_at;
        for id in route.servers() {
            let server = &mut self.servers[id.index()];
            server.probe.request_since(now.before(PROBE_VALIDITY / 2));
            if server.witnessed_at.is_none_or(|at| now.since(at) > WITNESS_INTERVAL) {
                self.mark_map_stale(now);
            }
        }
        // Extensions and repairs are always sent, so that the key is there when the quarantine ends.
        if effect != Effect::Acquires {
            return Ok(());
        }
        let error = self.quarantine(self.known_failover(route), effect, key_ttl, now);
        error.or_else(|| self.startup_error(route, effect, key_ttl)).map_or(Ok(()), Err)
    }

    /// Calls `review` for each held-back reply.
    pub(super) fn review_held(&mut self, now: Time) {
        for number in self.commands.numbers() {
            if !self.commands.has_held() {
                return;
            }
            self.review(now, number);
        }
    }

    /// Reviews the reply to command `number` if it was held back for lack of evidence that it can
    /// be trusted. Accepts or rejects the reply if the evidence now suffices. Otherwise requests
    /// what is still missing.
    fn review(&mut self, now: Time, number: CommandNumber) {
        let Some(command) = self.commands.find(number) else {
            return;
        };
        let effect = command.effect;
        let key_ttl = command.key_ttl;
        let Status::Held(route, answered_at) = command.status else {
            return;
        };
        match self.verdict(route, effect, key_ttl, answered_at) {
            Verdict::Counts => {
                let reply = self.commands.take_reply(number);
                self.settle(now, number, &reply);
            }
            Verdict::Rejected(reason) => self.reject(now, number, &reason),
            Verdict::Pending(id, Missing::Probe) => {
                self.servers[id.index()].probe.request_since(route.sent_at);
            }
            Verdict::Pending(id, Missing::SlotHistory) => {
                self.request_survey(now, id, route.sent_at);
            }
            Verdict::Pending(_, Missing::Witness) => self.mark_map_stale(now),
        }
    }

    /// Returns the error text for a reply that could not be trusted, because the `missing` evidence
    /// about the server `id` did not arrive in time.
    pub(super) fn describe(&self, id: ServerId, missing: Missing) -> String {
        let endpoint = &self.servers[id.index()].endpoint;
        match missing {
            Missing::Probe => format!("{endpoint} did not confirm in time that it is a master"),
            Missing::SlotHistory => {
                format!("the slot is new to {endpoint} and has not been checked for failovers yet")
            }
            Missing::Witness => format!("no other server confirms that {endpoint} is a master"),
        }
    }

    /// Returns the longest remaining quarantine of any master or hash slot, or `None` if none is
    /// known. An assumed or inherited failover counts only once that master's marker has been read.
    pub fn quarantine_remaining(
        &self,
        now: Time,
        quarantine_policy: QuarantinePolicy,
    ) -> Option<Duration> {
        let starts = self.quarantine_starts().filter_map(|(server, start)| {
            if server.history.has_marker { Some(start) } else { server.history.failover }
        });
        let latest = starts.max();
        let Some(restarts) = self.restart_state(latest, now) else {
            return self.startup_remaining(now, quarantine_policy);
        };
        let remaining = quarantine_policy.quarantine_remaining(now, &restarts);
        remaining.max(self.startup_remaining(now, quarantine_policy))
    }

    /// Returns the longest remaining start-up quarantine of any master that has been probed.
    pub fn startup_remaining(&self, now: Time, policy: QuarantinePolicy) -> Option<Duration> {
        let masters = self.servers().filter(|id| self.servers[id.index()].is_master());
        masters.filter_map(|id| self.startup_of(id, now, policy)).max()
    }

    /// Returns an error if a command creates a lock in the start-up quarantine of one of its
    /// servers, and no longer quarantine is known.
    fn startup_error(&self, route: Route, effect: Effect, key_ttl: KeyTtl) -> Option<NodeError> {
        if !effect.creates_lock() {
            return None;
        }
        let at = route.sent_at;
        let policy = QuarantinePolicy { key_ttl, ..self.quarantine_policy };
        let stays_away = route.servers().filter_map(|id| self.startup_of(id, at, policy)).max()?;
        let longer = self.quarantine(self.known_failover(route), effect, key_ttl, at);
        longer.or(Some(NodeError::Restarted { stays_away }))
    }

    fn startup_of(&self, id: ServerId, at: Time, policy: QuarantinePolicy) -> Option<Duration> {
        let age = self.servers[id.index()].history.startup?;
        policy.quarantine_remaining(at, &Restarts::with_age(self.settings.restart_guard, age, at))
    }

    /// Returns the time of the latest recorded failover that affects `route`. This covers failovers
    /// of the route's servers. If the route's hash slot has migrated, it also covers failovers that
    /// the slot underwent on earlier masters.
    fn known_failover(&self, route: Route) -> Option<Moment> {
        let inherited = self.servers[route.owner.index()].history.inherited(route.slot);
        let own = route.servers().filter_map(|id| self.servers[id.index()].history.failover);
        own.chain(inherited).max()
    }

    /// Returns an error if a command with this `effect`, sent at the time `at`, comes too soon
    /// after `failover` for its reply to be trusted as a vote.
    fn quarantine(
        &self,
        failover: Option<Moment>,
        effect: Effect,
        key_ttl: KeyTtl,
        at: Time,
    ) -> Option<NodeError> {
        let restarts = self.restart_state(failover, at)?;
        let policy = QuarantinePolicy { key_ttl, ..self.quarantine_policy };
        if effect == Effect::Keeps {
            return policy.failover_error(at, &restarts);
        }
        let stays_away = policy.quarantine_remaining(at, &restarts)?;
        Some(NodeError::Restarted { stays_away })
    }

    /// Converts the time of a failover to the [`Restarts`] value that determines a server's
    /// quarantine. Returns `None` if there is no failover or the restart guard is off.
    fn restart_state(&self, failover: Option<Moment>, at: Time) -> Option<Restarts> {
        let guard = self.settings.restart_guard;
        if guard == RestartGuard::Off {
            return None;
        }
        Some(Restarts::after_failover(guard, failover?.age(at), at))
    }
}

/// How long a probe's result stays valid. During this time the server's replies need no new probe.
///
/// This is also a rate limit for slot map requests. It applies to those that are sent because a
/// master's slot record disagrees with the known slot map.
pub(super) const PROBE_VALIDITY: Duration = ROLE_VALIDITY;

/// How often a master's role should be confirmed by another server's slot map. If the last
/// confirmation is older, the next command that acquires or extends a lock on that master triggers
/// a slot map refresh. The interval is less than half of [`STALE_MASTER_WINDOW`], so that one slot
/// map reply may be lost.
const WITNESS_INTERVAL: Duration = Duration::from_secs(2);
