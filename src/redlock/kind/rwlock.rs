//! The reader-writer lock.
//!
//! Readers are entries in a list stored in the key, each with its own expiry
//! (`lua/parts/list.lua`). A writer is an ordinary exclusive holder. Any quorum of grants admits
//! either: a reader's and a writer's quorums share a node, whose key is a list or a token but not
//! both. Clients that do not know the list format see the key as taken.
//!
//! A reservation (a `w` entry) blocks new readers, so that a waiting writer cannot starve. The wait
//! queue writes it.

use super::{LockKind, Profile, Script, Sharing};

/// The lock kind of a read lock. An exclusive lock changes to this kind when it is downgraded.
pub const READER: LockKind = LockKind::Shared;

pub(super) const READER_PROFILE: Profile = Profile {
    acquire: Some(Script::AcquireShared),
    acquire_fenced: Script::AcquireShared,
    confirm: Script::ConfirmShared,
    extend: Script::ExtendListed,
    release: Script::ReleaseListed,
    repair: Script::RepairListed,
    is_exclusive: false,
    sharing: Sharing::Readers,
    has_many_keys: false,
    reserves_tokens: false,
    has_admission_rule: false,
};

impl LockKind {
    /// Returns `true` if a lock of this kind can be downgraded to a read lock, or already is one.
    pub fn can_downgrade(self) -> bool {
        self.is_plain() || self == READER
    }
}
