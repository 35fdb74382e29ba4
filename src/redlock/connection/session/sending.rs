//! The outgoing side of a session, which sends, parks or refuses each command.

use std::{collections::VecDeque, ops::Range, time::Duration};

use bytes::BytesMut;

use super::{
    Session,
    batching::Role,
    expected::{Command, Expected, Purpose},
    parked::Delivery,
};
use crate::{
    config::Credentials,
    error::NodeError,
    redlock::{
        connection::State,
        kind::{LockKind, Verb, script::Script},
        wire::{
            acl::{FAST_EXTENSION, Permission},
            cluster::TAKES_LOCK,
            command::Invocation,
            hold_record, occupants, queue,
            resp::encode,
        },
    },
    types::{Time, Token},
};

impl Session {
    /// Sends a lock command if the connection is ready. If a connection attempt is due or in
    /// progress, the command waits for it in a queue.
    ///
    /// If the node is unavailable, a release is kept for later and any other command is refused. A
    /// command is also refused if the queue or write buffer has no room for it, or if
    /// [`check_permissions`](Self::check_permissions) fails. `deadline` is the time by which the
    /// reply must arrive. See [`send`](Self::send) for `may_batch`.
    #[inline(always)] // Lets the loop over the nodes look up the script only once.
    pub fn deliver(
        &mut self,
        now: Time,
        bytes: &[u8],
        command: Command,
        by: Invocation,
        may_batch: bool,
        deadline: Time,
    ) -> Delivery {
        self.begin_command(now);
        // A stale connection closes once all replies have arrived, so it takes no new commands.
        if (!self.is_ready() || self.is_stale() || self.has_denied_permissions())
            && let Some(delivery) = self.withhold(now, command)
        {
            return delivery;
        }
        if command.verb.takes_lock() {
            self.check_role_for_acquire(now);
            self.guard_against_flush(now);
        }
        match self.send(bytes, command, by, may_batch, deadline) {
            Ok(end) => {
                self.connection.timer_mut().start(now, end);
                Delivery::Sent
            }
            Err(error) => Delivery::Refused(error),
        }
    }

    /// Parks or refuses a command that cannot be sent now. Returns `None` if it can be sent.
    #[cold]
    fn withhold(&mut self, now: Time, command: Command) -> Option<Delivery> {
        if let Err(error) = self.check_permissions(now, command.kind, command.verb) {
            return Some(Delivery::Refused(error));
        }
        let error = match self.connection.state() {
            State::Ready => self.current.stale.clone()?,
            State::Disconnected { retry_at } if now < retry_at => self.last_error.clone(),
            // A connection attempt is in progress, or the next loop iteration will start one.
            _ => return Some(self.park(command)),
        };
        Some(match command.verb {
            Verb::Release => match self.park(command) {
                Delivery::Parked => Delivery::Deferred(error),
                refused => refused,
            },
            _ => Delivery::Refused(error),
        })
    }

    /// Queues a lock command on a ready connection, and returns the stream offset at which it ends.
    /// Fails without queuing anything if too many bytes are unwritten and the command is not a
    /// release.
    ///
    /// If `may_batch`, a script call may be merged with others of the same write. It must then be
    /// the `EVALSHA` that extends or deletes one exclusive lock.
    #[inline(always)] // Lets the loop over the nodes look up the script only once.
    pub fn send(
        &mut self,
        bytes: &[u8],
        command: Command,
        by: Invocation,
        may_batch: bool,
        deadline: Time,
    ) -> Result<u64, NodeError> {
        debug_assert!(self.is_ready());
        // Releases must not be lost, and their number is bounded by the number of acquires.
        let limited = command.verb != Verb::Release;
        if limited && self.has_backlog() {
            return Err(NodeError::Backlog);
        }
        let form = self.permitted_form(by);
        let script = Script::of(command.kind, command.verb);
        match (form, script) {
            (Invocation::Serving, _) => _ = self.provide_script(Script::Batch, deadline),
            (Invocation::Digest, Some(script)) => _ = self.provide_script(script, deadline),
            _ => {}
        }
        let takes_lock = self.is_cluster && matches!(command.verb, Verb::Adopt | Verb::Confirm);
        let Range { start, end } = self.connection.append(|out| {
            if takes_lock {
                out.extend_from_slice(&[TAKES_LOCK]);
            }
            out.extend_from_slice(bytes);
        });
        if let (Invocation::Source, Some(script)) = (form, script) {
            self.record_source(script);
        }
        let role = if may_batch && !by.is_native() { Role::Candidate } else { Role::Single };
        if role == Role::Candidate {
            self.current.batching.add_candidate(start);
        }
        let purpose = Purpose::Command(command);
        self.connection.expect(Expected { purpose, by, role, start, end, deadline });
        Ok(end)
    }

