//! The outcomes that the engine reports to its driver.

use std::collections::VecDeque;

use super::{Occupancy, Stamped};
use crate::{
    error::{AcquireError, Attempt, ExtendError, LostReason, ReleaseError},
    redlock::{
        kind::{LockKind, slots},
        lease::{Extension, Reporting},
        util::{LeaseId, RequestId},
    },
    types::{FencingToken, Stats, Time, Token},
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
        result: Result<Occupancy, AcquireError>,
    },
    /// An attempt failed and the request will retry. Sent only after
    /// [`report_attempts`](super::Engine::report_attempts).
    Attempted {
        request: RequestId,
        attempt: Box<Attempt>,
    },
    /// The locker is closing, and waits for this guard. Its lock is kept as before.
    Closing {
        lease: LeaseId,
    },
    /// A quorum lacks the entry that this reader shares, and an [`Event::Lost`] follows. The
    /// reader's next extension would have got the votes in `attempt`.
    Denied {
        lease: LeaseId,
        attempt: Box<Attempt>,
    },
    /// A kept-alive lock has only its [notice](super::StopTerms::notice) left, so its work must
    /// stop. The engine still tries to extend it.
    Expiring {
        lease: LeaseId,
    },
    /// An extension has ended. On success, `result` is the new end of the lock's validity.
    Extended {
        lease: LeaseId,
        /// `true` if the holder requested the extension, `false` if keep-alive started it.
        is_requested: bool,
        result: Result<Time, ExtendError>,
    },
    /// An operator has forced the release of a lock that was already reported as lost.
    Forced {
        lease: LeaseId,
    },
    NotAcquired {
        request: RequestId,
        error: AcquireError,
    },
    /// A lock was lost. Sent for a lock that the engine monitors on behalf of its holder.
    ///
    /// The engine may discard its record of the lock, so the holder must release any remaining keys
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

/// The results that the engine has queued for its driver to collect.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) events: VecDeque<Event>,
    /// `true` if the engine emits [`Event::Attempted`] and [`Event::Queued`].
    pub(super) includes_attempts: bool,
    /// The stamps that await their commits, or `None` if the engine commits at once.
    pub(super) stamped: Option<Vec<Stamped>>,
}

impl Output {
    pub(super) fn emit(&mut self, event: Event) {
        self.events.push_back(event);
    }

    /// Counts and reports the `result` of the extension `ended`.
    pub(super) fn extended(
        &mut self,
        stats: &mut Stats,
        lease: LeaseId,
        ended: Extension,
        result: Result<Time, ExtendError>,
    ) {
        match result {
            _ if !ended.goal.renews() => {}
            Ok(_) => stats.extended += 1,
            Err(_) => stats.not_extended += 1,
        }
        let is_requested = ended.reporting == Reporting::Awaited;
        self.emit(Event::Extended { lease, is_requested, result });
    }

    /// Fails `count` requested extensions of a lost lock. This must follow its [`Event::Lost`],
    /// because only that event says why the lock was lost.
    pub(super) fn fail_extensions(&mut self, lease: LeaseId, count: usize) {
        for _ in 0..count {
            let result = Err(ExtendError::Expired);
            self.emit(Event::Extended { lease, is_requested: true, result });
        }
    }
}
