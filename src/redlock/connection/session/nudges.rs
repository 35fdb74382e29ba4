//! Gives the engine access to the nudges of a session's connection.

use super::{Purpose, Session};
use crate::types::Time;

impl Session {
    /// Returns when to call [`nudge`](Self::nudge). That is never for a cluster, because the
    /// router nudges each server and this session has no handshake.
    #[inline]
    pub fn nudge_at(&self) -> Time {
        self.connection.nudge_at()
    }

    /// Queues a nudge if a reply is late, unless the unanswered commands are routine.
    pub fn nudge(&mut self, now: Time, is_routine: bool) {
        self.connection.nudge(now, is_routine);
    }

    /// Iterates over the purposes of the unanswered commands.
    pub fn unanswered(&self) -> impl Iterator<Item = Purpose> {
        let all = self.connection.pending().iter().chain(&self.current.postponed);
        all.map(|expected| expected.purpose)
    }
}

#[cfg(feature = "internals")]
impl Session {
    /// Returns `true` if the first outgoing command is a nudge.
    pub fn is_writing_nudge(&self) -> bool {
        self.connection.last_nudge().is_some_and(|end| end > self.connection.written())
    }

    pub fn has_unanswered_nudge(&self) -> bool {
        self.connection.last_nudge().is_some()
    }

    /// Turns nudges off, or on even if the handshake has no key for its tests and so omits `TIME`.
    pub fn set_nudges(&mut self, is_enabled: bool) {
        self.connection.handshake_mut().set_answers_time(is_enabled);
        self.connection.set_nudges(is_enabled);
    }
}
