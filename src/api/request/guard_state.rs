//! The state that the guards of both lockers have in common.

use std::{fmt, time::Duration};

use crate::{
    error::{Attempt, ExtendError, InvalidRequest},
    redlock::{engine::Grant, kind::LockKind, util::LeaseId},
    types::{FencingToken, Token, Ttl},
};

/// The fields that [`LockGuard`](crate::LockGuard) and [`LocalGuard`](crate::LocalGuard) have in
/// common. They identify the held lock and control how it is released.
pub(crate) struct GuardState {
    pub(crate) lease: LeaseId,
    pub(crate) kind: LockKind,
    pub(crate) slot: Option<u8>,
    pub(crate) token: Token,
    /// Whether the lock was granted on an entry that it shares with other readers.
    pub(crate) is_member: bool,
    pub(crate) fencing_token: Option<FencingToken>,
    pub(crate) attempt: Attempt,
    /// How long the resource must stay locked even if the guard is released earlier, measured from
    /// the acquisition. Zero if there is no such minimum.
    pub(crate) min_hold: Option<Ttl>,
    /// Whether the lock was already released, or passed on with `into_token`. If so, dropping the
    /// guard must not release the lock.
    pub(crate) released: bool,
}

impl GuardState {
    pub(crate) fn new(grant: Grant) -> Self {
        let Grant { lease, kind, slot, token, is_member, fencing_token, attempt, .. } = grant;
        let slot = slot.and_then(|slot| u8::try_from(slot).ok());
        let min_hold = None;
        let released = false;
        Self { lease, kind, slot, token, is_member, fencing_token, attempt, min_hold, released }
    }

    /// Records in the guard that the lock is now a shared (read) lock, without contacting the
    /// nodes. Fails if this kind of lock cannot be downgraded.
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
