//! One period of leadership, which owns the leader's lock.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use crate::{
    api::locker::{LockGuard, LostSignal},
    types::{FencingToken, Token},
};

/// One uninterrupted period of leadership.
///
/// A term keeps the lock until its last clone is dropped, even if its [`Leader`](super::Leader) has
/// resigned or is gone. Keep it until its work has stopped, and drop it before you wait for the next
/// one. Like a [`LockGuard`], a term that is lost keeps the candidates out until its last validity
/// ends at the latest.
#[derive(Clone, Debug)]
pub struct Term {
    pub(super) guard: Arc<LockGuard>,
}

// A term only reads its guard, so no panic can leave it half changed.
impl UnwindSafe for Term {}
impl RefUnwindSafe for Term {}

impl Term {
    pub(super) fn new(guard: LockGuard) -> Self {
        guard.held().set_term();
        Self { guard: Arc::new(guard) }
    }

    /// Returns the fencing token of this term of leadership. A store can use the token to reject
    /// writes from former leaders.
    ///
    /// The token is higher than those of all earlier terms, unless the request chose
    /// [`Fencing::OneRoundTrip`](crate::Fencing::OneRoundTrip). In that mode, if two candidates
    /// request the lock concurrently, the one that leads first may get the higher token.
    pub fn fencing_token(&self) -> FencingToken {
        self.guard.fencing_token().expect("campaigns always enable fencing")
    }

    /// Returns the random token of this term's lock.
    ///
    /// The value of the lock's key starts with these 40 digits. A script on the same server can
    /// compare the two, and so write only while this term has the lock.
    pub fn token(&self) -> &Token {
        self.guard.token()
    }

    /// Returns a signal that fires when the work of this term must stop.
    pub fn lost_signal(&self) -> LostSignal {
        self.guard.lost_signal()
    }
}
