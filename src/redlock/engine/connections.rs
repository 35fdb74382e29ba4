//! Handles the nodes' connections: handshakes, input, timeouts and disconnects.

use std::{sync::Arc, time::Duration};

use super::{Engine, inquiry::HolderRead};
use crate::{
    config::Credentials,
    error::{Attempt, NodeError, Vote},
    redlock::{
        connection::{
            Urgency,
            session::{Caller, Closing, InquiryRead, Output, Purpose, Reading},
        },
        lease::Phase,
        quorum::{Tally, Verdict},
        rules::QuarantinePolicy,
        util::{LeaseId, NodeId, NodeSet},
        wire::{
            handshake::{Identity, NodeCapabilities},
            key_query::is_oversized,
        },
    },
    types::{KeyState, Time},
};

impl Engine {
    /// Sets the connect timeout of `node`, overriding the timeout shared by all nodes.
    pub fn set_connect_timeout(&mut self, node: NodeId, timeout: Duration) {
        self.session(node).set_connect_timeout(timeout);
    }

    /// Lets the measured round trip of `node` raise the node timeout of every operation, and lets
    /// an operation that lacks a quorum wait through a short stall of `node`.
    pub fn adapt_timeout_to(&mut self, node: NodeId) {
        self.adaptive_nodes.insert(node);
    }

    /// Reports the round-trip time to the farthest server of the cluster node `node`.
    pub fn set_cluster_distance(&mut self, node: NodeId, distance: Duration) {
        if self.session(node).is_ready() {
            self.session(node).set_distance(distance);
        }
    }

    /// Records that a master of the cluster `node` lacks the bit set `scripts`.
    pub(crate) fn add_missing_scripts(&mut self, node: NodeId, scripts: u32) {
        self.sessions[node.index()].add_missing_scripts(scripts);
    }

    /// Reports that the event loop has not run since `polled_at`. Replies may have waited unread,
    /// so the round trips in progress cannot be measured.
    pub fn interrupt_measurements(&mut self, polled_at: Time) {
        self.sessions.iter_mut().for_each(|session| session.interrupt_measurement(polled_at));
    }

    /// Returns the round-trip time from which the default node timeout is derived.
    ///
    /// The farthest node decides, because a quorum needs it as soon as a closer one fails.
    pub(super) fn distance(&self) -> Duration {
        let distances = self.adaptive_nodes.map(|node| self.sessions[node.index()].distance());
        distances.max().unwrap_or_default()
    }

    /// Replaces a node's credentials. If they include a password, an open connection logs in again
    /// after its queued commands.
    pub fn set_credentials(&mut self, now: Time, node: NodeId, credentials: Credentials) {
        self.session(node).set_credentials(now, credentials);
    }

    /// Returns the names by which errors currently refer to the nodes.
    pub fn names(&self) -> Arc<[Box<str>]> {
        self.settings.names.clone()
    }

    /// Records the address of the new master of a Sentinel-managed node, so that errors and
    /// statistics can show it.
    pub fn set_master(&mut self, node: NodeId, master: &str) {
        self.session(node).forget_server();
        let stats = &mut self.stats.nodes[node.index()];
        stats.master = Some(master.into());
        let mut names = self.settings.names.to_vec();
        names[node.index()] = format!("{} (master {master})", stats.name).into();
        self.settings.names = names.into();
    }

    /// Records for how long the sentinels have reported the node's current master. The next
    /// handshake uses this to detect a recent failover.
    pub fn set_tenure(&mut self, node: NodeId, tenure: Duration) {
        self.session(node).set_tenure(tenure);
    }

    /// Passes `lookup_error` to the next handshake with `node`. See
    /// [`Handshake::set_lookup_error`](crate::redlock::wire::handshake::Handshake::set_lookup_error).
    pub fn set_lookup_error(&mut self, node: NodeId, lookup_error: Option<NodeError>) {
        self.session(node).set_lookup_error(lookup_error);
    }

    /// Reports progress in connecting to `node`: its host name was resolved, or the files that it
    /// needs, such as credentials, were read.
    pub fn handle_resolved(&mut self, now: Time, node: NodeId) {
        self.session(node).record_connect_progress(now);
    }

    /// Reports that the transport to `node` is open, which starts the handshake.
    pub fn handle_connected(&mut self, now: Time, node: NodeId) {
        self.session(node).connected(now);
    }

