//! The part of a lease whose meaning depends on the lock kind.

use std::time::Duration;

use super::{
    LockKind, rwlock,
    semaphore::{self, Admission, Limit, Listing},
    stamp::ExtendStep,
};
use crate::{
    error::Ending,
    redlock::{
        quorum::Quorum,
        util::{Lazy, NodeId, NodeSet},
    },
    types::{Time, Token},
};

/// The kind of one attempted or held lock, and the data that only some kinds need.
///
/// It holds the extra script arguments. For a semaphore, it also tracks which nodes may count
/// towards the quorum. For any other kind, every node that grants the lock may count.
#[derive(Debug, Default)]
pub struct KindState {
    kind: LockKind,
    details: Lazy<Details>,
}

/// The data that an exclusive lock on one resource does not need.
#[derive(Debug, Default)]
struct Details {
    max_holders: u32,
    /// `true` if `max_holders` may be lower than the real number, because the permit was adopted.
    is_max_inferred: bool,
    /// The number of permits that an adopted permit's entry records, once a node has reported it.
    stored_limit: Option<u32>,
    /// Another client's number of permits, if a node reported one that differs from `max_holders`.
    permit_mismatch: Option<u16>,
    requested_at: Time,
    /// For a multi-resource lock, the 1-based index of the first resource that is taken on each node
    /// that refused it. A node omits the index if it is 1.
    conflicts: Vec<(NodeId, u16)>,
    admission: Admission,
    /// For a slot, the encoded keys of all slots that its request could choose from.
    slots: Vec<u8>,
}

/// The Lua script arguments that only some lock kinds and operations need.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScriptArgs {
    /// The number of permits of a semaphore, or the maximum number of readers of a shared lock.
    pub max_holders: u32,
    /// `true` if a new entry in the holder list records `max_holders`.
    pub stores_limit: bool,
    /// `true` if a repair [marks](super::lost) the lock as that of a lost guard.
    pub is_lost: bool,
    /// How long the client has been waiting. If semaphore clients compete for the last permit, the
    /// longest waiter keeps trying and the others withdraw.
    pub waited: Duration,
    /// The number of the lock's current round. Semaphore scripts echo the number, so that a reply
    /// to an earlier round can be recognized.
    pub round: u32,
    /// The number of fencing tokens to reserve. Zero is treated as one.
    pub fencing_block_len: u32,
    /// `true` if a fenced acquire must not call `HINCRBY`, because the ACL denies it.
    pub lacks_hincrby: bool,
    /// `true` if an acquire must check that the key is absent, because the server's `SET NX` would
    /// replace a key of another type.
    pub checks_key: bool,
    /// The number of other holders for which a repair adds stand-ins if it recreates their list, and
    /// how long those last.
    pub stand_ins: u32,
    pub stand_in_ttl: Duration,
    /// The token of the entry that an extension copies if the reader has none of its own.
    pub source: Option<Token>,
    /// Ignored if there is a `source`, because a copy never lowers an expiry.
    pub step: ExtendStep,
}

impl KindState {
    /// Resets the state for a new attempt, reusing its buffers.
    pub fn begin(&mut self, kind: LockKind, max_holders: u32, since: Time) {
        self.kind = kind;
        if let Some(details) = self.details.get_mut_if(!kind.is_plain()) {
            details.max_holders = max_holders;
            details.requested_at = since;
            details.is_max_inferred = false;
            details.permit_mismatch = None;
            details.stored_limit = None;
            details.conflicts.clear();
            details.slots.clear();
            details.admission.begin();
        }
    }

    /// Resets the state for another lock of the same kind and limit as `other`.
    pub fn begin_like(&mut self, other: &Self) {
        let (max_holders, since) = other.details.read(|it| (it.max_holders, it.requested_at));
        self.begin(other.kind, max_holders, since);
    }

    pub fn kind(&self) -> LockKind {
        self.kind
    }

