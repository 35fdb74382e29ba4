//! Acquiring a lease: the first round, the optional confirmation round and the fencing token.

use std::{sync::Arc, time::Duration};

use super::{Lease, Phase};
use crate::{
    error::{Attempt, NodeError, Vote},
    redlock::{
        kind::{COUNTER_SUFFIX, Verb},
        quorum::{Quorum, Verdict},
        request::Request,
        rules::{Fence, Supervision, TokenBlock},
        settings::Settings,
        util::{NodeId, NodeSet, RequestId},
    },
    types::{Fencing, FencingToken, Time},
};

/// The minimum wait for replies in a confirmation round. After the wait, a round without a result
/// can be repeated with other nodes. A busy machine may need this long even if all nodes are
/// healthy.
const CONFIRM_PATIENCE_MIN: Duration = Duration::from_millis(1);

/// The fencing token of a lock, with the data needed to choose it, such as the counter values that
/// the nodes reported.
#[derive(Debug, Default)]
pub(super) struct FencingState {
    fence: Fence,
    /// The Redis key of the fencing counter, or the encoded list of such keys for a multi-resource
    /// lock. Empty for a lock without fencing.
    counter_key: Vec<u8>,
    /// The fencing token of the current holder.
    token: Option<FencingToken>,
    /// The number of fencing tokens that the acquire reserves. One is for the first holder. The
    /// others are for handoffs.
    block_len: u32,
    /// The fencing tokens reserved for later holders. Each handoff uses one.
    block: TokenBlock,
    /// How long to wait for replies in the confirmation round. If more nodes have granted the lock
    /// in the meantime, the round is then repeated to include them.
    patience: Duration,
    /// The start that the acquire proposes for a new counter, or zero.
    start: u64,
}

impl FencingState {
    /// Resets the state for the current attempt of `request`.
    pub(super) fn begin(&mut self, request: &Request, settings: &Settings) {
        self.fence.begin(request.spec().fencing, settings.names.len());
        self.counter_key.clear();
        self.start = 0;
        self.token = None;
        self.block_len = 1;
        self.block = TokenBlock::default();
        if self.is_on() {
            let (kind, key) = request.target();
            kind.write_keys(&mut self.counter_key, b"", key, COUNTER_SUFFIX);
            // An unsupervised lock belongs to a `LocalLocker`, which has no second waiter.
            let is_supervised = matches!(request.spec().supervision, Supervision::Engine { .. });
            if is_supervised && request.kind().reserves_tokens() {
                self.block_len = settings.max_handoffs.saturating_add(1).min(TokenBlock::LEN_MAX);
            }
        }
    }

    /// Creates the state of a lock that already has an arbitrary fencing token, for the model
    /// checker.
    #[cfg(feature = "internals")]
    pub(super) fn with_token() -> Self {
        Self { token: Some(FencingToken::new(1)), ..Self::default() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.fence.is_on()
    }

    pub(super) fn block_len(&self) -> u32 {
        self.block_len
    }

    /// Returns the fencing counter value to send with `verb`: the proposed start for an acquire,
    /// the proposed token for a confirmation, and the highest reserved token for a repair.
    pub(super) fn count(&self, verb: Verb) -> u64 {
        if verb.takes_lock() {
            return self.start;
        }
        self.token.map_or_else(|| self.fence.proposed(), |_| self.block.last())
    }

    /// Returns `true` if the lock can be handed to a local waiter that requests fencing `mode`. The
    /// lock must have the same mode. If fencing is on, a reserved fencing token must also be left.
    pub(super) fn can_serve(&self, mode: Fencing) -> bool {
        self.fence.mode() == mode && !self.is_used_up()
    }

    /// Returns `true` if the lock is fenced and has no token for another holder.
    pub(super) fn is_used_up(&self) -> bool {
        self.is_on() && self.block.is_used_up()
    }

    /// Replaces the list of fencing counter keys after one resource of a multi-resource lock has
    /// been released.
    pub(super) fn set_counter_key(&mut self, counter_key: Vec<u8>) {
        self.counter_key = counter_key;
    }
}

impl Lease {
    /// Returns the key of the fencing counter, or the encoded list of them. Empty if unfenced.
    pub fn counter_key(&self) -> &[u8] {
        self.fencing.get().map_or(&[], |fencing| &fencing.counter_key)
    }

    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.fencing.get()?.token
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.fencing.get().is_some_and(FencingState::is_on)
    }

    /// Returns `true` if counters that agree would save the acquire a round.
    #[inline]
    pub fn needs_agreement(&self) -> bool {
        self.fencing.get().is_some_and(|it| it.fence.needs_agreement())
    }

    pub fn set_counter_start(&mut self, start: u64) {
        self.fencing.force().start = start;
    }

