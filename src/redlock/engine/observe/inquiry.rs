//! Answers whether a resource is locked and by whom, without taking the lock or joining its queue.
//!
//! All questions about one key share an *inquiry*, which reads the nodes in *rounds*. Only a round
//! that starts after a question can answer it. While a caller waits for the key to become free, a
//! notification starts the next round, or else a timer does.
//!
//! A holder that watches for deletion uses the same read, as an inquiry without callers or rounds.
//! It stores no queue and polls no node, because a needless reply or notification could reset a
//! socket that still has to deliver the release of a finished job.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::{
    error::{AcquireError, Attempt, Ending, NodeError, Vote},
    redlock::{
        connection::session::{InquiryRead, ReadScope, Session},
        engine::{
            Event, Settings, nodes::state::Demand, observe::watch::POLL_INTERVAL,
            reuse::cache::IdleLeases,
        },
        quarantines::Quarantines,
        quorum::Quorum,
        rules::READ_INTERVAL,
        util::{InquiryId, InquiryTag, LeaseId, NodeId, NodeSet, Slab, Timers},
        wire::notification::RemainingTtl,
    },
    types::{Holder, KeyState, LockState, Time, Ttl, holders, node_timeout::widen},
};

/// A caller's question about a key.
#[derive(Clone, Debug)]
pub struct Question {
    pub key: Box<[u8]>,
    pub topic: Topic,
    pub node_timeout: Duration,
    /// The TTL to assume for a lock that a restarted node may have lost.
    pub ttl: Ttl,
}

/// The subject of a [`Question`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Topic {
    /// Whether the key is locked now.
    Verdict,
    /// The holders that a quorum lists now.
    Holders,
    /// The moment at which the key becomes free, if that is within `timeout`.
    Release { timeout: Duration },
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, Default)]
pub struct Occupancy {
    pub is_locked: bool,
    /// Empty unless the topic is [`Topic::Holders`].
    pub holders: Vec<Holder>,
}

/// A holder's read of one key on `node`.
#[derive(Clone, Copy, Debug)]
pub(in crate::redlock::engine) struct HolderRead {
    pub(in crate::redlock::engine) lease: LeaseId,
    pub(in crate::redlock::engine) node: NodeId,
    pub(in crate::redlock::engine) topic: HolderTopic,
    /// The time after which an unanswered command closes the connection.
    pub(in crate::redlock::engine) timeout: Duration,
}

/// The key that a [`HolderRead`] reads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::redlock::engine) enum HolderTopic {
    /// One of the lock's keys, whose next change the node will report.
    Lock { is_last: bool },
    /// The record of a forced release.
    ForceRecord,
}

#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct Inquiries {
    open: Slab<Inquiry, InquiryTag>,
    by_key: BTreeMap<Box<[u8]>, InquiryId>,
    timers: Timers,
}

#[derive(Debug, Default)]
struct Inquiry {
    key: Box<[u8]>,
    node_timeout: Duration,
    ttl: Ttl,
    callers: BTreeMap<u64, Caller>,
    /// The earliest deadline of the callers that wait.
    deadline: Option<Time>,
    /// The number and the start of the latest round, and its progress if it has not ended.
    number: u32,
    started: Time,
    round: Option<Round>,
    next_round: Time,
    /// The nodes that were asked to report the key's next change, and those that have yet to reply.
    tracking: NodeSet,
    subscribing: NodeSet,
    /// Set if the inquiry is a single read for a holder. It is then not listed by its key.
    holder: Option<HolderRead>,
}

#[derive(Debug)]
struct Caller {
    topic: Topic,
    deadline: Option<Time>,
    /// `true` until a round starts.
    is_new: bool,
}

#[derive(Debug)]
struct Round {
    scope: ReadScope,
    states: Vec<KeyState>,
    /// The key's TTL on each node, which arrives before its value.
    ttls: Vec<RemainingTtl>,
    unsent: NodeSet,
    unanswered: NodeSet,
}

