//! The types of nodes, and how an operator performs each routine on them.

mod cluster;
mod endpoint;
mod sentinel;
mod servers;
mod steps;

use std::time::Duration;

pub(super) use self::{
    cluster::ClusterNode,
    endpoint::EndpointNode,
    sentinel::SentinelNode,
    servers::{OneServer, ThreeServers},
};
use super::Routine;

pub(super) trait Nodes {
    const NAME: &str;
    /// The time for which clients may use a replaced primary. It lengthens the quarantine.
    const FAILOVER_WINDOW: Duration = Duration::ZERO;

    /// Starts the servers, in the state that `routine` begins with.
    fn start(routine: Routine) -> Self;

    fn urls(&self) -> Vec<String>;

    /// Performs `routine`, and returns when the servers accept writes again.
    fn perform(&mut self, routine: Routine);
}
