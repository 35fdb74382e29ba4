//! Merges the releases and extensions of one write into calls of the batch script.
//!
//! Commands are queued one by one. Just before a write, the session rewrites the unwritten part of
//! its stream, so no command ever waits for a batch to fill. A batch may overtake lock commands on
//! other keys. It never overtakes a command on one of its own keys, or a command of any other type.
//!
//! Each member keeps its entry in the queue of expected replies, and gets its own result.
//!
//! These commands are never batched: a release after a failed attempt, with a minimum hold or
//! without a script, and an extension that shortens its lock.

use std::{mem, ops::Range, time::Duration};

use smallvec::SmallVec;

use super::{
    Session,
    expected::{Expected, Output, Purpose},
};
use crate::{
    redlock::{
        kind::script::Script,
        wire::{
            acl::Permission,
            ballot::Ballot,
            batch::{self, Member, Outcome, Results},
            command::Invocation,
            handshake::hidden_probe,
        },
    },
    types::Time,
};

/// The part that an unanswered command plays in batching.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Role {
    Single,
    /// The command may still be merged into a batch.
    Candidate,
    /// The command is the member at `index` of a batch of `len`.
    Member {
        index: u8,
        len: u8,
    },
}

/// The batching state of one connection.
#[derive(Debug, Default)]
pub(super) struct Batching {
    /// The number of candidates since the last write, and the stream offset of the first.
    candidates: usize,
    start: u64,
    /// The reply to the oldest unanswered batch, while some of its members are still queued.
    results: Option<Results>,
    /// The time before which no batch is sent, because the server has rejected one.
    resumes_at: Time,
    /// The earliest time of the next test of the scripts' reach, and the latest wait for one.
    retest_at: Time,
    retest_interval: Duration,
    /// Buffers for the commands that are being rewritten.
    entries: Vec<Expected>,
    bytes: Vec<u8>,
}

// Sending.
impl Session {
    /// Merges the unwritten releases and extensions into batches. Call this before each write.
    #[inline]
    pub fn form_batches(&mut self, now: Time) {
        if mem::take(&mut self.current.batching.candidates) > 1 && self.supports_batches(now) {
            self.rewrite(self.current.batching.start.max(self.connection.written()));
        }
    }

    /// Returns `true` if the server can be sent a batch now. A proxy may send a script to the server
    /// of its first key, where the other locks would appear to be lost.
    #[inline]
    pub fn supports_batches(&self, now: Time) -> bool {
        self.connection.handshake().is_direct() && self.can_serve_in_release(now)
    }

    /// Returns `true` if the server can be sent the batch script now, and lets it reach the wait queues.
    ///
    /// In cluster mode, a lock and its queue are on different servers while their slot migrates. Only
    /// a call that declares both keys is then redirected.
    #[inline]
    pub(crate) fn can_serve_in_release(&self, now: Time) -> bool {
        let denied = &self.connection.capabilities().denied;
        self.connection.handshake().reaches_undeclared_keys()
            && !self.identity().is_cluster_mode
            && !self.identity().replication.is_replica
            && self.connection.handshake().can_load_scripts()
            && !denied.contains(Permission::Evalsha)
            && self.current.batching.resumes_at <= now
    }

    /// Repeats the test of whether scripts reach the wait queues, if the server has refused it so
    /// far. Until it succeeds, each release needs a second command.
    pub(super) fn retest_reach(&mut self, now: Time) {
        let Some(key) = self.connection.handshake().key_for_reach_test() else { return };
        let is_useful = self.may_queue() && !self.identity().is_cluster_mode;
        if !is_useful || now < self.current.batching.retest_at || !self.accepts_optional_commands()
        {
            return;
        }
        let key = key.to_vec();
        let batching = &mut self.current.batching;
        batching.retest_interval = (batching.retest_interval * 2).clamp(PAUSE, RETEST_INTERVAL_MAX);
        batching.retest_at = now.after(batching.retest_interval);
        self.send_args(Purpose::Reach, now.after(self.connect_timeout), &hidden_probe(&key));
    }

