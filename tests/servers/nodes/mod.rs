//! Server compatibility: versions, missing features, error replies and restarts.

mod access;
mod emulated;
mod fencing;
mod handshake;
mod refusals;
mod restart;
mod rotation;
mod survival;
mod versions;
mod wire;
