//! One candidate's time as leader.

use crate::{
    locker::{LockGuard, LostSignal},
    types::fencing::FencingToken,
};

/// The time for which one candidate leads.
#[derive(Clone, Debug)]
pub struct Term {
    fencing_token: FencingToken,
    lost: LostSignal,
}

impl Term {
    pub(super) fn of(guard: &LockGuard) -> Self {
        let fencing_token = guard.fencing_token().expect("a campaign asks for one");
        Self { fencing_token, lost: guard.lost_signal() }
    }

    /// A number that is higher than that of any term before, for stores to refuse who led earlier.
    pub fn fencing_token(&self) -> FencingToken {
        self.fencing_token
    }

    /// The signal that says when this term is over.
    pub fn lost_signal(&self) -> LostSignal {
        self.lost.clone()
    }
}
