//! Adds, claims and removes a request's entries in the nodes' wait queues.

use std::time::Duration;

use super::{
    Waiting,
    history::RECHECK_GROWTH,
    key_set::KeySet,
    presence::{OfferMode, Relay},
    reservation::is_large,
    waiter::{Cause, State, Waiter},
};
use crate::{
    redlock::{
        connection::session::{Caller, WaitQuery},
        kind::Sharing,
        request::Request,
        settings::Settings,
        util::{NodeId, NodeSet, RequestId},
        wire::queue::{CALL, Call, Entry, Operation},
    },
    types::{Time, Token},
};

impl Waiter {
    /// Returns `true` if the waiter is making an attempt because the nodes have called its copy.
    fn has_relayed_turn(&self) -> bool {
        self.presence.relay == Relay::Active
            && matches!(self.state, State::Attempting(Cause::Chance))
    }
}

impl Waiting<'_> {
    /// Returns the nodes whose queues request `id` can use, if they form a quorum.
    ///
    /// A waiter that reaches only a minority could never use its turn, and would block the others.
    pub(super) fn usable_nodes(&mut self, now: Time, id: RequestId) -> Option<NodeSet> {
        let request = &self.requests[id];
        let nodes = self.nodes();
        if !self.settings.wait_queue || request.spec().token.is_some() {
            return None;
        }
        let waiter = self.waiters.by_request.at(id.slot());
        if waiter.presence.retry_at <= now {
            waiter.presence.rejected_by = NodeSet::default();
        }
        let is_usable = |node: &NodeId| {
            self.sessions[node.index()].can_queue()
                && self.sessions[node.index()].flushes.pause_end(now).is_none()
                && self.quarantines.remaining(now, *node, request.keys()).is_none()
        };
        let usable =
            nodes.filter(is_usable).collect::<NodeSet>().without(waiter.presence.rejected_by);
        self.quorum.is_met_by(usable.without(waiter.failing)).then_some(usable)
    }

    /// Returns the [usable nodes](Self::usable_nodes) of request `id`, or leaves the queues if it
    /// has too few.
    pub(super) fn usable_nodes_or_leave(&mut self, now: Time, id: RequestId) -> Option<NodeSet> {
        let usable = self.usable_nodes(now, id);
        if usable.is_none() {
            self.occupy(now, id, KeySet::default());
        }
        usable
    }

    /// Claims the turn of a request whose attempt for `token` is about to be sent to `nodes`, if it
    /// has a ticket.
    pub(crate) fn claim(&mut self, now: Time, id: RequestId, token: Token, nodes: NodeSet) {
        let Some(ticket) = self.waiter(id).presence.ticket else {
            return;
        };
        let Some(usable) = self.usable_nodes_or_leave(now, id) else {
            return;
        };
        let request = &self.requests[id];
        let overdue = overdue(now, request, self.settings);
        let (kind, keys) = request.target();
        let waiter = self.waiters.by_request.at(id.slot());
        let mut entry = entry(now, request, self.settings);
        if waiter.presence.relay == Relay::Active {
            entry.max_holders = request.slots().count().into();
        }
        let operation = Operation::Claim(entry, token);
        let claimed = match is_large(request) {
            true if waiter.presence.has_entries() => waiter.presence.keys.clone(),
            true => waiter.keys_to_join(now, request),
            false => (0..kind.split(keys).count()).collect(),
        };
        for node in nodes.within(usable) {
            for (_, key) in kind.split(keys).enumerate().filter(|it| claimed.contains(it.0)) {
                let call = Call { key, ticket, operation };
                self.sessions[node.index()].call_queue(now, call, Caller::None, overdue);
            }
        }
        // The claim of a relayed waiter only replaces its copy.
        if waiter.presence.relay == Relay::Active {
            return;
        }
        let kept = match (request.slots().current(), &waiter.state) {
            // The slot may still be held, so the waiter keeps its place for the others.
            (Some(slot), State::Attempting(Cause::Guess | Cause::Schedule)) => {
                waiter.presence.keys.iter().chain([slot]).collect()
            }
            // The slots that the attempt does not need go to the next waiter at once.
            (Some(slot), _) => KeySet::one(slot),
            (None, _) => claimed,
        };
        self.occupy(now, id, kept);
    }

    /// Leaves the queues in the same write as the acquire of request `id`, if its entries must not
    /// outlast that. If the attempt fails in time for a retry, the request joins again with the same
    /// ticket.
    ///
    /// - The claim of a relayed turn was a copy too, so leaving the line removes it with all others.
    /// - After its last attempt, a waiter cannot answer a call. If requests time out more often than
    ///   once per round trip, one such waiter would always be first, and the lock would stay idle.
    pub(crate) fn attempt_sent(&mut self, now: Time, id: RequestId) {
        if self.waiter(id).has_relayed_turn() || self.is_last_attempt(now, id) {
            self.occupy(now, id, KeySet::default());
        }
    }

    /// Makes request `id` join the queues of the keys with the indices `keys` with its next check of
    /// `nodes`, or only the last of them if the nodes can relay its entry.
    pub(super) fn prepare_join(
        &mut self,
        now: Time,
        id: RequestId,
        keys: KeySet,
        mut nodes: NodeSet,
    ) {
        let request = &self.requests[id];
        let last = if request.needs_any_key() { request.keys().skip(1).last() } else { None };
        let is_relayed = self.waiters.by_request.at(id.slot()).presence.relay == Relay::Untried
            && last.is_some_and(|key| nodes.all(|it| self.sessions[it.index()].may_relay(key)));
        self.occupy(now, id, if is_relayed { keys.last().into_iter().collect() } else { keys });
        self.waiter(id).presence.relay = if is_relayed { Relay::Active } else { Relay::Ended };
    }

    /// Records that request `id` is about to join the queues of the keys with the indices `keys`,
    /// and removes its entries from all others.
    pub(super) fn occupy(&mut self, now: Time, id: RequestId, keys: KeySet) {
        let Waiter { state, presence, .. } = self.waiters.by_request.at(id.slot());
        if !keys.is_empty() && presence.joined_at.is_none() {
            presence.joined_at = Some(now);
            self.stats.queued += 1;
        }
        if keys.is_empty() {
            presence.relay = Relay::Untried;
        }
        let before = std::mem::replace(&mut presence.keys, keys);
        let keys = &presence.keys;
        let Some(ticket) = presence.ticket else {
            return;
        };
        if before.is_empty() {
            return;
        }
        let request = &self.requests[id];
        let is_left = |(index, _): &(usize, _)| before.contains(*index) && !keys.contains(*index);
        let caller = if let State::Leaving(_) = state { Caller::Leaver(id) } else { Caller::None };
        let overdue = overdue(now, request, self.settings);
        for session in &mut *self.sessions {
            let left = request.keys().enumerate().filter(is_left).map(|(_, key)| key);
            session.leave_queues(now, left, ticket, caller, overdue);
        }
    }

    /// Returns `true` if the nodes can grant the lock of request `id` on its behalf, and no such
    /// grant has failed.
    pub(super) fn can_offer(&mut self, id: RequestId) -> bool {
        let (request, waiter) = self.parts(id);
        request.has_one_key()
            && request.spec().token.is_none()
            && waiter.presence.offer_mode != OfferMode::Failed
    }

    /// Records that the offer of request `id` has become its lock. Each grant has removed the entry
    /// on that node. The lease takes over the others, so that their nodes still grant the token.
    pub(crate) fn offer_completed(&mut self, id: RequestId) {
        self.waiter(id).presence.keys = KeySet::default();
    }

    /// Writes the entry of request `id` to the queues of `nodes` again, without its offer. Does
    /// nothing if the request has left the queues or cannot use them.
    pub(crate) fn restore_entry(&mut self, now: Time, id: RequestId, nodes: NodeSet) {
        let usable = self.usable_nodes(now, id).unwrap_or_default();
        let doubted: NodeSet =
            nodes.filter(|node| self.is_absence_doubted(now, id, 0, *node)).collect();
        let presence = &self.waiters.by_request.at(id.slot()).presence;
        if !presence.has_entries() {
            return;
        }
        let ticket = presence.ticket.expect("a request with entries has a ticket");
        let request = &self.requests[id];
        let key = request.keys().next().expect("an offer is for one key");
        let overdue = overdue(now, request, self.settings);
        for node in nodes.within(usable) {
            let mut entry = entry(now, request, self.settings);
            entry.max_holders = presence.limit_on(now, node, entry.max_holders);
            let operation = match doubted.contains(node) {
                true => Operation::Rejoin(entry, None),
                false => Operation::Join(entry, None),
            };
            let call = Call { key, ticket, operation };
            self.sessions[node.index()].call_queue(now, call, Caller::None, overdue);
        }
    }

    /// Records that request `id` has found all permits taken, unless `lists` is empty.
    ///
    /// If the holders use different quorums, each node still has room, and would grant a new offer
    /// at once. Until its next regular check, the request therefore joins without an offer, and with
    /// each node's number of holders as its limit. It keeps its turn, and is called when one leaves.
    pub(crate) fn semaphore_is_full(
        &mut self,
        now: Time,
        id: RequestId,
        lists: Vec<(NodeId, usize)>,
    ) {
        if !lists.is_empty() {
            let presence = &mut self.waiter(id).presence;
            presence.full_lists = lists;
            presence.full_until = now.after(CALL);
        }
    }

    /// Records that a grant of the offer of request `id` did not count.
    pub(crate) fn offer_failed(&mut self, id: RequestId) {
        self.waiter(id).presence.offer_mode = OfferMode::Failed;
    }
}

