//! What is told of nodes: that one has gone and that it is back, once each, however often it is tried for in between.

use std::{mem, time::Duration};

use super::{measures, traces};
use crate::types::stats::NodeStats;

/// Those of a locker, in the configured order.
#[derive(Debug, Default)]
pub struct Nodes(Vec<Node>);

#[derive(Debug)]
struct Node {
    state: State,
    measured: measures::Node,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// It may be there in a moment: servers hang up on idle clients, who connect again at once. That is nothing to tell.
    Gone,
    /// It was tried for since, in vain, and that was told.
    Away,
    Ready,
}

impl Nodes {
    /// Not connected to yet.
    pub fn new(nodes: &[NodeStats]) -> Self {
        let node = |node: &NodeStats| Node {
            state: State::Gone,
            measured: measures::Node::new(&node.name),
        };
        measures::describe();
        Self(nodes.iter().map(node).collect())
    }

    /// A node's connection was made, or has ended, or could not be made.
    pub fn changed(&mut self, node: usize, is: &NodeStats) {
        let node = &mut self.0[node];
        let state = match node.state {
            _ if is.ready => State::Ready,
            State::Ready => State::Gone,
            State::Away | State::Gone => State::Away,
        };
        match (mem::replace(&mut node.state, state), state) {
            (State::Gone, State::Away) => traces::away(is),
            (State::Away, State::Ready) => traces::back(is),
            _ => {}
        }
        node.measured.changed(is);
    }

    /// A node has answered so long after it was asked.
    pub(crate) fn answered(&self, node: usize, after: Duration) {
        self.0[node].measured.answered(after);
    }
}
