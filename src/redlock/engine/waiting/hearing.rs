//! What nodes tell of locks that somebody waits for, asked or not, and what that changes for whoever waits.

use std::time::Duration;

use smallvec::SmallVec;

use crate::{
    error::Vote,
    redlock::{
        connection::session::{Command, Question},
        engine::Engine,
        lease::Lease,
        request::{waiting_line::Line, when_free::Outlook},
        rules::handoff_streak::Series,
        util::{
            ids::{LeaseId, RequestId},
            nodes::{NodeId, NodeSet},
        },
        wire::{command::Verb, kind::Kind, notification::Remaining},
    },
    types::time::Time,
};

impl Engine {
    pub(in crate::redlock::engine) fn learned(
        &mut self,
        now: Time,
        node: NodeId,
        question: Question,
        remaining: Remaining,
    ) {
        let Some(request) = self.requests.get_mut(question.request) else {
            return;
        };
        if remaining == Remaining::Gone && request.outlook.is_betrayed(now, node) {
            self.sessions[node.index()].kept_quiet();
        }
        if request.attempts != question.attempt {
            return;
        }
        let tells = self.sessions[node.index()].is_telling();
        if request.kind == Kind::Any {
            // Some of them are always free somewhere. That one is on a quorum of nodes is told by a change.
            return request.outlook.ends(now, node, None, tells);
        }
        match remaining {
            Remaining::Ends(left) => {
                request.outlook.ends(now, node, Some(now.after(left + EXPIRY_SLACK)), tells);
            }
            Remaining::Endless => request.outlook.ends(now, node, None, tells),
            Remaining::Gone => request.outlook.freed(node),
            Remaining::Unknown => request.outlook.taken(node),
        }
        self.reconsider(now, question.request);
    }

    /// One who is refused again, by these nodes, asks whether that is for readers.
    pub(in crate::redlock::engine) fn look_for_readers(
        &mut self,
        now: Time,
        id: RequestId,
        refused_by: NodeSet,
    ) {
        let Some(request) = self.requests.get(id).filter(|request| request.suspects_readers())
        else {
            return;
        };
        let overdue = now.after(self.settings.connect_timeout.max(request.node_timeout));
        for node in refused_by {
            self.sessions[node.index()].ask_who(&request.key, id, overdue);
        }
    }

    /// It is. From now on he asks them to let him in, and that at once.
    pub(in crate::redlock::engine) fn kept_out_by_readers(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        if request.kind == Kind::Exclusive {
            request.kind = Kind::Writing;
            self.ask_anew(now, id);
        }
    }

    /// A connection is gone, and with it what the node would have told. If it `returns`, that will be heard of.
    pub(in crate::redlock::engine) fn gone_silent(
        &mut self,
        now: Time,
        node: NodeId,
        returns: bool,
    ) {
        let heads: Vec<_> = self.lines.heads().collect();
        for head in heads {
            let pause = self.pause(head);
            let Some(request) = self.requests.get_mut(head) else {
                continue;
            };
            if returns {
                request.outlook.gone_silent(node);
            } else {
                request.outlook.failed(node);
                request.rests_until = request.rests_until.max(now.after(pause));
            }
            self.reconsider(now, head);
        }
    }

    /// The node would not remember what is asked of it, and may have forgotten what was.
    pub(in crate::redlock::engine) fn tells_no_more(&mut self, now: Time, node: NodeId) {
        let heads: Vec<_> = self.lines.heads().collect();
        for head in heads {
            if let Some(request) = self.requests.get_mut(head) {
                request.outlook.doubt(node);
                self.reconsider(now, head);
            }
        }
    }

    /// A node says that a key has changed, or that all have.
    pub(in crate::redlock::engine) fn invalidated(
        &mut self,
        now: Time,
        node: NodeId,
        key: Option<&[u8]>,
    ) {
        let heads: SmallVec<[_; 1]> = match key {
            Some(key) => self.waiting_for(key),
            None => self.lines.heads().collect(),
        };
        for head in heads {
            let Some(request) = self.requests.get_mut(head) else {
                continue;
            };
            if request.is_kept_out_by_several() {
                self.stir(now, head);
                continue;
            }
            // If it was left to others, one of them has taken it.
            request.series = Series::NONE;
            if key.is_none() {
                request.outlook.freed(node);
            } else if let Some(left) = request.outlook.changed(now, node) {
                // It was extended, and tells all who wait in one moment. They need not all ask in the next.
                let soon = left / 128;
                if request.trusts_until > now.after(soon) {
                    request.trusts_until = now.after(self.tokens.delay(Duration::ZERO, soon));
                }
            }
            self.reconsider(now, head);
        }
    }

