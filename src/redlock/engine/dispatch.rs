//! Sends lease commands to the nodes, and turns each reply or failure into a vote.

use super::{Engine, Stamped};
use crate::{
    error::{NodeError, ProtocolError, Vote},
    redlock::{
        connection::session::{Command, Delivery, Session},
        kind::{Verb, exclusive, script::Script, stamp::ExtendStep},
        lease::{Lease, Phase},
        util::{LeaseId, NodeId, NodeSet},
        wire::{
            acl::Permission, ballot::Ballot, command::Invocation, resp::encode::replace_last_word,
            server_error::ServerError,
        },
    },
    text::quoted,
    types::Time,
};

// Sending.
impl Engine {
    /// Sends the command `verb` for the lock with lease `id` to the nodes in `targets`. The command
    /// is encoded only once, unless the servers need different forms of it.
    ///
    /// A command that ends a hold also serves the wait queue, in the same write.
    ///
    /// A node that cannot be sent the command may be recorded at once as a failed vote, so the
    /// caller must [`settle`](Self::settle) the lease afterwards to act on the outcome.
    pub(super) fn broadcast(&mut self, now: Time, id: LeaseId, verb: Verb, targets: NodeSet) {
        if let Some(lease) = self.leases.get(id) {
            self.send(now, lease.command(id, verb), targets, true);
        }
    }

    /// Sends `command` to `targets`. If `may_serve` is `false`, the caller serves the wait queue.
    pub(super) fn send(&mut self, now: Time, command: Command, targets: NodeSet, may_serve: bool) {
        let (kind, verb) = (command.kind, command.verb);
        // The arms are equal on purpose. In the first two, `kind` and `verb` are constants, which
        // lets the compiler remove most branches from the loop over the nodes.
        match (kind, verb) {
            (exclusive::KIND, Verb::Acquire) => {
                self.send_inline(now, Command { kind, verb, ..command }, targets, may_serve);
            }
            (exclusive::KIND, Verb::Release) => {
                self.send_inline(now, Command { kind, verb, ..command }, targets, may_serve);
            }
            _ => self.send_inline(now, command, targets, may_serve),
        }
    }

    /// Encodes `command` for the first of `targets` and reuses the bytes for the others. Only a
    /// fenced command's last word, the server's run ID, is rewritten for each node.
    #[inline(always)]
    fn send_inline(&mut self, now: Time, command: Command, targets: NodeSet, may_serve: bool) {
        let Some(lease) = self.leases.get_mut(command.lease) else {
            return;
        };
        let (verb, overdue) = (command.verb, lease.overdue(now, self.settings.connect_timeout));
        let has_counter =
            (verb.includes_run_id() || verb == Verb::Repair) && !lease.counter_key().is_empty();
        let (has_run_id, mut run_id_len) = (has_counter && verb.includes_run_id(), 0);
        let (knows_value, mut encoded) = (verb == Verb::Release && lease.knows_value(now), None);
        let batchable = lease.batchable_on(now, verb, targets, self.quorum);
        let is_served = may_serve && self.settings.wait_queue;
        let serving = if is_served { lease.frees(verb, targets) } else { NodeSet::default() };
        let is_deletion = lease.is_plain_deletion(now, verb);
        let mut sent = targets;
        for node in targets {
            let session = &mut self.sessions[node.index()];
            let checks_key = session.identity().replaces_other_types;
            let serves = serving.contains(node) && session.may_queue();
            let by = if serves && is_deletion && session.supports_batches(now) {
                Invocation::Serving
            } else {
                single_invocation(session, command, knows_value)
            };
            // The name of a fencing counter, and the way to increment it, depend on the server.
            let counter =
                has_counter.then(|| (session.identity().is_cluster_mode, session.lacks_hincrby()));
            let names_run = by == Invocation::Serving && !session.marked_run().is_empty();
            let step = lease.first_step(command, session, &mut self.random);
            let form = (by, step, counter, checks_key, names_run.then_some(node));
            if encoded.replace(form) != Some(form) {
                lease.encode(&mut self.scratch, now, command, (by, step), session, &self.settings);
            } else if has_run_id {
                replace_last_word(&mut self.scratch, run_id_len, session.run().as_bytes());
            }
            if has_run_id {
                run_id_len = session.run().len();
            }
            // A batch always serves the queues, and lowers no expiry.
            let may_batch = may_serve
                && by != Invocation::Source
                && step == ExtendStep::Raise
                && batchable.contains(node);
            let delivery = session.deliver(now, &self.scratch, command, by, may_batch, overdue);
            if !matches!(delivery, Delivery::Sent) {
                sent.remove(node);
                record_delivery(lease, node, command, delivery);
            } else if serves && by != Invocation::Serving {
                session.serve_queues(now, lease.keys(), overdue);
            }
        }
        lease.command_sent(sent, verb);
    }

