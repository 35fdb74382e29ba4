//! Servers that are a node together: more of them come up while others are in use, and any may be replaced.

use super::{Arrival, Network};
use crate::{
    config::Address,
    driver::link::{Link, NODE_BITS, Place},
    error::NodeError,
    redlock::util::nodes::NodeId,
};

impl Network {
    /// One more to be connected to. There is no place for more than some thousand.
    pub(in crate::driver) fn add(&mut self, place: Place) -> Option<NodeId> {
        let node = NodeId::at(self.links.len()).filter(|node| node.index() >> NODE_BITS == 0)?;
        self.links.push(Link::new(node, place, &self.waker));
        Some(node)
    }

    /// From the next connect on a node is there.
    pub(in crate::driver) fn lead_to(
        &mut self,
        node: NodeId,
        address: Address,
    ) -> Result<(), NodeError> {
        self.links[node.index()].lead_to(address)
    }

    /// There is something to be heard of a node that is made of others.
    pub(in crate::driver) fn tell(&mut self, node: NodeId) {
        self.arrivals.push_back(Arrival::Told(node));
    }
}
