//! Lock and node metrics for the `metrics` crate. [`describe`] lists their names and units.
//!
//! Gauges are incremented and decremented instead of set, so the values of all lockers in a process
//! add up. Recording a lock does not allocate unless a recorder is installed.

use std::{mem, slice, time::Duration};

use metrics::{
    Key, Label, LabelSet, Level, Metadata, Recorder, SharedString, Unit, describe_counter,
    describe_gauge, describe_histogram, labels, with_recorder,
};

use super::labels::ErrorLabel;
use crate::{
    callbacks::ignore_panic,
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    types::{NodeStats, Time},
};

/// A tracker that updates the metrics for one lock, from the request until the lock ends. It
/// remembers whether the lock is being waited for or held, and since when.
#[derive(Debug)]
pub(super) struct LockMetrics {
    resource: LabelSet,
    /// The name of the gauge that currently includes this lock: `WAITING` while it is requested,
    /// and `HELD` once it is acquired. `None` after the request has failed or the lock has ended.
    state: Option<&'static str>,
    /// The time at which the lock entered its current state.
    since: Time,
    /// The time at which the request joined the wait queues on the nodes, if it has.
    queued_at: Option<Time>,
    clock: fn() -> Time,
}

impl LockMetrics {
    pub(super) fn begin(naming: &Naming, resource: &[u8], clock: fn() -> Time) -> Self {
        let label = naming.in_metrics.as_ref().and_then(|namer| namer.name(resource));
        let resource = label.map_or_else(LabelSet::default, |label| labels!("resource" => label));
        add(WAITING, &resource, 1.0);
        Self { resource, state: Some(WAITING), since: clock(), queued_at: None, clock }
    }

    pub(super) fn attempted(&self, attempt: &Attempt) {
        for (node, vote) in attempt.votes() {
            if let Some(error) = vote.error() {
                let labels = labels!("node" => node.to_owned(), "reason" => error.label());
                count(NODE_FAILURES, labels, 1);
            }
        }
    }

    pub(super) fn queued(&mut self) {
        self.queued_at = Some((self.clock)());
        count(QUEUED, self.resource.clone(), 1);
    }

    pub(super) fn acquired(&mut self, is_queue_grant: bool) {
        self.count_outcome("acquired");
        self.enter(Some(HELD), WAIT);
        if let Some(queued_at) = self.queued_at {
            record(&Key::from_parts(QUEUE_WAIT, &self.resource), self.since.since(queued_at));
        }
        if is_queue_grant {
            count(QUEUE_GRANTS, self.resource.clone(), 1);
        }
    }

    pub(super) fn not_acquired(mut self, error: &AcquireError) {
        self.count_outcome(error.label());
        self.leave();
    }

    pub(super) fn cancelled(mut self) {
        self.count_outcome("cancelled");
        self.leave();
    }

    pub(super) fn ended(mut self, reason: &impl Fn() -> LostReason) {
        let reason = reason();
        if reason != LostReason::Released {
            let reason = labels!("reason" => reason.label());
            count(LOST, self.resource.with_extra_labels(reason), 1);
        }
        self.enter(None, HOLD);
    }

    /// Increments the counter of finished lock requests, with `outcome` as a label.
    fn count_outcome(&self, outcome: &'static str) {
        let cached = OUTCOMES.iter().find(|label| label.value() == outcome);
        let outcome = cached.map_or_else(
            || labels!("outcome" => outcome),
            |label| LabelSet::const_slice(slice::from_ref(label)),
        );
        count(REQUESTS, self.resource.with_extra_labels(outcome), 1);
    }

    /// Records in `histogram` how long the lock was waited for or held. Then moves the lock from
    /// its current gauge to the gauge named `state`, if any.
    fn enter(&mut self, state: Option<&'static str>, histogram: &'static str) {
        let now = (self.clock)();
        let since = mem::replace(&mut self.since, now);
        record(&Key::from_parts(histogram, &self.resource), now.since(since));
        self.leave();
        self.state = state;
        state.into_iter().for_each(|gauge| add(gauge, &self.resource, 1.0));
    }