    /// Sends the commands that were held back while `node` was connecting or otherwise unavailable,
    /// if they are still needed.
    pub(super) fn send_parked(&mut self, now: Time, node: NodeId) {
        for command in self.session(node).take_parked() {
            self.resend(now, node, command);
        }
    }

    /// Sends one of the commands that were held back while `node` was unavailable, to test whether
    /// the node has recovered.
    ///
    /// For a cluster node, all of those commands are sent, because a reply from one of its servers
    /// says nothing about the others.
    pub(super) fn retry_parked(&mut self, now: Time, node: NodeId) {
        if self.sessions[node.index()].is_cluster() {
            return self.send_parked(now, node);
        }
        while let Some(command) = self.session(node).take_first_parked() {
            if self.resend(now, node, command) {
                return;
            }
        }
    }

    /// Sends a command that was held back while `node` was unavailable, if the command is still
    /// needed. Returns `true` in that case.
    fn resend(&mut self, now: Time, node: NodeId, command: Command) -> bool {
        let command = self.current(command);
        let quarantine = self.quarantines.error(now, node, self.keys_of(command.lease));
        if let Some(error) = quarantine.filter(|_| command.verb.is_claim()) {
            self.record_vote(now, node, command, Vote::NotSent(error));
            return false;
        }
        let lease = self.leases.get(command.lease);
        let is_wanted = lease.is_some_and(|lease| lease.wants(now, node, command));
        if is_wanted {
            self.send(now, command, node.into(), true);
            self.settle(now, command.lease);
        }
        is_wanted
    }

    /// Resends a script call that is still needed, after the node replied `NOSCRIPT`, its batch
    /// failed or it reported a `stamp`. The node's vote belongs to the original call.
    pub(super) fn send_again(
        &mut self,
        now: Time,
        node: NodeId,
        command: Command,
        by: Invocation,
        stamp: Option<u64>,
    ) {
        let command = self.current(command);
        let mut lease = self.leases.get_mut(command.lease);
        if let Some(lease) = &mut lease {
            lease.command_settled(node, command);
        }
        let Some(lease) = lease.filter(|lease| lease.wants(now, node, command)) else {
            self.stats.abandoned_replies += 1;
            return self.settle(now, command.lease);
        };
        let session = &mut self.sessions[node.index()];
        let step = match stamp {
            Some(stamp) => lease.second_step(stamp),
            None => lease.first_step(command, session, &mut self.random),
        };
        let form = (session.permitted_form(by), step);
        lease.encode(&mut self.scratch, now, command, form, session, &self.settings);
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        session.check_role(now);
        match session.send(&self.scratch, command, by, false, overdue) {
            Ok(_) => {
                lease.command_sent(node.into(), command.verb);
                // Any earlier call of the queue script found the lock still held.
                if self.settings.wait_queue && !lease.frees(command.verb, node.into()).is_empty() {
                    session.serve_queues(now, lease.keys(), overdue);
                }
            }
            Err(error) => self.record_vote(now, node, command, Vote::NotSent(error)),
        }
    }

    /// Queues a release to be sent when `node` is available again. Drops the release instead if the
    /// lock cannot have reached that node, or if too many commands already wait for the node.
    fn requeue_release(&mut self, now: Time, node: NodeId, command: Command) {
        match self.leases.get_mut(command.lease) {
            Some(lease) if lease.has_reached(node) => {
                record_delivery(lease, node, command, self.sessions[node.index()].park(command));
                self.settle(now, command.lease);
            }
            _ => self.record_vote(now, node, command, Vote::NotSent(NodeError::Closed)),
        }
    }

