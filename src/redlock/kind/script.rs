//! The catalogue of Lua scripts, with their sources and digests. Several kinds share some scripts.

/// A Lua script that servers cache and run with `EVALSHA`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Script {
    Acquire,
    AcquireShared,
    /// Raises fencing counters that lag behind those of other nodes.
    Align,
    /// Releases one lock of any kind, or extends and releases several exclusive ones, and serves the
    /// wait queues of those that it has released.
    Batch,
    Confirm,
    ConfirmShared,
    Extend,
    ExtendAll,
    ExtendListed,
    ExtendPermit,
    Permit,
    /// Updates and serves the wait queue of a lock of any kind.
    Queue,
    Release,
    ReleaseAll,
    ReleaseAny,
    ReleaseListed,
    Repair,
    RepairListed,
}

impl Script {
    pub const ALL: [Self; 18] = [
        Self::Acquire,
        Self::AcquireShared,
        Self::Align,
        Self::Batch,
        Self::Confirm,
        Self::ConfirmShared,
        Self::Extend,
        Self::ExtendAll,
        Self::ExtendListed,
        Self::ExtendPermit,
        Self::Permit,
        Self::Queue,
        Self::Release,
        Self::ReleaseAll,
        Self::ReleaseAny,
        Self::ReleaseListed,
        Self::Repair,
        Self::RepairListed,
    ];

    /// Returns the script's position in [`ALL`](Self::ALL).
    #[allow(clippy::as_conversions)] // The only way to get a discriminant.
    pub(crate) const fn index(self) -> usize {
        self as usize
    }

    /// Returns the script's bit in a set of scripts.
    pub const fn bit(self) -> u32 {
        1 << self.index()
    }

    /// Returns `true` if the script's `KEYS` include the fencing counters of a lock that uses
    /// fencing.
    pub fn takes_counter_keys(self) -> bool {
        matches!(
            self,
            Self::Acquire
                | Self::AcquireShared
                | Self::Confirm
                | Self::ConfirmShared
                | Self::Repair
        )
    }

    pub const fn source(self) -> &'static str {
        self.built().0
    }

    /// Returns the SHA-1 of the source as 40 hex digits, which is the argument of `EVALSHA`.
    pub fn digest(self) -> &'static [u8; 40] {
        self.built().1
    }

    /// Returns the source and the digest that `lua/build/main.rs` has written.
    const fn built(self) -> (&'static str, &'static [u8; 40]) {
        macro_rules! built {
            ($($script:ident)+) => {
                match self {
                    $(Self::$script => (
                        include_str!(concat!(env!("OUT_DIR"), "/", stringify!($script), ".lua")),
                        include_bytes!(concat!(env!("OUT_DIR"), "/", stringify!($script), ".sha1")),
                    ),)+
                }
            };
        }
        built!(Acquire AcquireShared Align Batch Confirm ConfirmShared Extend ExtendAll ExtendListed
            ExtendPermit Permit Queue Release ReleaseAll ReleaseAny ReleaseListed Repair RepairListed)
    }

    /// Returns the script whose digest or source is `word`.
    pub fn named(word: &[u8]) -> Option<Self> {
        let is_meant =
            |script: &Self| word == script.digest() || word == script.source().as_bytes();
        Self::ALL.into_iter().find(is_meant)
    }

    /// Returns `true` if the script can create a lock.
    ///
    /// A server can lose keys, for example in a failover, and then grant a lock that another client
    /// still holds. On a server that may have lost keys, the success of such a script must not
    /// count as a vote.
    pub fn takes_locks(self) -> bool {
        match self {
            Self::Acquire
            | Self::AcquireShared
            | Self::Permit
            | Self::Queue
            | Self::Repair
            | Self::RepairListed => true,
            Self::Align
            | Self::Batch
            | Self::Confirm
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

    /// Lists the commands that the script needs, in `ACL SETUSER` syntax such as `+get +set`.
    pub fn acl_rules(self) -> String {
        let mut rights: Vec<_> = self.source().split("redis.call('").skip(1).collect();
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

/// The script that takes the place of `SET NX PX` on a server whose `SET NX` replaces a key of
/// another type. It is short enough to be sent with each call.
pub const SET_ABSENT: &str = include_str!("../../../lua/set_absent.lua");

/// A script without effect, which checks that the server runs scripts at all.
pub const PROBE: &str = include_str!(concat!(env!("OUT_DIR"), "/probe.lua"));

pub fn probe_digest() -> &'static [u8; 40] {
    include_bytes!(concat!(env!("OUT_DIR"), "/probe.sha1"))
}
