//! What servers of a cluster say of each other, and what is said in their place.

pub(crate) mod endpoint;
pub(crate) mod map;
pub(crate) mod probe;
pub(crate) mod router_error;
pub(crate) mod slot_record;

/// The byte that a session writes before an adoption or a confirmation. These complete a new lock
/// but can look like an extension. The router removes the byte and applies the full quarantine.
pub const CLAIM: u8 = b'!';
