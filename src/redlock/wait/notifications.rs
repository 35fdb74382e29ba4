//! Updates waiters from invalidation notifications, query replies and connection changes.

use std::time::Duration;

use smallvec::SmallVec;

use super::{Waiting, availability::Availability};
use crate::{
    error::Vote,
    redlock::{
        connection::session::{Command, Output, TtlQuery},
        kind::{LockKind, Verb},
        lease::Lease,
        rules::HandoffStreak,
        util::{NodeId, NodeSet, RequestId},
        wire::notification::RemainingTtl,
    },
    types::Time,
};

/// A list of requests, each of which is first in its wait queue.
type Heads = SmallVec<[RequestId; 1]>;

impl Waiting<'_> {
    /// Passes a message from `node` on to the waiting requests. Handles a key change notification,
    /// a refusal to track keys, and the reply to a query about a contended key. Any other `output`
    /// is ignored.
    pub(crate) fn message_received(&mut self, now: Time, node: NodeId, output: Output) {
        match output {
            Output::Invalidated(key) => self.invalidated(now, node, key.as_deref()),
            Output::Ttl { query, remaining } => self.ttl_received(now, node, query, remaining),
            Output::BlockedByReaders(Some(id)) => self.readers_found(now, id),
            Output::ContentionMarkerTaken(Some(hash)) => {
                self.waiters.recent.entry(hash).is_contended = true
            }
            Output::ContentionMarkerSet(Some(id)) if self.requests.get(id).is_some() => {
                self.waiter(id).owns_marker = true;
            }
            // The node no longer tracks new keys, and may have dropped the existing ones.
            Output::Tracking { is_refused: true } => {
                for head in self.heads(None) {
                    self.waiter(head).availability.untracked(node);
                    self.replan(now, head);
                }
            }
            _ => {}
        }
    }

    /// Updates the waiting requests after `node` has connected. Any key may have changed while the
    /// node was disconnected.
    pub(crate) fn node_connected(&mut self, now: Time, node: NodeId) {
        self.invalidated(now, node, None);
    }

    /// Updates the waiting requests after the connection to `node` is lost, and with it the
    /// subscriptions to key changes.
    ///
    /// If `may_return` is set, the requests wait for [`node_connected`](Self::node_connected) to
    /// report the reconnect. Otherwise they treat the node as one that replies with errors.
    pub(crate) fn node_disconnected(&mut self, now: Time, node: NodeId, may_return: bool) {
        for head in self.heads(None) {
            let poll_at = now.after(self.backoff(head));
            let waiter = self.waiter(head);
            if may_return {
                waiter.availability.disconnected(node);
            } else {
                waiter.availability.failed(node);
                waiter.poll_at = waiter.poll_at.max(poll_at);
            }
            self.replan(now, head);
        }
    }

    /// Updates the requests that wait for a key after `node` has replied to one of this process's
    /// own lock commands on that key.
    ///
    /// This is how waiters learn of releases within this process, because a server does not notify
    /// the connection that made the change.
    pub(crate) fn vote_received(&mut self, now: Time, node: NodeId, command: Command, vote: &Vote) {
        let Some(lease) = self.leases.get(command.lease) else {
            return;
        };
        let update = match (command.kind, command.verb, vote) {
            // This may have been a downgrade, which lets waiting readers in.
            (LockKind::Shared, Verb::Extend, Vote::Granted) => {
                let reader =
                    self.waiters.head(lease.key()).filter(|head| self.is(*head, LockKind::Shared));
                if let Some(head) = reader {
                    self.holder_departed(now, head);
                }
                return;
            }
            // A multi-resource release that found one key missing has still deleted the others.
            (_, Verb::Release, Vote::Granted)
            | (LockKind::MultiResource, Verb::Release, Vote::Refused) => Availability::deleted,
            (_, Verb::Acquire | Verb::AcquireFenced, Vote::Failed(_)) => Availability::failed,
            _ => return,
        };
        for head in self.heads_for(lease) {
            // A key with a minimum hold time still exists. `lock_ended` informs slot requests.
            if lease.keep_for(now).is_zero() && !self.is(head, LockKind::AnySlot) {
                update(&mut self.waiter(head).availability, node);
                self.replan(now, head);
            }
        }
    }

    fn ttl_received(&mut self, now: Time, node: NodeId, query: TtlQuery, remaining: RemainingTtl) {
        let Some(request) = self.requests.get(query.request) else {
            return;
        };
        let availability = &mut self.waiters.by_request.at(query.request.slot()).availability;
        let session = &mut self.sessions[node.index()];
        if remaining == RemainingTtl::Gone && availability.missed_notification(now, node) {
            session.record_missed_notification();
        }
        if request.attempts() != query.attempt {
            return;
        }
        let is_tracked = session.sends_notifications();
        match remaining {
            // Each node may have some free slot without any slot being free on a quorum, so only a
            // change is informative.
            _ if request.kind() == LockKind::AnySlot => {
                return availability.expires(now, node, None, is_tracked);
            }
            RemainingTtl::ExpiresIn(ttl) => {
                availability.expires(now, node, Some(now.after(ttl + EXPIRY_SLACK)), is_tracked);
            }
            RemainingTtl::NoExpiry => availability.expires(now, node, None, is_tracked),
            RemainingTtl::Gone => availability.freed(node),
            RemainingTtl::Unknown => availability.taken(node),
        }
        self.replan(now, query.request);
    }

    /// Asks `nodes` whether readers hold the key, so that an exclusive request can start to block
    /// new readers. Overlapping readers could otherwise starve it.
    ///
    /// The query is sent only after two attempts have failed, or after one has failed although the
    /// key seemed free.
    pub(super) fn probe_for_readers(&mut self, now: Time, id: RequestId, nodes: NodeSet) {
        let has_missed = self.waiter(id).misses > 0;
        let request = self.requests.get(id).filter(|request| request.kind() == LockKind::Exclusive);
        if let Some(request) = request.filter(|request| has_missed || request.attempts() > 1) {
            let overdue = self.overdue(now, request);
            for node in nodes {
                self.sessions[node.index()].probe_for_readers(request.key(), id, overdue);
            }
        }
    }

    fn readers_found(&self, now: Time, id: RequestId) {
        let _ = (&self, now, id);
    }

    /// Handles a notification that `key` has changed, or that all keys have if it is `None`.
    fn invalidated(&mut self, now: Time, node: NodeId, key: Option<&[u8]>) {
        for head in self.heads(key) {
            let kind = self.requests.get(head).map(|request| request.kind()).unwrap_or_default();
            let waiter = self.waiters.by_request.at(head.slot());
            if waiter.is_blocked_by_group(kind) {
                self.holder_departed(now, head);
                continue;
            }
            // If the lock was left to other processes, one of them has taken it.
            waiter.streak = HandoffStreak::NONE;
            if key.is_none() {
                waiter.availability.freed(node);
            } else if let Some(ttl) = waiter.availability.changed(now, node) {
                // An extension notifies all waiters at once, so spread out their TTL checks.
                let soon = ttl / 128;
                if waiter.recheck_at > now.after(soon) {
                    waiter.recheck_at = now.after(self.random.delay(Duration::ZERO, soon));
                }
            }
            self.replan(now, head);
        }
    }

    /// Schedules a prompt attempt for `head`, the first request in a wait queue. A reader, permit
    /// holder or slot holder may have left and made room for it.
    ///
    /// Does not reschedule an attempt that is in progress, that is about to start or that
    /// `attempt_at` has set to a fixed time.
    pub(super) fn holder_departed(&mut self, now: Time, head: RequestId) {
        self.waiter(head).holder_departed = true;
        // Repeated news must not postpone an attempt that is about to start.
        if self.is_listening(head) && self.waiter(head).free_at.is_none_or(|at| at > now) {
            self.plan(now, head, Some(now));
        }
    }

    /// Returns `true` if request `id` is for a lock of `kind`.
    pub(super) fn is(&self, id: RequestId, kind: LockKind) -> bool {
        self.requests.get(id).is_some_and(|request| request.kind() == kind)
    }

    /// Returns the first request of each wait queue that waits for any of the keys of `lease`.
    pub(super) fn heads_for(&self, lease: &Lease) -> Heads {
        lease.keys().flat_map(|key| self.heads(Some(key))).collect()
    }

    /// Returns the first request of each wait queue that waits for `key`, or of every queue if
    /// `key` is `None`.
    fn heads(&self, key: Option<&[u8]>) -> Heads {
        let Some(key) = key else {
            return self.waiters.queues.heads().collect();
        };
        let includes_key = |head: &RequestId| {
            let request = self.requests.get(*head);
            request.is_some_and(|request| request.kind().split(request.key()).any(|it| it == key))
        };
        let multi_key = self.waiters.queues.multi_key_heads().filter(includes_key);
        self.waiters.head(key).into_iter().chain(multi_key).collect()
    }
}

/// Added to a reported TTL, because a key still exists during the millisecond in which it expires.
const EXPIRY_SLACK: Duration = Duration::from_millis(1);
