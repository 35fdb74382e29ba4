//! The state that the guards of both lockers have in common.

use std::{fmt, time::Duration};

use crate::{
    error::{Attempt, ExtendError, InvalidRequest},
    redlock::{engine::Grant, kind::LockKind, util::LeaseId},
    types::{FencingToken, Token, Ttl},
};

/// The identity and release settings of a held lock, as stored in a
/// [`LockGuard`](crate::LockGuard) or a [`LocalGuard`](crate::LocalGuard).
pub(crate) struct GuardState {
    pub(crate) lease: LeaseId,
    pub(crate) kind: LockKind,
    pub(crate) slot: Option<usize>,
    pub(crate) token: Token,
    pub(crate) fencing_token: Option<FencingToken>,
    pub(crate) attempt: Attempt,
    /// The minimum hold time, measured from the acquisition. Zero if there is none.
    pub(crate) min_hold: Ttl,
    /// Whether the lock was released or detached, so that dropping the guard must not release it.
    pub(crate) released: bool,
}

impl GuardState {
    pub(crate) fn new(grant: Grant) -> Self {
        let Grant { lease, kind, slot, token, fencing_token, attempt, .. } = grant;
        let (min_hold, released) = (Ttl::NONE, false);
        Self { lease, kind, slot, token, fencing_token, attempt, min_hold, released }
    }

    /// Records that the lock is now shared, or fails if its kind cannot be. Sends nothing.
    pub(crate) fn downgrade(&mut self) -> Result<(), ExtendError> {
        if !self.kind.can_downgrade() {
            return Err(ExtendError::InvalidRequest(InvalidRequest::NotShared));
        }
        self.kind = LockKind::Shared;
        Ok(())
    }

    /// Writes the `Debug` output of the guard type called `name`.
    pub(crate) fn debug(
        &self,
        name: &str,
        validity: Duration,
        f: &mut fmt::Formatter<'_>,
    ) -> fmt::Result {
        f.debug_struct(name)
            .field("token", &self.token)
            .field("fencing_token", &self.fencing_token)
            .field("validity", &validity)
            .field("attempt", &self.attempt)
            .finish()
    }
}