impl Inquiries {
    pub(in crate::redlock::engine) fn next_due(&self) -> Option<Time> {
        self.timers.next()
    }

    /// Returns `true` if a caller waits for the replies to a round.
    pub(in crate::redlock::engine) fn has_round(&self) -> bool {
        self.open.values().any(|inquiry| inquiry.round.is_some())
    }

    /// Takes a timer that is due, and returns its inquiry.
    pub(in crate::redlock::engine) fn pop_due(&mut self, now: Time) -> Option<InquiryId> {
        let slot = self.timers.pop_due(now)?;
        Some(self.open.id_at(slot).expect("an inquiry's timer is reset when it is freed"))
    }

    /// Reads `key` for `holder`. Returns `false` if the read could not be sent.
    pub(in crate::redlock::engine) fn read_for_holder(
        &mut self,
        now: Time,
        session: &mut Session,
        key: &[u8],
        holder: HolderRead,
    ) -> bool {
        let (id, inquiry) = self.open.allocate();
        *inquiry = Inquiry { key: key.into(), holder: Some(holder), ..Inquiry::default() };
        let tracks = holder.topic != HolderTopic::ForceRecord && session.can_report_changes();
        let scope = if tracks { ReadScope::Tracking } else { ReadScope::Value };
        let read = InquiryRead { inquiry: id, round: 0, scope };
        let is_sent = session.query_state(now, key, read, now.after(holder.timeout));
        if !is_sent {
            self.open.free(id);
        }
        is_sent
    }

    /// Returns `true` if a caller waits for the inquiry `id`.
    pub(in crate::redlock::engine) fn is_awaited(&self, id: InquiryId) -> bool {
        self.open.get(id).is_some_and(|inquiry| inquiry.holder.is_none())
    }

    /// Ends the inquiry `id` if it is a holder's read, and returns it with its key.
    pub(in crate::redlock::engine) fn take_holder_read(
        &mut self,
        id: InquiryId,
    ) -> Option<(Box<[u8]>, HolderRead)> {
        let inquiry = self.open.get_mut(id)?;
        let holder = inquiry.holder.take()?;
        let key = std::mem::take(&mut inquiry.key);
        self.open.free(id);
        Some((key, holder))
    }

    /// Records the `ttl` that `node` has reported for `read`, unless that round has ended.
    pub(in crate::redlock::engine) fn record_ttl(
        &mut self,
        node: NodeId,
        read: InquiryRead,
        ttl: RemainingTtl,
    ) {
        if let Some(round) = self.round_of(read) {
            round.ttls[node.index()] = ttl;
        }
    }

    /// Returns the TTL that `node` has reported for `read`.
    pub(in crate::redlock::engine) fn ttl(
        &mut self,
        node: NodeId,
        read: InquiryRead,
    ) -> RemainingTtl {
        match self.round_of(read) {
            Some(round) => round.ttls[node.index()],
            None => RemainingTtl::Unknown,
        }
    }

    /// Returns the round that `read` belongs to, if it is in progress.
    fn round_of(&mut self, read: InquiryRead) -> Option<&mut Round> {
        let inquiry = self.open.get_mut(read.inquiry)?;
        let is_current = inquiry.number == read.round && read.scope != ReadScope::Tracking;
        if is_current { inquiry.round.as_mut() } else { None }
    }

    /// Returns the inquiry about `key`, or all inquiries if it is `None`.
    fn about(&self, key: Option<&[u8]>) -> Vec<InquiryId> {
        match key {
            Some(key) => self.by_key.get(key).copied().into_iter().collect(),
            None => self.by_key.values().copied().collect(),
        }
    }

    /// Schedules another round, because `key` may have become free. `None` stands for every key.
    /// The nodes in `untracked` will report no further change.
    pub(in crate::redlock::engine) fn key_changed(
        &mut self,
        now: Time,
        key: Option<&[u8]>,
        untracked: NodeSet,
    ) {
        for id in self.about(key) {
            self.open[id].outdate(untracked);
            self.timers.set(id.slot(), now);
        }
    }

