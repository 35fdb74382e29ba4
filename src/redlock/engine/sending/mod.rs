//! Commands on their way to the nodes, and what comes back for each.

mod naming;

use self::naming::counter_in_slot;
use super::{Engine, settings::Settings};
use crate::{
    error::{NodeError, ProtocolError, Vote},
    redlock::{
        connection::session::{Asked, Command, Delivery, Expected},
        util::{ids::LeaseId, nodes::NodeId},
        wire::{
            ballot::{Ballot, Entry},
            command::{By, Verb, encode},
            kind::Kind,
            script::Script,
            server_error::ServerError,
        },
    },
    types::time::Time,
};

impl Engine {
    /// Sends one command to several nodes. It is built once, unless each is told its own run.
    pub(super) fn broadcast(
        &mut self,
        now: Time,
        id: LeaseId,
        verb: Verb,
        to: impl Iterator<Item = NodeId>,
    ) {
        let overdue = self.overdue(now, id);
        let Some(lease) = self.leases.get(id) else {
            return;
        };
        let command = Command { lease: id, kind: lease.kind, verb, round: lease.round };
        // A counter may be called otherwise on one node than on another.
        let is_its_own = verb.names_the_run() || verb == Verb::Repair && !lease.counter.is_empty();
        let mut built = None;
        for node in to {
            let by = self.way(now, node, command);
            if built.replace(by) != Some(by) || is_its_own {
                self.build(now, node, command, by);
            }
            let session = &mut self.sessions[node.index()];
            let delivery = session.deliver(now, &self.scratch, command, by, overdue);
            self.delivered(node, command, delivery);
        }
    }

    /// How a node is best told.
    fn way(&self, now: Time, node: NodeId, command: Command) -> By {
        let knows_value =
            self.leases.get(command.lease).is_some_and(|lease| lease.knows_value(now));
        match knows_value {
            true => self.sessions[node.index()].comparing().way(command.kind, command.verb),
            false => By::Digest,
        }
    }

    /// Has the command ready as it goes to this node.
    fn build(&mut self, now: Time, node: NodeId, command: Command, by: By) {
        let Some(lease) = self.leases.get(command.lease) else {
            return;
        };
        let session = &self.sessions[node.index()];
        let Settings { label, counter_ttl, .. } = &self.settings;
        let own = counter_in_slot(session, lease);
        let mut subject = lease.subject(now, command, label, *counter_ttl, session.run());
        subject.counter = own.as_deref().unwrap_or(subject.counter);
        self.scratch.clear();
        encode(&mut self.scratch, command.verb, by, subject);
    }

    /// Whether a command that has waited still makes sense.
    fn is_wanted(&self, now: Time, node: NodeId, command: Command) -> bool {
        let lease = self.leases.get(command.lease);
        lease.is_some_and(|lease| lease.wants(node, command) && lease.is_worth(command, now))
    }

    /// A command from before its lock was handed over is about the same keys, and the next holder's.
    pub(super) fn latest(&self, command: Command) -> Command {
        let lease = self.leases.latest(command.lease).unwrap_or(command.lease);
        Command { lease, ..command }
    }

    /// Books what became of a command. It may cast a vote: the caller settles.
    pub(super) fn delivered(&mut self, node: NodeId, command: Command, delivery: Delivery) {
        let Some(lease) = self.leases.get_mut(command.lease) else {
            return;
        };
        match delivery {
            Delivery::Sent => lease.mark_sent(node, command.verb),
            Delivery::Owed(error) => lease.change.cast(node, Vote::NotSent(error)),
            Delivery::Parked => {}
            Delivery::Refused(error) => lease.credit(node, command, Vote::NotSent(error)),
        }
    }