    /// Reports that `node`, which is a whole Redis Cluster, is ready for commands because the
    /// handshakes with its servers are complete.
    pub fn handle_cluster_ready(
        &mut self,
        now: Time,
        node: NodeId,
        capabilities: NodeCapabilities,
    ) {
        self.session(node).cluster_connected(now, capabilities);
        if let Err(error) = self.node_ready(now, node) {
            self.disconnect(now, node, error);
        }
        self.drain_backlog(now);
    }

    /// Processes bytes received from `node`. The caller must read the clock for `now` after it has
    /// read the bytes.
    pub fn handle_input(&mut self, now: Time, node: NodeId, bytes: &[u8]) {
        if self.sessions[node.index()].is_ready() {
            let known_until = self.sessions[node.index()].role_known_until();
            self.quarantines.record_input(now.min(known_until), node);
        }
        if let Err(error) = self.read_replies(now, node, bytes) {
            self.stats.protocol_errors += u64::from(matches!(error, NodeError::Protocol(_)));
            if is_oversized(&error) {
                self.watching().skip_oversized_read(node);
            }
            self.disconnect(now, node, error);
        }
        self.drain_backlog(now);
    }

    /// Reports that the connection to `node` has closed or could not be opened.
    #[cold]
    pub fn handle_disconnected(&mut self, now: Time, node: NodeId, error: NodeError) {
        self.output.connects.remove(node);
        self.output.changes.insert(node);
        let is_test = self.session(node).is_testing_fallbacks();
        let error = self.session(node).diagnose(error);
        let urgency = self.urgency();
        // The server answered a whole handshake just before the test, so it needs no backoff.
        let (min, max) = match is_test {
            true => (Duration::ZERO, Duration::ZERO),
            false => self.session(node).backoff_range(now, &error, urgency),
        };
        let retry_at = now.after(self.random.delay(min, max));
        let was_ready = self.session(node).is_ready();
        // A server may close a connection while this process is idle or frozen.
        let is_closed = matches!(error, NodeError::Closed | NodeError::Io(_));
        let may_repeat = was_ready && is_closed && retry_at <= now;
        self.session(node).last_closing = self.closing(node);
        let (unanswered, written) = self.session(node).fail(error.clone(), retry_at);
        // Reconnecting does not cure a permanent error, so waiters must not rely on it.
        let is_hopeless = error.is_permanent() && self.connections().0 == Verdict::NoQuorum;
        if was_ready || is_hopeless {
            let may_return = !is_hopeless && !matches!(error, NodeError::Server(_));
            self.waiting().node_disconnected(now, node, may_return);
        }
        for expected in &unanswered {
            if let Purpose::Command(command) = expected.purpose {
                // A command that was written may still run.
                let vote = if expected.was_sent(written) { Vote::Unknown } else { Vote::NotSent };
                let vote = vote(error.clone());
                match may_repeat {
                    true => self.command_interrupted(now, node, command, vote),
                    false => self.command_lost(now, node, command, vote),
                }
            }
        }
        if !is_test && !may_repeat {
            for command in self.session(node).take_parked() {
                self.command_lost(now, node, command, Vote::NotSent(error.clone()));
            }
        }
        if was_ready {
            self.watches.disconnected(node);
            self.handle_interruption(now, node);
            self.inquiries.disconnected(now, node);
        }
        self.drain_backlog(now);
    }

    /// Returns how soon the end of an outage must be noticed.
    pub(crate) fn urgency(&self) -> Urgency {
        if self.leases.used() > self.releasing { Urgency::High } else { Urgency::Low }
    }

    /// Returns how to close the current connection to `node`.
    pub fn closing(&self, node: NodeId) -> Closing {
        self.sessions[node.index()].closing(|id| self.stays_on_nodes(id))
    }

    /// Returns how to close the connection to `node` that has ended last.
    pub fn last_closing(&self, node: NodeId) -> Closing {
        self.sessions[node.index()].last_closing
    }

    /// Returns `true` if `node` has yet to answer for a lock that is meant to stay on it.
    pub(crate) fn leaves_lock_on(&self, node: NodeId) -> bool {
        self.releases().any(|id| self.stays_on_nodes(id) && self.pending_nodes(id).contains(node))
    }

    /// Returns `true` if a lock was detached, or released with a minimum hold time that outlasts
    /// its TTL.
    fn stays_on_nodes(&self, id: LeaseId) -> bool {
        let Some(lease) = self.leases.latest(id).and_then(|id| self.leases.get(id)) else {
            return false;
        };
        match lease.phase() {
            Phase::Detached => true,
            Phase::Releasing { .. } => lease.keep_until() > lease.valid_until(),
            _ => false,
        }
    }

