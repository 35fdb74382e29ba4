//! Sends lease commands to the nodes.

use super::Engine;
use crate::{
    error::{NodeError, Vote},
    redlock::{
        connection::session::{Command, Delivery, Session},
        kind::{Verb, exclusive, script::Script, stamp::ExtendStep},
        lease::{Lease, Phase},
        util::{LeaseId, NodeId, NodeSet},
        wire::{command::Invocation, resp::encode::replace_last_word},
    },
    types::Time,
};

/// Whether a command that ends a hold also serves the wait queue.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Serving {
    Included,
    /// A local waiter's join follows, and serves the queue.
    LeftToJoin,
}

/// The properties of a server that affect the encoding of a command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Dialect {
    /// `true` if `SET NX` would replace a key of another type.
    replaces_other_types: bool,
    /// The name of a fencing counter and the way to increment it. Both are `false` for a command
    /// without a counter.
    tags_counter: bool,
    lacks_hincrby: bool,
    /// The node, if a serving release names its run.
    run_of: Option<NodeId>,
}

impl Engine {
    /// Sends the command `verb` for the lock with lease `id` to the nodes in `targets`. The command
    /// is encoded only once, unless the servers need different forms of it.
    ///
    /// A command that ends a hold also serves the wait queue, in the same write.
    ///
    /// A node that cannot be sent the command may be recorded at once as a failed vote.
    pub(super) fn broadcast(&mut self, now: Time, id: LeaseId, verb: Verb, targets: NodeSet) {
        self.send(now, self.leases[id].command(id, verb), targets, Serving::Included);
    }

    /// Sends `command` to `targets`.
    pub(super) fn send(&mut self, now: Time, command: Command, targets: NodeSet, serving: Serving) {
        let kind = command.kind;
        let verb = command.verb;
        // The records come first, because the process may exit as soon as the release is answered.
        if verb == Verb::Release {
            self.send_hold_records(now, command.lease, targets);
            self.send_release_records(now, command.lease, targets);
            if self.waiters.has_sightings() {
                let freed = self.leases[command.lease].frees(verb, targets);
                self.waiting().released_here(command.lease, freed);
            }
        }
        // The arms are equal on purpose. In the first two, `kind` and `verb` are constants, which
        // lets the compiler remove most branches from the loop over the nodes.
        match (kind, verb) {
            (exclusive::KIND, Verb::Acquire) => {
                self.send_inline(now, Command { kind, verb, ..command }, targets, serving);
            }
            (exclusive::KIND, Verb::Release) => {
                self.send_inline(now, Command { kind, verb, ..command }, targets, serving);
            }
            _ => self.send_inline(now, command, targets, serving),
        }
    }

