//! What callers want of whoever drives, and what that gives them for it.

mod acquisition;

use std::{sync::Arc, time::Duration};

pub(crate) use self::acquisition::{Acquired, Acquirer, Acquisition, Granted};
use super::{
    completion::Promise,
    held::{Held, Releaser},
};
use crate::{
    config::Credentials,
    driver::connect::{Connected, Quorum},
    error::{Attempt, ExtendError},
    redlock::{engine::Grant, request::Spec, util::ids::LeaseId, wire::kind::Kind},
    telemetry::Trail,
    types::{stats::Stats, time::Time, token::Token, ttl::Ttl},
};

/// One that is dropped unread, or half done, tells whoever waits for its answer that there is none: the locker is
/// closed.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // boxing it would cost every lock an allocation
pub(crate) enum Message {
    Acquire {
        /// All but the resource, which is where the answer is to go.
        spec: Spec<'static>,
        answer: Acquirer,
        trail: Trail,
    },
    Cancel {
        acquisition: Arc<Acquisition>,
    },
    /// For one node, or for all.
    Credentials {
        node: Option<usize>,
        credentials: Credentials,
    },
    Extend {
        lease: LeaseId,
        ttl: Ttl,
        node_timeout: Duration,
        /// Whether others may read with him from then on.
        shares: bool,
        answer: Promise<Extended>,
    },
    Flush(Flush),
    /// The lock is another process's from now on.
    Leave {
        lease: LeaseId,
    },
    /// For users' tests: the locks on this resource are no longer to be relied on. Answered with whether there were any.
    #[cfg(feature = "testing")]
    Lose {
        resource: Box<[u8]>,
        answer: Promise<bool>,
    },
    /// For the test of what a panic does.
    Panic,
    /// Until enough nodes are connected.
    Ready {
        quorum: Quorum,
        answer: Promise<Connected>,
    },
    Stats {
        answer: Promise<Stats>,
    },
    Release {
        /// None for a lock that another process took.
        lease: Option<LeaseId>,
        kind: Kind,
        /// Has the names of what is locked: whose keys to delete if the lock was lost, and forgotten.
        names: Arc<Held>,
        token: Token,
        /// How long others are to be kept from it, counted from when it was acquired.
        at_least: Ttl,
        answer: Option<Releaser>,
    },
    /// One of several resources is given up.
    ReleaseOne {
        lease: LeaseId,
        resource: Box<[u8]>,
        token: Token,
        at_least: Ttl,
    },
    Votes {
        lease: LeaseId,
        answer: Promise<Votes>,
    },
}

impl Message {
    /// What is to be done about a lock that nobody takes. One that was taken over stays whose it was.
    pub(crate) fn decline(untaken: Granted) -> Self {
        let Granted { grant: Grant { lease, kind, token, adopted, .. }, held: names } = untaken;
        if adopted {
            Self::Leave { lease }
        } else {
            let (lease, at_least) = (Some(lease), Ttl::NONE);
            Self::Release { lease, kind, names, token, at_least, answer: None }
        }
    }
}

/// Until when an extended lock may be relied on, or why not.
pub(crate) type Extended = Result<Time, ExtendError>;

/// On the lock, and on its latest extension if there was one.
pub(crate) type Votes = (Attempt, Option<Attempt>);

/// To be answered when all nodes have answered the releases so far, with the number of locks for which that is not so.
#[derive(Debug)]
pub(crate) struct Flush {
    /// Whether to close the locker first, which releases everything.
    pub(crate) close: bool,
    pub(crate) wait_for: WaitFor,
    /// When to stop waiting.
    pub(crate) deadline: Time,
    pub(crate) answer: Promise<usize>,
}

/// Whose answers are waited for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WaitFor {
    All,
    /// Those that can answer now.
    Connected,
}