    /// Marks the unanswered reads from `node` as unsent, because its connection has closed.
    pub(in crate::redlock::engine) fn disconnected(&mut self, now: Time, node: NodeId) {
        for inquiry in self.open.iter_mut() {
            inquiry.subscribing.remove(node);
            if let Some(round) = inquiry.round.as_mut().filter(|it| it.unanswered.contains(node)) {
                round.unsent.insert(node);
            }
        }
        for id in self.open.ids().collect::<Vec<_>>() {
            if self.open[id].holder.is_some_and(|it| it.node == node) {
                self.open.free(id);
            }
        }
        self.key_changed(now, None, node.into());
    }
}

impl Inquiry {
    fn outdate(&mut self, untracked: NodeSet) {
        self.tracking = self.tracking.without(untracked);
        self.next_round = self.next_round.min(self.started.after(READ_INTERVAL));
    }

    fn start_round(&mut self, now: Time, nodes: NodeSet) {
        self.callers.values_mut().for_each(|caller| caller.is_new = false);
        let states = nodes.map(|_| KeyState::Unknown(NodeError::Timeout)).collect();
        let ttls = nodes.map(|_| RemainingTtl::Unknown).collect();
        let lists_holders = self.callers.values().any(|caller| caller.topic == Topic::Holders);
        let scope = if lists_holders { ReadScope::ValueAndTtl } else { ReadScope::Value };
        self.round = Some(Round { scope, states, ttls, unsent: nodes, unanswered: nodes });
        self.number = self.number.wrapping_add(1);
        self.started = now;
        self.next_round = now.after(POLL_INTERVAL);
    }
}

impl Round {
    /// Returns `true` if the round lists holders, and a reply that is on its way could confirm one.
    /// Readers and permits can each be on a different quorum.
    fn may_confirm_more(&self) -> bool {
        let pending = self.unanswered.without(self.unsent).count();
        self.scope == ReadScope::ValueAndTtl && holders::is_undecided(&self.states, pending)
    }
}

/// A temporary value that runs the inquiries. It reads the nodes and answers callers, but cannot
/// change a request or a lease.
#[derive(Debug)]
pub struct Inquiring<'a> {
    pub(in crate::redlock::engine) inquiries: &'a mut Inquiries,
    pub(in crate::redlock::engine) demand: &'a mut Demand,
    pub(in crate::redlock::engine) idle_leases: IdleLeases<'a>,
    pub(in crate::redlock::engine) sessions: &'a mut [Session],
    pub(in crate::redlock::engine) quarantines: &'a Quarantines,
    pub(in crate::redlock::engine) events: &'a mut VecDeque<Event>,
    pub(in crate::redlock::engine) settings: &'a Settings,
    pub(in crate::redlock::engine) quorum: Quorum,
    /// The round-trip time from which the default node timeout is derived.
    pub(in crate::redlock::engine) distance: Duration,
}

