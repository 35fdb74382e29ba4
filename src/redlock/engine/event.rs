//! What the engine has to tell.

use crate::{
    error::{self, AcquireError, ExtendError, LostReason, ReleaseError},
    redlock::{
        util::ids::{LeaseId, RequestId},
        wire::kind::Kind,
    },
    types::{fencing::FencingToken, time::Time, token::Token},
};

/// What was settled. The large variant is the one that matters: boxing it would cost every lock an
/// allocation.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)]
pub enum Event {
    Acquired {
        request: RequestId,
        grant: Grant,
    },
    /// An attempt was lost, and the request goes on: for an engine that is to
    /// [`tell_attempts`](super::Engine::tell_attempts).
    Attempted {
        request: RequestId,
        attempt: Box<error::Attempt>,
    },
    /// `asked_for` by the holder, or done by the schedule.
    Extended {
        lease: LeaseId,
        asked_for: bool,
        result: Result<Time, ExtendError>,
    },
    NotAcquired {
        request: RequestId,
        error: AcquireError,
    },
    /// Once for each lock that the engine cares for, and at the moment it is. The lease is forgotten then: see
    /// [`let_go`](super::Engine::let_go).
    Lost {
        lease: LeaseId,
        reason: LostReason,
    },
    Released {
        lease: LeaseId,
        result: Result<(), ReleaseError>,
    },
    /// A lock is about to be given less time than it had: by an extension to an earlier end, whose answers may never be
    /// seen.
    Shortened {
        lease: LeaseId,
        until: Time,
    },
}

/// A lock: held by a quorum, with validity left.
#[derive(Debug)]
pub struct Grant {
    pub lease: LeaseId,
    pub kind: Kind,
    /// Which one it is, where [any](Kind::Any) of several locks would do.
    pub slot: Option<usize>,
    pub token: Token,
    /// Whether another process took it.
    pub adopted: bool,
    pub valid_until: Time,
    pub fencing_token: Option<FencingToken>,
    pub attempt: error::Attempt,
}

impl Grant {
    /// What is locked, of what was asked for.
    pub fn resource<'a>(&self, asked: &'a [u8]) -> &'a [u8] {
        let one = self.slot.and_then(|slot| Kind::Any.each(asked).nth(slot));
        one.unwrap_or(asked)
    }
}
