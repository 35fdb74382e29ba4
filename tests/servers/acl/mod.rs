//! ACL permissions on real servers: a lock works, or is refused before it is granted.

mod cluster;
mod defence;
mod node;
mod plain;
mod sentinel;
