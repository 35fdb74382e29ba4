//! Lock kinds: how each one is stored, admitted and released.
//!
//! Each kind has a module with a `Profile`, which names its scripts and properties, and with any
//! state or admission rule of its own. Leases and the engine read the profile through [`LockKind`]
//! and keep per-lock data in a [`KindState`]. They never match on a particular kind. Only the
//! table in `keys/` and the ACL table in `wire/acl/` do.
//!
//! # Adding a kind
//!
//! 1. Write its scripts in `lua/`, with a header and `-- include` lines as in `lua/acquire.lua`,
//!    and list them in `lua/build/main.rs` and `script.rs`. `lua/constants.lua` names the shared
//!    offsets and flags. Each verb needs replies of a distinct shape. Add the arguments to
//!    `wire/command.rs`, and any new reply to `wire/ballot.rs`.
//! 2. Add a [`LockKind`] variant, and a module with its `Profile`. State in its header why it
//!    excludes what it must. If a quorum of grants is not enough, put the admission rule there and
//!    connect it through [`KindState`], as the semaphore does.
//! 3. Add the commands that it needs to `wire/acl/mod.rs`. Tests compare that table with the
//!    scripts and the documented users.
//! 4. Choose its `Sharing`, by which `lua/queue/front.lua` decides whose turn it is.
//! 5. Add the constructor to both lockers, and its limits to `api/request/mod.rs`. If it stores a
//!    new format, teach `wire/queries/key_list.rs` to read it, and document it in
//!    `docs/formats.md`.
//! 6. Teach `tests/support/model/command.rs` its calls. Then add the kind to
//!    `tests/offline/holders_model` and `tests/offline/sim`, with a mutant for each new rule.
//!
//! A kind with its own admission rule or local shortcut also needs changes to the engine and the
//! lease.

pub mod exclusive;
pub mod lost;
mod multi;
pub mod rwlock;
pub mod script;
pub mod semaphore;
pub mod slots;
pub mod stamp;
mod state;
mod verb;

use self::script::Script;
pub use self::{
    state::{KindState, ScriptArgs},
    verb::Verb,
};
use crate::redlock::util::names;

/// The suffix that turns a lock's key into the key of its fencing counter. In cluster mode, a key
/// without a hash tag is first wrapped in braces.
pub const COUNTER_SUFFIX: &[u8] = b":fencing-counter";

/// The clients with which a holder shares each of its keys. The wait queue admits consecutive
/// waiters together if they can share the key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Sharing {
    None,
    Readers,
    Permits,
}

/// The kind of a requested or held lock, which determines how the nodes store it and who else can
/// hold it.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum LockKind {
    /// A standard Redlock lock: one key whose value is the holder's lock token.
    #[default]
    Exclusive,
    /// An exclusive lock on several resources, which each node grants together or not at all.
    MultiResource,
    /// A read lock. The key holds a list of the readers.
    Shared,
    /// A semaphore permit. The key holds a list of the permit holders.
    Permit,
    /// A request for any one of several exclusive locks. The lock it acquires is `Exclusive`.
    AnySlot,
}

/// The scripts and fixed properties of one lock kind.
struct Profile {
    /// The script that acquires the lock without a fencing token, or `None` if a plain `SET NX PX`
    /// does that.
    acquire: Option<Script>,
    acquire_fenced: Script,
    confirm: Script,
    extend: Script,
    release: Script,
    repair: Script,
    /// `true` if a holder excludes all other holders.
    is_exclusive: bool,
    sharing: Sharing,
    /// `true` if the lock's name is a list of resource names, encoded by [`names`].
    has_many_keys: bool,
    /// `true` if the `acquire_fenced` script can reserve several fencing tokens. The spare tokens
    /// are for later handoffs.
    reserves_tokens: bool,
    /// `true` if a quorum of grants is not enough to hold the lock. Each grant also names the other
    /// clients on that node, and there must not be too many of them. See [`semaphore`].
    has_admission_rule: bool,
}

impl LockKind {
    fn profile(self) -> &'static Profile {
        match self {
            Self::Exclusive => &exclusive::PROFILE,
            Self::MultiResource => &multi::PROFILE,
            Self::Shared => &rwlock::READER_PROFILE,
            Self::Permit => &semaphore::PROFILE,
            Self::AnySlot => &slots::PROFILE,
        }
    }

    /// Returns `true` if a holder excludes all other holders. This is `false` for `AnySlot`,
    /// because other clients can hold the other slots.
    pub fn is_exclusive(self) -> bool {
        self.profile().is_exclusive
    }

    pub fn sharing(self) -> Sharing {
        self.profile().sharing
    }

    /// Returns `true` if the lock's name is a list of resource names.
    pub fn has_many_keys(self) -> bool {
        self.profile().has_many_keys
    }

    /// Returns `true` if a held lock is one key with one lock token, as other Redlock clients store
    /// it.
    pub fn is_plain(self) -> bool {
        self.is_exclusive() && !self.has_many_keys()
    }

    /// Returns `true` if one acquire can reserve several fencing tokens. The spare tokens are for
    /// later handoffs.
    pub fn reserves_tokens(self) -> bool {
        self.profile().reserves_tokens
    }

    /// Returns `true` if a quorum of grants is not enough to hold the lock.
    ///
    /// This is the case for a semaphore, where each grant also names the other clients on that
    /// node. Across a quorum of grants, fewer other clients must be named than there are permits.
    pub fn has_admission_rule(self) -> bool {
        self.profile().has_admission_rule
    }

    /// Builds the Redis keys for `name` in `into`, replacing its contents. `name` is one resource
    /// name or an encoded list of them, and each gets `prefix` and `suffix`.
    pub fn write_keys(self, into: &mut Vec<u8>, prefix: &[u8], name: &[u8], suffix: &[u8]) {
        into.clear();
        if self.has_many_keys() {
            names::each(name).for_each(|name| names::push(into, &[prefix, name, suffix]));
        } else {
            [prefix, name, suffix].iter().for_each(|part| into.extend_from_slice(part));
        }
    }

    /// Iterates over the resource names or keys that are encoded in `name`.
    pub fn split(self, name: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
        let (one, many) = match self.has_many_keys() {
            true => (None, name),
            false => (Some(name).filter(|name| !name.is_empty()), &[][..]),
        };
        one.into_iter().chain(names::each(many))
    }

    /// Returns the first resource in `name`. It identifies a multi-resource lock in telemetry.
    pub fn first(self, name: &[u8]) -> &[u8] {
        self.split(name).next().unwrap_or_default()
    }
}

impl Script {
    /// Returns the script that performs `verb` on a lock of `kind`, or `None` for a plain `SET`.
    pub fn of(kind: LockKind, verb: Verb) -> Option<Self> {
        let profile = kind.profile();
        match verb {
            Verb::Acquire => profile.acquire,
            Verb::AcquireFenced => Some(profile.acquire_fenced),
            Verb::Confirm => Some(profile.confirm),
            Verb::Adopt | Verb::Extend => Some(profile.extend),
            Verb::Release => Some(profile.release),
            Verb::Repair => Some(profile.repair),
        }
    }
}
