//! Follows a session's transport from the connection attempt to the disconnect.

use std::{collections::VecDeque, time::Duration};

use super::{Closing, Expected, Purpose, Session, scripts::ScriptCache};
use crate::{
    error::NodeError,
    redlock::{
        connection::{LateEffect, Patience, State, backoff::attempt_before},
        util::LeaseId,
        wire::handshake::NodeCapabilities,
    },
    types::Time,
};

impl Session {
    /// Records the start of a connection attempt and sets its deadline.
    pub fn start_connecting(&mut self, now: Time) {
        self.connection.start_connecting(now);
        self.connect_deadline = now.after(self.connect_timeout);
    }

    /// Gives an attempt that has yet to open its transport a whole connect timeout from `now`.
    pub(crate) fn restart_connecting(&mut self, now: Time) {
        if self.connection.restart_connecting(now) {
            self.connect_deadline = now.after(self.connect_timeout);
        }
    }

    /// Makes the next connection attempt due at `now`.
    pub fn skip_backoff(&mut self, now: Time) {
        self.connection.retry_by(now);
    }

    /// Shortens the backoff, so that the node is tried several more times before it is needed.
    pub fn retry_before(&mut self, now: Time, needed_by: Time) {
        self.connection.retry_by(attempt_before(now, needed_by));
    }

    /// Records that a connection attempt has completed a step.
    ///
    /// Restarts the connect timeout if it has already expired. This process then failed to check
    /// the timeout in time, which is not the node's fault.
    pub fn record_connect_progress(&mut self, now: Time) {
        if self.connect_deadline <= now {
            self.connect_deadline = now.after(self.connect_timeout);
        }
    }

    /// Records that the handshake continues with another pipeline. A test of the fallbacks gets a
    /// whole connect timeout, because timing out would confirm a wrong guess.
    pub(super) fn record_next_pass(&mut self, now: Time) {
        self.current.clock.asked_at = now;
        match self.is_testing_fallbacks() {
            true => self.connect_deadline = now.after(self.connect_timeout),
            false => self.record_connect_progress(now),
        }
    }

    /// Forgets which handshake commands the server supports and how slow it is, because the next
    /// connection goes to a different server.
    pub fn forget_server(&mut self) {
        self.connection.handshake_mut().forget_server();
        self.patience = Patience::default();
    }

    /// Sets how long the server has been the master according to the sentinels. The next handshake
    /// passes `tenure` to the script that updates the failover marker.
    pub fn set_tenure(&mut self, tenure: Duration) {
        self.connection.handshake_mut().set_tenure(tenure);
    }

    /// See [`Handshake::set_lookup_error`](super::Handshake::set_lookup_error).
    pub fn set_lookup_error(&mut self, lookup_error: Option<NodeError>) {
        self.connection.handshake_mut().set_lookup_error(lookup_error);
    }

    /// See [`Handshake::set_local_address`](super::Handshake::set_local_address).
    pub fn set_local_address(&mut self, address: Option<Box<str>>) {
        self.connection.handshake_mut().set_local_address(address);
    }

    /// Starts the handshake on a transport that has just connected. The deadline of the connection
    /// attempt also covers the handshake.
    pub fn connected(&mut self, now: Time) {
        self.record_connect_progress(now);
        if let State::Connecting { since } = self.connection.state() {
            self.current.role.sent_at = now;
            self.current.clock.asked_at = now;
            self.needs_login = false;
            self.login_error = None;
            self.connection.timer_mut().start_handshake(now);
            self.connection.start_handshake(since);
        }
    }

    /// Records that the node is a cluster, whose router opens the transports and runs the handshakes.
    pub fn set_cluster(&mut self) {
        self.is_cluster = true;
    }

    /// Marks the session as ready without a handshake, for a cluster node. `Cluster` has already
    /// run the handshake with each server, and `capabilities` combines the results.
    pub fn cluster_connected(&mut self, now: Time, capabilities: NodeCapabilities) {
        self.current.scripts = ScriptCache::new(&capabilities);
        self.connection.handshake_mut().set_capabilities(capabilities);
        self.connection.skip_handshake(now);
        self.login_error = None;
    }

    /// Returns how to close the current connection. `stays` selects the locks that are meant to
    /// stay on the node.
    pub(crate) fn closing(&self, stays: impl Fn(LeaseId) -> bool) -> Closing {
        let unanswered = self.connection.pending().iter().chain(&self.current.postponed);
        let effects = unanswered.clone().map(|expected| expected.late_effect(&stays));
        let offer = self.current.queue.has_offer().then_some(LateEffect::Harmful);
        let closing = Closing::of(effects.clone().chain(offer));
        // A queue call without an offer cannot take a lock, so it must not cost a release its
        // delivery. Otherwise it is discarded too, because it may add a waiter that has given up.
        let has_queue_call = unanswered.clone().any(|it| it.purpose == Purpose::Queue);
        if has_queue_call && effects.clone().all(|effect| effect != LateEffect::Wanted) {
            return closing.max(Closing::BestEffort);
        }
        closing
    }

    /// Resets the session after its connection has closed or an attempt has failed.
    ///
    /// Returns the unanswered commands and the number of bytes that were written to the connection.
    pub fn fail(&mut self, error: NodeError, retry_at: Time) -> (VecDeque<Expected>, u64) {
        self.connection.backoff_mut().record_failure();
        self.last_error = error;
        self.has_disconnected = true;
        self.flushes.disconnected();
        for (key, ticket) in self.current.queue.unanswered_leaves() {
            self.leftovers.add(key, ticket);
        }
        let mut unanswered = std::mem::take(&mut self.current).postponed;
        self.parked.retry_at = None;
        let written = self.connection.written();
        unanswered.append(&mut self.connection.close(retry_at));
        (unanswered, written)
    }

    /// Returns the most specific cause of a disconnect. `observed` is the error with which the
    /// connection ended. An error that the server sent during the handshake takes precedence.
    pub fn diagnose(&mut self, observed: NodeError) -> NodeError {
        let is_handshaking = matches!(self.connection.state(), State::Handshaking { .. });
        match self.connection.diagnose(observed) {
            // The rejected credentials have been replaced since.
            NodeError::Auth(_) if is_handshaking && self.needs_login => NodeError::Connecting,
            error => error,
        }
    }

    /// Returns `true` if the handshake is testing commands at which the peer may disconnect.
    pub fn is_testing_fallbacks(&self) -> bool {
        self.connection.is_testing_fallbacks()
    }

    /// Sets the error that explains why the node is not connected.
    pub(crate) fn set_last_error(&mut self, error: NodeError) {
        self.last_error = error;
    }

    /// Replaces the last error with the more specific `reason` if it was a plain timeout.
    pub fn set_timeout_reason(&mut self, reason: NodeError) {
        if matches!(self.last_error, NodeError::Timeout) {
            self.last_error = reason;
        }
    }

    /// Returns the shortest and longest delay before reconnecting after `error`.
    pub(crate) fn backoff_range(
        &mut self,
        now: Time,
        error: &NodeError,
        is_urgent: bool,
    ) -> (Duration, Duration) {
        if std::mem::take(&mut self.needs_login) {
            return (Duration::ZERO, Duration::ZERO); // The credentials have changed since.
        }
        let was_ready = self.is_ready();
        let (min, max) = self.connection.backoff_mut().delay_range(now, was_ready, error);
        if error.is_permanent() {
            return (min, max);
        }
        let max = self.connection.adapt_delay(now, max, is_urgent);
        (min.min(max / 2), max)
    }
}