    /// Decrements the gauge that currently includes this lock, which is the gauge of either waiting
    /// requests or held locks.
    fn leave(&mut self) {
        self.state.take().into_iter().for_each(|gauge| add(gauge, &self.resource, -1.0));
    }
}

impl Drop for LockMetrics {
    /// Decrements the gauge of waiting requests or held locks that includes this lock. A request
    /// that is still waiting is also counted as finished, with the outcome `closed`.
    fn drop(&mut self) {
        if self.state == Some(WAITING) {
            self.count_outcome(AcquireError::Closed.label());
        }
        self.leave();
    }
}

/// A tracker that updates the metrics for one node of a locker. It remembers what it last reported,
/// such as whether the node is down and how often it has restarted.
#[derive(Debug)]
pub(super) struct NodeMetrics {
    name: SharedString,
    /// Key of the round-trip histogram, cached because every lock records to it.
    round_trips: Key,
    is_down: bool,
    /// Label of the error that ended the last connection. It is kept until the node reconnects, and
    /// then becomes the `reason` label of the reconnect counter.
    disconnect_reason: Option<&'static str>,
    restarts: u64,
    is_quarantined: bool,
    /// One flag for each label in `PROBLEMS`, such as key eviction or a refused login. A flag is
    /// `true` while the node has that problem.
    problems: [bool; PROBLEMS.len()],
}

impl NodeMetrics {
    pub(super) fn new(name: &str) -> Self {
        let name = SharedString::from_shared(name.into());
        add(NODE_DOWN, &labels!("node" => name.clone()), 1.0);
        Self {
            round_trips: Key::from_parts(ROUND_TRIP, labels!("node" => name.clone())),
            name,
            is_down: true,
            disconnect_reason: None,
            restarts: 0,
            is_quarantined: false,
            problems: Default::default(),
        }
    }

    pub(super) fn record_round_trip(&self, elapsed: Duration) {
        record(&self.round_trips, elapsed);
    }

    /// Updates the node's gauges and counters after its connection state has changed.
    pub(super) fn changed(&mut self, stats: &NodeStats) {
        let node = labels!("node" => self.name.clone());
        if self.is_down == stats.ready {
            self.is_down = !stats.ready;
            add(NODE_DOWN, &node, if stats.ready { -1.0 } else { 1.0 });
            if !stats.ready {
                self.disconnect_reason = stats.last_error.as_ref().map(ErrorLabel::label);
            } else if let Some(reason) = self.disconnect_reason.take() {
                count(RECONNECTS, labels!(&node, "reason" => reason), 1);
            }
        }
        if !stats.ready {
            return; // Keep the values from the last connection.
        }
        let restarts = stats.restarts - mem::replace(&mut self.restarts, stats.restarts);
        let was_quarantined = mem::replace(&mut self.is_quarantined, stats.stays_away.is_some());
        if restarts > 0 {
            count(RESTARTS, node.clone(), restarts);
        }
        if self.is_quarantined && (restarts > 0 || !was_quarantined) {
            count(QUARANTINES, node, 1);
        }
        self.update_problems([
            stats.evicts,
            stats.login_error.is_some(),
            stats.stale_certificates.is_some(),
            !stats.identified,
        ]);
    }

    fn update_problems(&mut self, problems: [bool; PROBLEMS.len()]) {
        let before = mem::replace(&mut self.problems, problems);
        for ((problem, was_present), is_present) in PROBLEMS.into_iter().zip(before).zip(problems) {
            if was_present != is_present {
                let labels = labels!("node" => self.name.clone(), "problem" => problem);
                add(NODE_PROBLEMS, &labels, if is_present { 1.0 } else { -1.0 });
            }
        }
    }
}

impl Drop for NodeMetrics {
    /// Removes this locker's contribution from the node gauges.
    fn drop(&mut self) {
        if self.is_down {
            add(NODE_DOWN, &labels!("node" => self.name.clone()), -1.0);
        }
        self.update_problems(Default::default());
    }
}