    /// Takes back the commands from the stream offset `start` on, and queues them again with the
    /// candidates among them merged.
    #[inline(never)] // Keeps the loop over the nodes small.
    fn rewrite(&mut self, start: u64) {
        let mut entries = mem::take(&mut self.current.batching.entries);
        let mut bytes = mem::take(&mut self.current.batching.bytes);
        let queued = self.connection.pending();
        let first = queued.partition_point(|entry| entry.start < start);
        let start = queued.get(first).map_or_else(|| self.connection.position(), |it| it.start);
        self.connection.take_back(first, start, &mut entries, &mut bytes);
        let stream = Stream { bytes: &bytes, start };
        // A batch can overtake the `SCRIPT LOAD` that a later release has queued for it.
        let mut may_overtake_load = entries.iter().any(|it| it.purpose == Purpose::ScriptLoad);
        let mut rest = &mut entries[..];
        while !rest.is_empty() {
            let (members, len) = select_members(rest);
            let (segment, after) = rest.split_at_mut(len);
            if members.len() > 1 {
                if mem::take(&mut may_overtake_load) {
                    self.current.scripts.forget(Script::Batch);
                }
                self.queue_batch(segment, &members, stream);
            }
            for entry in segment.iter().filter(|it| !matches!(it.role, Role::Member { .. })) {
                let requeued = |Range { start, end }| Expected { start, end, ..*entry };
                self.connection.send(|out| out.extend_from_slice(stream.of(entry)), requeued);
            }
            rest = after;
        }
        if let Some(&Expected { end, .. }) = self.connection.pending().get(first) {
            self.connection.timer_mut().requeued(start, end);
        }
        entries.clear();
        if bytes.len() <= KEPT_BYTES_MAX {
            bytes.clear();
            self.current.batching.entries = entries;
            self.current.batching.bytes = bytes;
        }
    }

    /// Queues the commands at the indices `members` of `segment` as one batch, and marks them.
    fn queue_batch(&mut self, segment: &mut [Expected], members: &[usize], stream: Stream<'_>) {
        self.provide_script(Script::Batch, segment[members[0]].deadline);
        let mut order = Members::from(members);
        let member = |entry: &Expected| match entry.purpose {
            Purpose::Command(command) => Member::of(command.verb, stream.of(entry)),
            _ => unreachable!("only lock commands are candidates"),
        };
        let mut args: SmallVec<Member<'_>, { batch::LEN_MAX }> =
            members.iter().map(|at| member(&segment[*at])).collect();
        // The members have different keys, so their order is free.
        let mut with_ttl = 0;
        for at in 0..args.len() {
            if args[at].has_ttl() {
                args.swap(with_ttl, at);
                order.swap(with_ttl, at);
                with_ttl += 1;
            }
        }
        let run_id = SmallVec::<u8, 64>::from(self.run().as_bytes());
        let Range { start, end } = self.connection.append(|out| batch::encode(out, &args, &run_id));
        let len = u8::try_from(order.len()).expect("a batch is bounded");
        for (index, at) in (0..).zip(order) {
            segment[at].role = Role::Member { index, len };
            self.connection.expect(Expected { start, end, ..segment[at] });
        }
    }
}

// Receiving.
impl Session {
    /// Returns `true` if all members of the oldest batch have succeeded. If the batch has not been
    /// answered yet, consumes such a reply from the start of `input`.
    pub(super) fn take_batch_grant(&mut self, input: &mut &[u8]) -> bool {
        let results = &mut self.current.batching.results;
        if let (None, Some(rest)) = (*results, input.strip_prefix(batch::ALL_DONE)) {
            *results = Some(Results::ALL_DONE);
            *input = rest;
        }
        *results == Some(Results::ALL_DONE)
    }

    /// Stores the reply to the oldest batch.
    pub(super) fn batch_answered(&mut self, now: Time, results: Results) {
        self.current.batching.results = Some(results);
        if let Results::Rejected { lacks_script } = results {
            if lacks_script {
                self.record_miss(Script::Batch);
            }
            self.pause_batches(now);
        }
    }

