//! What can come from a node.

use crate::{config::Credentials, error::NodeError, redlock::util::nodes::NodeId};

#[derive(Debug)]
pub(in crate::driver) enum Arrival {
    /// What it takes that is in files was read: perhaps new credentials.
    Read(NodeId, Option<Credentials>),
    /// Its sentinels name this master now.
    Led(NodeId, Box<str>),
    /// Its name was looked up, or its master.
    Resolved(NodeId),
    Connected(NodeId),
    /// So many bytes, which are in `Network::input` until the next arrival.
    Input(NodeId, usize),
    /// It has something to say without a connection of its own.
    Told(NodeId),
    /// There is no connection any more, or none could be made.
    Disconnected(NodeId, NodeError),
}

impl Arrival {
    pub(in crate::driver) fn node(&self) -> NodeId {
        match self {
            Self::Read(node, _)
            | Self::Led(node, _)
            | Self::Resolved(node)
            | Self::Connected(node)
            | Self::Input(node, _)
            | Self::Told(node)
            | Self::Disconnected(node, _) => *node,
        }
    }
}
