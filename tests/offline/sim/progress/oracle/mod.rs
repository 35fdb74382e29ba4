//! The checks of a progress schedule, and the observations that they share.
//!
//! Each bound follows from a promise or the documented design, and none is fitted to measurements.
//! No constant is imported, so that a mutant cannot move a bound along with the behaviour.

mod deadline;
mod idle;
mod isolation;
mod order;
mod rates;
mod rest;
mod ties;
mod watch;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    fmt,
};

use quorlock::internal::{kind::LockKind, queue::Ticket};

use self::rates::Rates;
use super::{
    caller::{Hold, State},
    plan::{Fault, KEYS_MAX, Lock, MS, Patience, Plan, index_of},
    process::Life,
    world::World,
};
use crate::sim::node::labels::is_dated;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Check {
    /// No two callers believe at the same time that they hold conflicting locks.
    Exclusion,
    /// A free lock that a live, fit waiter wants stays idle for a bounded time.
    Idle,
    /// A timeout comes at its deadline.
    Deadline,
    /// One of any number of simultaneous tries gets a free lock.
    Tie,
    /// Later requests overtake a waiter a bounded number of times.
    Overtaking,
    /// A holder that watches its lock hears of a waiter in bounded time, and only if there is one.
    Wanted,
    /// A locker without requests or locks sends nothing.
    Silence,
    /// Lockers without requests or locks leave no keys, queues or tracked names on the nodes.
    Residue,
    /// After a disturbance, the grant rate returns to 90 % of its earlier level.
    Recovery,
    /// Every patient request gets its lock, and the schedule ends.
    Termination,
}

#[derive(Debug)]
pub struct Violation {
    pub check: Check,
    what: String,
}

#[derive(Default)]
pub struct Oracle {
    pub violation: Option<Violation>,
    pub is_finished: bool,
    pub grants: u64,
    /// The grants whose token has a date.
    dated: u64,
    pub script_calls: u64,
    /// The failures that were reported as unavailable nodes.
    pub outages: u64,
    pub longest_wait: u64,
    pub rates: Rates,
    /// The longest round trip of the schedule, which is the unit of most bounds.
    round_trip: u64,
    /// The longest time for which a node has kept a pipeline waiting behind scripts.
    backlog_max: u64,
    /// The requests that have timed out, oldest first.
    timeouts: Vec<isolation::Timeout>,
    keys: [Key; KEYS_MAX],
    streaks: HashMap<String, Streak>,
    /// For a ticket and a process, when a leave with that ticket last served the process.
    let_in_at: BTreeMap<(Ticket, usize), u64>,
    /// The process of each token, if that process stops at some time.
    owners: HashMap<Vec<u8>, usize>,
    /// The latest time at which too many nodes were full, or `u64::MAX` while they are.
    outage_until: Option<u64>,
    /// The time since which all callers are done.
    done_since: Option<u64>,
    /// The tries that have yet to be judged, each with its caller, start and end.
    failed_tries: VecDeque<(usize, u64, u64)>,
}

#[derive(Clone, Copy, Default)]
struct Key {
    /// The time of the latest grant or release.
    changed_at: u64,
    /// The time until which some node may have had the token of a stopped process in this key.
    stranded_until: u64,
}

/// The consecutive holds of one token.
#[derive(Clone, Copy)]
struct Streak {
    handoffs: u32,
    began: u64,
    /// When a node first ran a watch for the token or, if earlier, its handoffs exceeded the limit.
    watched_at: Option<u64>,
}

/// A caller's wait for a lock. It continues if the caller asks again right after a failure.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wait {
    since: u64,
    /// The start of the latest request.
    requested_at: u64,
    /// The latest ticket of that request.
    ticket: Option<Ticket>,
    /// The time at which the caller lost its rank to a grant that had expired, or zero.
    forfeited_at: u64,
    /// The start of the current idle time, and the longest reservation that may explain it.
    reservation: (u64, u64),
    overtakes: order::Overtakes,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.what)
    }
}

