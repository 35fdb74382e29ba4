//! Checks the order in which contending callers get an exclusive lock while there are no faults.
//!
//! A request *overtakes* a waiter of another client if it starts after that waiter has joined the
//! queues of all nodes, and gets the lock first. Only a local handoff may do so, and
//! `World::check_grant` bounds their number and duration.
//!
//! The rules that change a rank need no exception. The clients are new and no request gives up, so
//! none inherits a rank. The nodes are near, so none forfeits its turn for lack of validity.

use std::time::Duration;

use quorlock::internal::{ids::RequestId, keep_alive::Supervision, queue::Ticket};

use super::Lock;
use crate::sim::{
    clock::{At, MS},
    oracle::Check,
    schedule::CLIENTS_MAX,
    world::{Event, World, trace},
};

/// The callers of one run, and the history that the checks need.
#[derive(Default)]
struct Contest {
    /// The pending requests, oldest first.
    waits: Vec<Wait>,
    /// The client of each idle caller, and the time of its next request.
    idle: Vec<(usize, At)>,
    /// The client that holds the lock, and the time at which it releases it.
    holder: Option<(usize, At)>,
    /// The token of the latest holder.
    token: Option<usize>,
    /// The time of the latest release.
    released_at: At,
    /// The ticket that each client had last used when it last got the lock.
    spent: [Option<Ticket>; CLIENTS_MAX],
    /// How long each client's callers hold the lock, and how long they pause after that.
    habits: [(u64, u64); CLIENTS_MAX],
    /// The number of requests that callers have yet to make.
    requests: u32,
}

struct Wait {
    client: usize,
    id: RequestId,
    started_at: At,
    /// The time at which the queues of all nodes first had the request's entry.
    joined_at: Option<At>,
}

impl World {
    /// Lets up to three callers per client contend for one lock, and checks who gets it when.
    pub(super) fn check_overtaking(&mut self) {
        let is_near = self.plan.latency <= self.plan.ttls_ms[0] * MS / 100;
        let is_queued = (0..self.plan.clients).all(|c| self.plan.queues(c));
        let is_eligible = self.plan.clients > 1 && !self.plan.crowded && is_near && is_queued;
        if !is_eligible || !self.rng.permille(300) {
            return;
        }
        // A reply that a fault has delayed can skew a client's estimate of the servers' clocks, and
        // with it the client's next ticket. So can a wrong reply to `TIME`.
        self.plan.time_errors = [0; CLIENTS_MAX];
        (0..self.plan.clients).for_each(|c| self.client_crashes(c));
        if !self.until_quiet() {
            return;
        }
        trace!(self, "callers contend");
        let (mut contest, last_step) = (self.draw_contest(), self.steps + STEPS_MAX);
        self.act(&mut contest);
        while !contest.waits.is_empty() || contest.holder.is_some() || !contest.idle.is_empty() {
            if self.steps > last_step {
                self.violated(Check::Progress, "the callers never finish".into());
                self.hopeless = true;
            }
            if self.oracle.violation.is_some() || self.hopeless || !self.step() {
                return;
            }
            self.observe(&mut contest);
            self.act(&mut contest);
        }
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until_quiet();
    }

    fn draw_contest(&mut self) -> Contest {
        let mut contest = Contest { requests: 24, ..Contest::default() };
        let (latency, ttl) = (self.plan.latency, self.longest_ttl().millis() * MS);
        for c in 0..self.plan.clients {
            let hold = self.rng.pick(&[0, latency, 8 * latency, (ttl / 8).min(12 * MS)]);
            contest.habits[c] = (hold, self.rng.pick(&[0, 0, latency, 16 * latency]));
            // A late first request meets a client that has been retaking the lock undisturbed.
            let first = self.now + if c == 0 { 0 } else { self.rng.pick(&[0, 20 * latency]) };
            contest.idle.extend((0..self.rng.pick(&[1, 1, 2, 3])).map(|_| (c, first)));
            self.push(first, Event::Op(c));
        }
        contest.spent = self.oracle.tickets;
        contest
    }

