//! Acquiring a lease: the claim, the optional confirmation round and the fencing token.

use std::time::Duration;

use super::{Lease, Phase};
use crate::{
    error::{Attempt, Vote},
    redlock::{
        kind::Verb,
        quorum::{Quorum, Verdict},
        request::Request,
        rules::{Fence, Supervision, TokenBlock},
        settings::Settings,
        util::{NodeId, NodeSet, RequestId},
    },
    types::{Fencing, FencingToken, Time},
};

/// The suffix that turns a lock's key into the key of its fencing counter.
pub const COUNTER_SUFFIX: &[u8] = b":fencing-counter";

/// The least time that a confirmation round waits for a node, which a busy machine may need.
const CONFIRM_PATIENCE_MIN: Duration = Duration::from_millis(1);

/// The fencing token of a lease, and the progress of the rounds that choose it.
#[derive(Debug, Default)]
pub(super) struct FencingState {
    fence: Fence,
    /// The counter's key, or the encoded list of them. Empty for an unfenced lock.
    counter_key: Vec<u8>,
    /// The token of the current holder.
    token: Option<FencingToken>,
    /// The number of tokens that the acquire reserves: one per holder in a series of handoffs.
    block_len: u32,
    /// The reserved tokens that later holders will get.
    block: TokenBlock,
    /// How long a confirmation round waits for its nodes if it could be repeated with others.
    patience: Duration,
}

impl FencingState {
    /// Resets the state for the current attempt of `request`.
    pub(super) fn begin(&mut self, request: &Request, settings: &Settings) {
        self.fence.begin(request.spec().fencing, settings.names.len());
        self.counter_key.clear();
        (self.token, self.block_len, self.block) = (None, 1, TokenBlock::default());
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

    /// Creates the state of a lock that already has some token.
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

    /// Returns the counter value that a confirmation proposes or a repair restores.
    pub(super) fn count(&self) -> u64 {
        self.token.map_or_else(|| self.fence.proposed(), |_| self.block.last())
    }

    /// Returns `true` if a next holder that wants `mode` can be given a token of its own.
    pub(super) fn can_serve(&self, mode: Fencing) -> bool {
        self.fence.mode() == mode && (mode == Fencing::Off || !self.block.is_used_up())
    }

    /// Gives the next holder the next reserved token.
    pub(super) fn advance(&mut self) {
        self.token = self.token.and_then(|_| self.block.take());
    }

    /// Replaces the list of counter keys after a resource has left the lock.
    pub(super) fn set_counter_key(&mut self, counter_key: Vec<u8>) {
        self.counter_key = counter_key;
    }
}

impl Lease {
    /// Returns the key of the fencing counter, or the encoded list of them. Empty if unfenced.
    pub fn counter_key(&self) -> &[u8] {
        &self.fencing.counter_key
    }

    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.fencing.token
    }

    /// Returns the verb of the lease's first command.
    pub fn claim_verb(&self) -> Verb {
        match self.fencing.is_on() {
            _ if self.is_adopted() => Verb::Adopt,
            true => Verb::AcquireFenced,
            false => Verb::Acquire,
        }
    }

    /// Records a vote on the claim. A grant that arrives after the quorum still joins the lock.
    pub(super) fn record_claim(&mut self, node: NodeId, vote: Vote) {
        match vote {
            Vote::Granted => self.nodes[node].claim_granted(self.fencing.token.is_some()),
            Vote::Refused => self.nodes[node].deny(),
            Vote::NotSent(_) if !self.is_adopted() => self.nodes[node].set_reached(false),
            Vote::Failed(_) | Vote::NotSent(_) | Vote::Pending | Vote::Unknown(_) => {}
        }
        self.claim.cast(node, vote);
    }

    /// Records that `node` has the lock and its fencing counter is `count`, and returns its vote.
    pub fn record_count(&mut self, node: NodeId, verb: Verb, round: u32, count: u64) -> Vote {
        let is_exclusive = self.kind().is_exclusive();
        let fence = &mut self.fencing.fence;
        if verb.is_claim() {
            fence.record_grant(node, count);
        } else if round == self.round && !fence.is_confirmed_by(node, count, is_exclusive) {
            // An earlier round may have proposed a lower count, so only the current one can refuse.
            return Vote::Refused;
        }
        Vote::Granted
    }

    /// Starts a confirmation round, which proposes the highest count to the granting nodes.
    ///
    /// Returns the nodes to send it to, or `None` if no time is left. Repeated rounds keep the
    /// deadline of the first.
    pub fn begin_confirmation(
        &mut self,
        now: Time,
        request: RequestId,
        deadline: Time,
    ) -> Option<NodeSet> {
        let deadline = match self.phase {
            Phase::Confirming { .. } => self.change.deadline(),
            _ => {
                let first_round = now.since(self.claim.started());
                self.fencing.patience = (first_round * 2).max(CONFIRM_PATIENCE_MIN);
                deadline.min(self.valid_until)
            }
        };
        if deadline <= now {
            return None;
        }
        self.phase = Phase::Confirming { request };
        self.fencing.fence.propose(self.claim.granted());
        self.kind.admission().begin_round(self.valid_until);
        Some(self.begin_round(now, deadline, self.fencing.fence.members()))
    }

