//! The exclusive lock: standard Redlock.
//!
//! The key holds the token, optionally followed by a label. Any quorum of grants admits the holder,
//! because two quorums share a node and that node's key has only one value.

use super::{LockKind, Profile, Script, Sharing};

/// The lock kind of a single key that holds one token.
pub const KIND: LockKind = LockKind::Exclusive;

pub(super) const PROFILE: Profile = Profile {
    acquire: None,
    acquire_fenced: Script::Acquire,
    confirm: Script::Confirm,
    extend: Script::Extend,
    release: Script::Release,
    repair: Script::Repair,
    is_exclusive: true,
    sharing: Sharing::None,
    has_many_keys: false,
    reserves_tokens: true,
    has_admission_rule: false,
};