    /// Encodes `command` for the first of `targets` and reuses the bytes for the others. Only a
    /// fenced command's last word, the server's run ID, is rewritten for each node.
    #[inline(always)]
    fn send_inline(&mut self, now: Time, command: Command, targets: NodeSet, serving: Serving) {
        let lease = &mut self.leases[command.lease];
        let verb = command.verb;
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        let has_counter =
            (verb.includes_run_id() || verb == Verb::Repair) && !lease.counter_key().is_empty();
        let has_run_id = has_counter && verb.includes_run_id();
        let mut run_id_len = 0;
        let knows_value = verb == Verb::Release && lease.knows_value(now);
        let mut encoded = None;
        let batchable = lease.batchable_on(now, verb, targets, self.nodes.quorum());
        let may_serve = serving == Serving::Included;
        let is_served = may_serve && self.settings.wait_queue;
        let freed = if is_served { lease.frees(verb, targets) } else { NodeSet::default() };
        let is_deletion = lease.is_deletion(now, verb);
        let mut sent = targets;
        let sessions = self.nodes.sessions_mut();
        for node in targets {
            let session = &mut sessions[node.index()];
            let serves = freed.contains(node) && session.may_queue();
            let by = if serves && is_deletion && session.can_serve_in_release(now) {
                Invocation::Serving
            } else {
                single_invocation(session, command, knows_value)
            };
            let names_run = by == Invocation::Serving && !lease.serving_run(session).is_empty();
            let step = lease.first_step(command, session, &mut self.random);
            let dialect = Dialect {
                replaces_other_types: session.identity().replaces_other_types,
                tags_counter: has_counter && session.identity().is_cluster_mode,
                lacks_hincrby: has_counter && session.lacks_hincrby(),
                run_of: names_run.then_some(node),
            };
            let form = (by, step, dialect);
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
            } else if verb.takes_lock() && self.settings.wait_queue {
                session.prepare_release(now, overdue);
            }
        }
        lease.command_sent(sent, verb);
    }

    /// Sends the commands that were held back while `node` was connecting or otherwise unavailable,
    /// if they are still needed.
    pub(super) fn send_parked(&mut self, now: Time, node: NodeId) {
        for command in self.nodes[node].take_parked() {
            self.resend(now, node, command);
        }
    }

    /// Sends one of the commands that were held back while `node` was unavailable, to test whether
    /// the node has recovered.
    ///
    /// For a cluster node, all of those commands are sent, because a reply from one of its servers
    /// says nothing about the others.
    pub(super) fn retry_parked(&mut self, now: Time, node: NodeId) {
        if self.nodes[node].is_cluster() {
            return self.send_parked(now, node);
        }
        while let Some(command) = self.nodes[node].take_first_parked() {
            if self.resend(now, node, command) {
                return;
            }
        }
    }

    /// Sends a command that was held back while `node` was unavailable, if the command is still
    /// needed. Returns `true` in that case.
    fn resend(&mut self, now: Time, node: NodeId, command: Command) -> bool {
        let Some(command) = self.leases.current(command) else {
            return false;
        };
        let lease = &self.leases[command.lease];
        let quarantine =
            self.nodes.quarantines().attempt_error(now, node, lease.is_adopted(), lease.keys());
        if let Some(error) = quarantine
            && command.verb.takes_lock()
        {
            self.record_vote(now, node, command, Vote::NotSent(error));
            return false;
        }
        let is_wanted = lease.wants(now, node, command);
        if is_wanted {
            self.send(now, command, node.into(), Serving::Included);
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
        let lease = &mut self.leases[command.lease];
        lease.command_settled(node, command);
        // Another lease has released the token, and the command would undo that release.
        if lease.phase() == Phase::Detached && self.offers.released(lease.token()).is_some() {
            lease.expire(now);
        }
        if !lease.wants(now, node, command) {
            self.stats.abandoned_replies += 1;
            return;
        }
        let serving = match command.verb {
            Verb::Release => self.serving_of_repeat(now, command.lease),
            _ => Serving::Included,
        };
        let lease = &mut self.leases[command.lease];
        let session = &mut self.nodes[node];
        let step = match stamp {
            Some(stamp) => lease.second_step(stamp),
            None => lease.first_step(command, session, &mut self.random),
        };
        let form = (session.permitted_form(by), step);
        lease.encode(&mut self.scratch, now, command, form, session, &self.settings);
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        session.check_role(now);
        // The command may be sent again because its batch has failed.
        let may_batch = false;
        match session.send(&self.scratch, command, by, may_batch, overdue) {
            Ok(_) => {
                lease.command_sent(node.into(), command.verb);
                if command.verb == Verb::Release {
                    self.resent.add(node, command.lease, lease);
                }
                // Any earlier call of the queue script found the lock still held.
                let is_served = serving == Serving::Included && self.settings.wait_queue;
                if is_served && !lease.frees(command.verb, node.into()).is_empty() {
                    session.serve_queues(now, lease.keys(), overdue);
                }
            }
            Err(error) => self.record_vote(now, node, command, Vote::NotSent(error)),
        }
    }

    /// Queues a release to be sent when `node` is available again. Drops the release instead if the
    /// lock cannot have reached that node, or if too many commands already wait for the node.
    pub(super) fn requeue_release(&mut self, now: Time, node: NodeId, command: Command) {
        let lease = &mut self.leases[command.lease];
        if lease.has_reached(node) {
            record_delivery(lease, node, command, self.nodes[node].park(command));
        } else {
            self.record_vote(now, node, command, Vote::NotSent(NodeError::Closed));
        }
    }
}

/// Records in `lease` what the connection to `node` did with `command`: queued it for writing, held
/// it back for later, or rejected it.
#[cold]
pub(super) fn record_delivery(
    lease: &mut Lease,
    node: NodeId,
    command: Command,
    delivery: Delivery,
) {
    match delivery {
        Delivery::Sent => lease.command_sent(node.into(), command.verb),
        Delivery::Deferred(error) => lease.release_delayed(node, Vote::NotSent(error)),
        Delivery::Parked => {}
        Delivery::Refused(error) => lease.record_vote(node, command, Vote::NotSent(error), None),
    }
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
