//! The Lua scripts and their digests.

use super::{kind::Kind, verb::Verb};
use crate::redlock::util::sha1;

/// A script that the servers cache, and run by its digest.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Script {
    Acquire,
    AcquireShared,
    AcquireWriting,
    Confirm,
    ConfirmShared,
    Extend,
    ExtendAll,
    ExtendListed,
    ExtendPermit,
    Permit,
    Release,
    ReleaseAll,
    ReleaseAny,
    ReleaseListed,
    Repair,
    RepairListed,
}

/// The text of a script, of one file or of several, one behind the other.
macro_rules! lua {
    ($($file:literal)+) => {
        concat!($(include_str!(concat!("../../../lua/", $file, ".lua"))),+)
    };
}

impl Script {
    pub const ALL: [Self; 16] = [
        Self::Acquire,
        Self::AcquireShared,
        Self::AcquireWriting,
        Self::Confirm,
        Self::ConfirmShared,
        Self::Extend,
        Self::ExtendAll,
        Self::ExtendListed,
        Self::ExtendPermit,
        Self::Permit,
        Self::Release,
        Self::ReleaseAll,
        Self::ReleaseAny,
        Self::ReleaseListed,
        Self::Repair,
        Self::RepairListed,
    ];

    /// Those that a node is given when it is connected to. It gets the others with the first command that runs them.
    pub const LOADED: [Self; 5] =
        [Self::Acquire, Self::Confirm, Self::Extend, Self::Release, Self::Repair];

    /// What a command runs, if it is no plain one.
    pub fn of(kind: Kind, verb: Verb) -> Option<Self> {
        Some(match (verb, kind) {
            (Verb::Acquire, Kind::Exclusive | Kind::Any) => return None,
            (Verb::Acquire | Verb::AcquireFenced, Kind::Exclusive | Kind::Any | Kind::Several) => {
                Self::Acquire
            }
            (Verb::Acquire | Verb::AcquireFenced, Kind::Shared) => Self::AcquireShared,
            (Verb::Acquire | Verb::AcquireFenced, Kind::Writing) => Self::AcquireWriting,
            (Verb::Acquire | Verb::AcquireFenced, Kind::Permit) => Self::Permit,
            (Verb::Adopt | Verb::Confirm | Verb::Extend, Kind::Permit) => Self::ExtendPermit,
            (Verb::Confirm, Kind::Shared) => Self::ConfirmShared,
            (Verb::Confirm, _) => Self::Confirm,
            (Verb::Adopt | Verb::Extend, Kind::Exclusive | Kind::Any | Kind::Writing) => {
                Self::Extend
            }
            (Verb::Adopt | Verb::Extend, Kind::Several) => Self::ExtendAll,
            (Verb::Adopt | Verb::Extend, Kind::Shared) => Self::ExtendListed,
            (Verb::Release, Kind::Exclusive) => Self::Release,
            (Verb::Release, Kind::Any) => Self::ReleaseAny,
            (Verb::Release, Kind::Several) => Self::ReleaseAll,
            (Verb::Release, _) => Self::ReleaseListed,
            (Verb::Repair, Kind::Shared | Kind::Permit) => Self::RepairListed,
            (Verb::Repair, _) => Self::Repair,
        })
    }

    /// Whether the fencing counters are among its keys, if there are any.
    pub fn knows_counters(self) -> bool {
        matches!(
            self,
            Self::Acquire
                | Self::AcquireShared
                | Self::AcquireWriting
                | Self::Confirm
                | Self::ConfirmShared
                | Self::Repair
        )
    }

    pub const fn source(self) -> &'static str {
        match self {
            Self::Acquire => lua!("acquire" "parts/run" "parts/count" "acquire_counted"),
            Self::AcquireShared => {
                lua!("acquire_shared" "parts/run" "parts/count" "parts/list" "acquire_shared_among")
            }
            Self::AcquireWriting => lua!("parts/run" "parts/count" "parts/list" "acquire_writing"),
            Self::Confirm => lua!("parts/run" "parts/raise" "confirm"),
            Self::ConfirmShared => lua!("parts/run" "parts/raise" "parts/list" "confirm_shared"),
            Self::Extend => lua!("extend"),
            Self::ExtendAll => lua!("extend_all"),
            Self::ExtendListed => lua!("parts/list" "extend_listed"),
            Self::ExtendPermit => lua!("parts/list" "parts/entered" "extend_permit"),
            Self::Permit => lua!("permit" "parts/list" "parts/entered" "permit_among"),
            Self::Release => lua!("release"),
            Self::ReleaseAll => lua!("release_all"),
            Self::ReleaseAny => lua!("release_any"),
            Self::ReleaseListed => lua!("release_listed" "parts/list" "release_listed_among"),
            Self::Repair => lua!("parts/vacant" "repair"),
            Self::RepairListed => lua!("parts/list" "parts/vacant" "repair_listed"),
        }
    }

    /// The SHA-1 of the source, as 40 hex digits: the name a server caches it by.
    pub fn digest(self) -> &'static [u8; 40] {
        // Statics, so that the compiler computes them once and for all.
        macro_rules! digest {
            ($($script:ident)+) => {
                match self {
                    $(Self::$script => {
                        static DIGEST: [u8; 40] =
                            sha1::hex_digest(Script::$script.source().as_bytes());
                        &DIGEST
                    })+
                }
            };
        }
        digest!(Acquire AcquireShared AcquireWriting Confirm ConfirmShared Extend ExtendAll ExtendListed
            ExtendPermit Permit Release ReleaseAll ReleaseAny ReleaseListed Repair RepairListed)
    }
}

impl Script {
    /// The one that goes by this digest, or is this source.
    pub fn named(word: &[u8]) -> Option<Self> {
        let is_meant =
            |script: &Self| word == script.digest() || word == script.source().as_bytes();
        Self::ALL.into_iter().find(is_meant)
    }

    /// Whether it may take a lock that somebody else has, if the server has forgotten that.
    pub fn takes_locks(self) -> bool {
        match self {
            Self::Acquire
            | Self::AcquireShared
            | Self::AcquireWriting
            | Self::Permit
            | Self::Repair
            | Self::RepairListed => true,
            Self::Confirm
            | Self::ConfirmShared
            | Self::Extend
            | Self::ExtendAll
            | Self::ExtendListed
            | Self::Release
            | Self::ReleaseAll
            | Self::ReleaseAny
            | Self::ReleaseListed
            | Self::ExtendPermit => false,
        }
    }

    /// The commands that a user must be allowed to run for it, as `ACL SETUSER` has them.
    pub fn rights(self) -> String {
        let mut rights: Vec<_> = self.source().split("call('").skip(1).collect();
        rights.iter_mut().for_each(|call| *call = call.split('\'').next().unwrap_or_default());
        rights.sort_unstable();
        rights.dedup();
        rights
            .iter()
            .map(|right| format!("+{}", right.to_lowercase()))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// A script that does nothing, to see whether the server runs any.
pub const PROBE: &str = "return 1";

pub fn probe_digest() -> &'static [u8; 40] {
    static DIGEST: [u8; 40] = sha1::hex_digest(PROBE.as_bytes());
    &DIGEST
}