    /// Reports that a server of `node` may have been restarted or replaced. Its earlier grants then
    /// justify no handoff, and its notices may have been lost. A disconnect implies this, so only a
    /// cluster's driver needs to call it.
    #[cold]
    pub fn handle_interruption(&mut self, now: Time, node: NodeId) {
        if self.is_ready(node) {
            self.waiting().node_connected(now, node);
        }
        self.withdraw_offers_on(now, node);
        self.leases.iter_mut().for_each(|lease| lease.record_interruption(node));
        self.settle_watchers(now, None);
    }

    /// Replaces the last connection error of `node` with `cause`, if that error was a plain
    /// timeout. The I/O driver calls this after it closes a connection, if it knows a more specific
    /// cause.
    pub fn explain_silence(&mut self, node: NodeId, cause: NodeError) {
        self.session(node).set_timeout_reason(cause);
    }

    /// Sets the error to report if the connection attempt to `node` takes too long while it waits
    /// for a DNS lookup. `None` means that it waits for none.
    pub fn set_pending_lookup(&mut self, node: NodeId, error: Option<NodeError>) {
        self.lookups[node.index()] = error;
    }

    /// Explains each vote whose command still waits for a connection. The reason is a DNS lookup or,
    /// if the other nodes have already failed the `attempt`, the node's last error.
    pub(super) fn explain_unconnected(&self, attempt: &mut Attempt) {
        let is_outage = attempt.lacks_quorum();
        let explain = |(node, vote): (NodeId, &Vote)| {
            let (session, lookup) =
                (&self.sessions[node.index()], self.lookups[node.index()].as_ref());
            let error = match vote {
                Vote::NotSent(NodeError::Connecting) => lookup,
                // A permanent error would end the request, although the reconnect may cure it.
                Vote::Pending if is_outage && !session.is_ready() => {
                    session.disconnect_reason().filter(|error| !error.is_permanent())
                }
                _ => None,
            };
            error.cloned().map_or_else(|| vote.clone(), Vote::NotSent)
        };
        if is_outage || self.lookups.iter().any(Option::is_some) {
            attempt.votes = self.nodes().zip(attempt.votes.iter()).map(explain).collect();
        }
    }

    /// Takes the latest error of the wait queue's script on any node, if there is a new one.
    pub fn poll_queue_error(&mut self) -> Option<(NodeId, NodeError)> {
        self.nodes().find_map(|node| Some((node, self.session(node).queue_errors.untraced.take()?)))
    }

    /// Takes the round-trip time of `node`, if one was measured since the last call.
    pub fn round_trip(&mut self, node: NodeId) -> Option<Duration> {
        self.session(node).take_round_trip()
    }

    /// Returns whether a quorum of the nodes is connected, and each node's connection state as a
    /// `Vote`.
    ///
    /// A ready node is `Granted`, and a node on its first connection attempt is `Pending`. Any
    /// other node is `Failed` with its last error. The `Verdict` counts only permanent errors
    /// against the quorum.
    pub fn connections(&self) -> (Verdict, Vec<Vote>) {
        let votes = self.sessions.iter().map(|session| match session.last_error() {
            _ if session.is_ready() => Vote::Granted,
            error if session.is_disconnected() => Vote::Failed(error.clone()),
            _ => session.disconnect_reason().cloned().map_or(Vote::Pending, Vote::Failed),
        });
        let votes: Vec<_> = votes.collect();
        let count = |is: fn(&Vote) -> bool| {
            u8::try_from(votes.iter().filter(|vote| is(vote)).count()).unwrap_or(u8::MAX)
        };
        let granted = count(|vote| matches!(vote, Vote::Granted));
        let failed = count(|vote| vote.error().is_some_and(NodeError::is_permanent));
        (self.quorum.verdict(Tally { granted, refused: 0, failed }), votes)
    }

    /// Returns the nodes that are neither connected nor connecting.
    pub fn disconnected_nodes(&self) -> NodeSet {
        self.nodes().filter(|node| self.sessions[node.index()].is_disconnected()).collect()
    }

    /// Returns the time until the quarantine of `node` ends, or `None` if it is not quarantined. A
    /// resource with a long TTL or a minimum hold time may have to wait for longer.
    pub fn quarantine_remaining(&self, now: Time, node: NodeId) -> Option<Duration> {
        self.quarantines.remaining(now, node, [])
    }

