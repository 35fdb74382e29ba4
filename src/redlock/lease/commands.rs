//! Tracks a lease's commands on each node: which to send, and what each reply means.

use std::time::Duration;

use smallvec::SmallVec;

use super::{COUNTER_SUFFIX, FencingState, Lease, Membership, Origin, Phase};
use crate::{
    error::{NodeError, Vote},
    redlock::{
        connection::session::{Command, Session},
        kind::{ScriptArgs, Verb, semaphore::Listing, stamp::ExtendStep},
        quorum::{Quorum, Verdict},
        rules::{forced_write_back_time, write_back_time},
        settings::Settings,
        util::{LeaseId, NodeId, NodeSet, hash_slot::sibling_key, names},
        wire::command::{
            CommandArgs, Invocation, encode, encode_release, encode_serving_release, encode_set,
        },
    },
    types::{Drift, Time, Ttl, valid_until},
};

impl Lease {
    /// Creates a `Command` for the operation `verb` in the current round. It is used later to match
    /// a node's reply to this lease, operation and round. `id` is this lease's ID.
    pub fn command(&self, id: LeaseId, verb: Verb) -> Command {
        Command { lease: id, kind: self.kind(), verb, round: self.round, key_hash: self.key_hash }
    }

    /// Returns the nodes on which `verb` may be sent in a batch with other locks.
    ///
    /// A server rejects a whole batch if its ACL denies one key. A lock therefore joins a batch
    /// only if a quorum has granted it and the node has reported no error for it.
    pub fn batchable_on(&self, now: Time, verb: Verb, targets: NodeSet, quorum: Quorum) -> NodeSet {
        let is_plain_extension = verb == Verb::Extend && self.kind().is_plain();
        let is_batchable = (is_plain_extension || self.is_plain_deletion(now, verb))
            && self.acquire.verdict(quorum) == Verdict::Won;
        match is_batchable {
            true => targets.without(self.acquire.failed()).without(self.change.failed()),
            false => NodeSet::default(),
        }
    }

    /// Returns `true` if `verb` deletes the one key of an exclusive lock.
    pub fn is_plain_deletion(&self, now: Time, verb: Verb) -> bool {
        verb == Verb::Release && self.kind().is_plain() && self.keep_for(now).is_zero()
    }

    /// Returns `true` if `verb` removes the lock's own keys or entry, and leaves no minimum hold.
    pub(crate) fn is_deletion(&self, now: Time, verb: Verb) -> bool {
        verb == Verb::Release && self.keep_for(now).is_zero() && self.link().is_none()
    }

