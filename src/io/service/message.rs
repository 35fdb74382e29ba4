//! The messages that callers send to the event loop, and the results that they receive.

use std::{
    cell::RefCell,
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::{
    completion::{Completion, Promise},
    held::{Held, Releaser},
    pool::ArcPool,
};
use crate::{
    config::Credentials,
    error::{AcquireError, ExtendError},
    io::driver::connect::{ConnectResult, QuorumWait},
    redlock::{
        engine::{Grant, Occupancy, Question, Stamped},
        kind::LockKind,
        request::Spec,
        util::{LeaseId, RequestId},
    },
    telemetry::LockTelemetry,
    types::{Stats, Time, Token, Ttl},
};

/// A request to the event loop. Dropping a message drops the [`Promise`] for its result, so the
/// waiting caller wakes up and treats the locker as closed.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // boxing would add an allocation to every acquire
pub(crate) enum Message {
    /// Starts an acquire request.
    Acquire {
        /// The request's parameters. `spec.resource` is empty, because the resource name is stored
        /// in the [`Acquisition`] that `answer` points to.
        spec: Spec<'static>,
        answer: Acquirer,
        telemetry: LockTelemetry,
    },
    /// Asks whether a resource is locked. `caller` identifies the question.
    Ask {
        caller: u64,
        question: Question,
        answer: Promise<Answered>,
    },
    /// Reports that a caller sees the work of a signalled lock running.
    Attend {
        lease: LeaseId,
    },
    /// Withdraws a question if it is still open.
    Withdraw {
        caller: u64,
    },
    /// Cancels an acquire request if it is still pending.
    Cancel {
        acquisition: Arc<Acquisition>,
    },
    /// Completes an extension that lowers an expiry. Only the event loop sends this message.
    Commit(Stamped),
    /// Sets the credentials of the node at the given index, or of all nodes if `node` is `None`.
    Credentials {
        node: Option<usize>,
        credentials: Credentials,
    },
    /// Extends a held lock.
    Extend {
        lease: LeaseId,
        ttl: Ttl,
        node_timeout: Duration,
        /// `true` to downgrade the exclusive lock to a shared lock with this extension.
        downgrade: bool,
        answer: Promise<Extended>,
    },
    /// Requests the error with which the first waiter for a resource would time out now.
    ExplainWait {
        kind: LockKind,
        resource: Box<[u8]>,
        answer: Promise<Option<AcquireError>>,
    },
    Flush(Flush),
    /// Detaches a lock.
    Detach {
        lease: LeaseId,
    },
    /// Marks all held locks on a resource as lost, so that users can test how their code handles a
    /// lost lock. The result is `true` if any such lock was held.
    #[cfg(feature = "testing")]
    ForceLoss {
        resource: Box<[u8]>,
        answer: Promise<bool>,
    },
    /// Writes a held lock's minimum hold to the nodes. The promise is completed once it is sent, and
    /// dropped if it needs no command.
    MinHold {
        lease: LeaseId,
        min_hold: Option<Ttl>,
        sent: Promise<MinHoldResult>,
    },
    /// Panics inside the event loop, to test that a panic closes the locker.
    #[cfg(feature = "internals")]
    Panic,
    /// Waits until a quorum of nodes is connected.
    AwaitQuorum {
        quorum: QuorumWait,
        answer: Promise<ConnectResult>,
    },
    /// Requests a snapshot of the statistics.
    Stats {
        answer: Promise<Stats>,
    },
    /// Tells the holder with `token` that the release which follows is forced.
    #[cfg(feature = "cli")]
    RecordForce {
        resource: Box<[u8]>,
        token: Token,
        ttl: Duration,
    },
    Release(Release),
    /// Releases one resource of a multi-resource lock.
    ReleaseOne {
        lease: LeaseId,
        resource: Box<[u8]>,
        token: Token,
        min_hold: Option<Ttl>,
    },
    /// Announces that a caller needs a reader's token. The promise is kept until the token has an
    /// entry on the nodes, or that has failed.
    RevealToken {
        lease: LeaseId,
        answer: Option<Promise<Extended>>,
    },
    /// Starts to report a held lock's waiters to its guard.
    Watch {
        lease: LeaseId,
    },
    /// Starts to report the deletion of a held lock without waiting for an extension.
    WatchDeletion {
        lease: LeaseId,
    },
    /// Requests the nodes' votes on a held lock.
    #[cfg(feature = "internals")]
    Votes {
        lease: LeaseId,
        answer: Promise<crate::redlock::lease::Votes>,
    },
}

impl Message {
    /// Returns the message that gives back a lock that was granted after the caller stopped
    /// waiting.
    ///
    /// The message normally releases the lock. If the request adopted the lock, the message
    /// detaches it instead, so that it stays with its previous holder.
    pub(crate) fn decline(undelivered: Granted) -> Self {
        let Granted { grant: Grant { lease, kind, token, adopted, .. }, held: names } = undelivered;
        if adopted {
            Self::Detach { lease }
        } else {
            let lease = Some(lease);
            let min_hold = None;
            Self::Release(Release {
                lease,
                kind,
                names,
                token,
                is_token_known: false,
                min_hold,
                stopped_by: None,
                answer: None,
            })
        }
    }
}

/// A request to release a lock.
#[derive(Debug)]
pub(crate) struct Release {
    /// The engine's ID for the lock, or `None` if the lock is released by its token, without a
    /// guard.
    pub(crate) lease: Option<LeaseId>,
    pub(crate) kind: LockKind,
    /// The data that the guard shares with the event loop. Only its resource names are used. If
    /// the lock was lost, the engine may no longer have those names, but needs them to delete
    /// the keys.
    pub(crate) names: Arc<Held>,
    pub(crate) token: Token,
    /// Whether a caller has seen `token`, so that no other guard may get it.
    pub(crate) is_token_known: bool,
    /// Minimum time for which the lock stays taken, counted from its acquisition.
    pub(crate) min_hold: Option<Ttl>,
    /// The time by which the guard's cancelled work has stopped, if it had any.
    pub(crate) stopped_by: Option<Time>,
    pub(crate) answer: Option<Releaser>,
}

/// The result of a question about a resource.
pub(crate) type Answered = Result<Occupancy, AcquireError>;

/// The result of an extension: the new end of the lock's validity, or the error.
pub(crate) type Extended = Result<Time, ExtendError>;

/// The pending result of the extension that writes a minimum hold.
pub(crate) type MinHoldResult = Arc<Completion<Extended>>;

/// A request to wait until the nodes have confirmed pending lock releases. It covers the releases
/// that are pending when the event loop handles the request.
///
/// A detached lock counts as a pending release while it has unanswered commands.
#[derive(Debug)]
pub(crate) struct Flush {
    /// `true` to also close the locker, which first waits for its guards.
    pub(crate) close: bool,
    pub(crate) wait_for: WaitFor,
    /// Time at which to stop waiting.
    pub(crate) deadline: Time,
    pub(crate) answer: Promise<Flushed>,
}

/// The result of a [`Flush`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flushed {
    /// The number of releases that no quorum has confirmed. Unless the locker closes, this includes
    /// releases that a working node has yet to acknowledge.
    pub(crate) releases: usize,
    /// The number of guards that a closing locker has stopped waiting for.
    pub(crate) guards: usize,
}

