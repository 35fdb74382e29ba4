//! Acts as the router of a cluster whose master is slow.

use std::mem;

use quorlock::internal::cluster::{POSTPONED, RESUMED};

use super::World;
use crate::model::command::RawCommand;

impl World {
    /// Makes the engine treat every node as a cluster.
    pub fn set_clusters(&mut self) {
        for node in self.engine.node_ids() {
            self.engine.nodes_mut()[node].set_cluster();
            self.engine.nodes_mut()[node].set_nudges(false);
        }
    }

    /// Runs the commands that `node` has received, and postpones their replies. Returns the bytes
    /// that resume them. Settings are answered at once, as by a router.
    pub fn postpone(&mut self, node: usize) -> Vec<u8> {
        let inbox = mem::take(&mut self.nodes[node].inbox);
        let mut rest = inbox.as_slice();
        let mut early = Vec::new();
        let mut late = Vec::new();
        while !rest.is_empty() {
            let start = rest;
            let words = RawCommand::next(&mut rest).unwrap();
            self.nodes[node].inbox = start[..start.len() - rest.len()].to_vec();
            self.serve(node);
            let reply = mem::take(&mut self.nodes[node].outbox);
            if words[0] == b"CLIENT" {
                early.extend(reply);
            } else {
                early.extend(POSTPONED);
                late.extend([RESUMED, &reply].concat());
            }
        }
        self.feed(node, &early);
        late
    }
}