impl Oracle {
    pub fn new(plan: &Plan) -> Self {
        Self { round_trip: plan.round_trip(), ..Self::default() }
    }
}

impl World {
    pub fn violated(&mut self, check: Check, what: String) {
        self.trace(|| format!("{check:?}: {what}"));
        let what = format!("{what}, at {} ms", self.now / MS);
        self.oracle.violation.get_or_insert(Violation { check, what });
    }

    /// Runs the checks that depend on the passing of time.
    pub fn audit(&mut self) {
        self.find_stranded_keys();
        (0..self.callers.len()).for_each(|c| self.check_idle_time(c));
        (0..self.callers.len()).for_each(|c| self.check_lateness(c));
        (0..self.callers.len()).for_each(|c| self.check_wanted(c));
        self.check_failed_tries();
        self.compare_rates();
        self.check_residue();
    }

    pub fn observe_request(&mut self, c: usize) {
        // The rank of a request that has timed out goes to its locker's next request for the key,
        // so a caller that is slower to ask again starts anew.
        let habit = self.callers[c].habit;
        for (_, other) in self.callers.iter_mut().enumerate().filter(|(other, _)| *other != c) {
            let is_peer =
                other.habit.process == habit.process && other.habit.lock.overlaps(habit.lock);
            let has_rank = matches!(other.habit.patience, Patience::Impatient { .. });
            if is_peer && has_rank && !matches!(other.state, State::Requesting(_)) {
                other.wait = None;
            }
        }
        let wait = Wait { since: self.now, ..Wait::default() };
        let wait = self.callers[c].wait.get_or_insert(wait);
        wait.requested_at = self.now;
        wait.ticket = None;
    }

    pub fn observe_grant(&mut self, c: usize, hold: &Hold) {
        self.oracle.grants += 1;
        self.oracle.dated +=
            u64::from(is_dated(&hold.token, self.nodes[0].server.date(self.time()) / 1000));
        let waited = self.callers[c].wait.map_or(0, |wait| self.now - wait.since);
        self.oracle.longest_wait = self.oracle.longest_wait.max(waited);
        self.callers[c].rested_at = self.now;
        self.check_exclusion(c, hold.lock);
        self.check_order(c, hold);
        self.count_grant(c);
        hold.lock.each().for_each(|k| self.oracle.keys[k].changed_at = self.now);
    }

    pub fn observe_release(&mut self, lock: Lock) {
        lock.each().for_each(|k| self.oracle.keys[k].changed_at = self.now);
    }

    /// Counts a command of process `p`, and records its tokens if they may be stranded later.
    pub fn observe_command(&mut self, p: usize, words: &[&[u8]]) {
        self.oracle.script_calls += u64::from(words[0].starts_with(b"EVAL"));
        let stops = |(_, fault): &(u64, Fault)| [Fault::Freeze(p), Fault::Kill(p)].contains(fault);
        if self.plan.faults.iter().any(stops) {
            let tokens = words.iter().skip(2).filter_map(|word| word.get(..TOKEN_LEN));
            // A long label is no token, and other processes can have the same one.
            let tokens = tokens.filter(|token| token.iter().all(u8::is_ascii_hexdigit));
            // The queue's own reservation has a token of zeros.
            let tokens = tokens.filter(|token| token.iter().any(|digit| *digit != b'0'));
            self.oracle.owners.extend(tokens.map(|token| (token.to_vec(), p)));
        }
    }

    /// Records whether the nodes that have memory left form a quorum.
    pub fn observe_memory(&mut self) {
        let working = self.nodes.iter().filter(|node| !node.server.is_full).count();
        self.oracle.outage_until = match working > self.nodes.len() / 2 {
            true => self.oracle.outage_until.map(|until| until.min(self.now)),
            false => Some(u64::MAX),
        };
    }