    /// Returns `command` with its lease ID brought up to date.
    ///
    /// A lock gets a new lease ID when it is handed to a local waiter. Its keys stay the same, so a
    /// reply to an earlier command applies to the new holder.
    fn current(&self, command: Command) -> Command {
        Command { lease: self.leases.latest(command.lease).unwrap_or(command.lease), ..command }
    }
}

// Receiving.
impl Engine {
    /// Handles the plain success reply of `node` to `command`, which was recognized by its bytes
    /// without being decoded.
    ///
    /// The grant of an acquire or release takes a short path, because most replies are of that kind
    /// and most of them decide nothing.
    #[inline]
    pub(super) fn handle_grant(&mut self, now: Time, node: NodeId, command: Command) {
        match command.verb {
            _ if self.sessions[node.index()].can_send_parked() => {
                self.handle_any_grant(now, node, command);
            }
            verb @ Verb::Acquire => self.count_grant(now, node, Command { verb, ..command }),
            verb @ Verb::Release => self.count_grant(now, node, Command { verb, ..command }),
            _ => self.handle_any_grant(now, node, command),
        }
    }

    #[inline(always)] // A caller with a constant verb keeps only the code for that verb.
    fn count_grant(&mut self, now: Time, node: NodeId, command: Command) {
        let Some(lease) = self.leases.get_mut(command.lease) else {
            return self.handle_any_grant(now, node, command);
        };
        self.stats.abandoned_replies += u64::from(!lease.awaits(command));
        lease.record_vote(node, command, Vote::Granted, None);
        // A watch extends to each node that grants the lock late.
        if lease.needs_settling_after_grant(self.quorum) || !self.watches.is_empty() {
            self.settle(now, command.lease);
        }
    }

    #[cold] // Keeps the short path small.
    fn handle_any_grant(&mut self, now: Time, node: NodeId, command: Command) {
        let command = self.current(command);
        let vote = self.doubt(now, node, command).map_or(Vote::Granted, Vote::Failed);
        self.handle_vote(now, node, command, vote);
    }

    /// Turns the decoded reply of `node` to `command` into a vote. Fails if the reply has the right
    /// shape but belongs to another command.
    pub(super) fn handle_reply(
        &mut self,
        now: Time,
        node: NodeId,
        command: Command,
        by: Invocation,
        ballot: Ballot,
    ) -> Result<(), ProtocolError> {
        let command = self.current(command);
        if self.is_foreign(command, &ballot) {
            return Err(ProtocolError::UnexpectedReply);
        }
        let is_grant =
            matches!(ballot, Ballot::Granted | Ballot::Counted { .. } | Ballot::Listed { .. });
        let doubt = is_grant.then(|| self.doubt(now, node, command)).flatten();
        let (id, round, drift) = (command.lease, command.round, self.settings.drift);
        let vote = match doubt.map_or(ballot, Ballot::Failed) {
            // A cluster router replaces a doubted grant with the error.
            Ballot::Failed(doubt) if self.outlasts(now, command, &doubt) => {
                if let Some(lease) = self.leases.get_mut(id) {
                    lease.record_listed(now, node, round, drift);
                }
                Vote::Granted
            }
            // A cluster router has stopped waiting for a command that may still run.
            Ballot::Failed(NodeError::Timeout) => Vote::Unknown(NodeError::Timeout),
            Ballot::Failed(error) if is_other_data(command, &error) => {
                self.stats.nodes[node.index()].not_locks +=
                    u64::from(command.verb == Verb::Release);
                Vote::Refused
            }
            Ballot::Failed(error) => Vote::Failed(self.explain(node, command, error)),
            Ballot::Granted => Vote::Granted,
            Ballot::SharedEntry => self.vote_on_shared_entry(node, id),
            Ballot::Wanted => {
                if let Some(lease) = self.leases.get(id) {
                    self.waiters.key_is_wanted(now, lease.key());
                }
                Vote::Granted
            }
            Ballot::Counted { count, .. } => {
                let lease = self.leases.get_mut(id);
                lease.map_or(Vote::Granted, |lease| {
                    lease.record_count(node, command.verb, round, count)
                })
            }
            Ballot::Listed { entry, detail, .. } => {
                if let Some(lease) = self.leases.get_mut(id) {
                    lease.record_limit(node, command.verb, detail);
                    lease.record_listed(now, node, round, drift);
                    // A quarantined node may have forgotten other holders.
                    if self.quarantines.remaining(now, node, lease.keys()).is_none() {
                        lease.record_holders(node, *entry, self.quorum);
                    }
                }
                Vote::Granted
            }
            Ballot::NoScript if by == Invocation::Source => {
                Vote::Failed(NodeError::Server("NOSCRIPT, although the script was sent".into()))
            }
            Ballot::NoScript => {
                self.send_again(now, node, command, Invocation::Source, None);
                return Ok(());
            }
            Ballot::Stamped(stamp) => {
                self.handle_stamp(now, Stamped { node, command, by, stamp });
                return Ok(());
            }
            Ballot::RefusedByScript { detail, .. } => {
                if let Some(lease) = self.leases.get_mut(id) {
                    lease.record_conflict(node, detail);
                }
                Vote::Refused
            }
            Ballot::Refused => Vote::Refused,
            Ballot::Unsent(error) => Vote::NotSent(error),
        };
        self.handle_vote(now, node, command, vote);
        Ok(())
    }

