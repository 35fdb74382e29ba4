//! Keeps a slow, silent or overloaded node, or a lossy link, from delaying requests.
//!
//! Plain Redlock only times out such a node. These modules also reconnect in time for the locks
//! that need the node, provoke the resending of lost packets, limit the commands in flight, and
//! deliver the releases of a locker that closes.

pub(super) mod backlog;
pub(super) mod connections;
mod data_loss;
pub(super) mod flush;
pub(super) mod need;
pub(super) mod nudges;
mod recovery;
mod restarts;
pub(super) mod state;
pub(super) mod upkeep;