    fn check_exclusion(&mut self, c: usize, lock: Lock) {
        let holds = self.callers.iter().filter_map(|caller| caller.hold(self.time()));
        if !self.fits_beside(lock, holds.filter(|hold| hold.lock.overlaps(lock))) {
            self.violated(Check::Exclusion, format!("c{c} acquires {lock:?}, which is held"));
        }
    }

    /// Returns `true` if `lock` can be held together with `holds`.
    fn fits_beside<'a>(
        &self,
        lock: Lock,
        mut holds: impl Iterator<Item = &'a Hold> + Clone,
    ) -> bool {
        (lock.kind != LockKind::Permit || holds.clone().count() < self.plan.permits as usize)
            && holds.all(|hold| hold.lock.shares_with(lock))
    }

    /// Notes the keys that hold a token of a stopped process. Such a key is not free, although no
    /// running caller holds it, because a waiter can be granted the lock just after it has stopped.
    fn find_stranded_keys(&mut self) {
        let is_stopped = |p: usize| !matches!(self.processes[p].life, Life::Running { .. });
        if !(0..self.processes.len()).any(is_stopped) {
            return;
        }
        let now = self.time();
        let keys = self.nodes.iter().flat_map(|node| node.server.locks());
        for (name, (value, _)) in keys.filter(|(_, (_, until))| now <= *until) {
            let words = value.split(u8::is_ascii_whitespace);
            let mut owners = words.filter_map(|it| self.oracle.owners.get(it.get(..TOKEN_LEN)?));
            if owners.any(|p| is_stopped(*p)) {
                self.oracle.keys[index_of(&name).unwrap()].stranded_until = self.now + AUDIT;
            }
        }
    }

    /// Returns since when the process of caller `c` has been running, unless it has stopped.
    fn running_since(&self, c: usize) -> Option<u64> {
        match self.processes[self.callers[c].habit.process].life {
            Life::Running { since } => Some(since),
            _ => None,
        }
    }

    /// Returns the other callers that use a key of caller `c`.
    fn rivals(&self, c: usize) -> impl Iterator<Item = usize> + Clone {
        let lock = self.callers[c].habit.lock;
        (0..self.callers.len())
            .filter(move |other| *other != c && self.callers[*other].habit.lock.overlaps(lock))
    }

    /// Returns the time in which a request gets its place in the queues, or a waiter its lock once
    /// its turn has come.
    ///
    /// A request takes a round trip for each of two slots, one for the nodes' clocks and one to
    /// join. A turn takes one for the release and the notice, two for a claim, and one more if the
    /// nodes are split. In both cases the waiter may give slow nodes four round trips or 10 ms.
    fn step(&self) -> u64 {
        8 * self.oracle.round_trip + 10 * MS
    }

    /// Returns how long caller `c` may take to notice a change of which no node notifies it.
    ///
    /// It checks 150 ms later for each waiter that was ahead of it when it last checked.
    fn stagger(&self, c: usize) -> u64 {
        self.rivals(c).count() as u64 * STAGGER
    }
}

/// The interval between audits, which is also how often Redis looks for expired keys.
pub const AUDIT: u64 = 100 * MS;

/// The time in which a waiter must respond to a call.
const CALL: u64 = 300 * MS;

/// The time in which the first waiter must respond while readers or permits hold the lock.
const BLOCK: u64 = 750 * MS;

/// The delay of a waiter's check for each waiter ahead of it.
const STAGGER: u64 = 150 * MS;

/// The longest time that a waiter gives the holders of a vanished key to write it back.
const GRACE: u64 = 130 * MS;

/// The longest delay of the default retry policy.
const POLL: u64 = 250 * MS;

/// The number of hexadecimal digits in a token.
const TOKEN_LEN: usize = 40;

#[test]
fn dated_and_undated_tokens_share_a_schedule() {
    assert!((1..20).any(|seed| {
        let mut world = World::new(seed, false);
        let grants = world.run().unwrap();
        (1..grants).contains(&world.oracle.dated)
    }));
}