    /// Handles a command that was still unsent or unanswered when the connection to `node` closed.
    ///
    /// A release is normally kept and sent on the next connection. For any other command, `vote` is
    /// recorded as the node's vote.
    pub(super) fn command_lost(&mut self, now: Time, node: NodeId, command: Command, vote: Vote) {
        let command = self.current(command);
        match command.verb {
            Verb::Release => {
                if let (Some(lease), Vote::Unknown(_)) = (self.leases.get_mut(command.lease), vote)
                {
                    lease.release_unanswered(node);
                }
                self.requeue_release(now, node, command);
            }
            _ => self.record_vote(now, node, command, vote),
        }
    }

    /// Handles an unanswered command of a working connection that has closed, and is reopened at
    /// once.
    ///
    /// An extension is sent again. An acquire may already have run, so its request makes another
    /// attempt with a new token if this one finds no quorum. An adoption is repeated in that case
    /// too.
    pub(super) fn command_interrupted(
        &mut self,
        now: Time,
        node: NodeId,
        command: Command,
        vote: Vote,
    ) {
        let command = self.current(command);
        if let Some(lease) = self.leases.get_mut(command.lease) {
            if lease.retract_extension(node, command) {
                record_delivery(lease, node, command, self.sessions[node.index()].park(command));
                return self.settle(now, command.lease);
            }
            if let Phase::Claiming { request } | Phase::Confirming { request } = lease.phase() {
                if let Some(request) = self.requests.get_mut(request) {
                    request.record_interruption(lease.claim_deadline(), lease.tie_retries());
                }
            }
        }
        self.command_lost(now, node, command, vote);
    }

    /// Returns `true` if the reply `ballot` cannot be the answer to `command`. This can be detected
    /// only if the reply echoes the start of the lock token, or the command's `round`.
    fn is_foreign(&self, command: Command, ballot: &Ballot) -> bool {
        let id = match ballot {
            Ballot::Listed { entry, .. } if entry.round != command.round => return true,
            Ballot::Counted { id, .. }
            | Ballot::Listed { id, .. }
            | Ballot::RefusedByScript { id, .. } => id,
            _ => return false,
        };
        self.leases.get(command.lease).is_some_and(|it| !it.token().as_bytes().starts_with(id))
    }

    /// Returns an error if `node` granted `command` too soon after a failover for the grant to
    /// count. The node's old master may have given the lock to another client.
    ///
    /// Only extensions and confirmation rounds are checked. [`outlasts`](Self::outlasts) exempts
    /// some extensions.
    fn doubt(&self, now: Time, node: NodeId, command: Command) -> Option<NodeError> {
        self.quarantines
            .doubt(now, node, command.verb, self.keys_of(command.lease))
            .filter(|it| !self.outlasts(now, command, it))
    }

