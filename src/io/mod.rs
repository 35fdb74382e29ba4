//! The sockets, clock and threads around the protocol core.
//!
//! `driver` runs one engine on its connections, and `service` shares a driver among threads and tasks.

pub(crate) mod driver;
pub(crate) mod service;