    /// One of several who have a lock has left it, or may have. There may be room for whoever is at the head of its line.
    pub(in crate::redlock::engine) fn stir(&mut self, now: Time, head: RequestId) {
        let Some(request) = self.requests.get_mut(head) else {
            return;
        };
        request.is_stirred = true;
        let rests = request.lease.is_none() && !request.postponed && request.listens;
        // Where it is about to try for that, it is not put off by more of the same.
        if rests && request.free_at.is_none_or(|at| at > now) {
            self.plan(now, head, Some(now));
        }
    }

    /// What answers to other attempts tell of a key that somebody waits for here: that it is gone, which a server tells
    /// everybody but whoever did it, and that the node would not grant it.
    pub(in crate::redlock::engine) fn overheard(
        &mut self,
        now: Time,
        node: NodeId,
        command: Command,
        vote: &Vote,
    ) {
        if self.lines.is_empty() {
            return;
        }
        if matches!((command.kind, command.verb, vote), (Kind::Shared, Verb::Extend, Vote::Granted))
        {
            return self.let_readers_in(now, command.lease);
        }
        let hear = match (command.verb, vote) {
            (Verb::Release, Vote::Granted) => Outlook::deleted,
            // Of several, others are.
            (Verb::Release, Vote::Refused) if command.kind == Kind::Several => Outlook::deleted,
            (Verb::Acquire | Verb::AcquireFenced, Vote::Failed(_)) => Outlook::failed,
            _ => return,
        };
        // One that was left to live for a while is not gone.
        let lease = self.leases.get(command.lease).filter(|lease| lease.stays_until <= now);
        let heads = lease.map(|lease| self.waiting_for_any_of(lease)).unwrap_or_default();
        for head in heads {
            match self.requests.get_mut(head) {
                Some(request) if request.kind == Kind::Any => {} // Told where a lock is given up.
                Some(request) => {
                    hear(&mut request.outlook, node);
                    self.reconsider(now, head);
                }
                None => {}
            }
        }
    }

    /// One who reads was there before, or was alone until now, and wrote.
    fn let_readers_in(&mut self, now: Time, id: LeaseId) {
        let head =
            self.leases.get(id).and_then(|lease| self.lines.line(&lease.key)).map(Line::head);
        let reads = |head: &RequestId| {
            self.requests.get(*head).is_some_and(|request| request.kind == Kind::Shared)
        };
        if let Some(head) = head.filter(reads) {
            self.stir(now, head);
        }
    }

    /// Who is at the head of a line for any resource of this lock.
    pub(in crate::redlock::engine) fn waiting_for_any_of(
        &self,
        lease: &Lease,
    ) -> SmallVec<[RequestId; 1]> {
        if self.lines.is_empty() {
            return SmallVec::new();
        }
        lease.kind.each(&lease.key).flat_map(|key| self.waiting_for(key)).collect()
    }

    /// Those of them who would take any of several. They are told of locks that were held, and not of their own attempts.
    pub(in crate::redlock::engine) fn who_takes_any(
        &self,
        lease: &Lease,
    ) -> SmallVec<[RequestId; 1]> {
        let takes_any = |head: &RequestId| {
            self.requests.get(*head).is_some_and(|request| request.kind == Kind::Any)
        };
        let keys = lease.kind.each(&lease.key);
        keys.flat_map(|key| self.waiting_for_several(key)).filter(takes_any).collect()
    }

    /// Who is at the head of a line for this key, or for several of which it is one.
    fn waiting_for(&self, key: &[u8]) -> SmallVec<[RequestId; 1]> {
        let of_one = self.lines.line(key).map(|line| line.head());
        of_one.into_iter().chain(self.waiting_for_several(key)).collect()
    }

    fn waiting_for_several(&self, key: &[u8]) -> impl Iterator<Item = RequestId> {
        let is_one_of = move |head: &RequestId| {
            let request = self.requests.get(*head);
            request.is_some_and(|request| request.kind.each(&request.key).any(|of| of == key))
        };
        self.lines.heads_for_several().filter(is_one_of)
    }
}

/// A key with a millisecond to live is gone a millisecond after the one it ends in.
const EXPIRY_SLACK: Duration = Duration::from_millis(1);
