//! Telemetry for node connections. An outage produces one event when it starts and one when it
//! ends, regardless of the number of reconnect attempts.

use std::{mem, time::Duration};

use super::{metrics, traces};
use crate::{
    error::NodeError,
    types::{NodeStats, Time},
};

/// The telemetry state of a locker's nodes, in the configured order. The default records nothing.
#[derive(Debug, Default)]
pub struct Nodes(Vec<Node>);

#[derive(Debug)]
struct Node {
    state: State,
    metrics: metrics::NodeMetrics,
    /// The time before which no further error of the wait queue is logged.
    quiet_until: Time,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// Not connected, and no attempt to connect has failed yet. This state is not logged, because
    /// servers routinely close idle connections and the locker then reconnects immediately.
    Disconnected,
    /// An attempt to connect has failed, and the outage was logged.
    Down,
    Ready,
}

impl Nodes {
    /// Creates the telemetry state for nodes that are not connected yet, and registers the
    /// description of each metric with the recorder.
    pub fn new(nodes: &[NodeStats]) -> Self {
        let node = |node: &NodeStats| Node {
            state: State::Disconnected,
            metrics: metrics::NodeMetrics::new(&node.name),
            quiet_until: Time::default(),
        };
        metrics::describe();
        Self(nodes.iter().map(node).collect())
    }

    /// Records that the connection to the node at index `node` was established, ended or failed, or
    /// that the node replied to a login.
    pub fn changed(&mut self, node: usize, stats: &NodeStats) {
        let Some(node) = self.0.get_mut(node) else { return };
        let state = match node.state {
            _ if stats.ready => State::Ready,
            State::Ready => State::Disconnected,
            State::Down | State::Disconnected => State::Down,
        };
        match (mem::replace(&mut node.state, state), state) {
            (State::Disconnected, State::Down) => traces::node_down(stats),
            (State::Down, State::Ready) => traces::node_up(stats),
            _ => {}
        }
        node.metrics.changed(stats);
    }

    /// Logs that the wait queue's script has failed on the node at index `node`, at most once a
    /// minute.
    pub(crate) fn queue_failed(
        &mut self,
        now: Time,
        node: usize,
        stats: &NodeStats,
        error: NodeError,
    ) {
        if let Some(node) = self.0.get_mut(node).filter(|node| node.quiet_until <= now) {
            node.quiet_until = now.after(Duration::from_secs(60));
            traces::queue_failed(stats, error);
        }
    }

    /// Logs that a caller waits for the `remaining` start-up quarantine of the nodes.
    pub(crate) fn await_startup(&self, remaining: Duration, is_promotion: bool) {
        traces::await_startup(remaining, is_promotion);
    }

    /// Records the round-trip time of one command to the node at index `node`.
    pub(crate) fn record_round_trip(&self, node: usize, elapsed: Duration) {
        if let Some(node) = self.0.get(node) {
            node.metrics.record_round_trip(elapsed);
        }
    }
}
