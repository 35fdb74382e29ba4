//! The outcomes that the engine reports to its driver.

use crate::{
    error::{AcquireError, Attempt, ExtendError, LostReason, ReleaseError},
    redlock::{
        kind::{LockKind, slots},
        util::{LeaseId, RequestId},
    },
    types::{FencingToken, Time, Token},
};

/// The outcome of a request for a lock, or a change to a held lock.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // Boxing the grant would cost every lock an allocation.
pub enum Event {
    Acquired {
        request: RequestId,
        grant: Grant,
    },
    /// The result of [`ask`](super::Inquiring::ask).
    Answered {
        caller: u64,
        is_locked: Result<bool, AcquireError>,
    },
    /// An attempt failed and the request will retry. Sent only after
    /// [`report_attempts`](super::Engine::report_attempts).
    Attempted {
        request: RequestId,
        attempt: Box<Attempt>,
    },
    /// A quorum lacks the entry that this reader shares, and an [`Event::Lost`] follows. The
    /// reader's next extension would have got the votes in `attempt`.
    Denied {
        lease: LeaseId,
        attempt: Box<Attempt>,
    },
    /// An extension has ended. On success, `result` is the new end of the lock's validity.
    Extended {
        lease: LeaseId,
        /// `true` if the holder requested the extension, `false` if keep-alive started it.
        is_requested: bool,
        result: Result<Time, ExtendError>,
    },
    NotAcquired {
        request: RequestId,
        error: AcquireError,
    },
    /// A lock was lost. Sent for a lock that the engine monitors on behalf of its holder.
    ///
    /// The engine discards its record of the lock, so the holder must release any remaining keys
    /// with [`release_owned`](super::Engine::release_owned).
    Lost {
        lease: LeaseId,
        reason: LostReason,
    },
    /// A request has joined the wait queues on the nodes for the first time. Sent only after
    /// [`report_attempts`](super::Engine::report_attempts).
    Queued {
        request: RequestId,
    },
    Released {
        lease: LeaseId,
        result: Result<(), ReleaseError>,
    },
    /// An extension that shortens the lock is about to be sent. The lock's validity now ends at
    /// `until`, whether or not the nodes reply.
    Shortened {
        lease: LeaseId,
        until: Time,
    },
    /// Another request waits for a lock. Sent once, and only after [`watch`](super::Engine::watch).
    Wanted {
        lease: LeaseId,
    },
}

/// A lock that a quorum has granted and that has validity left.
#[derive(Debug)]
pub struct Grant {
    pub lease: LeaseId,
    pub kind: LockKind,
    /// The index of the slot that was locked, for a `slots` request.
    pub slot: Option<usize>,
    pub token: Token,
    /// `true` if the request adopted the lock.
    pub adopted: bool,
    /// `true` if the wait queues granted the lock directly, without an acquire command.
    pub is_queue_grant: bool,
    /// `true` if the token needs [`reveal_token`](super::Engine::reveal_token) to get an entry.
    pub is_member: bool,
    pub valid_until: Time,
    pub fencing_token: Option<FencingToken>,
    pub attempt: Attempt,
}

impl Grant {
    /// Returns the name of the locked resource. `requested` is the name in the request, or the
    /// encoded list of names if the request was a `slots` request.
    pub fn resource<'a>(&self, requested: &'a [u8]) -> &'a [u8] {
        slots::select(self.kind, requested, self.slot).1
    }
}
