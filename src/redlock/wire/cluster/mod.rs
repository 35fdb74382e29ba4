//! Redis Cluster on the wire: slot maps, redirections, probes, and the router's own error replies.

pub(crate) mod endpoint;
pub(crate) mod map;
pub(crate) mod probe;
pub(crate) mod router_error;
pub(crate) mod slot_record;

/// A prefix byte that marks a command for the client's own cluster router. It precedes the adoption
/// of a lock from another process, and the second round of an acquire.
///
/// These commands complete a new lock but can look like an extension. The router removes the byte
/// and treats the command like an acquire, which a server may not grant during the quarantine after
/// a restart or failover.
pub const CLAIM: u8 = b'!';