    /// Records a vote on a confirmation. A node that does not confirm loses its vote on the claim.
    pub(super) fn record_confirmation(&mut self, node: NodeId, round: u32, vote: Vote) {
        let vote = match vote {
            // The node granted the claim, so the key may exist there.
            Vote::NotSent(error) => Vote::Unknown(error),
            // The node has denied an earlier round.
            Vote::Granted if !self.nodes[node].holds() => Vote::Refused,
            vote => vote,
        };
        if matches!(vote, Vote::Refused) {
            self.deny(node);
        }
        if self.is_confirming(round) {
            if !matches!(vote, Vote::Granted) {
                self.claim.revoke(node, vote.clone());
            }
            self.change.cast(node, vote);
        }
    }

    /// Returns when to repeat an undecided confirmation with the nodes that granted the claim late.
    pub fn reconfirm_at(&self, quorum: Quorum) -> Option<Time> {
        let is_open = self.change.verdict(quorum) == Verdict::Open;
        (is_open && self.has_late_grants())
            .then(|| self.change.started().after(self.fencing.patience))
    }

    /// Returns `true` if a node has granted the claim since the current confirmation round began.
    pub(super) fn has_late_grants(&self) -> bool {
        !self.claim.granted().without(self.fencing.fence.members()).is_empty()
    }

    /// Returns `true` if a confirmation that did not admit the client should be repeated at once.
    pub fn retries_admission(&self, now: Time) -> bool {
        matches!(self.phase, Phase::Confirming { .. })
            && self.kind.retries_admission(now, self.round, self.token(), self.is_adopted())
    }

    /// Completes a claim that a quorum has granted, and takes its fencing token if it needs one.
    ///
    /// Returns `false` if a confirmation round is needed first.
    pub fn try_complete(&mut self, quorum: Quorum) -> bool {
        if self.kind().has_admission_rule() {
            return quorum.is_met_by(self.kind.admitted(self.claim.granted()));
        }
        let FencingState { fence, token, block, block_len, .. } = &mut self.fencing;
        let taken = match self.phase {
            _ if !fence.is_on() => return true,
            Phase::Confirming { .. } => {
                let witnesses = self.change.granted();
                fence.confirmed(witnesses, quorum).map(|token| (token, witnesses))
            }
            _ => fence.one_round_token(self.claim.granted(), quorum),
        };
        let Some((last, witnesses)) = taken else {
            return false;
        };
        *block = TokenBlock::up_to(last, *block_len);
        *token = block.take();
        for node in self.nodes.ids().filter(|node| !witnesses.contains(*node)) {
            self.nodes[node].demote();
        }
        true
    }

    /// Returns the votes on a claim that ended with `verdict`, as attempt `number` of its request.
    pub fn end_claim(
        &mut self,
        now: Time,
        verdict: Verdict,
        number: u32,
        settings: &Settings,
    ) -> Attempt {
        let is_confirming = matches!(self.phase, Phase::Confirming { .. });
        if self.is_adopted() && is_confirming && verdict == Verdict::Contended {
            // A node that has the adopted permit must not be reported as a refusal.
            self.claim.revoke_unadmitted(&self.kind);
        }
        self.claim.record(now, number, &settings.names)
    }

    /// Moves a completed claim, which took `elapsed`, to [`Phase::Held`].
    pub fn acquired(&mut self, now: Time, elapsed: Duration) {
        let validity = self.valid_until.since(now);
        assert!(validity <= self.ttl.duration(), "more validity than was requested");
        self.phase = Phase::Held;
        self.cancel_reservation();
        self.hold.set_round_trip(elapsed);
        if self.is_adopted() {
            self.nodes.iter_mut().for_each(|state| state.set_reached(true));
        }
    }

    /// Stops the release of a failed attempt from leaving a reservation for its request.
    pub fn cancel_reservation(&mut self) {
        self.kind.cancel_reservation();
    }

    /// Adds to `attempt` the resource that each refusing node found taken, if the lock has several.
    pub fn name_conflicts(&self, attempt: &mut Attempt, settings: &Settings) {
        let refused =
            self.nodes.ids().filter(|node| matches!(self.claim.vote(*node), Vote::Refused));
        let name = |node: NodeId| {
            let key = self.keys().nth(self.conflicts().key_index(node))?;
            Some((node.index(), key.get(settings.key_prefix.len()..)?.into()))
        };
        attempt.taken = self.kind().has_many_keys().then(|| refused.filter_map(name).collect());
    }

    /// Returns the nodes on which another client may be in the way of this failed claim.
    ///
    /// Under an admission rule that includes the granting nodes, which list the other holders.
    pub fn contended_nodes(&self) -> NodeSet {
        let is_contended = |node: &NodeId| match self.claim.vote(*node) {
            Vote::Refused | Vote::Pending | Vote::Unknown(_) => true,
            Vote::Granted => self.kind().has_admission_rule(),
            Vote::Failed(_) | Vote::NotSent(_) => false,
        };
        self.nodes
            .ids()
            .filter(|node| self.nodes[*node].is_reached())
            .filter(is_contended)
            .collect()
    }
}
