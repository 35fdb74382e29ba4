//! The time from a node's loss of data until the held locks are back, for which the node is paused.

use crate::{
    redlock::{connection::session::Session, rules::flush::DataLoss, util::LeaseId},
    types::{DEFAULT_TTL, Time},
};

/// What a recovery still waits for, besides the node's sweep and its postponed write-backs.
#[derive(Debug)]
pub(super) struct Recovery {
    pub(super) loss: DataLoss,
    /// When to prolong the node's pause again.
    pub(super) renew_at: Time,
    /// The offset in the outgoing stream at which the latest command for the sweep ends.
    position: u64,
    /// The locks that have outlived a restart of the node and may not be back yet. A snapshot can
    /// restore an earlier holder's key, which refuses the write-back and then expires.
    survivors: Vec<LeaseId>,
    /// When to stop waiting for them, because the other key may be a valid lock.
    patience_ends_at: Time,
}

impl Recovery {
    pub(super) fn new(now: Time, loss: DataLoss) -> Self {
        let patience_ends_at = now.after(DEFAULT_TTL);
        Self { loss, renew_at: now, position: 0, survivors: Vec::new(), patience_ends_at }
    }

    /// Waits for the reply to the latest command of `session`.
    pub(super) fn await_reply(&mut self, session: &Session) {
        self.position = session.position();
    }

    pub(super) fn has_replies(&self, session: &Session) -> bool {
        session.has_answered(self.position)
    }

    pub(super) fn await_survivor(&mut self, id: LeaseId) {
        self.survivors.push(id);
    }

    /// Returns `true` if the recovery must go on for a survivor that `is_missing` on the node.
    pub(super) fn is_blocked(&mut self, now: Time, is_missing: impl Fn(LeaseId) -> bool) -> bool {
        while self.survivors.pop_if(|id| !is_missing(*id)).is_some() {}
        !self.survivors.is_empty() && now < self.patience_ends_at
    }
}