    /// Fails where a reply that repeats the start of a token is to somebody else's command, though of the right shape.
    pub(super) fn check(&self, command: Command, ballot: &Ballot) -> Result<(), ProtocolError> {
        let id = match ballot {
            Ballot::Entered { entry, .. } if entry.round != command.round => {
                return Err(ProtocolError::UnexpectedReply);
            }
            Ballot::Counted { id, .. }
            | Ballot::Entered { id, .. }
            | Ballot::RefusedTo { id, .. } => id,
            _ => return Ok(()),
        };
        match self.leases.get(command.lease) {
            Some(lease) if !lease.token.as_bytes().starts_with(id) => {
                Err(ProtocolError::UnexpectedReply)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn answer(
        &mut self,
        now: Time,
        node: NodeId,
        command: Command,
        by: By,
        ballot: Ballot,
    ) {
        let is_ours =
            matches!(ballot, Ballot::Granted | Ballot::Counted { .. } | Ballot::Entered { .. });
        let doubted = if is_ours { self.doubted(now, node, command) } else { None };
        let ballot = doubted.map_or(ballot, Ballot::Failed);
        let vote = match ballot {
            // A cluster's router replaces a doubted grant with the error.
            Ballot::Failed(doubt) if self.outlasts(now, command, &doubt) => {
                let lease = self.leases.get_mut(command.lease);
                if let Some(permit) = lease.filter(|lease| lease.kind == Kind::Permit) {
                    permit.record_entry(now, node, command.round, self.settings.drift);
                }
                Vote::Granted
            }
            // A cluster router has stopped waiting for a command that may still run.
            Ballot::Failed(NodeError::Timeout) => Vote::Unknown(NodeError::Timeout),
            Ballot::Failed(error) => Vote::Failed(self.naming_what_is_denied(node, command, error)),
            Ballot::Granted => Vote::Granted,
            Ballot::Counted { count, .. } => self.counted(node, command, count),
            Ballot::Entered { entry, .. } => self.entered(now, node, command, *entry),
            Ballot::NoScript if by == By::Source => {
                Vote::Failed(NodeError::Server("NOSCRIPT, though the script was sent".into()))
            }
            Ballot::NoScript => return self.send_source(now, node, command),
            Ballot::RefusedTo { what, .. } => self.refused(node, command, what),
            Ballot::Refused => Vote::Refused,
            Ballot::Unsent(error) => Vote::NotSent(error),
        };
        self.voted(now, node, command, vote);
    }

    /// Takes what a node has answered to a command.
    pub(super) fn voted(&mut self, now: Time, node: NodeId, command: Command, vote: Vote) {
        self.overheard(now, node, command, &vote);
        let vote = self.screen_repaired(now, node, command, vote);
        if command.verb == Verb::Release && is_of_no_lock(&vote) {
            self.stats.nodes[node.index()].not_locks += 1;
        }
        let Some(lease) = self.leases.get_mut(command.lease) else {
            self.stats.abandoned_replies += 1;
            return;
        };
        if !lease.awaits(command) {
            self.stats.abandoned_replies += 1;
        }
        let (is_release, put_off) = (command.verb == Verb::Release, is_put_off(&vote));
        if is_release && put_off && lease.may_be_on(node) {
            // It has not happened, and is owed until the node works again.
            lease.change.cast(node, vote);
            self.owe(now, node, command);
            return self.session(node).put_off(now);
        }
        if is_release && server_error(&vote) == Some(ServerError::KeyDenied) {
            self.ask_later(now, node, command, vote);
        } else {
            self.credit(now, node, command, vote);
        }
        // Whatever else it says, it works.
        if !put_off && self.session(node).takes_parked() {
            self.send_parked(now, node);
        }
    }

    /// Servers do not say which key is denied to the user, nor all of them which command of a script.
    fn naming_what_is_denied(&self, node: NodeId, command: Command, error: NodeError) -> NodeError {
        let lease = self.leases.get(command.lease);
        let script = Script::of(command.kind, command.verb);
        let what = match (ServerError::told(&error), script, lease) {
            (Some(ServerError::Apart), _, Some(lease)) => {
                return NodeError::Config(format!("{error}: {}", self.keys(node, lease)).into());
            }
            (Some(ServerError::Cluster | ServerError::Moved), ..) if !self.has_slots(node) => {
                return NodeError::Config(format!("{error}: {BY_CLUSTER}").into());
            }
            (Some(ServerError::KeyDenied), _, Some(lease)) => self.denied_keys(node, lease),
            (Some(ServerError::Denied), Some(script), _) => {
                format!("it takes {}", script.rights())
            }
            _ => return error,
        };
        NodeError::Auth(format!("{error}: {what}").into())
    }

    /// The vote of a node that holds the lock, with its fencing counter at `count`. An earlier round may have proposed
    /// less: an answer to that denies nothing.
    fn counted(&mut self, node: NodeId, command: Command, count: u64) -> Vote {
        let Some(lease) = self.leases.get_mut(command.lease) else {
            return Vote::Granted; // Nobody's.
        };
        if command.verb.is_claim() {
            lease.fence.counted(node, count);
        } else if command.round == lease.round
            && !lease.fence.is_confirmed_by(node, count, lease.kind.is_exclusive())
        {
            return Vote::Refused;
        }
        Vote::Granted
    }

    /// Records the reply of a node that has the permit's entry, and returns its vote.
    fn entered(&mut self, now: Time, node: NodeId, command: Command, entry: Entry) -> Vote {
        // A quarantined node may have forgotten other holders.
        let is_complete = self.forgetful(now, node).is_none();
        if let Some(lease) = self.leases.get_mut(command.lease) {
            lease.record_entry(now, node, command.round, self.settings.drift);
            if is_complete {
                lease.record_others(node, entry, self.quorum);
            }
        }
        Vote::Granted
    }

    /// The vote of a node where something is taken, and what.
    fn refused(&mut self, node: NodeId, command: Command, what: u16) -> Vote {
        if let Some(lease) = self.leases.get_mut(command.lease).filter(|_| what > 0) {
            lease.taken.push((node, what));
        }
        Vote::Refused
    }

    /// The one fallback, within the deadline of the command it stands for: also where that has passed while
    /// nobody looked.
    fn send_source(&mut self, now: Time, node: NodeId, command: Command) {
        let overdue = self.overdue(now, command.lease);
        if let Some(lease) = self.leases.get_mut(command.lease) {
            lease.mark_settled(node, command);
        }
        if !self.is_wanted(now, node, command) {
            self.stats.abandoned_replies += 1;
            return self.settle(now, command.lease);
        }
        self.build(now, node, command, By::Source);
        let session = &mut self.sessions[node.index()];
        match session.send(&self.scratch, command, By::Source, overdue) {
            Ok(()) => self.delivered(node, command, Delivery::Sent),
            Err(error) => self.credit(now, node, command, Vote::NotSent(error)),
        }
    }

    /// Takes what became of a command, and acts on it.
    pub(super) fn credit(&mut self, now: Time, node: NodeId, command: Command, vote: Vote) {
        if let Some(lease) = self.leases.get_mut(command.lease) {
            lease.credit(node, command, vote);
            self.settle(now, command.lease);
        }
    }

    /// A node that has been silent until then after a command is taken for dead. Not before the attempt has ended and
    /// its release is written: a `SET` that lies in the server's buffer still runs.
    pub(super) fn overdue(&self, now: Time, id: LeaseId) -> Time {
        let longest = self.leases.get(id).map(|lease| {
            let rounds = if lease.fence.is_on() { 2 } else { 1 };
            lease.node_timeout.saturating_mul(rounds + 1)
        });
        now.after(self.settings.connect_timeout.max(longest.unwrap_or_default()))
    }
}

// What a connection took with it, or a node has put off.
impl Engine {
    /// The connection died with this unanswered.
    pub(super) fn unanswered(
        &mut self,
        now: Time,
        node: NodeId,
        lost: Expected,
        written: u64,
        error: &NodeError,
    ) {
        let Asked::Command(command) = lost.asked else {
            return; // Nobody relies on it.
        };
        let command = self.latest(command);
        match command.verb {
            Verb::Release => self.owe(now, node, command),
            _ if lost.was_sent(written) => {
                self.credit(now, node, command, Vote::Unknown(error.clone()));
            }
            _ => self.credit(now, node, command, Vote::NotSent(error.clone())),
        }
    }

    /// A release that a connection took with it is owed on the next one, unless its `SET` never left.
    pub(super) fn owe(&mut self, now: Time, node: NodeId, command: Command) {
        let Some(lease) = self.leases.get(command.lease) else {
            return;
        };
        if lease.sent.contains(node) {
            let delivery = self.session(node).park(command);
            self.delivered(node, command, delivery);
            self.settle(now, command.lease);
        } else {
            self.credit(now, node, command, Vote::NotSent(NodeError::Closed));
        }
    }

    /// Sends what was kept for a node that can take it now.
    pub(super) fn send_parked(&mut self, now: Time, node: NodeId) {
        for command in self.session(node).take_parked() {
            self.send_again(now, node, command);
        }
    }

    /// Sends the first of what a node has put off: enough to see whether it works again. Of a cluster that says only that one
    /// of its servers does.
    pub(super) fn ask_again(&mut self, now: Time, node: NodeId) {
        if self.sessions[node.index()].is_cluster() {
            return self.send_parked(now, node);
        }
        while let Some(command) = self.session(node).take_first_parked() {
            if self.send_again(now, node, command) {
                return;
            }
        }
    }

    /// Sends what was kept, if it is still wanted. Says whether it was.
    fn send_again(&mut self, now: Time, node: NodeId, command: Command) -> bool {
        let command = self.latest(command);
        let overdue = self.overdue(now, command.lease);
        let forgetful = command.verb.is_claim().then(|| self.forgetful(now, node));
        if let Some(error) = forgetful.flatten() {
            self.credit(now, node, command, Vote::NotSent(error));
            return false;
        }
        if !self.is_wanted(now, node, command) {
            return false;
        }
        let by = self.way(now, node, command);
        self.build(now, node, command, by);
        let session = &mut self.sessions[node.index()];
        let delivery = session.deliver(now, &self.scratch, command, by, overdue);
        self.delivered(node, command, delivery);
        self.settle(now, command.lease);
        true
    }
}

/// What the server's error tells of it, if the vote is one.
fn server_error(vote: &Vote) -> Option<ServerError> {
    match vote {
        Vote::Failed(error) => ServerError::told(error),
        _ => None,
    }
}

/// Whether the node, or whoever takes its place, will do it another time. (Once the key is over, a replica says so.)
fn is_put_off(vote: &Vote) -> bool {
    match vote {
        Vote::NotSent(error) => !error.is_permanent(),
        vote => server_error(vote).is_some_and(ServerError::puts_off),
    }
}

/// What to do about a node that sends us to others.
const BY_CLUSTER: &str = "one of a cluster, which is to be named as a whole by redis+cluster://";

/// Whether the key holds something that no lock's key does.
fn is_of_no_lock(vote: &Vote) -> bool {
    server_error(vote) == Some(ServerError::NotALock)
}
