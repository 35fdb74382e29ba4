//! Waiting for a lock that is taken: in line, and with an ear for when it is free.

mod hearing;
mod turns;

use std::time::Duration;

use super::{Engine, event::Event, settings::Settings};
use crate::{
    error::{self, AcquireError, NodeError, Vote},
    redlock::{
        connection::session::Question,
        request::{Next, Request, WISH_PAUSE_MAX},
        rules::keep_alive::Care,
        util::{
            ids::RequestId,
            nodes::{NodeId, NodeSet},
        },
        wire::kind::Kind,
    },
    types::time::Time,
};

impl Engine {
    /// Begins a request: at once, or when it has had its `rest`, or those before it in line are done.
    pub(super) fn queue(&mut self, now: Time, id: RequestId, rest: Duration) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        let Some(deadline) = request.deadline else {
            return self.attempt(now, id);
        };
        // A locker that is driven by one caller has nobody to stand in line with before it is refused. Nor has one who
        // may have the lock together with others, if none of them waits.
        let stands = matches!(request.care, Care::Engine { .. })
            && (request.kind.is_exclusive() || self.lines.line(&request.key).is_some());
        let is_head = stands.then(|| self.lines.join(request.kind, &request.key, id)).flatten();
        request.in_line = is_head.is_some();
        if is_head == Some(false) {
            return self.requests_due.set(id.slot(), deadline);
        }
        let rest = rest.max(self.retake(now, id));
        if rest.is_zero() {
            self.attempt(now, id);
        } else {
            self.wake(id, now.after(rest));
        }
    }

    /// A request's time has come: to try again or, not being at the head of its line, to give up.
    pub(super) fn request_due(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let head = self.lines.line(&request.key).map(|line| line.head());
        if request.postponed {
            self.postponed_due(now, id);
        } else if request.in_line && head != Some(id) {
            self.run_out(now, id);
        } else if request.next == Next::Look && request.kind.is_exclusive() && !request.is_over(now)
        {
            self.look(now, id);
        } else {
            self.attempt(now, id);
        }
    }

    /// There is no time for another attempt: what the last one came to is what there is to say.
    pub(super) fn run_out(&mut self, now: Time, id: RequestId) {
        let last = self.requests.get_mut(id).and_then(|request| request.last.take());
        self.leave_line(now, id, Duration::ZERO);
        self.stats.timed_out += 1;
        let error = AcquireError::DeadlineExceeded(last);
        self.events.push_back(Event::NotAcquired { request: id, error });
        self.forget(id);
    }

    /// The request waits no longer. Who is at the head now begins after `pause`.
    pub(super) fn leave_line(&mut self, now: Time, id: RequestId, pause: Duration) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        if !std::mem::take(&mut request.in_line) {
            return;
        }
        if let Some(head) = self.lines.leave(&request.key, id) {
            // By the timer: one that is refused at once must not have the next one begin within itself. And not so late that
            // it could not say who has the lock.
            let last = self.requests.get(head).and_then(|head| head.last_attempt(now));
            let at = now.after(pause);
            self.wake(head, last.map_or(at, |last| last.min(at)));
        }
    }

    /// The request is settled.
    pub(super) fn forget(&mut self, id: RequestId) {
        self.requests_due.forget(id.slot());
        if let Some(request) = self.requests.get_mut(id) {
            request.last = None;
        }
        self.requests.free(id);
    }

    /// How long a request waits where nodes do not tell.
    pub(super) fn pause(&mut self, id: RequestId) -> Duration {
        let Some(Request { retry, attempts, .. }) = self.requests.get(id) else {
            return Duration::ZERO;
        };
        self.tokens.delay(retry.min, retry.longest(*attempts))
    }

    /// The next attempt begins then, whatever is heard. At its deadline the request is settled.
    pub(super) fn wake(&mut self, id: RequestId, at: Time) {
        if let Some(request) = self.requests.get_mut(id) {
            request.next = Next::Attempt;
            request.listens = false;
            request.free_at = None;
            let at = request.deadline.map_or(at, |last| last.min(at));
            self.requests_due.set(id.slot(), at);
        }
    }

    /// The nodes refuse it, and say until when.
    pub(super) fn ask_anew(&mut self, now: Time, head: RequestId) {
        let rests = |request: &&Request| request.lease.is_none() && !request.postponed;
        if self.requests.get(head).is_some_and(|request| rests(&request)) {
            self.wake(head, now);
        }
    }

    /// After a loss: asks the nodes where the key was how long it will be there, and to be told when not. Those that
    /// are away are heard of when they are connected again.
    pub(super) fn look_out(
        &mut self,
        now: Time,
        id: RequestId,
        taken: NodeSet,
        attempt: &error::Attempt,
    ) {
        let pause = self.pause(id);
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        let rest = if request.keeps_others_out() { pause.min(WISH_PAUSE_MAX) } else { pause };
        request.rests_until = now.after(rest);
        // One that is driven by its caller has nobody to stand in line with, but with others like it.
        let is_first = self.lines.line(&request.key).is_none();
        if !request.in_line && (is_first || !request.kind.is_exclusive()) {
            let is_head = self.lines.join(request.kind, &request.key, id);
            request.in_line = is_head.is_some();
            if is_head == Some(false) {
                let last = request.deadline.unwrap_or(now);
                return self.requests_due.set(id.slot(), last);
            }
        }
        if request.in_line {
            let taken = if request.kind == Kind::Any { self.nodes().collect() } else { taken };
            let asked = self.see_votes(now, id, taken, attempt);
            self.ask_remaining(now, id, asked);
            self.leave_word(now, id, asked);
            self.look_for_readers(now, id, asked);
        }
        let Some(request) = self.requests.get(id) else {
            return;
        };
        // What came free in this very attempt is no reason for another one at once, but where one of several has left. Before the
        // first one nobody had promised to tell of that.
        let free_at = request.outlook.free_at(self.quorum);
        let may_have_left = request.is_stirred || request.is_first_pass();
        let has_room = request.is_kept_out_by_several() && may_have_left;
        self.plan(
            now,
            id,
            free_at.filter(|at| *at > now && !has_room).or_else(|| has_room.then_some(now)),
        );
    }

    /// What the votes on an attempt tell of the next one. Gives the nodes where somebody else has the lock.
    fn see_votes(
        &mut self,
        now: Time,
        id: RequestId,
        taken: NodeSet,
        attempt: &error::Attempt,
    ) -> NodeSet {
        let mut held = NodeSet::default();
        let Some(Request { outlook, .. }) = self.requests.get_mut(id) else {
            return held;
        };
        outlook.begin(attempt.votes.len());
        for (node, vote) in NodeId::all(self.nodes).zip(&attempt.votes) {
            let is_ready = self.sessions[node.index()].is_ready();
            match vote {
                Vote::NotSent(NodeError::Restarted { stays_away }) => {
                    outlook.out(node, now.after(*stays_away));
                }
                Vote::NotSent(_) | Vote::Unknown(_) if !is_ready => outlook.gone_silent(node),
                Vote::NotSent(_) | Vote::Failed(_) | Vote::Unknown(NodeError::Timeout) => {
                    outlook.failed(node);
                }
                _ if taken.contains(node) => {
                    outlook.taken(node);
                    held.insert(node);
                }
                _ => {}
            }
        }
        held
    }

    /// Asks nodes how long they will be taken, and to tell when that changes.
    fn ask_remaining(&mut self, now: Time, id: RequestId, nodes: NodeSet) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        let Settings { connect_timeout, recheck, .. } = self.settings;
        request.trust = (request.trust * 2).clamp(recheck, recheck * RECHECK_GROWTH);
        request.trusts_until = now.after(self.tokens.delay(request.trust * 7 / 8, request.trust));
        let question = Question { request: id, attempt: request.attempts };
        let overdue = now.after(connect_timeout.max(request.node_timeout));
        for node in nodes {
            for key in request.keys_at(node) {
                self.sessions[node.index()].ask_remaining(key, question, overdue);
            }
        }
    }

    /// A waiter looks how long the lock is still taken: it was extended, or nothing was heard for long.
    fn look(&mut self, now: Time, id: RequestId) {
        let pause = self.pause(id);
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        self.stats.looks += 1;
        // Somebody holds it, who may give it up to whoever is first.
        request.misses = 0;
        // They have the time that they are given to answer.
        request.rests_until = now.after(pause.max(request.node_timeout));
        let asked = request.outlook.ask();
        self.ask_remaining(now, id, asked);
        self.reconsider(now, id);
    }

    /// Something was heard: the next attempt may be due earlier, or later.
    fn reconsider(&mut self, now: Time, id: RequestId) {
        let waits = |request: &&mut Request| {
            request.lease.is_none() && !request.postponed && request.listens
        };
        let Some(request) = self.requests.get_mut(id).filter(waits) else {
            return;
        };
        let free_at = request.outlook.free_at(self.quorum);
        // Where it is about to try for that, it is not put off by hearing more of the same.
        let is_planned = free_at.is_some_and(|at| at <= now) && request.free_at == free_at;
        if !is_planned {
            self.plan(now, id, free_at);
        }
    }

    /// Decides what a request does next, and when, if nothing else is heard. A quorum may be free at `free_at`.
    fn plan(&mut self, now: Time, id: RequestId, free_at: Option<Time>) {
        let Some(request) = self.requests.get_mut(id) else {
            return;
        };
        let is_told = request.outlook.is_told(self.quorum) && !request.keeps_asking();
        let (rest, next) = match is_told {
            true => (request.trusts_until, Next::Look),
            false => (request.rests_until, Next::Attempt),
        };
        let rest = rest.max(now);
        let spread = match free_at {
            Some(at) if at > now => request.spread().max(EXPIRY_SPREAD),
            _ => request.spread(),
        };
        let spread = self.tokens.delay(Duration::ZERO, spread);
        let tries_at = |free_at: Time| free_at.max(now).after(spread);
        let free_at = free_at.filter(|free_at| *free_at <= now || tries_at(*free_at) <= rest);
        let (at, next) = free_at.map_or((rest, next), |at| (tries_at(at), Next::Attempt));
        let last = request.last_attempt(now).or(request.deadline).filter(|last| *last < at);
        let (at, next) = last.map_or((at, next), |last| (last, Next::Attempt));
        self.wake(id, at);
        if let Some(request) = self.requests.get_mut(id) {
            request.free_at = free_at;
            request.next = next;
            request.listens = true;
        }
    }
}

/// Those who wait for a lock whose holder is gone know its end to the millisecond, all alike.
const EXPIRY_SPREAD: Duration = Duration::from_millis(5);

/// How much longer the nodes are trusted in the end than at first, while all that is heard is that the lock is taken.
const RECHECK_GROWTH: u32 = 6;