impl Inquiring<'_> {
    /// Asks `question` for `caller`, a number that no other open question has. [`Event::Answered`]
    /// reports the result.
    pub fn ask(&mut self, now: Time, caller: u64, question: &Question) {
        self.demand.record_call(now);
        let node_timeout = widen(question.node_timeout, self.distance, Duration::MAX);
        let Inquiries { open, by_key, .. } = &mut *self.inquiries;
        let id = *by_key.entry(question.key.clone()).or_insert_with(|| {
            let (id, inquiry) = open.allocate();
            *inquiry = Inquiry {
                key: question.key.clone(),
                node_timeout,
                ttl: question.ttl,
                ..Inquiry::default()
            };
            id
        });
        let inquiry = &mut open[id];
        let deadline = match question.topic {
            Topic::Release { timeout } => Some(now.after(timeout)),
            Topic::Verdict | Topic::Holders => None,
        };
        inquiry.callers.insert(caller, Caller { topic: question.topic, deadline, is_new: true });
        inquiry.deadline = Time::earliest(inquiry.deadline, deadline);
        inquiry.next_round = now;
        self.advance(now, id);
    }

    /// Withdraws the question of `caller` about `key`.
    pub fn withdraw(&mut self, now: Time, caller: u64, key: &[u8]) {
        for id in self.inquiries.about(Some(key)) {
            self.inquiries.open[id].callers.remove(&caller);
            self.advance(now, id);
        }
    }

    /// Fails all questions, because the locker is closing.
    pub(in crate::redlock::engine) fn close(&mut self) {
        for inquiry in self.inquiries.open.iter_mut() {
            let callers = std::mem::take(&mut inquiry.callers).into_keys();
            let closed = |caller| Event::Answered { caller, result: Err(AcquireError::Closed) };
            self.events.extend(callers.map(closed));
        }
    }

    pub(in crate::redlock::engine) fn handle_key_state(
        &mut self,
        now: Time,
        node: NodeId,
        read: InquiryRead,
        state: KeyState,
    ) {
        let Some(inquiry) = self.inquiries.open.get_mut(read.inquiry) else {
            return; // The other nodes have answered all of its callers.
        };
        let is_cached_here = self.idle_leases.contains(&inquiry.key);
        let session = &mut self.sessions[node.index()];
        let overdue = now.after(self.settings.connect_timeout.max(inquiry.node_timeout));
        let is_free = matches!(state, KeyState::Free);
        if read.scope == ReadScope::Tracking {
            inquiry.subscribing.remove(node);
            if is_free {
                session.untrack(now, &inquiry.key, overdue);
                inquiry.outdate(node.into());
            }
            return self.advance(now, read.inquiry);
        }
        // Recall the lock in case it is idle in another locker's cache.
        let may_be_cached = matches!(state, KeyState::Held { .. }) && !is_cached_here;
        if may_be_cached && inquiry.deadline.is_some() && self.settings.wait_queue {
            session.serve_queues(now, [&*inquiry.key], overdue);
        }
        // A server remembers a tracked name until that key changes, so only a present key is tracked.
        let is_present = !is_free && !matches!(state, KeyState::Unknown(_));
        let tracking_read = InquiryRead { scope: ReadScope::Tracking, ..read };
        if is_present
            && inquiry.deadline.is_some()
            && session.can_report_changes()
            && !(inquiry.tracking | inquiry.subscribing).contains(node)
            && session.query_state(now, &inquiry.key, tracking_read, overdue)
        {
            inquiry.tracking.insert(node);
            inquiry.subscribing.insert(node);
        }
        if let Some(round) = inquiry.round.as_mut()
            && inquiry.number == read.round
        {
            round.unanswered.remove(node);
            let quarantine = self.quarantines.error_for_ttl(now, node, &inquiry.key, inquiry.ttl);
            round.states[node.index()] = match quarantine {
                Some(error) if is_free => KeyState::Unknown(error),
                _ => state,
            };
        }
        self.advance(now, read.inquiry);
    }

    /// Starts and ends the rounds that are due. Then sets the inquiry's timer, or frees it.
    pub(in crate::redlock::engine) fn advance(&mut self, now: Time, id: InquiryId) {
        let nodes = NodeSet::first_n(self.sessions.len());
        loop {
            let inquiry = &mut self.inquiries.open[id];
            if inquiry.callers.is_empty() {
                inquiry.round = None;
                if inquiry.subscribing.is_empty() {
                    self.inquiries.by_key.remove(&inquiry.key);
                    self.inquiries.open.free(id);
                }
                return self.inquiries.timers.reset(id.slot());
            }
            if inquiry.round.is_none() {
                let due = inquiry.next_round.min(inquiry.deadline.unwrap_or(Time::NEVER));
                if now < due {
                    return self.inquiries.timers.set(id.slot(), due);
                }
                inquiry.start_round(now, nodes);
            }
            match self.advance_round(now, id) {
                Some(verdict) => self.end_round(now, id, verdict),
                None => return,
            }
        }
    }

    /// Sends the unsent reads of the current round. Returns its verdict, or sets the timer.
    fn advance_round(&mut self, now: Time, id: InquiryId) -> Option<LockState> {
        if self.idle_leases.contains(&self.inquiries.open[id].key) {
            return Some(LockState::Free);
        }
        let inquiry = &mut self.inquiries.open[id];
        let round = inquiry.round.as_mut().expect("a round is in progress");
        let patience = self.settings.connect_timeout.max(inquiry.node_timeout);
        let read = InquiryRead { inquiry: id, round: inquiry.number, scope: round.scope };
        for node in round.unsent {
            let session = &mut self.sessions[node.index()];
            round.states[node.index()] = KeyState::Unknown(
                if session.query_state(now, &inquiry.key, read, now.after(patience)) {
                    round.unsent.remove(node);
                    NodeError::Timeout
                } else if session.is_ready() {
                    NodeError::Backlog
                } else {
                    session.disconnect_reason().cloned().unwrap_or(NodeError::Connecting)
                },
            );
        }
        let verdict = LockState::of(&round.states);
        let is_hopeless =
            |state: &&KeyState| matches!(state, KeyState::Unknown(it) if it.is_permanent());
        let soonest = inquiry.started.after(inquiry.node_timeout);
        let end = match verdict {
            _ if round.unanswered.is_empty() => now,
            _ if round.states.iter().filter(is_hopeless).count() > self.quorum.spare() => now,
            LockState::Held if round.may_confirm_more() => soonest,
            LockState::Held | LockState::Free => now,
            LockState::Split => soonest,
            // No validity is running out, so slow or reconnecting nodes get more time.
            LockState::Unknown => inquiry
                .deadline
                .unwrap_or(Time::NEVER)
                .clamp(soonest, inquiry.started.after(patience)),
        };
        let resend = if round.unsent.is_empty() { end } else { now.after(READ_INTERVAL) };
        self.inquiries.timers.set(id.slot(), end.min(resend));
        (end <= now).then_some(verdict)
    }

    /// Answers the callers for which `verdict` is final.
    fn end_round(&mut self, now: Time, id: InquiryId, verdict: LockState) {
        let inquiry = &mut self.inquiries.open[id];
        let vote = |state| match state {
            KeyState::Free => Vote::Granted,
            KeyState::Unknown(error) => Vote::Failed(error),
            _ => Vote::Refused,
        };
        let holders = match &inquiry.round {
            Some(round) if round.scope == ReadScope::ValueAndTtl => {
                holders::confirmed(round.states.iter())
            }
            _ => Vec::new(),
        };
        let outage = match inquiry.round.take() {
            Some(round) if verdict == LockState::Unknown => Some(Box::new(Attempt {
                elapsed: now.since(inquiry.started),
                ending: Ending::Voted,
                names: self.settings.names.clone(),
                number: 1,
                permit_mismatch: None,
                taken: None,
                votes: round.states.into_iter().map(vote).collect(),
            })),
            _ => None,
        };
        if outage.is_some() {
            self.demand.record_failure(now);
        }
        inquiry.callers.retain(|&caller, Caller { topic, deadline, is_new }| {
            let result = match (&outage, *deadline) {
                _ if *is_new => return true,
                _ if verdict == LockState::Free => Ok(Occupancy::default()),
                (None, None) if *topic == Topic::Holders => {
                    Ok(Occupancy { is_locked: true, holders: holders.clone() })
                }
                (None, None) => Ok(Occupancy { is_locked: true, holders: Vec::new() }),
                (Some(votes), _)
                    if deadline.is_none() || votes.permanently_failed() > self.quorum.spare() =>
                {
                    Err(AcquireError::NoQuorum(votes.clone()))
                }
                (_, Some(deadline)) if now < deadline => return true,
                _ => Err(AcquireError::DeadlineExceeded(outage.clone())),
            };
            self.events.push_back(Event::Answered { caller, result });
            false
        });
        inquiry.deadline = inquiry.callers.values().filter_map(|caller| caller.deadline).min();
    }
}