    /// See [`Fence::take_lagging`]. Returns `None` while the lock has no fencing token.
    pub fn take_lagging(&mut self) -> Option<(u64, NodeSet)> {
        let pending = self.acquire.pending().within(self.nodes.setting());
        let fencing = self.fencing.get_mut().filter(|it| it.token.is_some())?;
        fencing.fence.take_lagging(self.acquire.granted(), pending)
    }

    /// Moves on to the next reserved fencing token for a handoff.
    pub(super) fn advance_fencing_token(&mut self) {
        if let Some(fencing) = self.fencing.get_mut() {
            fencing.token = fencing.token.and_then(|_| fencing.block.take());
        }
    }

    /// Returns the operation that obtains the lock: a plain acquire, an acquire with a fencing
    /// token, or an adoption.
    pub fn acquire_verb(&self) -> Verb {
        match self.is_fenced() {
            _ if self.is_adopted() => Verb::Adopt,
            true => Verb::AcquireFenced,
            false => Verb::Acquire,
        }
    }

    /// Records the vote of `node` on the acquire or adoption. A node whose grant arrives after the
    /// quorum was reached is still recorded as having the lock.
    #[inline(always)] // See `record_vote`.
    pub(super) fn record_acquire(&mut self, node: NodeId, vote: Vote) {
        let is_late = self.fencing_token().is_some();
        match vote {
            Vote::Granted => self.nodes.acquire_granted(node, is_late),
            Vote::Refused => self.nodes.deny(node),
            Vote::NotSent(_) if !self.is_adopted() && !self.has_retried(node) => {
                self.nodes.set_reached(self.nodes.reached().without(node.into()));
            }
            Vote::Failed(_) | Vote::NotSent(_) | Vote::Pending | Vote::Unknown(_) => {}
        }
        self.acquire.cast(node, vote);
    }

    /// Handles a reply in which `node` has the lock and reports its fencing counter as `count`.
    /// Returns the node's vote.
    ///
    /// The vote is normally a grant. The exception is a reply to the current confirmation round,
    /// which proposes a fencing token to the nodes. If `count` does not confirm that token, the
    /// vote is a refusal.
    pub fn record_count(&mut self, node: NodeId, verb: Verb, round: u32, count: u64) -> Vote {
        let is_exclusive = self.kind().is_exclusive();
        let is_confirmation = !verb.takes_lock();
        let Some(FencingState { fence, .. }) = self.fencing.get_mut_if(is_confirmation) else {
            return Vote::Granted;
        };
        if !is_confirmation {
            fence.record_grant(node, count);
        } else if round == self.round && !fence.is_confirmed_by(node, count, is_exclusive) {
            // An earlier round may have proposed a lower count, so only the current one can refuse.
            return Vote::Refused;
        }
        Vote::Granted
    }

    /// Starts or repeats the confirmation round, which goes to the nodes that have granted the
    /// lock.
    ///
    /// For a fenced lock, the round proposes the highest counter value of those nodes as the
    /// fencing token. For a semaphore, it checks again whether there are too many holders.
    ///
    /// Returns the nodes to send the command to, or `None` if no time is left. A repeated round
    /// keeps the original deadline.
    pub fn begin_confirmation(
        &mut self,
        now: Time,
        request: RequestId,
        deadline: Time,
    ) -> Option<NodeSet> {
        self.backdate_to_oldest_grant();
        let deadline = match self.phase {
            Phase::Confirming { .. } => self.change.deadline(),
            _ => {
                let first_round = match self.is_offer() {
                    true => self.round_trip(),
                    false => now.since(self.acquire.started()),
                };
                self.fencing.force().patience = (first_round * 2).max(CONFIRM_PATIENCE_MIN);
                deadline.min(self.valid_until)
            }
        };
        if deadline <= now {
            return None;
        }
        self.phase = Phase::Confirming { request };
        self.fencing.force().fence.propose(self.acquire.granted());
        self.kind.begin_round(self.valid_until);
        Some(self.begin_round(now, deadline, self.fencing.read(|it| it.fence.members())))
    }

    /// Records the vote of `node` in the confirmation round. If the node fails or refuses in the
    /// current round, its grant from the first round is revoked too.
    pub(super) fn record_confirmation(&mut self, node: NodeId, round: u32, vote: Vote) {
        let vote = match vote {
            // The node granted the acquire, so the key may exist there.
            Vote::NotSent(error) => Vote::Unknown(error),
            // The node has denied an earlier round.
            Vote::Granted if !self.nodes.holders().contains(node) => Vote::Refused,
            vote => vote,
        };
        if matches!(vote, Vote::Refused) {
            self.deny(node);
        }
        if self.is_confirming(round) {
            if !matches!(vote, Vote::Granted) {
                self.acquire.revoke(node, vote.clone());
            }
            self.change.cast(node, vote);
        }
    }