    /// Returns the server's run for a release that serves the wait queue, or an empty string.
    ///
    /// Only a grant to a fenced waiter needs the run. The script can usually look it up, but that is
    /// too slow for a lock whose holders are all fenced.
    pub(crate) fn serving_run<'a>(&self, session: &'a Session) -> &'a str {
        if self.is_fenced() { session.run() } else { session.marked_run() }
    }

    /// Replaces the contents of `out` with `command`, encoded for the server of `session`.
    pub fn encode(
        &self,
        out: &mut Vec<u8>,
        now: Time,
        command: Command,
        (by, ref step): (Invocation, ExtendStep), // A plain command need not copy `step`.
        session: &Session,
        settings: &Settings,
    ) {
        out.clear();
        let is_simple = self.kind().is_plain() && by == Invocation::Digest;
        let key = self.key();
        let token = self.token();
        match command.verb {
            Verb::Acquire if is_simple => {
                return encode_set(out, key, token, &settings.label, self.ttl);
            }
            verb if is_simple && self.is_plain_deletion(now, verb) => {
                return encode_release(out, key, token);
            }
            Verb::Release if by == Invocation::Serving => {
                return encode_serving_release(
                    out,
                    command.kind,
                    &self.key,
                    token,
                    self.serving_run(session),
                );
            }
            _ => {}
        }
        let in_slots = self.counter_key_in_slots(session);
        let stand_ins = self.stand_ins();
        let args = CommandArgs {
            kind: command.kind,
            key: &self.key,
            counter: in_slots.as_deref().unwrap_or_else(|| self.counter_key()),
            counter_ttl: settings.counter_ttl,
            token: self.token(),
            label: &settings.label,
            ttl: self.ttl_for(now, command.verb, settings.drift),
            keep_for: match token.is_pattern() {
                true => forced_write_back_time(session.sends_notifications()),
                false => self.keep_for(now),
            },
            count: self.fencing.read(|it| it.count(command.verb)),
            run_id: session.run(),
            script_args: ScriptArgs {
                lacks_hincrby: session.lacks_hincrby(),
                checks_key: session.identity().replaces_other_types,
                source: self.link().map(|link| link.source),
                step: *step,
                is_lost: command.verb == Verb::Repair && self.is_defending(),
                stand_ins,
                stand_in_ttl: write_back_time(stand_ins + 1),
                ..self.kind.script_args(
                    now,
                    command.round,
                    self.fencing.read(FencingState::block_len),
                )
            },
        };
        encode(out, command.verb, by, args);
    }

    /// Returns the TTL that the command for `verb` sets if it is sent at `now`.
    fn ttl_for(&self, now: Time, verb: Verb, drift: Drift) -> Ttl {
        let ttl = match verb {
            Verb::Extend if !self.is_defending() => self.ttl,
            Verb::Extend | Verb::Repair => self.repair_ttl(now, drift),
            _ => return self.ttl,
        };
        ttl.max(Ttl::round_up(self.extensions.read(|it| it.min_hold_until).since(now)))
    }

    /// Returns names for the fencing counter keys that hash to the same slots as the lock's keys,
    /// as a server in cluster mode requires.
    ///
    /// Returns `None` if the lock has no fencing, the server is not in cluster mode, or no such
    /// name exists.
    pub fn counter_key_in_slots(&self, session: &Session) -> Option<SmallVec<u8, 128>> {
        if !self.is_fenced() || !session.identity().is_cluster_mode {
            return None;
        }
        if !self.kind().has_many_keys() {
            return sibling_key(&self.key, COUNTER_SUFFIX);
        }
        let mut counters = Vec::new();
        for key in self.keys() {
            names::push(&mut counters, &[&sibling_key(key, COUNTER_SUFFIX)?]);
        }
        Some(counters.into())
    }

    /// Returns `true` if a release may use a native compare-and-delete command. Such a command
    /// needs the key's exact value, so this engine must have generated the lock token and sent no
    /// stamp or mark. There must also be no minimum hold time that still requires the key to stay.
    pub fn knows_value(&self, now: Time) -> bool {
        self.owner.origin == Origin::Acquired
            && self.keep_for(now).is_zero()
            && !self.extensions.read(|it| it.shortening.may_be_stamped)
            && !self.may_be_marked()
    }

    /// Returns the reply deadline for a command that is sent at `now`. If a node has not answered
    /// by then, its connection is closed as dead. Replies to earlier commands can postpone this.
    ///
    /// The deadline is late enough for the connection to outlast an attempt to acquire the lock. An
    /// acquire in the server's buffer still runs after the attempt has ended, so its release must
    /// follow it on the same connection.
    pub fn overdue(&self, now: Time, connect_timeout: Duration) -> Time {
        let rounds = if self.is_fenced() { 2 } else { 1 };
        now.after(connect_timeout.max(self.node_timeout.saturating_mul(rounds + 1)))
    }

    /// Starts a new round, and returns the nodes to send its command to. The round is an extension,
    /// the release or a confirmation round.
    ///
    /// The result contains each node in `candidates` that the acquire command may have reached.
    /// Every other node is recorded at once as having refused or failed.
    pub fn begin_round(&mut self, now: Time, deadline: Time, candidates: NodeSet) -> NodeSet {
        self.round += 1;
        self.change.begin(self.nodes.all(), now, deadline);
        self.nodes.begin_round();
        let targets = candidates.within(self.nodes.reached());
        for node in self.nodes.all().without(targets) {
            // Report why the node never got the lock, if that is known.
            let vote = match self.acquire.vote(node).error() {
                _ if self.nodes.with(Membership::Denied).contains(node) => Vote::Refused,
                None | Some(NodeError::Timeout | NodeError::Connecting) => {
                    Vote::NotSent(NodeError::LeftOut)
                }
                Some(error) => Vote::NotSent(error.clone()),
            };
            self.change.cast(node, vote);
        }
        targets
    }

    /// Returns `true` if a command that could not be sent earlier should still be sent to `node`.
    pub fn wants(&self, now: Time, node: NodeId, command: Command) -> bool {
        match command.verb {
            Verb::Release => self.nodes.release_pending().contains(node),
            Verb::Repair => {
                self.phase.excludes_others()
                    && now < self.excludes_until()
                    && !(self.nodes.holders() | self.nodes.setting())
                        .without(self.unmarked())
                        .contains(node)
            }
            Verb::Extend if self.is_defending() => {
                // The validity has ended with the loss, so only the defence has begun a round since.
                command.round == self.round
                    && self.valid_until <= self.change.started()
                    && now < self.excludes_until()
            }
            _ if now >= self.valid_until => false,
            // Send it even if the lock was won without this node, so that more than a bare quorum
            // has the lock.
            Verb::Acquire | Verb::AcquireFenced | Verb::Adopt => {
                !matches!(self.phase, Phase::Releasing(_)) && self.acquire.is_pending(node)
            }
            Verb::Confirm => self.is_confirming(command.round) && self.change.is_pending(node),
            // Send it even if the other nodes have decided the extension. Otherwise the key would
            // expire on the slowest node.
            Verb::Extend => {
                (self.phase.is_held() || self.phase == Phase::Detached)
                    && command.round == self.round
                    && self.change.is_pending(node)
            }
        }
    }

    /// Returns `true` if the lease still expects the reply to `command`, and `false` if it has
    /// moved on to a later step. The statistics then count the reply as abandoned, although it can
    /// still update what the lease knows about the node.
    pub fn awaits(&self, command: Command) -> bool {
        match command.verb {
            Verb::Acquire | Verb::AcquireFenced | Verb::Adopt | Verb::Repair => {
                !matches!(self.phase, Phase::Releasing(_))
            }
            Verb::Confirm => self.is_confirming(command.round),
            Verb::Extend => self.is_extending(command.round),
            Verb::Release => true,
        }
    }

    /// Records that a command was queued on the connections to `nodes`.
    pub fn command_sent(&mut self, nodes: NodeSet, verb: Verb) {
        self.nodes.command_sent(nodes, verb);
        if verb == Verb::Repair {
            self.mark_sent(nodes);
        }
    }

    /// Records that `command` was answered, lost or never sent.
    pub fn command_settled(&mut self, node: NodeId, command: Command) {
        if command.verb.takes_lock() || command.verb == Verb::Repair {
            self.nodes.setting_settled(node.into());
        } else if command.round == self.round {
            self.nodes.change_settled(node.into());
        }
    }

    /// Records the outcome of `command` on `node`, whether it arrives in time or late.
    ///
    /// `quarantine` is set if the node granted an extension or repair while it was quarantined.
    #[inline(always)] // A caller with a constant vote keeps only the code for that vote.
    pub fn record_vote(
        &mut self,
        node: NodeId,
        command: Command,
        vote: Vote,
        quarantine: Option<NodeError>,
    ) {
        self.command_settled(node, command);
        match command.verb {
            Verb::Acquire | Verb::AcquireFenced | Verb::Adopt => self.record_acquire(node, vote),
            Verb::Confirm => self.record_confirmation(node, command.round, vote),
            Verb::Extend => self.record_extension(node, command.round, vote, quarantine),
            Verb::Release => {
                self.nodes.release_settled(node);
                let is_repeat = matches!(vote, Vote::Refused)
                    && self.delays.read(|it| it.maybe_released.contains(node));
                let vote = match vote {
                    Vote::Granted if self.was_lost_on(node) => Vote::Refused,
                    _ if is_repeat => Vote::Granted,
                    vote => vote,
                };
                self.change.cast(node, vote);
            }
            Verb::Repair if matches!(vote, Vote::Granted) => {
                self.nodes.repair_granted(node, quarantine.is_some());
            }
            Verb::Repair if matches!(vote, Vote::Refused) => {}
            Verb::Repair => self.mark_failed(node),
        }
    }

    /// Records that the reply of `node` to the release is lost. If the lock was valid there, a
    /// repeated release that finds no key does not show that the lock had been lost.
    pub fn release_unanswered(&mut self, node: NodeId) {
        if self.change.started() < self.valid_until && !self.nodes.refused().contains(node) {
            self.delays.force().maybe_released.insert(node);
        }
    }

    /// Records that `node` lacks the lock. If the lock is a semaphore permit, the node also stops
    /// counting towards the permit's quorum.
    pub fn deny(&mut self, node: NodeId) {
        self.nodes.deny(node);
        self.kind.forget(node);
    }

    /// Records the code in the reply of `node` to an attempt: which of several resources was taken,
    /// or another client's different number of permits.
    pub fn record_conflict(&mut self, node: NodeId, code: u16) {
        self.kind.record_conflict(node, code);
    }

    /// Records the number of permits in a reply to `verb` that lists this client, or 0 for none.
    ///
    /// The reply to an acquire names another client's different number. Any other reply names the
    /// number in this client's own entry.
    pub fn record_limit(&mut self, node: NodeId, verb: Verb, limit: u16) {
        if verb == Verb::Acquire {
            self.record_conflict(node, limit);
        } else if self.is_adopted() && limit > 0 {
            self.kind.record_stored_limit(limit.into());
        }
    }

    /// Records that `node` listed this client as a holder of the semaphore when it ran the command
    /// of `round`. Also records the earliest time at which the client's entry in that list can
    /// expire.
    ///
    /// Does nothing unless `round` is the acquire's round (0) or the current round.
    pub fn record_listed(&mut self, now: Time, node: NodeId, round: u32, drift: Drift) {
        let started = match round {
            0 => self.acquire.started(),
            _ if round == self.round => self.change.started(),
            _ => return,
        };
        if self.kind().has_admission_rule() {
            let until = valid_until(started, self.ttl_of(round), drift);
            self.kind.admission().record_entry(now, node, until);
        }
    }

    /// Records the other semaphore holders that `node` listed in its reply. The lease uses these
    /// lists to decide whether a permit is left for this client.
    ///
    /// A list from an earlier round does not count. Neither does a list from a node that stored
    /// this client's permit late and cannot vote yet.
    pub fn record_holders(&mut self, node: NodeId, entry: Listing, quorum: Quorum) {
        if self.is_adopted() {
            self.kind.infer_max_holders(&entry);
        }
        let is_late = matches!(self.nodes.membership(node), Membership::Late | Membership::Joining);
        if entry.round == self.round && !is_late {
            let is_held = self.phase.is_held() || self.is_adopted();
            self.kind.record_holders(node, entry, is_held, quorum);
        }
    }

    /// Records that the server of `node` has restarted, which may have lost the lock before its
    /// release.
    pub fn record_restart(&mut self, node: NodeId) {
        if let Some(delays) = self.delays.get_mut() {
            delays.maybe_released.remove(node);
        }
    }

    /// Handles the deadline for replies to the current acquire, extension or release: records a
    /// failed vote for every node that has not replied.
    pub fn expire(&mut self, now: Time) {
        let reached = self.nodes.reached();
        match self.phase {
            Phase::Acquiring { .. } => self.acquire.expire(reached),
            // The timer was set for `reconfirm_at`.
            Phase::Confirming { .. } if now < self.change.deadline() => {}
            Phase::Confirming { .. } => {
                for node in self.nodes.all() {
                    if self.change.is_pending(node) {
                        self.record_confirmation(
                            node,
                            self.round,
                            Vote::Unknown(NodeError::Timeout),
                        );
                    }
                }
                self.acquire.expire(reached);
            }
            Phase::Extending { .. } | Phase::Releasing(_) => {
                self.change.expire(self.nodes.changing());
            }
            Phase::Detached => {
                self.acquire.expire(reached);
                self.change.expire(self.nodes.changing());
                self.nodes.all().for_each(|node| self.offer_not_stored(node));
                self.nodes.setting_settled(self.nodes.all());
                self.nodes.change_settled(self.nodes.all());
            }
            Phase::Offered { .. } | Phase::Held | Phase::Defending | Phase::Lost => {}
        }
    }

    pub(super) fn is_confirming(&self, round: u32) -> bool {
        matches!(self.phase, Phase::Confirming { .. }) && round == self.round
    }

    pub(super) fn is_extending(&self, round: u32) -> bool {
        matches!(self.phase, Phase::Extending { .. }) && round == self.round
    }
}
