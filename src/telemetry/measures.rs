//! Numbers for dashboards, by `metrics`: what each is called, its unit and what it says are in [`describe`].
//!
//! Gauges go up and down by one, so that the lockers of a process add up. Without a recorder nothing here allocates.

use std::{mem, slice, time::Duration};

use metrics::{
    Key, Label, LabelSet, Level, Metadata, Recorder, SharedString, Unit, describe_counter,
    describe_gauge, describe_histogram, labels, with_recorder,
};

use super::kinds::Kind;
use crate::{
    callbacks::contained,
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    types::{stats::NodeStats, time::Time},
};

#[derive(Debug)]
pub(super) struct Trail {
    resource: LabelSet,
    /// The gauge that it counts in, unless it is over.
    state: Option<&'static str>,
    /// Since when.
    since: Time,
    clock: fn() -> Time,
}

impl Trail {
    pub(super) fn begin(naming: &Naming, resource: &[u8], clock: fn() -> Time) -> Self {
        let label = naming.in_metrics.as_ref().and_then(|names| names.of(resource));
        let resource = label.map_or_else(LabelSet::default, |label| labels!("resource" => label));
        add(WAITING, &resource, 1.0);
        Self { resource, state: Some(WAITING), since: clock(), clock }
    }

    pub(super) fn attempted(&self, attempt: &Attempt) {
        for (node, vote) in attempt.votes() {
            if let Some(error) = vote.error() {
                let labels = labels!("node" => node.to_owned(), "reason" => error.kind());
                count(NODE_FAILURES, labels, 1);
            }
        }
    }

    pub(super) fn acquired(&mut self) {
        self.settled("acquired");
        self.enter(Some(HELD), WAIT);
    }

    pub(super) fn not_acquired(mut self, error: &AcquireError) {
        self.settled(error.kind());
        self.leave();
    }

    pub(super) fn cancelled(mut self) {
        self.settled("cancelled");
        self.leave();
    }

    pub(super) fn ended(mut self, reason: &impl Fn() -> LostReason) {
        let reason = reason();
        if reason != LostReason::Released {
            let reason = labels!("reason" => reason.kind());
            count(LOST, self.resource.with_extra_labels(reason), 1);
        }
        self.enter(None, HOLD);
    }

    fn settled(&self, outcome: &'static str) {
        let kept = OUTCOMES.iter().find(|label| label.value() == outcome);
        let outcome = kept.map_or_else(
            || labels!("outcome" => outcome),
            |label| LabelSet::const_slice(slice::from_ref(label)),
        );
        count(REQUESTS, self.resource.with_extra_labels(outcome), 1);
    }

    /// What it did until now has taken so long.
    fn enter(&mut self, state: Option<&'static str>, took: &'static str) {
        let now = (self.clock)();
        let since = mem::replace(&mut self.since, now);
        record(&Key::from_parts(took, &self.resource), now.since(since));
        self.leave();
        self.state = state;
        state.into_iter().for_each(|gauge| add(gauge, &self.resource, 1.0));
    }

    fn leave(&mut self) {
        self.state.take().into_iter().for_each(|gauge| add(gauge, &self.resource, -1.0));
    }
}

impl Drop for Trail {
    /// The locker is closed.
    fn drop(&mut self) {
        if self.state == Some(WAITING) {
            self.settled(AcquireError::Closed.kind());
        }
        self.leave();
    }
}

#[derive(Debug)]
pub(super) struct Node {
    name: SharedString,
    /// Made once, for what is recorded at every lock.
    round_trips: Key,
    is_down: bool,
    /// Why it was connected to last, if it had been before.
    ended_by: Option<&'static str>,
    restarts: u64,
    is_held_back: bool,
    problems: [bool; PROBLEMS.len()],
}

impl Node {
    pub(super) fn new(name: &str) -> Self {
        let name = SharedString::from_shared(name.into());
        add(NODE_DOWN, &labels!("node" => name.clone()), 1.0);
        Self {
            round_trips: Key::from_parts(ROUND_TRIP, labels!("node" => name.clone())),
            name,
            is_down: true,
            ended_by: None,
            restarts: 0,
            is_held_back: false,
            problems: Default::default(),
        }
    }

    pub(super) fn answered(&self, after: Duration) {
        record(&self.round_trips, after);
    }