    /// Reads the occupants of `key` for `purpose`, which is `Occupants`, `Slot` or `Holder`.
    pub fn query_occupants(&mut self, now: Time, purpose: Purpose, key: &[u8], deadline: Time) {
        if self.begin_optional_command(now) {
            let write = |out: &mut BytesMut| occupants::encode(out, key);
            self.expect(purpose, Invocation::Digest, deadline, write);
        }
    }

    /// Replaces the credentials. A ready connection stays open and, if there is a password, sends
    /// `AUTH` after the commands that are already queued.
    pub fn set_credentials(&mut self, now: Time, credentials: Credentials) {
        self.connection.handshake_mut().set_credentials(credentials);
        match self.connection.state() {
            State::Connecting { .. } => {}
            // The new credentials may fix a permanent error, so the backoff ends now.
            State::Disconnected { .. } if self.last_error.is_permanent() => {
                self.connection.retry_by(now);
                self.last_error = NodeError::Connecting;
            }
            State::Disconnected { .. } => {}
            State::Handshaking { .. } => self.needs_login = true,
            State::Ready => self.log_in(now),
        }
    }

    /// Sends `AUTH` with the current credentials, if they have a password, and then tests the new
    /// user's ACL permissions.
    pub(super) fn log_in(&mut self, now: Time) {
        let mut command = BytesMut::new();
        if self.connection.handshake().encode_login(&mut command) {
            let deadline = now.after(self.connect_timeout);
            self.expect(Purpose::Login, Invocation::Digest, deadline, |out| {
                out.extend_from_slice(&command)
            });
            self.probe_permissions(now);
        }
    }

    /// Returns `true` if commands that no lock depends on may be sent: the connection is ready, is
    /// not about to close and has no large backlog.
    pub fn accepts_optional_commands(&self) -> bool {
        self.is_ready() && !self.is_stale() && !self.has_backlog()
    }

    /// Writes the hold record for the holder of the lock `key` with `token`, if the node is available.
    pub(crate) fn write_hold_record(
        &mut self,
        now: Time,
        key: &[u8],
        token: &Token,
        rest: Duration,
        deadline: Time,
    ) {
        let record = hold_record::key(key, token.as_bytes(), self.identity().is_cluster_mode);
        if let Some(record) = record {
            self.write_record(now, &record, rest, deadline);
        }
    }

    /// Records that the lock `key` is released, for the waiters that have seen the node restart.
    pub(crate) fn write_release_record(&mut self, now: Time, key: &[u8], deadline: Time) {
        if let Some(record) = queue::release_record_key(key, self.identity().is_cluster_mode) {
            self.write_record(now, &record, queue::RELEASE_RECORD_TTL, deadline);
        }
    }

    /// Records that the lock `key` is released with a [short hold](queue::SHORT_HOLD).
    pub(crate) fn write_short_hold_record(&mut self, now: Time, key: &[u8], deadline: Time) {
        if let Some(queue) = queue::queue_key(key, self.identity().is_cluster_mode)
            && self.begin_optional_command(now)
        {
            let write = |out: &mut BytesMut| queue::encode_short_hold_record(out, &queue);
            self.expect(Purpose::Record, Invocation::Digest, deadline, write);
        }
    }

    /// Creates the key `record` with this `ttl`, if the node is available.
    pub(crate) fn write_record(&mut self, now: Time, record: &[u8], ttl: Duration, deadline: Time) {
        if self.begin_optional_command(now) {
            let checks_key = self.identity().replaces_other_types;
            self.expect(Purpose::Record, Invocation::Digest, deadline, |out| {
                hold_record::encode(out, record, ttl, checks_key);
            });
        }
    }

    /// Returns `true` if too much is unwritten, and one lock on many resources cannot explain that.
    fn has_backlog(&self) -> bool {
        let bytes = self.outgoing().len();
        bytes > UNWRITTEN_BYTES_MAX
            && (bytes > LOCK_BYTES_MAX || self.connection.pending().len() > LOCK_COMMANDS_MAX)
    }

    /// Prepares to send a command that no lock depends on. Returns `false` if it may not be sent.
    pub(super) fn begin_optional_command(&mut self, now: Time) -> bool {
        self.accepts_optional_commands().then(|| self.begin_command(now)).is_some()
    }

    /// Starts to measure the node's silence, unless it already owes a reply, and checks its role
    /// if that is due.
    #[inline]
    pub(super) fn begin_command(&mut self, now: Time) {
        if !self.has_pending_replies() {
            self.silent_since = now;
        }
        self.check_role(now);
    }

    /// Encodes and queues a command that does not act on a lock.
    pub(super) fn send_args(&mut self, purpose: Purpose, deadline: Time, args: &[&[u8]]) {
        self.expect(purpose, Invocation::Digest, deadline, |out| encode::command(out, args));
    }