/// Registers the unit and description of each metric with the currently installed recorder.
pub(super) fn describe() {
    describe_gauge!(WAITING, Unit::Count, "Requests that wait for a lock");
    describe_gauge!(HELD, Unit::Count, "Locks that are held");
    describe_histogram!(WAIT, Unit::Seconds, "From asking for a lock to having it");
    describe_histogram!(HOLD, Unit::Seconds, "From having a lock to giving it up or losing it");
    describe_counter!(REQUESTS, Unit::Count, "Requests that are settled, by their outcome");
    describe_counter!(LOST, Unit::Count, "Locks that were lost while held, by the reason");
    describe_counter!(QUEUED, Unit::Count, "Requests that joined a wait queue on the nodes");
    describe_counter!(QUEUE_GRANTS, Unit::Count, "Locks that a wait queue granted directly");
    describe_histogram!(QUEUE_WAIT, Unit::Seconds, "From joining a wait queue to having the lock");
    describe_gauge!(NODE_DOWN, Unit::Count, "Lockers that are not connected to the node");
    describe_gauge!(NODE_PROBLEMS, Unit::Count, "Lockers that see this problem of the node");
    describe_counter!(NODE_FAILURES, Unit::Count, "Attempts in which the node gave no vote");
    describe_histogram!(ROUND_TRIP, Unit::Seconds, "From sending a command to its answer");
    describe_counter!(RECONNECTS, Unit::Count, "Connections made again, by what ended the last");
    describe_counter!(RESTARTS, Unit::Count, "Restarts of the node that were seen");
    describe_counter!(QUARANTINES, Unit::Count, "Times that the restart guard held the node back");
}

const WAITING: &str = "quorlock_waiting";
const HELD: &str = "quorlock_held";
const WAIT: &str = "quorlock_wait_seconds";
const HOLD: &str = "quorlock_hold_seconds";
const REQUESTS: &str = "quorlock_requests_total";
const LOST: &str = "quorlock_lost_total";
const QUEUED: &str = "quorlock_queued_total";
const QUEUE_GRANTS: &str = "quorlock_queue_grants_total";
const QUEUE_WAIT: &str = "quorlock_queue_wait_seconds";
const NODE_DOWN: &str = "quorlock_node_down";
const NODE_PROBLEMS: &str = "quorlock_node_problems";
const NODE_FAILURES: &str = "quorlock_node_failures_total";
const ROUND_TRIP: &str = "quorlock_node_round_trip_seconds";
const RECONNECTS: &str = "quorlock_node_reconnects_total";
const RESTARTS: &str = "quorlock_node_restarts_total";
const QUARANTINES: &str = "quorlock_node_held_back_total";

const PROBLEMS: [&str; 4] = ["evicts", "login_refused", "stale_certificates", "unidentified"];

/// Static labels for the frequent outcomes, so that these labels need no allocation.
static OUTCOMES: [Label; 5] = [
    Label::from_static_parts("outcome", "acquired"),
    Label::from_static_parts("outcome", "cancelled"),
    Label::from_static_parts("outcome", "contended"),
    Label::from_static_parts("outcome", "no_quorum"),
    Label::from_static_parts("outcome", "timed_out"),
];

fn add(gauge: &'static str, labels: &LabelSet, change: f64) {
    let key = Key::from_parts(gauge, labels);
    call_recorder(|recorder| recorder.register_gauge(&key, &METADATA).increment(change));
}

fn count(counter: &'static str, labels: LabelSet, increment: u64) {
    let key = Key::from_parts(counter, labels);
    call_recorder(|recorder| recorder.register_counter(&key, &METADATA).increment(increment));
}

fn record(histogram: &Key, time: Duration) {
    call_recorder(|recorder| recorder.register_histogram(histogram, &METADATA).record(time));
}

/// Calls the metrics recorder, and catches and ignores any panic in it.
///
/// The call is made at once, even if quorlock holds a mutex, because recorders are designed for hot
/// paths.
fn call_recorder(call: impl FnOnce(&dyn Recorder)) {
    ignore_panic(|| with_recorder(call));
}

static METADATA: Metadata<'static> = Metadata::new("quorlock", Level::INFO, None);