/// The nodes that must acknowledge the pending lock releases before a [`Flush`] is complete.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WaitFor {
    /// A quorum, and every other node that is working.
    Quorum,
    /// The nodes that are connected or connecting, however few they are.
    Connected,
}

thread_local! {
    /// Reusable allocations for the state of acquire requests. The pool is per thread, so that
    /// callers do not contend for it.
    static POOL: RefCell<ArcPool<Acquisition>> = const { RefCell::new(ArcPool::new()) };
}

/// The state of one acquire request that the caller and the event loop share: the resource name,
/// and the completion that receives the result.
#[derive(Debug, Default)]
pub(crate) struct Acquisition {
    resource: Vec<u8>,
    answer: Completion<Acquired>,
    /// The engine's ID for the request, set when the event loop starts it.
    pub(super) request: OnceLock<RequestId>,
}

/// The promise for the result of an acquire request.
pub(crate) type Acquirer = Promise<Acquired, Acquisition>;

/// The result of an acquire request.
pub(crate) type Acquired = Result<Granted, AcquireError>;

/// A granted lock on its way to the caller. Dropping this value does not release the lock; its
/// receiver must [take](Held::take) it, and then create a guard or send [`Message::decline`].
#[derive(Debug)]
pub(crate) struct Granted {
    pub(crate) grant: Grant,
    pub(crate) held: Arc<Held>,
}

impl Acquisition {
    /// Creates the `Acquisition` for a new request to lock `resource`, and returns it with the
    /// promise for the request's result. Reuses a pooled allocation if possible.
    pub(crate) fn for_resource(resource: &[u8]) -> (Acquirer, Arc<Self>) {
        let init = |pooled: &mut Self| {
            pooled.resource.clear();
            pooled.resource.extend_from_slice(resource);
            pooled.answer.reset();
            pooled.request = OnceLock::new();
        };
        let pooled = POOL.try_with(|pool| pool.borrow_mut().allocate(init));
        // The thread-local pool is gone if the thread is exiting.
        let acquisition = pooled.unwrap_or_else(|_| ArcPool::new().allocate(init));
        (Promise::with_target(&acquisition), acquisition)
    }

    pub(crate) fn resource(&self) -> &[u8] {
        &self.resource
    }

    pub(crate) fn answer(&self) -> &Completion<Acquired> {
        &self.answer
    }
}

impl AsRef<Completion<Acquired>> for Acquisition {
    fn as_ref(&self) -> &Completion<Acquired> {
        &self.answer
    }
}