    /// Returns the current quarantine policy. In a cluster node, it applies to each server
    /// separately.
    pub fn quarantine_rule(&self) -> QuarantinePolicy {
        self.quarantines.rule([])
    }

    /// Schedules the replacement of unresponsive connections, so that pending releases can finish
    /// by `deadline`. This is for a caller that waits until `deadline` and may then exit.
    ///
    /// An idle connection may have been dropped unnoticed. It is replaced if no reply arrives
    /// within half of the remaining time, or within the node timeout if that ends later. The rest
    /// of the time is left for resending its releases.
    ///
    /// A connection is kept if it has an unanswered command that creates or restores a lock. A
    /// release on a new connection could overtake that command.
    pub fn expedite_releases(&mut self, now: Time, deadline: Time) {
        let halfway = now.after(deadline.since(now) / 2);
        for (nodes, timeout) in self.leases.iter_mut().map(|lease| lease.unanswered_release()) {
            let at = halfway.max(timeout);
            for node in nodes.filter(|_| at < deadline) {
                self.sessions[node.index()].replace_if_idle(now, at);
            }
        }
    }

    /// Returns `true` if the connection to `node` has an unanswered command that acquires, adopts
    /// or repairs a lock. The connection should then be kept, because a release on a new connection
    /// could overtake that command.
    pub fn has_claim(&self, node: NodeId) -> bool {
        self.sessions[node.index()].has_claim()
    }

    /// Returns `true` if the handshake with `node` has completed.
    pub fn is_ready(&self, node: NodeId) -> bool {
        self.sessions[node.index()].is_ready()
    }

    /// Returns `true` if any node is connecting or in its handshake.
    pub fn is_connecting(&self) -> bool {
        self.sessions.iter().any(|session| !session.is_ready() && !session.is_disconnected())
    }

    /// Handles the timer of the connection to `node`: resends a release, checks the server's role,
    /// closes the connection if it has stopped replying, or reconnects.
    pub(super) fn session_timeout(&mut self, now: Time, node: NodeId) {
        self.session(node).extend_missed_deadline(now);
        if !self.session(node).is_due(now) {
            return;
        }
        if self.session(node).is_responsive(now) {
            self.session(node).poll_role(now);
            if self.session(node).is_due(now) {
                self.retry_parked(now, node);
            }
            return;
        }
        if !self.session(node).is_disconnected() {
            let error = self.lookups[node.index()].take().unwrap_or(NodeError::Timeout);
            self.session(node).record_timeout(now);
            self.disconnect(now, node, error);
        }
        // A connection that has worked is reopened without backoff.
        if self.session(node).is_due(now) {
            self.session(node).start_connecting(now);
            self.output.connects.insert(node);
        }
    }

    /// Has the I/O driver close the connection to `node`, and handles that as a disconnect with
    /// `error`.
    fn disconnect(&mut self, now: Time, node: NodeId, error: NodeError) {
        self.output.closes.insert(node);
        self.handle_disconnected(now, node, error);
    }

    #[inline]
    fn read_replies(&mut self, now: Time, node: NodeId, mut bytes: &[u8]) -> Result<(), NodeError> {
        if self.session(node).begin_input(now) {
            while let Some(command) = self.session(node).take_grant(now, &mut bytes) {
                self.handle_grant(now, node, command);
            }
            if bytes.is_empty() {
                return Ok(());
            }
        }
        self.decode_replies(now, node, bytes)
    }

