
use crate::{
    locker::{LockGuard, LostSignal},
    types::fencing::FencingToken,
};

/// One uninterrupted period of leadership.
///
/// Returned by [`Leader::elected`] and [`Leader::term`].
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

    /// Returns the term's fencing token, which is higher than those of all earlier terms.
    ///
    /// A store can use it to reject writes from former leaders.
    pub fn fencing_token(&self) -> FencingToken {
        self.fencing_token
    }

    /// Returns a signal that fires when this term ends.
    pub fn lost_signal(&self) -> LostSignal {
        self.lost.clone()
    }
}
