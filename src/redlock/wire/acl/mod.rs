//! The ACL permissions that each feature needs.
//!
//! [`FEATURES`] is the only such table. The handshake, the session and `quorlock check` read it.
//! Tests compare it with `docs/acl.md` and with the commands that the Lua scripts call.
//!
//! Without `+getrange`, a locker takes a denied read for a free lock. In a surge, every request for
//! a busy lock then joins the wait queue, and the server runs several times as many scripts.

mod denied;
mod permission;

use self::Permission as P;
pub use self::{
    denied::{Denied, LACKS},
    permission::{Permission, denies, rules},
};
use crate::redlock::kind::LockKind;

/// A quorlock feature and the ACL permissions that it needs.
#[derive(Debug)]
pub struct Feature {
    pub name: &'static str,
    pub scope: Scope,
    /// The feature's own permissions. Taking any lock also needs [`LOCKS`] and [`SCRIPTS`].
    pub needs: &'static [Permission],
    /// The effect of a missing permission, as shown by `quorlock check` and `docs/acl.md`.
    pub without: &'static str,
}

/// The servers on which a feature needs its permissions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// Every server that stores locks.
    All,
    /// Servers in cluster mode.
    Cluster,
    /// Masters and replicas that are monitored by Redis Sentinel or belong to a Redis Cluster.
    Failover,
    /// The sentinels themselves.
    Sentinel,
    /// Servers that store locks and are not in cluster mode.
    Standalone,
    /// Servers whose version has the command that the feature uses. Older servers reject the rule
    /// for that command in `ACL SETUSER`.
    Version,
}

/// The permissions that every lock needs.
pub const LOCKS: Feature = Feature {
    name: "all locks",
    scope: Scope::All,
    needs: &[P::Set, P::Get, P::Pexpire, P::Del],
    without: "The node has no vote, because locks could not be acquired, extended or released.",
};

/// The permissions for loading and running Lua scripts.
pub const SCRIPTS: Feature = Feature {
    name: "scripts",
    scope: Scope::All,
    needs: &[P::ScriptLoad, P::Eval, P::Evalsha],
    without: "Scripts may need more round trips. To vote, a node needs EVAL, or both EVALSHA and \
              SCRIPT LOAD.",
};

const FENCING: Feature = Feature {
    name: "fencing tokens",
    scope: Scope::All,
    needs: &[P::Exists, P::Hget, P::Hmget, P::Hset, P::Time, P::Info],
    without: "Locks with fencing tokens are refused.",
};

const HOLDER_LISTS: Feature = Feature {
    name: "shared locks and semaphores",
    scope: Scope::All,
    needs: &[P::Pttl, P::Time],
    without: "Shared locks, downgrades and semaphore permits are refused.",
};

const MULTI_RESOURCE: Feature = Feature {
    name: "multi-resource locks",
    scope: Scope::All,
    needs: &[P::Exists],
    without: "Multi-resource locks are refused.",
};

/// The permission with which an extension finds out that it does not lower the expiry.
pub const FAST_EXTENSION: Feature = Feature {
    name: "faster extensions",
    scope: Scope::All,
    needs: &[P::Pttl],
    without: "Extensions are not batched, and take two round trips before Redis 7.",
};

/// The permissions without which a locker neither joins nor serves a wait queue.
///
/// A client that cannot refill the queue's string from its tail would leave the lock idle while
/// the waiters in the tail expect a notice.
pub const WAIT_QUEUE: Feature = Feature {
    name: "wait queue and writer priority",
    scope: Scope::All,
    needs: &[P::Pttl, P::Time, P::Zadd, P::Zlexcount, P::Zrangebylex, P::Zremrangebylex],
    without: "Waiters race for the lock in no order, readers can starve a writer, and no lock \
              stays cached.",
};

/// The permissions with which the wait queue script ends the tracking of an absent key.
pub const UNTRACKING: Feature = Feature { needs: &[P::Pttl, P::Time], ..DELETION_WATCH };

const DELETION_WATCH: Feature = Feature {
    name: "deletion watch",
    scope: Scope::All,
    needs: &[P::Getrange, P::Pttl, P::Time, P::ClientCaching, P::ClientTracking],
    without: "A holder notices a deleted lock only at its next extension.",
};

/// The permissions with which the wait queue wakes a waiter or grants it the lock by pub/sub.
pub const FAST_HANDOFF: Feature = Feature {
    name: "fast handoff",
    scope: Scope::Standalone,
    needs: &[P::ClientGetredir, P::ClientTracking, P::Publish, P::Subscribe, P::WakeChannels],
    without: "A lock takes longer to reach the next waiter, and a dead waiter delays the queue.",
};

/// The same for a cluster, which needs shard channels.
pub const SHARD_HANDOFF: Feature = Feature {
    name: "fast handoff in cluster mode (Redis 7, Valkey)",
    scope: Scope::Version,
    needs: &[P::Spublish, P::Ssubscribe, P::WakeChannels],
    without: FAST_HANDOFF.without,
};

/// The permission with which a holder reads its lock and the lock's wait queue.
pub const WATCHING: Feature = Feature {
    name: "wanted signal and lease cache",
    scope: Scope::All,
    needs: &[P::Mget],
    without: "A holder does not learn of waiters in other processes, and no lock stays cached.",
};

/// The queue script advances the fencing counter as the user that calls it, which is usually the
/// previous holder and not the waiter.
const FENCED_HANDOFF: Feature = Feature {
    name: "fast handoff of fenced locks",
    scope: Scope::All,
    needs: FENCING.needs,
    without: "A lock that this user releases takes longer to reach a fenced waiter.",
};