    /// Returns `true` if an extension can be accepted even though the master that granted it was
    /// promoted only recently. This is possible only if the locker has a single node.
    ///
    /// `doubt` contains the period for which clients may still use the old master. If the lock is
    /// already valid beyond that period, the old master refuses it to all of those clients.
    /// Accepting the extension now is then as safe as accepting the same reply when the period
    /// ends.
    fn outlasts(&self, now: Time, command: Command, doubt: &NodeError) -> bool {
        let NodeError::Restarted { stays_away } = doubt else {
            return false;
        };
        self.sessions.len() == 1
            && command.verb == Verb::Extend
            && now.after(*stays_away) < self.valid_until(command.lease)
    }

    /// Handles the vote that `node` gave in its reply to `command`. If the node could not run a
    /// release for now, the release is kept and sent again later.
    fn handle_vote(&mut self, now: Time, node: NodeId, command: Command, vote: Vote) {
        if matches!((command.verb, &vote), (Verb::Acquire | Verb::AcquireFenced, Vote::Failed(_))) {
            self.waiting().acquire_rejected(now, node, command.lease);
        }
        let (error, is_transient) = match &vote {
            Vote::Failed(error) => {
                let error = ServerError::from_node_error(error);
                (error, error.is_some_and(ServerError::defers_release))
            }
            Vote::NotSent(error) => (None, !error.is_permanent()),
            _ => (None, false),
        };
        let is_release = command.verb == Verb::Release;
        let Some(lease) = self.leases.get_mut(command.lease) else {
            self.stats.abandoned_replies += 1;
            return;
        };
        self.stats.abandoned_replies += u64::from(!lease.awaits(command));
        if is_release && is_transient && lease.may_be_on(node) {
            lease.release_delayed(node, vote);
            self.requeue_release(now, node, command);
            return self.session(node).schedule_retry(now);
        }
        // A release that does not find its key leaves the queue alone.
        if is_release && matches!(vote, Vote::Refused) && lease.was_watched() {
            let overdue = lease.overdue(now, self.settings.connect_timeout);
            self.sessions[node.index()].serve_queues(now, lease.keys(), overdue);
        }
        let is_forbidden = is_release && error == Some(ServerError::KeyDenied);
        if is_forbidden && lease.retry_release_later(now, node, self.settings.drift) {
            lease.release_delayed(node, vote);
            self.settle(now, command.lease);
        } else {
            self.record_vote(now, node, command, vote);
        }
        // Any reply but a transient error shows that the node works again.
        if !is_transient && self.session(node).can_send_parked() {
            self.send_parked(now, node);
        }
    }

    /// Records the vote of `node` on `command` in the lock's lease, and acts on the outcome if that
    /// vote decides it.
    fn record_vote(&mut self, now: Time, node: NodeId, command: Command, vote: Vote) {
        if let Some(lease) = self.leases.get_mut(command.lease) {
            let is_upkeep =
                matches!((command.verb, &vote), (Verb::Extend | Verb::Repair, Vote::Granted));
            let quarantine =
                is_upkeep.then(|| self.quarantines.error(now, node, lease.keys())).flatten();
            let is_copy_refused = matches!((command.verb, &vote), (Verb::Extend, Vote::Refused))
                && lease.is_member()
                && lease.phase().is_held();
            lease.record_vote(node, command, vote, quarantine);
            if is_copy_refused {
                return self.separation_refused(now, node, command.lease);
            }
            self.settle(now, command.lease);
        }
    }