    /// Avoids the batch script for a while, because the server has rejected a call of it.
    ///
    /// A rejection, for example because the ACL denies one of the keys, costs a round trip. The
    /// pause keeps that rare if the cause persists.
    pub(super) fn pause_batches(&mut self, now: Time) {
        self.current.batching.resumes_at = now.after(PAUSE);
    }

    /// Returns the result for the next member of a batch that has been answered, if there is one.
    pub(super) fn next_member(&mut self, now: Time) -> Option<Output> {
        let results = self.current.batching.results?;
        let &Expected {
            purpose: Purpose::Command(command),
            role: Role::Member { index, .. },
            by,
            ..
        } = self.oldest()?
        else {
            return None;
        };
        self.complete_oldest(now);
        Some(match (results.outcome(index), results) {
            (Outcome::Done, _) => Output::Reply { command, by, ballot: Ballot::Granted },
            (Outcome::NotHeld, _) => Output::Reply { command, by, ballot: Ballot::Refused },
            // The server has probably lost the other scripts too.
            (_, Results::Rejected { lacks_script: true }) => {
                Output::Resend { command, by: Invocation::Source }
            }
            (Outcome::Failed, _) => Output::Resend { command, by: Invocation::Digest },
        })
    }
}

impl Batching {
    /// Records that a command with [`Role::Candidate`] is queued at the stream offset `start`.
    #[inline]
    pub(super) fn add_candidate(&mut self, start: u64) {
        if self.candidates == 0 {
            self.start = start;
        }
        self.candidates += 1;
    }

    /// Records that a command with `role` has left the queue of expected replies.
    #[inline]
    pub(super) fn completed(&mut self, role: Role) {
        if matches!(role, Role::Member { index, len } if index + 1 == len) {
            self.results = None;
        }
    }
}

/// The indices of a batch's members among the commands that are being rewritten.
type Members = SmallVec<usize, { batch::LEN_MAX }>;

/// Selects the candidates that can run as one batch ahead of all other `entries`. Also returns the
/// number of entries that were examined, which is at least one.
fn select_members(entries: &[Expected]) -> (Members, usize) {
    // A collision between key hashes only keeps a command out of the batch.
    let mut seen_keys = [0_u64; 128];
    let mut members = Members::new();
    let mut bytes = 0;
    for (at, entry) in entries.iter().enumerate() {
        let key_hash = match entry.purpose {
            Purpose::Command(command) if !command.kind.has_many_keys() => command.key_hash,
            _ => return (members, at + 1),
        };
        let word = &mut seen_keys[usize::from(key_hash / 64) % 128];
        let bit = 1 << (key_hash % 64);
        if entry.role == Role::Candidate && *word & bit == 0 {
            members.push(at);
            bytes += entry.end - entry.start;
            if members.len() == batch::LEN_MAX || bytes >= BATCH_BYTES_MAX {
                return (members, at + 1);
            }
        }
        *word |= bit;
    }
    (members, entries.len())
}

/// The bytes that were taken back from a connection, with their former offset in its stream.
#[derive(Clone, Copy)]
struct Stream<'a> {
    bytes: &'a [u8],
    start: u64,
}

impl<'a> Stream<'a> {
    fn of(self, entry: &Expected) -> &'a [u8] {
        let index = |offset| usize::try_from(offset - self.start).unwrap_or(usize::MAX);
        &self.bytes[index(entry.start)..index(entry.end)]
    }
}

/// The total size of the original commands at which a batch ends. Only long keys reach it.
const BATCH_BYTES_MAX: u64 = 16 << 10;

/// The largest rewrite after which the buffers are kept for the next one.
const KEPT_BYTES_MAX: usize = 1 << 17;

/// How long commands are sent one by one after the server has rejected a batch.
const PAUSE: Duration = Duration::from_secs(1);

/// The longest interval between tests of the scripts' reach. A refusal can be permanent, and each
/// one counts as an error on the server.
const RETEST_INTERVAL_MAX: Duration = Duration::from_secs(60);
