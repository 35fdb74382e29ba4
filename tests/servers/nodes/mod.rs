//! Server compatibility: versions, missing features, error replies and restarts.

pub(crate) mod access;
mod counters;
mod crowded;
mod emulated;
mod fencing;
mod findings;
mod handshake;
mod kvrocks;
mod other_data;
mod refusals;
mod restart;
mod rotation;
mod survival;
mod trial_locks;
mod versions;
mod wire;