    /// Records that the lock is one of `count` slots with the encoded `keys`.
    pub fn set_slots(&mut self, keys: &[u8], count: u32) {
        let details = self.details.force();
        details.slots.extend_from_slice(keys);
        details.max_holders = count;
    }

    /// Returns the kind and key of the requests for which this permit or slot is as good as any
    /// other. `key` is the lock's own key.
    pub fn pool<'a>(&'a self, key: &'a [u8]) -> Option<(LockKind, &'a [u8])> {
        let slots = &self.details.get()?.slots;
        match self.kind {
            LockKind::Permit => Some((self.kind, key)),
            LockKind::Exclusive if !slots.is_empty() => Some((LockKind::AnySlot, slots)),
            _ => None,
        }
    }

    /// Returns `true` if the lock is what a request of `kind` with `max_holders` would acquire.
    pub fn serves(&self, kind: LockKind, max_holders: u32) -> bool {
        match kind {
            LockKind::AnySlot => self.kind == LockKind::Exclusive,
            LockKind::Permit if self.details.read(|it| it.max_holders) != max_holders => false,
            _ => self.kind == kind,
        }
    }

    /// Returns the limit on holders that has made the nodes refuse the attempt, if any.
    pub(crate) fn limit_met(&self) -> Option<Ending> {
        let Details { max_holders, slots, conflicts, .. } = self.details.get()?;
        let limit = u8::try_from(*max_holders).ok()?;
        match self.kind {
            LockKind::Permit => Some(Ending::NoPermit(limit)),
            LockKind::Shared if !conflicts.is_empty() => Some(Ending::TooManyReaders(limit)),
            _ => (!slots.is_empty()).then_some(Ending::NoSlot(limit)),
        }
    }

    /// Turns a plain exclusive lock into a read lock.
    pub fn downgrade(&mut self) {
        self.kind = rwlock::READER;
    }

    /// Returns the script arguments for a command that is sent at `now`.
    pub fn script_args(&self, now: Time, round: u32, fencing_block_len: u32) -> ScriptArgs {
        ScriptArgs {
            max_holders: self.details.read(|it| it.max_holders),
            stores_limit: self.kind.has_admission_rule()
                && self
                    .details
                    .read(|it| !it.is_max_inferred || it.stored_limit == Some(it.max_holders)),
            waited: self.details.read(|it| now.since(it.requested_at)),
            round,
            fencing_block_len,
            is_lost: false,
            lacks_hincrby: false,
            checks_key: false,
            stand_ins: 0,
            stand_in_ttl: Duration::ZERO,
            source: None,
            step: ExtendStep::Raise,
        }
    }

    /// Records the code in the reply of `node` to an attempt. Code 0 means that the reply had none.
    ///
    /// For a semaphore, the code is another client's different number of permits. For a
    /// multi-resource lock, it identifies the resource that is taken. For a read lock, it is the
    /// limit on readers, which the node has reached.
    pub fn record_conflict(&mut self, node: NodeId, code: u16) {
        if let Some(details) = self.details.get_mut() {
            details.conflicts.retain(|(other, _)| *other != node);
        }
        match code {
            0 => {}
            _ if self.kind.has_admission_rule() => {
                self.details.force().permit_mismatch = Some(code)
            }
            _ => self.details.force().conflicts.push((node, code)),
        }
    }

    /// Returns another client's number of permits, if a node reported one that differs.
    pub fn permit_mismatch(&self) -> Option<u16> {
        self.details.get()?.permit_mismatch
    }

    /// Returns the index of the key that made `node` refuse, or 0 if it did not name one.
    pub fn conflict_index(&self, node: NodeId) -> usize {
        let details = if self.kind.has_many_keys() { self.details.get() } else { None };
        let conflict =
            details.into_iter().flat_map(|it| &it.conflicts).find(|(other, _)| *other == node);
        conflict.map_or(0, |(_, code)| usize::from(*code) - 1)
    }

    /// Returns those of `nodes` whose grants may count towards the lock's quorum. For a semaphore,
    /// these are nodes whose replies showed that a permit is available. For other kinds, all may
    /// count.
    pub fn admitted(&self, nodes: NodeSet) -> NodeSet {
        if self.kind.has_admission_rule() {
            nodes.within(self.details.read(|it| it.admission.admitted()))
        } else {
            nodes
        }
    }

    /// Returns the record of which nodes list this client in the semaphore, and which other clients
    /// they list. It decides which nodes may count towards the quorum. Other lock kinds are not
    /// affected by it.
    pub fn admission(&mut self) -> &mut Admission {
        &mut self.details.force().admission
    }

    /// Starts another round, which keeps a semaphore's entries until at least `until`.
    pub fn begin_round(&mut self, until: Time) {
        if let Some(details) = self.details.get_mut() {
            details.admission.begin_round(until);
        }
    }

    /// Records that `node` no longer lists this client as a holder.
    pub fn forget(&mut self, node: NodeId) {
        if let Some(details) = self.details.get_mut() {
            details.admission.forget(node);
        }
    }

    /// Raises the assumed number of permits to `limit`, which the entry of an adopted permit
    /// records. The permit was admitted under that number, so its adopter may enforce the same.
    pub fn record_stored_limit(&mut self, limit: u32) {
        let details = self.details.force();
        details.stored_limit = Some(limit);
        details.max_holders = details.max_holders.max(limit);
    }

    /// Raises the assumed number of semaphore permits if a node lists more clients than that. For
    /// example, if `entry` lists two clients besides this one, there are at least three permits.
    ///
    /// This is needed after adopting a permit whose entry does not record the real number. It is
    /// safe because no node lists more clients than the largest number in use.
    pub fn infer_max_holders(&mut self, entry: &Listing) {
        let details = self.details.force();
        details.is_max_inferred = true;
        details.max_holders =
            details.max_holders.max(u32::try_from(entry.others.len() + 1).unwrap_or(0));
    }

    /// Records the reply of `node` to the latest semaphore command. The reply lists the other
    /// clients that hold or want a permit. Then updates which nodes may count towards the quorum.
    ///
    /// `is_held` is `true` if the permit has already been granted, to this client or to another.
    pub fn record_holders(&mut self, node: NodeId, entry: Listing, is_held: bool, quorum: Quorum) {
        let details = self.details.force();
        let permits = details.max_holders;
        let limit = if is_held { Limit::Held(permits) } else { Limit::New(permits) };
        details.admission.record_reply(node, entry, limit, quorum);
    }

    /// Returns `true` if this client should query the nodes again at once, after they listed too
    /// many other clients for it to get a semaphore permit.
    ///
    /// `round` counts the queries, and their number is limited. Within that limit, this client
    /// retries in two cases:
    ///
    /// - Enough of the other clients have waited less than it has, so they are expected to
    ///   withdraw.
    /// - It is adopting a permit (`adopts`).
    pub fn retries_admission(&self, now: Time, round: u32, token: &Token, adopts: bool) -> bool {
        self.kind.has_admission_rule()
            && round < semaphore::max_rounds(adopts)
            && (adopts || !self.yields(now, token))
    }

    /// Returns `true` if no permit is left beside the clients that have waited longer than this one
    /// has at `now`.
    pub fn yields(&self, now: Time, token: &Token) -> bool {
        self.details.read(|it| {
            let waited = now.since(it.requested_at).as_millis().try_into().unwrap_or(u64::MAX);
            it.admission.yields(it.max_holders, waited, token)
        })
    }

    /// Iterates over the other clients in the latest replies about a semaphore, with repetitions.
    pub fn other_applicants(&self) -> impl Iterator<Item = &Token> {
        let details = if self.kind.has_admission_rule() { self.details.get() } else { None };
        details.into_iter().flat_map(|it| it.admission.others()).map(|other| &other.token)
    }

    /// Returns `true` if `holders` readers or permit holders leave no room for this client.
    pub fn is_filled_by(&self, holders: usize) -> bool {
        u32::try_from(holders).unwrap_or(u32::MAX) >= self.details.read(|it| it.max_holders)
    }
}
