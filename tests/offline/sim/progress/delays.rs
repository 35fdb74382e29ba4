//! The faults that delay messages: stalled nodes, slow links and a lasting lag.

use super::world::Event;
use crate::sim::random::Random;

pub struct Delays {
    nodes: Vec<Condition>,
    /// The time that every message takes longer.
    lag: u64,
    /// The most that a message takes longer still.
    jitter: u64,
    /// When the last message arrives that a finished stall or slow link has delayed.
    drained_at: Option<u64>,
}

enum Condition {
    Healthy,
    /// The node will handle these events when it recovers.
    Stalled(Vec<Event>),
    /// Each message takes longer by this time.
    Slow(u64),
}

impl Delays {
    pub fn new(nodes: usize) -> Self {
        let nodes = (0..nodes).map(|_| Condition::Healthy).collect();
        Self { nodes, lag: 0, jitter: 0, drained_at: None }
    }

    pub fn stall(&mut self, n: usize) {
        self.nodes[n] = Condition::Stalled(Vec::new());
    }

    pub fn slow_down(&mut self, n: usize, delay: u64) {
        self.nodes[n] = Condition::Slow(delay);
    }

    pub fn set_lag(&mut self, lag: u64, jitter: u64) {
        self.lag = lag;
        self.jitter = jitter;
    }

    /// Ends the fault of node `n`, and returns the events that it has postponed.
    pub fn recover(&mut self, n: usize, now: u64) -> Vec<Event> {
        let mut drained_at = now;
        let mut events = Vec::new();
        match std::mem::replace(&mut self.nodes[n], Condition::Healthy) {
            Condition::Healthy => {}
            Condition::Stalled(postponed) => events = postponed,
            // A connect crosses the link twice.
            Condition::Slow(delay) => drained_at += 2 * delay,
        }
        self.drained_at = self.drained_at.max(Some(drained_at));
        events
    }

    /// Returns the events that wait for node `n`, if it is stalled.
    pub fn postponed(&mut self, n: usize) -> Option<&mut Vec<Event>> {
        match &mut self.nodes[n] {
            Condition::Stalled(events) => Some(events),
            _ => None,
        }
    }

    /// Draws the extra time of one message to or from node `n`.
    pub fn draw(&self, n: usize, random: &mut Random) -> u64 {
        let mut extra = self.lag;
        if let Condition::Slow(delay) = self.nodes[n] {
            extra += delay;
        }
        if self.jitter > 0 {
            extra += random.below(self.jitter);
        }
        extra
    }

    /// Returns until when stalls and slow links delay messages, as far as that is known at `now`.
    /// Returns `None` if there has been no such fault.
    pub fn disturbed_until(&self, now: u64) -> Option<u64> {
        let is_healthy = self.nodes.iter().all(|node| matches!(node, Condition::Healthy));
        if is_healthy { self.drained_at } else { self.drained_at.max(Some(now)) }
    }
}
