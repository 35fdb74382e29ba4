//! Keeps one process from starving the others.
//!
//! A process that releases a lock and reacquires it at once sends its `SET` directly after the
//! release, ahead of every notified waiter elsewhere, and no node tells it about them. So a waiter
//! that is refused despite a notification sets a *contention marker* on each refusing node. At the
//! end of a handoff streak the holding process reads and deletes the marker on all nodes. If it
//! finds one, it pauses before its next attempt.

use std::time::Duration;

use super::{Step, Waiting, recent::hash_key};
use crate::{
    redlock::{
        kind::LockKind,
        lease::Phase,
        rules::HandoffStreak,
        util::{LeaseId, NodeSet, RequestId},
    },
    types::Time,
};

/// The request in this process that is next in the queue for a lock. The previous holder has just
/// released the lock, lost it, or left it for another process to take over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Successor {
    pub(crate) request: RequestId,
    /// `true` if the request may try at once, without first pausing so that other processes can
    /// take the lock.
    continues_streak: bool,
    /// How long the nodes took to grant the lock to its previous holder.
    round_trip: Duration,
}

impl Waiting<'_> {
    /// Updates the waiting requests after this process stops holding a lock, whether it released
    /// the lock, lost it or left it for another process to take over.
    ///
    /// Returns the request that should try next, if the engine has to wake one. Any other waiter is
    /// rescheduled by this method, or later when the nodes reply.
    ///
    /// If the returned request has an attempt in progress, the engine must abandon that attempt and
    /// release its keys. It was sent before the lock's release, so the nodes are likely to refuse
    /// it. In either case, the engine must then call [`resume`](Self::resume).
    pub(crate) fn lock_ended(&mut self, now: Time, id: LeaseId) -> Option<Successor> {
        let lease = self.leases.get(id)?;
        let heads =
            if self.waiters.is_empty() { Default::default() } else { self.heads_for(lease) };
        if !lease.kind().is_exclusive() {
            heads.into_iter().for_each(|head| self.holder_departed(now, head));
            return None;
        }
        let continues_streak = lease.continues_streak(now, self.settings);
        let is_kept = !lease.keep_for(now).is_zero();
        if !continues_streak && !is_kept && !lease.streak().is_first() {
            let (hash, overdue) =
                (hash_key(lease.key()), lease.overdue(now, self.settings.connect_timeout));
            for session in &mut *self.sessions {
                lease.keys().for_each(|key| session.take_contention_marker(key, hash, overdue));
            }
        }
        for head in heads {
            if is_kept || !matches!(lease.phase(), Phase::Releasing { .. }) {
                // The key outlives the lease, and this connection is not notified of its new TTL.
                self.retry_now(now, head);
            } else if self.is(head, LockKind::AnySlot) {
                // Other waiters learn of the release from its replies.
                self.holder_departed(now, head);
            }
        }
        if is_kept {
            return None;
        }
        let streak =
            if continues_streak { lease.streak().next() } else { lease.streak().after_yield() };
        let Some(request) = self.waiters.head(lease.key()) else {
            let release = self.waiters.recent.entry(hash_key(lease.key()));
            (release.at, release.streak, release.round_trip) = (now, streak, lease.round_trip());
            return None;
        };
        self.requests.get(request).filter(|request| !request.is_deferred())?;
        let is_contended = !continues_streak
            && std::mem::take(&mut self.waiters.recent.entry(hash_key(lease.key())).is_contended);
        self.waiter(request).streak = if is_contended { HandoffStreak::NONE } else { streak };
        Some(Successor { request, continues_streak, round_trip: lease.round_trip() })
    }

    /// Schedules an attempt for the next queued request after this process stops holding a lock.
    /// The request either tries at once, or first pauses so that other processes can take the lock.
    pub(crate) fn resume(&mut self, now: Time, successor: Successor) -> Step {
        let id = successor.request;
        if successor.continues_streak {
            self.timers.clear(id.slot());
            return Step::Attempt;
        }
        // Notifications from any quorum reveal whether another process takes its turn.
        let tracking =
            self.nodes().filter(|node| self.sessions[node.index()].sends_notifications()).collect();
        if self.quorum.is_met_by(tracking) {
            self.query_ttl(now, id, tracking);
        } else {
            self.waiter(id).streak = HandoffStreak::NONE;
        }
        // What the waiter learns from now on is about another holder.
        self.waiter(id).availability.reset();
        self.waiter(id).recheck = Duration::ZERO;
        let pause = self.turn_length(successor.round_trip);
        self.attempt_at(id, now.after(pause));
        Step::Wait
    }

    /// Returns how long a new request must delay its first attempt, so that waiters in other
    /// processes can take a lock that this process has just released.
    pub(super) fn fairness_delay(&mut self, now: Time, id: RequestId) -> Duration {
        let hash = self.requests.get(id).map_or(0, |request| hash_key(request.key()));
        let entry = self.waiters.recent.entry(hash);
        let (release, is_contended) = (*entry, std::mem::take(&mut entry.is_contended));
        if now.since(release.at) > TURN_MIN.max(release.round_trip * 4) {
            Duration::ZERO // The others have already had their chance.
        } else if is_contended {
            self.turn_length(release.round_trip)
        } else {
            self.waiter(id).streak = release.streak;
            Duration::ZERO
        }
    }

    /// Sets the contention marker on `nodes`. This key tells the process that holds the lock that
    /// another process is waiting.
    ///
    /// The marker is set only if the request has lost a race: the lock seemed free, but the attempt
    /// failed.
    pub(super) fn set_contention_marker(&mut self, now: Time, id: RequestId, nodes: NodeSet) {
        // The other kinds get their turn by a reservation, or can hold the lock together.
        let request = self.requests.get(id);
        let Some(request) =
            request.filter(|it| matches!(it.kind(), LockKind::Exclusive | LockKind::MultiResource))
        else {
            return;
        };
        let overdue = self.overdue(now, request);
        let waiter = self.waiters.by_request.at(id.slot());
        for node in nodes.filter(|_| waiter.misses > 0) {
            for key in waiter.contended_keys(request, node) {
                self.sessions[node.index()].set_contention_marker(key, id, overdue);
            }
        }
    }

    /// Returns a random pause that should be long enough for other processes to be notified of a
    /// release, try to acquire the lock and get their replies.
    fn turn_length(&mut self, round_trip: Duration) -> Duration {
        self.random.delay(TURN_MIN.max(round_trip * 4), TURN_MAX.max(round_trip * 16))
    }
}

/// The bounds of the random pause that lets other processes take a released lock. They apply on a
/// fast network, where the pause is longer than a round trip and shorter than the default retry
/// backoff.
const TURN_MIN: Duration = Duration::from_millis(1);
const TURN_MAX: Duration = Duration::from_millis(5);
