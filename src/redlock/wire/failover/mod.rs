//! Protocol support for nodes that fail over: the marker on the master, and queries to sentinels.

pub mod marker;
pub mod sentinel;