    pub(super) fn changed(&mut self, is: &NodeStats) {
        let node = labels!("node" => self.name.clone());
        if self.is_down == is.ready {
            self.is_down = !is.ready;
            add(NODE_DOWN, &node, if is.ready { -1.0 } else { 1.0 });
            if !is.ready {
                self.ended_by = is.last_error.as_ref().map(Kind::kind);
            } else if let Some(reason) = self.ended_by.take() {
                count(RECONNECTS, labels!(&node, "reason" => reason), 1);
            }
        }
        if !is.ready {
            return; // What it was when it was last there is known.
        }
        let restarts = is.restarts - mem::replace(&mut self.restarts, is.restarts);
        let was_held_back = mem::replace(&mut self.is_held_back, is.stays_away.is_some());
        if restarts > 0 {
            count(RESTARTS, node.clone(), restarts);
        }
        if self.is_held_back && (restarts > 0 || !was_held_back) {
            count(HELD_BACK, node, 1);
        }
        self.look_for_problems([
            is.evicts,
            is.login_error.is_some(),
            is.stale_certificates.is_some(),
            !is.identified,
        ]);
    }

    fn look_for_problems(&mut self, problems: [bool; PROBLEMS.len()]) {
        let before = mem::replace(&mut self.problems, problems);
        for ((problem, was), is) in PROBLEMS.into_iter().zip(before).zip(problems) {
            if was != is {
                let labels = labels!("node" => self.name.clone(), "problem" => problem);
                add(NODE_PROBLEMS, &labels, if is { 1.0 } else { -1.0 });
            }
        }
    }
}

impl Drop for Node {
    /// The locker is closed, and counts no more.
    fn drop(&mut self) {
        if self.is_down {
            add(NODE_DOWN, &labels!("node" => self.name.clone()), -1.0);
        }
        self.look_for_problems(Default::default());
    }
}

/// Says what there is, to a recorder that is there by now.
pub(super) fn describe() {
    describe_gauge!(WAITING, Unit::Count, "Requests that wait for a lock");
    describe_gauge!(HELD, Unit::Count, "Locks that are held");
    describe_histogram!(WAIT, Unit::Seconds, "From asking for a lock to having it");
    describe_histogram!(HOLD, Unit::Seconds, "From having a lock to giving it up or losing it");
    describe_counter!(REQUESTS, Unit::Count, "Requests that are settled, by their outcome");
    describe_counter!(LOST, Unit::Count, "Locks that were lost while held, by the reason");
    describe_gauge!(NODE_DOWN, Unit::Count, "Lockers that are not connected to the node");
    describe_gauge!(NODE_PROBLEMS, Unit::Count, "Lockers that see this problem of the node");
    describe_counter!(NODE_FAILURES, Unit::Count, "Attempts in which the node gave no vote");
    describe_histogram!(ROUND_TRIP, Unit::Seconds, "From sending a command to its answer");
    describe_counter!(RECONNECTS, Unit::Count, "Connections made again, by what ended the last");
    describe_counter!(RESTARTS, Unit::Count, "Restarts of the node that were seen");
    describe_counter!(HELD_BACK, Unit::Count, "Times that the restart guard held the node back");
}

const WAITING: &str = "quorlock_waiting";
const HELD: &str = "quorlock_held";
const WAIT: &str = "quorlock_wait_seconds";
const HOLD: &str = "quorlock_hold_seconds";
const REQUESTS: &str = "quorlock_requests_total";
const LOST: &str = "quorlock_lost_total";
const NODE_DOWN: &str = "quorlock_node_down";
const NODE_PROBLEMS: &str = "quorlock_node_problems";
const NODE_FAILURES: &str = "quorlock_node_failures_total";
const ROUND_TRIP: &str = "quorlock_node_round_trip_seconds";
const RECONNECTS: &str = "quorlock_node_reconnects_total";
const RESTARTS: &str = "quorlock_node_restarts_total";
const HELD_BACK: &str = "quorlock_node_held_back_total";

const PROBLEMS: [&str; 4] = ["evicts", "login_refused", "stale_certificates", "unidentified"];

/// Those that come by the thousand: their labels are kept.
static OUTCOMES: [Label; 5] = [
    Label::from_static_parts("outcome", "acquired"),
    Label::from_static_parts("outcome", "cancelled"),
    Label::from_static_parts("outcome", "contended"),
    Label::from_static_parts("outcome", "no_quorum"),
    Label::from_static_parts("outcome", "timed_out"),
];

fn add(gauge: &'static str, labels: &LabelSet, change: f64) {
    let key = Key::from_parts(gauge, labels);
    tell(|recorder| recorder.register_gauge(&key, &METADATA).increment(change));
}

fn count(counter: &'static str, labels: LabelSet, more: u64) {
    let key = Key::from_parts(counter, labels);
    tell(|recorder| recorder.register_counter(&key, &METADATA).increment(more));
}

fn record(histogram: &Key, time: Duration) {
    tell(|recorder| recorder.register_histogram(histogram, &METADATA).record(time));
}

/// At once, as recorders are made for that, but a panic of theirs is not to be ours.
fn tell(what: impl FnOnce(&dyn Recorder)) {
    contained(|| with_recorder(what));
}

static METADATA: Metadata<'static> = Metadata::new("quorlock", Level::INFO, None);
