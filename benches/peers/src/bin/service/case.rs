//! The deployments and rates that are measured.

use std::time::Duration;

#[derive(Clone, Copy, PartialEq)]
pub enum Condition {
    Healthy,
    /// The only node is healthy, and 0.3 ms away.
    Distant,
    /// One node is paused after the clients have connected.
    Stopped,
    /// The kernel drops 1 % of the packets to and from every node.
    Loss,
}

#[derive(Clone, Copy)]
pub struct Case {
    pub name: &'static str,
    pub nodes: usize,
    /// The arrivals per second.
    pub rate: u32,
    pub condition: Condition,
    /// The measured time per contender.
    pub time: Duration,
}

impl Case {
    pub const ALL: [Self; 7] = [
        Self::new("distant", 1, 200, Condition::Distant, 10_000),
        Self::new("one-200", 1, 200, Condition::Healthy, 5200),
        Self::new("one-3000", 1, 3000, Condition::Healthy, 2000),
        Self::new("three-200", 3, 200, Condition::Healthy, 5200),
        Self::new("three-3000", 3, 3000, Condition::Healthy, 2000),
        Self::new("stopped", 3, 200, Condition::Stopped, 5200),
        Self::new("loss", 3, 200, Condition::Loss, 5200),
    ];

    const fn new(
        name: &'static str,
        nodes: usize,
        rate: u32,
        condition: Condition,
        millis: u64,
    ) -> Self {
        Self { name, nodes, rate, condition, time: Duration::from_millis(millis) }
    }

    /// Returns the number of turns per contender. A fault has fewer, because each turn waits for
    /// its slowest request.
    pub fn turns(&self) -> u32 {
        let millis = match self.condition {
            Condition::Healthy | Condition::Distant => 200,
            Condition::Stopped | Condition::Loss => 520,
        };
        self.time.div_duration_f64(Duration::from_millis(millis)).ceil() as u32
    }

    pub fn label(&self) -> String {
        let condition = match self.condition {
            Condition::Healthy => "",
            Condition::Distant => ", 0.3 ms away",
            Condition::Stopped => ", one stopped",
            Condition::Loss => ", 1 % loss",
        };
        let noun = if self.nodes == 1 { "node" } else { "nodes" };
        format!("{} {noun}, {}/s{condition}", self.nodes, self.rate)
    }
}
