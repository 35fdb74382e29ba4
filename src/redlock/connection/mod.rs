//! Connection state for one server, without I/O.

pub mod session;