    /// Discounts the grant that `node` has given to the attempt in progress, because of `error`.
    pub fn revoke_grant(&mut self, node: NodeId, error: NodeError) {
        if matches!(self.phase, Phase::Acquiring { .. } | Phase::Confirming { .. })
            && self.nodes.holders().contains(node)
        {
            self.deny(node);
            self.acquire.revoke(node, Vote::Failed(error.clone()));
            self.change.revoke(node, Vote::Failed(error));
        }
    }

    /// Returns when to repeat the confirmation round. The repeat includes nodes that granted the
    /// lock too late for the current round.
    ///
    /// Returns `None` if there is no such node, or if the current round already has a result.
    pub fn reconfirm_at(&self, quorum: Quorum) -> Option<Time> {
        let is_open = self.change.verdict(quorum) == Verdict::Open;
        (is_open && self.has_late_grants())
            .then(|| self.change.started().after(self.fencing.read(|it| it.patience)))
    }

    /// Returns `true` if a node granted the lock too late to take part in the current confirmation
    /// round.
    pub(super) fn has_late_grants(&self) -> bool {
        !self.acquire.granted().without(self.fencing.read(|it| it.fence.members())).is_empty()
    }

    /// Returns `true` if a semaphore acquire should query the nodes again at once, after its
    /// confirmation round won no permit. One reason to do so is that the competing clients are
    /// expected to withdraw.
    pub fn retries_admission(&self, now: Time) -> bool {
        matches!(self.phase, Phase::Confirming { .. })
            && self.kind.retries_admission(now, self.round, self.token(), self.is_adopted())
    }

    /// Tries to complete an acquire that a quorum has granted, and chooses the fencing token if the
    /// lock needs one.
    ///
    /// Returns `false` if another round is needed first, to agree on the fencing token or to check
    /// that a semaphore does not have too many holders.
    pub fn try_complete(&mut self, quorum: Quorum) -> bool {
        if self.kind().has_admission_rule() {
            return quorum.is_met_by(self.kind.admitted(self.acquire.granted()));
        }
        if !self.is_fenced() {
            return true;
        }
        let FencingState { fence, token, block, block_len, .. } = self.fencing.force();
        let taken = match self.phase {
            Phase::Confirming { .. } => {
                let witnesses = self.change.granted();
                fence.confirmed(witnesses, quorum).map(|token| (token, witnesses))
            }
            _ => fence.one_round_token(self.acquire.granted(), quorum),
        };
        let Some((last, witnesses)) = taken else {
            return false;
        };
        *block = TokenBlock::up_to(last, *block_len);
        *token = block.take();
        self.nodes.demote(self.nodes.all().without(witnesses));
        true
    }

    /// Returns the nodes' votes on an acquire or adoption that ended with `verdict`, as a report
    /// for the caller. `number` says which attempt of the request this was.
    #[inline]
    pub fn end_attempt(
        &mut self,
        now: Time,
        verdict: Verdict,
        number: u32,
        settings: &Settings,
    ) -> Attempt {
        if self.is_adopted() {
            self.valid_until = self.take_validity_limit().min(self.valid_until);
        }
        let is_confirming = matches!(self.phase, Phase::Confirming { .. });
        if self.is_adopted() && is_confirming && verdict == Verdict::Contended {
            // A node that has the adopted permit must not be reported as a refusal.
            self.acquire.revoke_unadmitted(&self.kind);
        }
        let permit_mismatch = self.kind.permit_mismatch();
        let attempt =
            Attempt { permit_mismatch, ..self.acquire.record(now, number, &settings.names) };
        let is_refused = verdict == Verdict::Contended && !self.is_adopted();
        let limit = is_refused.then(|| self.kind.limit_met()).flatten();
        Attempt { ending: limit.unwrap_or(attempt.ending), ..attempt }
    }

    /// Moves the lease to [`Phase::Held`] after a successful acquire or adoption, which took
    /// `elapsed`.
    pub fn acquired(&mut self, now: Time, elapsed: Duration) {
        let validity = self.valid_until.since(now);
        assert!(validity <= self.ttl.duration(), "more validity than was requested");
        self.phase = Phase::Held;
        self.plan_watch(now);
        if !self.is_offer() {
            self.hold.set_round_trip(self.round_trip_before_tie().unwrap_or(elapsed));
        }
        if self.is_adopted() {
            self.nodes.set_reached(self.nodes.all());
        }
    }

    /// For a multi-resource lock, records in `attempt` which resource was already locked on each
    /// node that refused the acquire.
    pub fn name_conflicts(&self, attempt: &mut Attempt, settings: &Settings) {
        let refused =
            self.nodes.all().filter(|node| matches!(self.acquire.vote(*node), Vote::Refused));
        let name = |node: NodeId| {
            let key = self.refused_key(node)?;
            Some((node.index(), key.get(settings.key_prefix.len()..)?.into()))
        };
        let names = || Arc::new(refused.filter_map(name).collect());
        attempt.taken = self.kind().has_many_keys().then(names);
    }
}
