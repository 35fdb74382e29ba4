//! The part of a lease whose meaning depends on the lock kind.

use std::time::Duration;

use smallvec::SmallVec;

use super::{
    LockKind, rwlock,
    semaphore::{self, Admission, Listing},
};
use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
    },
    types::{Time, Token},
};

/// The kind of one lease, with its script arguments and admission state.
///
/// For a kind without an admission rule, every granting node is admitted.
#[derive(Debug, Default)]
pub struct KindState {
    kind: LockKind,
    max_holders: u32,
    requested_at: Time,
    reservation_ttl: Duration,
    conflicts: Conflicts,
    admission: Admission,
}

/// The arguments that only some scripts take.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScriptArgs {
    /// The number of permits, or the limit on readers.
    pub max_holders: u32,
    /// How long the client has been waiting. The longest waiter gets the next permit.
    pub waited: Duration,
    /// How long the nodes reserve the lock for a refused writer or semaphore waiter.
    pub reservation_ttl: Duration,
    /// The lease's round number, which semaphore replies echo.
    pub round: u32,
    /// The number of fencing tokens to reserve. Zero is treated as one.
    pub fencing_block_len: u32,
}

/// The detail codes that nodes sent when they refused an attempt.
///
/// For a multi-resource lock, a code is the 1-based index of the taken resource. For a reader or
/// writer, 1 means that the key is a reader list. For a permit, 1 means that the next free permit
/// is reserved for this client.
#[derive(Clone, Debug, Default)]
pub struct Conflicts(SmallVec<[(NodeId, u16); 0]>);

impl Conflicts {
    /// Returns `true` if no node sent a detail code.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the index of the key that made `node` refuse, or 0 if it did not name one.
    pub fn key_index(&self, node: NodeId) -> usize {
        let conflict = self.0.iter().find(|(other, _)| *other == node);
        conflict.map_or(0, |(_, code)| usize::from(*code) - 1)
    }

    /// Replaces the codes with those of `other`, reusing the buffer.
    pub fn copy_from(&mut self, other: &Self) {
        self.0.clone_from(&other.0);
    }
}

impl KindState {
    /// Resets the state for a new attempt, reusing its buffers.
    pub fn begin(
        &mut self,
        kind: LockKind,
        max_holders: u32,
        since: Time,
        reservation_ttl: Duration,
    ) {
        (self.kind, self.max_holders) = (kind, max_holders);
        (self.requested_at, self.reservation_ttl) = (since, reservation_ttl);
        self.conflicts.0.clear();
        self.admission.begin();
    }

    pub fn kind(&self) -> LockKind {
        self.kind
    }

    /// Turns a plain exclusive lock into a read lock.
    pub fn downgrade(&mut self) {
        self.kind = rwlock::READER;
    }

    /// Returns the script arguments for a command that is sent at `now`.
    pub fn script_args(&self, now: Time, round: u32, fencing_block_len: u32) -> ScriptArgs {
        ScriptArgs {
            max_holders: self.max_holders,
            waited: now.since(self.requested_at),
            reservation_ttl: self.reservation_ttl,
            round,
            fencing_block_len,
        }
    }

    /// Stops later commands from leaving a reservation on the nodes.
    pub fn cancel_reservation(&mut self) {
        self.reservation_ttl = Duration::ZERO;
    }

    /// Records the detail code of a refusal. Code 0 means that the reply had none.
    pub fn record_conflict(&mut self, node: NodeId, code: u16) {
        self.conflicts.0.extend((code > 0).then_some((node, code)));
    }

    pub fn conflicts(&self) -> &Conflicts {
        &self.conflicts
    }

    /// Returns those of `nodes` whose grants the admission rule accepts.
    pub fn admitted(&self, nodes: NodeSet) -> NodeSet {
        if self.kind.has_admission_rule() { nodes.within(self.admission.admitted()) } else { nodes }
    }

    /// Returns the admission state, which stays empty for a kind without an admission rule.
    pub fn admission(&mut self) -> &mut Admission {
        &mut self.admission
    }

    /// Raises the holder limit to fit `entry`, for an adopted lock whose limit may be unknown.
    ///
    /// This is safe because no node lists more entries than there are permits.
    pub fn infer_max_holders(&mut self, entry: &Listing) {
        self.max_holders = self.max_holders.max(u32::try_from(entry.others.len() + 1).unwrap_or(0));
    }

    /// Passes the other holders that `node` listed in the current round to the admission rule.
    pub fn record_holders(&mut self, node: NodeId, entry: Listing, quorum: Quorum) {
        self.admission.record_reply(node, entry, self.max_holders, quorum);
    }

    /// Returns `true` if a client that was not admitted in `round` should start another round at
    /// once, because its rivals have waited less and are expected to withdraw.
    pub fn retries_admission(&self, now: Time, round: u32, token: &Token, adopts: bool) -> bool {
        let waited = now.since(self.requested_at).as_millis().try_into().unwrap_or(u64::MAX);
        let yields = || !adopts && self.admission.yields(self.max_holders, waited, token);
        self.kind.has_admission_rule() && round < semaphore::max_rounds(adopts) && !yields()
    }
}
