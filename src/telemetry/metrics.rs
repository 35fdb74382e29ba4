//! Lock and node metrics for the `metrics` crate. [`describe`] lists their names and units.
//!
//! Gauges are incremented and decremented instead of set, so the values of all lockers in a process
//! add up. Recording a lock does not allocate unless a recorder is installed or the lock has a
//! `resource` label.

use std::{mem, time::Duration};

use metrics::{LabelSet, SharedString, labels};

use super::{
    labels::ErrorLabel,
    recorders::{self, Kind, Series, outcome_label},
};
use crate::{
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
            Series::new(QUEUE_WAIT, self.resource.clone()).record(self.since.since(queued_at));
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
        count(REQUESTS, self.resource.with_extra_labels(outcome_label(outcome)), 1);
    }

    /// Records in `histogram` how long the lock was waited for or held. Then moves the lock from
    /// its current gauge to the gauge named `state`, if any.
    fn enter(&mut self, state: Option<&'static str>, histogram: &'static str) {
        let now = (self.clock)();
        let since = mem::replace(&mut self.since, now);
        Series::new(histogram, self.resource.clone()).record(now.since(since));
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
    /// The round-trip histogram, cached because every lock records to it.
    round_trips: Series,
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
            round_trips: Series::new(ROUND_TRIP, labels!("node" => name.clone())),
            name,
            is_down: true,
            disconnect_reason: None,
            restarts: 0,
            is_quarantined: false,
            problems: Default::default(),
        }
    }

    pub(super) fn record_round_trip(&self, elapsed: Duration) {
        self.round_trips.record(elapsed);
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

/// Adds to the counters of the lease cache.
pub(super) fn count_cache(hits: u64, recalls: u64) {
    for (counter, increment) in [(CACHE_HITS, hits), (CACHE_RECALLS, recalls)] {
        count(counter, LabelSet::default(), increment);
    }
}

/// Registers the unit and help text of each metric with the currently installed recorders.
pub(super) fn describe() {
    use Kind::{Counter, Gauge, Histogram};
    for (name, kind, help) in [
        (WAITING, Gauge, "Requests that are waiting for a lock"),
        (HELD, Gauge, "Locks that are currently held"),
        (WAIT, Histogram, "Time from requesting a lock to acquiring it"),
        (HOLD, Histogram, "Time from acquiring a lock to releasing or losing it"),
        (REQUESTS, Counter, "Finished lock requests, by outcome"),
        (LOST, Counter, "Locks that were lost while held, by reason"),
        (QUEUED, Counter, "Requests that joined a wait queue on the nodes"),
        (QUEUE_GRANTS, Counter, "Locks that a wait queue granted directly"),
        (QUEUE_WAIT, Histogram, "Time from joining a wait queue to acquiring the lock"),
        (CACHE_HITS, Counter, "Locks that came from the lease cache"),
        (CACHE_RECALLS, Counter, "Idle leases that were released for another client"),
        (NODE_DOWN, Gauge, "Lockers that are not connected to the node"),
        (NODE_PROBLEMS, Gauge, "Lockers that have detected this problem on the node"),
        (NODE_FAILURES, Counter, "Attempts in which the node did not vote, by reason"),
        (ROUND_TRIP, Histogram, "Time from sending a command to receiving its reply"),
        (RECONNECTS, Counter, "Reconnections, by the reason for the disconnect"),
        (RESTARTS, Counter, "Detected restarts of the node"),
        (QUARANTINES, Counter, "Times that the restart guard quarantined the node"),
    ] {
        recorders::describe(name, kind, help);
    }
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
const CACHE_HITS: &str = "quorlock_cache_hits_total";
const CACHE_RECALLS: &str = "quorlock_cache_recalls_total";
const NODE_DOWN: &str = "quorlock_node_down";
const NODE_PROBLEMS: &str = "quorlock_node_problems";
const NODE_FAILURES: &str = "quorlock_node_failures_total";
const ROUND_TRIP: &str = "quorlock_node_round_trip_seconds";
const RECONNECTS: &str = "quorlock_node_reconnects_total";
const RESTARTS: &str = "quorlock_node_restarts_total";
const QUARANTINES: &str = "quorlock_node_held_back_total";

const PROBLEMS: [&str; 4] = ["evicts", "login_refused", "stale_certificates", "unidentified"];

fn add(gauge: &'static str, labels: &LabelSet, change: f64) {
    Series::new(gauge, labels.clone()).add(change);
}

fn count(counter: &'static str, labels: LabelSet, increment: u64) {
    Series::new(counter, labels).count(increment);
}
