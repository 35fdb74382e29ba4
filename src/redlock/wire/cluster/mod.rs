//! Redis Cluster on the wire: slot maps, redirections, probes, and the router's own error replies.

pub(crate) mod endpoint;
pub(crate) mod map;
pub(crate) mod probe;
pub(crate) mod router_error;
pub(crate) mod slot_record;

/// The byte that a session writes before a command that adopts a lock or confirms an acquire.
///
/// These commands complete a new lock but can look like an extension. The cluster router removes
/// the byte and applies the same quarantine as for an acquire.
pub const CLAIM: u8 = b'!';