/// Returns the time at which a node that has not answered a query for `request` counts as dead.
pub(crate) fn overdue(now: Time, request: &Request, settings: &Settings) -> Time {
    now.after(settings.connect_timeout.max(request.spec().node_timeout))
}

/// Returns the entry that `request` has in a wait queue.
pub(crate) fn entry<'a>(now: Time, request: &Request, settings: &'a Settings) -> Entry<'a> {
    let longest = request.spec().deadline.unwrap_or(now).since(now);
    let sharing = request.kind().sharing();
    Entry {
        sharing,
        max_holders: if sharing == Sharing::None { 1 } else { request.spec().max_holders },
        // The queue outlives two missed rechecks of its last waiter, or that waiter's deadline.
        queue_ttl: (settings.recheck * RECHECK_GROWTH * 5 / 2).min(longest).max(QUEUE_TTL_MIN),
        label: &settings.label,
    }
}

/// The shortest lifetime of a queue that no waiter refreshes.
const QUEUE_TTL_MIN: Duration = Duration::from_secs(5);

/// Returns the key of `request` that `query` is about.
pub(super) fn queried_key(request: &Request, query: WaitQuery) -> &[u8] {
    let key = request.keys().nth(query.key_index.into());
    key.expect("a query is for one of the request's keys")
}