    #[inline(never)] // Keeps the loop over plain grants small.
    fn decode_replies(&mut self, now: Time, node: NodeId, bytes: &[u8]) -> Result<(), NodeError> {
        self.session(node).feed(bytes)?;
        loop {
            match self.session(node).next(now)? {
                None => return Ok(()),
                Some(Output::Resend { command, by }) => {
                    self.send_again(now, node, command, by, None)
                }
                Some(Output::Reply { command, by, ballot }) => {
                    self.handle_reply(now, node, command, by, ballot)?;
                }
                Some(Output::Ready) => self.node_ready(now, node)?,
                Some(Output::Login(_)) => self.output.changes.insert(node),
                Some(Output::Invalidated(key)) => {
                    self.waiting().invalidated(now, node, key.as_deref());
                    self.watching().key_changed(now, node, key.as_deref());
                    self.settle_watchers(now, key.as_deref());
                    self.inquiries.key_changed(now, key.as_deref(), node.into());
                }
                Some(Output::Reading { lease, reading }) => {
                    let id = self.leases.latest(lease).unwrap_or(lease);
                    self.handle_reading(now, node, id, reading);
                }
                Some(Output::RecalledByTry(key)) => self.cache.record_try(now, &key),
                Some(Output::KeyState { read, state }) => {
                    self.handle_key_state(now, node, read, *state)
                }
                Some(Output::Message(message)) => self.handle_message(now, node, &message),
                Some(Output::Queue { caller: Caller::Waiter(query), answer }) => {
                    self.handle_answer(now, node, query, answer);
                }
                Some(Output::Queue { caller: Caller::Lease(id), .. }) => {
                    self.offer_withdrawn(now, node, id);
                }
                Some(Output::Occupants { lease, occupants }) => {
                    self.handle_occupants(now, node, lease, &occupants);
                }
                Some(Output::Slot { request, slot, occupants }) => {
                    self.handle_slot(now, node, (request, slot), &occupants);
                }
                Some(Output::Wanted(key)) => self.waiters.key_is_wanted(now, &key),
                Some(Output::Tracking { is_refused: true }) => {
                    self.waiting().tracking_refused(now, node);
                    self.watching().key_changed(now, node, None);
                    self.settle_watchers(now, None);
                }
                Some(Output::Ttl { query, remaining }) => {
                    self.waiting().ttl_received(now, node, query, remaining)
                }
                Some(_) => {}
            }
        }
    }

    /// Passes the `state` of a key on `node` to the holder or the inquiry that has read it.
    fn handle_key_state(&mut self, now: Time, node: NodeId, read: InquiryRead, state: KeyState) {
        let Some((key, holder)) = self.inquiries.take_holder_read(read.inquiry) else {
            return self.inquiring().handle_key_state(now, node, read, state);
        };
        // No release ends the tracking of an absent key.
        if matches!(state, KeyState::Free) {
            self.session(node).untrack(now, &key, now.after(holder.timeout));
        }
        let id = self.leases.latest(holder.lease).unwrap_or(holder.lease);
        if let Some(reading) = self.watching().interpret(HolderRead { lease: id, ..holder }, &state)
        {
            self.handle_reading(now, node, id, reading);
        }
    }

    /// Handles the reply of `node` to a read by the watch of lease `id`.
    fn handle_reading(&mut self, now: Time, node: NodeId, id: LeaseId, reading: Reading) {
        let absent = self.watching().record_reading(node, id, reading);
        if let Some((lease, absent)) = self.leases.get_mut(id).zip(absent) {
            lease.record_absence(absent, self.quorum);
        }
        self.settle(now, id);
    }

    /// Starts to use a node whose handshake is complete.
    ///
    /// Fails if the node and another connected node are the same server, or share a replication
    /// history. Their votes would not be independent.
    fn node_ready(&mut self, now: Time, node: NodeId) -> Result<(), NodeError> {
        if let Some(twin) = self.twin(node, |identity| identity.run_id.as_deref()) {
            return Err(NodeError::Config(
                format!("the same server as {twin}; list each server once").into(),
            ));
        }
        if let Some(twin) = self.twin(node, |identity| identity.replication_id.as_deref()) {
            let text =
                format!("replicates the same data as {twin}; nodes must be independent masters");
            return Err(NodeError::Config(text.into()));
        }
        let session = &self.sessions[node.index()];
        // A cluster router tracks the restarts of its servers itself.
        if !session.is_cluster() && self.quarantines.record_handshake(now, node, session.identity())
        {
            self.leases.iter_mut().for_each(|lease| lease.record_restart(node));
        }
        self.output.changes.insert(node);
        self.send_parked(now, node);
        for id in self.leases.ids().collect::<Vec<_>>() {
            if self.leases.get_mut(id).is_some_and(|lease| lease.node_connected(node)) {
                self.settle(now, id);
            }
        }
        self.settle_watchers(now, None);
        self.waiting().node_connected(now, node);
        Ok(())
    }

    /// Returns the name of another connected node that has the same identifier as `node`, if any.
    /// `field` selects which of the server's identifiers to compare, such as its run ID.
    fn twin(&self, node: NodeId, field: fn(&Identity) -> Option<&str>) -> Option<&str> {
        let value_of = |node: NodeId| field(self.sessions[node.index()].identity());
        let own = value_of(node)?;
        let is_twin = |other: &NodeId| {
            let is_ready = self.sessions[other.index()].is_ready();
            *other != node && is_ready && value_of(*other) == Some(own)
        };
        self.nodes().find(is_twin).map(|twin| &*self.settings.names[twin.index()])
    }
}