    /// Makes the releases and requests that are due. `Event::Op` only marks their times, because
    /// random operations are switched off.
    fn act(&mut self, contest: &mut Contest) {
        if let Some((c, _)) = contest.holder.take_if(|(_, until)| *until <= self.now) {
            contest.released_at = self.now;
            contest.idle.push((c, self.now + contest.habits[c].1));
            self.push(self.now + contest.habits[c].1, Event::Op(c));
            self.release(c, 0, false);
            self.observe(contest);
        }
        while let Some(i) = contest.idle.iter().position(|(_, at)| *at <= self.now) {
            let (c, _) = contest.idle.swap_remove(i);
            if contest.requests > 0 {
                contest.requests -= 1;
                self.request(contest, c);
            }
        }
    }

    fn request(&mut self, contest: &mut Contest, c: usize) {
        let (ttl, care) = (self.longest_ttl(), Supervision::Engine { keep_alive: None });
        let deadline = self.clients[c].time(self.now).after(Duration::from_secs(60));
        self.ask(c, Lock::on(0), ttl, Some(deadline), Duration::ZERO, care);
        let id = self.clients[c].pending.last().expect("an acquire takes a round trip").id;
        contest.waits.push(Wait { client: c, id, started_at: self.now, joined_at: None });
    }

    /// Notices the requests that have joined all queues or have ended, and checks the new holder.
    fn observe(&mut self, contest: &mut Contest) {
        let is_pending =
            |wait: &Wait| self.clients[wait.client].pending.iter().any(|it| it.id == wait.id);
        if let Some(i) = contest.waits.iter().position(|wait| !is_pending(wait)) {
            let winner = contest.waits.remove(i);
            self.check_winner(contest, &winner);
        }
        for c in 0..self.plan.clients {
            let ticket = self.oracle.tickets[c].filter(|it| Some(*it) != contest.spent[c]);
            let has_joined = ticket.is_some_and(|ticket| {
                let entry = format!("\n{ticket} ");
                self.nodes.iter().all(|node| node.queue_text(0).contains(&entry))
            });
            let head = contest.waits.iter_mut().find(|wait| wait.client == c);
            if let Some(head) = head.filter(|_| has_joined) {
                head.joined_at.get_or_insert(self.now);
            }
        }
    }

    fn check_winner(&mut self, contest: &mut Contest, winner: &Wait) {
        let c = winner.client;
        let Some(t) = self.clients[c].holds.first().map(|hold| hold.token) else {
            return self.violated(Check::Progress, format!("c{c} fails though nothing is wrong"));
        };
        self.check_idle_time(contest, winner);
        contest.spent[c] = self.oracle.tickets[c];
        contest.holder = Some((c, self.now + contest.habits[c].0));
        self.push(self.now + contest.habits[c].0, Event::Op(c));
        let is_handoff = contest.token.replace(t) == Some(t);
        // A ticket is off by up to a round trip, and by the drift since the clock was last read.
        let margin = 6 * self.plan.latency + (self.now - winner.started_at) / 100;
        for wait in contest.waits.iter().filter(|wait| wait.client != c) {
            self.tally.kept_waiting += u64::from(wait.joined_at.is_some());
            if !is_handoff && wait.joined_at.is_some_and(|at| at + margin < winner.started_at) {
                self.violated(Check::Order, format!("t{t} of c{c} overtakes c{}", wait.client));
            }
        }
    }

    /// Checks that the lock was not free for long while `winner` waited for it.
    fn check_idle_time(&mut self, contest: &Contest, winner: &Wait) {
        let free_since = contest.released_at.max(winner.started_at);
        let is_pushed = self.plan.tracking && self.plan.plain | self.plan.no_channels == 0;
        let polling = if is_pushed { 0 } else { 2 * self.plan.retry.1.as_nanos() as u64 };
        if self.now - free_since > SPLIT_MAX + 36 * self.plan.latency + polling {
            let what = format!("c{} waits for a lock that is free", winner.client);
            self.violated(Check::Progress, what);
        }
    }
}

/// The number of events within which all requests must have got the lock.
const STEPS_MAX: u32 = 100_000;

/// The time for which waiters may split the nodes between them: twice the 10 ms for which one keeps
/// a minority, plus a margin for clock drift.
const SPLIT_MAX: u64 = 21 * MS;
