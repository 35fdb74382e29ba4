//! Redis Cluster on the wire: slot maps, redirections, probes, and the router's own error replies.

pub(crate) mod endpoint;
pub(crate) mod map;
pub(crate) mod probe;
pub(crate) mod router_error;
pub(crate) mod slot_record;

/// A prefix byte that makes this crate's Redis Cluster router treat a command as an acquire. A
/// quarantined server may not grant an acquire. The router removes the byte before it sends the
/// command.
///
/// Adoptions and confirmation rounds need the prefix, because they complete a new lock but can look
/// like an extension.
pub const TAKES_LOCK: u8 = b'!';

/// The router's reply to a command whose real reply will follow those of later commands. A server
/// cannot imitate it, because the router appends the server's address to each of its errors.
pub const POSTPONED: &[u8] = b"-POSTPONED the master is not replying\r\n";

/// The router's announcement that the next reply answers the oldest postponed command.
pub const RESUMED: &[u8] = b"-RESUMED\r\n";