    /// Makes a server error easier to act on, by adding what the server's message omits: the keys
    /// involved, the ACL permissions needed or the configuration to change.
    fn explain(&self, node: NodeId, command: Command, error: NodeError) -> NodeError {
        let (session, prefix) = (&self.sessions[node.index()], &self.settings.key_prefix);
        let Some(lease) = self.leases.get(command.lease) else {
            return error;
        };
        let in_slots = lease.counter_key_in_slots(session);
        let counters = in_slots.as_deref().unwrap_or_else(|| lease.counter_key());
        let keys = || list_keys(lease.keys().chain(lease.kind().split(counters)));
        let is_outside_prefix =
            in_slots.iter().any(|it| !lease.kind().first(it).starts_with(prefix));
        let config = |detail: &str| NodeError::Config(format!("{error}: {detail}").into());
        let auth = |detail: &str| NodeError::Auth(format!("{error}: {detail}").into());
        let is_cluster = session.identity().is_cluster_mode;
        match (ServerError::from_node_error(&error), Script::of(command.kind, command.verb)) {
            (Some(ServerError::CrossSlot), _) => config(&keys()),
            (Some(ServerError::NotALock), _) if error.is_permanent() => {
                config(&format!("{}; if a counter has the wrong type, delete it", keys()))
            }
            // The scripts' own text is part of their digests, so it is replaced here.
            (Some(ServerError::BadCounter), _) => {
                let counters = list_keys(lease.kind().split(counters));
                let text = format!(
                    "FENCING the counter {counters} is not a number from 0 to 2^53; delete it to \
                     restart it from the server's clock"
                );
                NodeError::Config(text.into())
            }
            (Some(ServerError::ClusterUnavailable | ServerError::Moved), _) if !is_cluster => {
                config(CLUSTER_HINT)
            }
            (Some(ServerError::KeyDenied), _) if is_outside_prefix => {
                let rule = Permission::CounterKeys.rule_for(prefix);
                auth(&format!("{} (the counter needs {rule})", keys()))
            }
            (Some(ServerError::KeyDenied), _) => auth(&keys()),
            (Some(ServerError::Denied), Some(script)) => {
                auth(&format!("the script needs {}", script.acl_rules()))
            }
            _ => error,
        }
    }
}

/// The advice for a node that is configured as a single server but belongs to a cluster.
const CLUSTER_HINT: &str = "the server is part of a cluster; use redis+cluster://";

/// Records in `lease` what the connection to `node` did with `command`: queued it for writing, held
/// it back for later, or rejected it.
#[cold]
fn record_delivery(lease: &mut Lease, node: NodeId, command: Command, delivery: Delivery) {
    match delivery {
        Delivery::Sent => lease.command_sent(node.into(), command.verb),
        Delivery::Deferred(error) => lease.release_delayed(node, Vote::NotSent(error)),
        Delivery::Parked => {}
        Delivery::Refused(error) => lease.record_vote(node, command, Vote::NotSent(error), None),
    }
}

/// Returns `true` if `error` shows that the lock's key has another type, so that it is neither free
/// nor this client's. In the reply to a command with fencing counters, the error may concern those.
fn is_other_data(command: Command, error: &NodeError) -> bool {
    let may_have_counters = match command.verb {
        Verb::AcquireFenced | Verb::Repair => true,
        Verb::Confirm => !command.kind.has_admission_rule(),
        Verb::Acquire | Verb::Adopt | Verb::Extend | Verb::Release => false,
    };
    !may_have_counters && ServerError::from_node_error(error) == Some(ServerError::NotALock)
}

/// Formats a list of keys for an error message.
fn list_keys<'a>(keys: impl Iterator<Item = &'a [u8]>) -> String {
    keys.map(quoted).collect::<Vec<_>>().join(", ")
}

/// Chooses the form of a command that serves no queue. `knows_value` is `true` for a release whose
/// key has a known value.
#[inline(always)] // Lets the loop over the nodes look up the script only once.
fn single_invocation(session: &Session, command: Command, knows_value: bool) -> Invocation {
    if knows_value {
        let by = session.compare_delete_support().method_for(command.kind, command.verb);
        if by.is_native() {
            return by;
        }
    }
    match Script::of(command.kind, command.verb) {
        Some(script) if session.needs_eval(script) => session.permitted_form(Invocation::Source),
        // A script takes the place of `SET`.
        None if session.identity().replaces_other_types => Invocation::Source,
        _ => Invocation::Digest,
    }
}