/// The permissions for maintaining the failover marker.
pub const FAILOVER: Feature = Feature {
    name: "failover detection",
    scope: Scope::Failover,
    needs: &[P::Eval, P::Info, P::Time],
    without: "A Sentinel or cluster node has no vote.",
};

/// The permission for following `ASK` redirections.
///
/// If `+asking` is missing, that is reported but the node can still vote. ACL users that are
/// already deployed lack this permission, and their locks work as long as no slot migrates.
pub const SLOT_MIGRATION: Feature = Feature {
    name: "slot migration",
    scope: Scope::Cluster,
    needs: &[P::Asking],
    without: "While its slot migrates, a lock may fail to be acquired, extended or released.",
};

/// The table of all features and the permissions that they need.
pub const FEATURES: &[Feature] = &[
    LOCKS,
    SCRIPTS,
    FENCING,
    HOLDER_LISTS,
    MULTI_RESOURCE,
    Feature {
        name: "login",
        scope: Scope::All,
        needs: &[P::Hello, P::Auth, P::ClientSetname],
        without: "The connection may be unnamed. Servers from Redis 6.2 on always allow the login.",
    },
    Feature {
        name: "databases other than 0",
        scope: Scope::All,
        needs: &[P::Select],
        without: "A node with such a database has no vote.",
    },
    Feature {
        name: "server identification",
        scope: Scope::All,
        needs: &[P::Info],
        without: "Restarts, eviction policies and two addresses of one server are not detected.",
    },
    Feature {
        name: "release notifications",
        scope: Scope::All,
        needs: &[P::Pttl, P::ClientCaching, P::ClientTracking],
        without: "Waiters poll.",
    },
    WAIT_QUEUE,
    FAST_HANDOFF,
    FENCED_HANDOFF,
    WATCHING,
    DELETION_WATCH,
    FAST_EXTENSION,
    Feature {
        name: "faster fencing",
        scope: Scope::All,
        needs: &[P::ClientGetredir],
        without: "Locks with fencing tokens take longer.",
    },
    Feature {
        name: "faster fencing of single locks",
        scope: Scope::Standalone,
        needs: &[P::Hincrby],
        without: "Acquires with fencing tokens run a slower script.",
    },
    Feature {
        name: "batched releases and extensions",
        scope: Scope::Standalone,
        needs: &[P::ClientGetredir, P::Mget],
        without: "Releases and extensions cost the server more under load.",
    },
    Feature {
        name: "faster multi-resource locks",
        scope: Scope::All,
        needs: &[P::Mget],
        without: "Multi-resource locks read their keys one at a time.",
    },
    Feature {
        name: "prompt refusals",
        scope: Scope::All,
        needs: &[P::Getrange],
        without: "A try takes up to three node timeouts beside a holder that lacks some nodes.",
    },
    Feature {
        name: "lock status",
        scope: Scope::All,
        needs: &[P::Pttl],
        without: "`quorlock status` cannot read the node.",
    },
    Feature {
        name: "waiter listing",
        scope: Scope::All,
        needs: &[P::Getrange],
        without: "`quorlock status` cannot list the node's waiters. `is_locked`, `confirmed_holders` and `wait_until_free` cannot read it.",
    },
    Feature {
        name: "lock listing",
        scope: Scope::All,
        needs: &[P::Scan, P::Getrange],
        without: "`quorlock status --all` cannot list the node's locks.",
    },
    FAILOVER,
    Feature {
        name: "cluster discovery",
        scope: Scope::Cluster,
        needs: &[P::ClusterSlots],
        without: "A node in cluster mode has no vote.",
    },
    SLOT_MIGRATION,
    Feature {
        name: "fencing tokens in cluster mode",
        scope: Scope::Cluster,
        needs: &[P::CounterKeys],
        without: "Locks with fencing tokens are refused unless their key has a hash tag.",
    },
    Feature {
        name: "master discovery",
        scope: Scope::Sentinel,
        needs: &[P::Hello, P::Auth, P::SentinelAddress],
        without: "The sentinel does not count towards the majority that names the master.",
    },
    Feature {
        name: "sentinel inspection",
        scope: Scope::Sentinel,
        needs: &[P::Info, P::SentinelMaster],
        without: "A load balancer in front of sentinels and a quick restart of the master are not \
                  detected, and the first client after a failover waits for the whole quarantine.",
    },
    Feature {
        name: "failover notifications",
        scope: Scope::Sentinel,
        needs: &[P::Subscribe, P::SwitchMasterChannel],
        without: "A failover is detected by the next poll of the sentinels.",
    },
    SHARD_HANDOFF,
    Feature {
        name: "library name (Redis 7.2, Valkey)",
        scope: Scope::Version,
        needs: &[P::ClientSetinfo],
        without: "`CLIENT LIST` does not show the library.",
    },
    Feature {
        name: "native release (Redis 8.4)",
        scope: Scope::Version,
        needs: &[P::Delex],
        without: "Releases run a script even if the wait queue is off.",
    },
    Feature {
        name: "native release (Valkey 9)",
        scope: Scope::Version,
        needs: &[P::Delifeq],
        without: "Releases run a script even if the wait queue is off.",
    },
];

/// Returns the features that a lock needs in addition to [`LOCKS`] and [`SCRIPTS`].
fn features_of(kind: LockKind, is_fenced: bool) -> impl Iterator<Item = &'static Feature> {
    let of_kind = match kind {
        LockKind::Exclusive | LockKind::AnySlot => None,
        LockKind::MultiResource => Some(&MULTI_RESOURCE),
        LockKind::Shared | LockKind::Permit => Some(&HOLDER_LISTS),
    };
    of_kind.into_iter().chain(is_fenced.then_some(&FENCING))
}

#[cfg(test)]
mod tests;