    /// Queues the command that `write` encodes, and appends it to the list of commands that await a
    /// reply.
    #[inline]
    pub(super) fn expect(
        &mut self,
        purpose: Purpose,
        by: Invocation,
        deadline: Time,
        write: impl FnOnce(&mut BytesMut),
    ) {
        let role = Role::Single;
        let entry = |Range { start, end }| Expected { purpose, by, role, start, end, deadline };
        self.connection.send(write, entry);
    }

    /// Keeps a command until the connection can accept it, or refuses it if too many are waiting.
    pub fn park(&mut self, command: Command) -> Delivery {
        self.parked.push(command)
    }

    /// Schedules a resend of the commands that are waiting for this node. A timer is needed because
    /// the node has rejected one of them temporarily and will not signal when it recovers.
    pub fn schedule_retry(&mut self, now: Time) {
        self.parked.schedule_retry(now);
    }

    /// Returns `true` if the commands that were held back for this node should be sent now. Call
    /// this after the node has replied.
    ///
    /// Always returns `false` for a cluster, because one server's reply does not show that the
    /// others work.
    pub fn can_send_parked(&self) -> bool {
        !self.parked.is_empty() && !self.is_stale() && !self.is_cluster
    }

    /// Removes and returns all commands that are waiting until the node can accept them.
    pub fn take_parked(&mut self) -> VecDeque<Command> {
        self.parked.take()
    }

    /// Removes and returns the oldest command that is waiting until the node can accept it.
    /// Resending that one command is enough to test whether the node has recovered.
    pub fn take_first_parked(&mut self) -> Option<Command> {
        self.parked.take_first()
    }
}

// Permissions. The handshake probes them first. The session probes again after a refused lock, a
// denied command or a login, so an ACL change takes effect without a reconnect.
impl Session {
    /// Checks the extra ACL permissions that some lock kinds and fenced acquires need. The check
    /// applies only if the connection is ready and `verb` acquires, adopts or repairs a lock.
    ///
    /// If the user is known to lack a permission that this command needs, returns an error and
    /// tests the extra permissions on the node again.
    pub fn check_permissions(
        &mut self,
        now: Time,
        kind: LockKind,
        verb: Verb,
    ) -> Result<(), NodeError> {
        match self.connection.capabilities().denied.refusal(kind, verb) {
            Some(error) if self.is_ready() => {
                self.refresh_permissions(now);
                Err(error)
            }
            _ => Ok(()),
        }
    }

    fn has_denied_permissions(&self) -> bool {
        !self.connection.capabilities().denied.is_empty()
    }

    /// Returns the ACL permissions that the user was found to lack on this node.
    ///
    /// `+hincrby` is left out. It only saves time, and monitoring must not report an ACL that was
    /// written for an earlier release.
    pub fn denied_permissions(&self) -> impl Iterator<Item = Permission> {
        self.connection.capabilities().denied.iter().filter(|it| *it != Permission::Hincrby)
    }

    /// Returns `true` if the user is known to lack the permission for `HINCRBY`.
    pub fn lacks_hincrby(&self) -> bool {
        self.connection.capabilities().denied.contains(Permission::Hincrby)
    }

    /// Returns `true` if scripts are known to be unable to call `PTTL`.
    pub fn lacks_pttl(&self) -> bool {
        !self.connection.capabilities().denied.allows(&FAST_EXTENSION)
    }

    /// Repeats the tests of the ACL permissions that only some kinds of lock need. Does nothing if
    /// a test is already in flight.
    pub(super) fn refresh_permissions(&mut self, now: Time) {
        if self.current.pending_probes == 0 {
            self.probe_permissions(now);
        }
    }

    /// Sends a test command for each ACL permission that the handshake has tested.
    ///
    /// Skips a test if there is no key to run it on, or if the server does not support its command.
    /// Does nothing if the connection is not ready, is about to close or has a large backlog.
    fn probe_permissions(&mut self, now: Time) {
        if !self.accepts_optional_commands() {
            return;
        }
        let deadline = now.after(self.connect_timeout);
        for permission in Permission::probed() {
            let Some(key) = self.connection.handshake().probe_key(permission).map(<[u8]>::to_vec)
            else {
                continue;
            };
            self.current.pending_probes += 1;
            self.send_args(Purpose::Permission(permission), deadline, &permission.probe(&key));
        }
    }

    /// Records the result of testing one ACL permission. `is_denied` is `None` if the test was
    /// inconclusive.
    pub(super) fn record_probe(&mut self, permission: Permission, is_denied: Option<bool>) {
        self.current.pending_probes -= 1;
        if let Some(is_denied) = is_denied {
            self.connection.handshake_mut().set_denied(permission, is_denied);
        }
    }
}

/// The backlog of unwritten bytes, about ten thousand commands, beyond which the session queues no
/// more lock commands except releases.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// The most that the largest lock sends in one write: three calls of the queue script for each of
/// 256 resources, each with four of the longest keys, and its own commands.
const LOCK_COMMANDS_MAX: usize = 800;
const LOCK_BYTES_MAX: usize = 20 << 20;
