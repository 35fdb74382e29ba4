//! Fault tests. The name of each test starts with its fault's ID in `docs/faults.md`.

mod access;
mod config;
mod crash;
mod load;
mod process;
mod replies;
mod reply_matching;
mod server;
mod transport;
