//! Permission checks for requests and locks that change their kind.

use std::time::Duration;

use super::Engine;
use crate::{
    error::{Attempt, ExtendError, NodeError, Vote},
    redlock::{
        util::ids::LeaseId,
        wire::{command::Verb, kind::Kind},
    },
    types::time::Time,
};

impl Engine {
    /// Downgrades an exclusive lock to a shared lock, effective with its next extension.
    ///
    /// Fails and leaves the lock exclusive if the user could not keep and release a shared lock.
    pub fn downgrade(&mut self, now: Time, id: LeaseId) -> Result<(), ExtendError> {
        let validity = self.valid_until(id).since(now);
        match self.check_permissions(now, Kind::Shared) {
            Err(attempt) if !validity.is_zero() => Err(ExtendError::NoQuorum { attempt, validity }),
            _ => {
                self.share(now, id);
                Ok(())
            }
        }
    }

    /// Returns each node's outcome if missing permissions rule out a quorum for `kind`.
    pub(super) fn check_permissions(&mut self, now: Time, kind: Kind) -> Result<(), Box<Attempt>> {
        let votes = self.sessions.iter_mut().map(|session| {
            let error = session.check_permissions(now, kind, Verb::Acquire).err();
            Vote::NotSent(error.unwrap_or(NodeError::LeftOut))
        });
        let (votes, names) = (votes.collect(), self.names());
        let attempt = Attempt { elapsed: Duration::ZERO, names, number: 1, taken: None, votes };
        if attempt.permanently_failed() > self.quorum.spare() {
            return Err(Box::new(attempt));
        }
        Ok(())
    }
}
