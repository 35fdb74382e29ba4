//! Read-only queries for the state of locks on each node.
//!
//! These diagnostics open their own connections and do not use a locker.

mod all;
mod node;
mod one;
mod watch;

pub use self::{all::Locks, node::NodeStatus, watch::Watch};
