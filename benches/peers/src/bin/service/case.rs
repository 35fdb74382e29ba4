//! The deployments and rates that are measured.

use std::time::Duration;

#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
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
    pub fault: Option<Fault>,
    /// The measured time per contender.
    pub time: Duration,
}

impl Case {
    /// Every case, each long enough for a p99.
    pub const ALL: [Self; 6] = [
        Self::new("one-200", 1, 200, None, 5200),
        Self::new("one-3000", 1, 3000, None, 2000),
        Self::new("three-200", 3, 200, None, 5200),
        Self::new("three-3000", 3, 3000, None, 2000),
        Self::new("stopped", 3, 200, Some(Fault::Stopped), 5200),
        Self::new("loss", 3, 200, Some(Fault::Loss), 5200),
    ];

    const fn new(
        name: &'static str,
        nodes: usize,
        rate: u32,
        fault: Option<Fault>,
        millis: u64,
    ) -> Self {
        Self { name, nodes, rate, fault, time: Duration::from_millis(millis) }
    }

    /// Returns the number of turns per contender. A fault has fewer, because each turn waits for
    /// its slowest request.
    pub fn turns(&self) -> u32 {
        let millis = if self.fault.is_some() { 520 } else { 200 };
        self.time.div_duration_f64(Duration::from_millis(millis)).ceil() as u32
    }

    pub fn label(&self) -> String {
        let fault = match self.fault {
            None => "",
            Some(Fault::Stopped) => ", one stopped",
            Some(Fault::Loss) => ", 1 % loss",
        };
        format!("{}, {}/s{fault}", self.nodes, self.rate)
    }
}
