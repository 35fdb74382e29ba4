//! Reads a held lock and its wait queue, and asks the server to report their next change.

use std::time::Duration;

use smallvec::SmallVec;

use super::{Caller, Output, Purpose, Session};
use crate::{
    redlock::{
        util::{LeaseId, names},
        wire::{
            command::Invocation,
            occupants::RivalId,
            queue::{Ticket, queue_key},
            snapshot::{self, Snapshot},
        },
    },
    types::{Time, Ttl},
};

/// The holder for which a key is read.
#[derive(Clone, Copy, Debug)]
pub struct Watcher {
    pub lease: LeaseId,
    pub holder: RivalId,
    /// The holder's own ticket, which a node that was repaired may still have.
    pub ticket: Option<Ticket>,
    pub ttl: Ttl,
    /// The earliest expiry of a queue that the read creates.
    pub queue_until: Time,
    pub kind: ReadKind,
    /// The time after which an unanswered command closes the connection.
    pub timeout: Duration,
}

/// The reason for a holder's read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReadKind {
    /// Looks for waiters, and subscribes to the next change if the node allows that.
    Tracked,
    /// Looks for waiters once.
    Polled,
    /// Finds out whether a recall came from a try. The result is not a [`Reading`].
    Recall,
}

/// What the read of one key shows to its holder. A failed read has the default value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    pub lacks_lock: bool,
    pub has_waiter: bool,
    /// `true` if the read has failed for a lasting reason.
    pub is_denied: bool,
    /// `true` if the node will report the next change of the lock or its queue.
    pub is_tracked: bool,
    /// `true` for the last key of the lock.
    pub is_last: bool,
    /// The number of the key's holders, or zero if it lacks the lock.
    pub holders: u32,
}

#[derive(Debug)]
pub(super) struct PendingRead {
    watcher: Watcher,
    key: SmallVec<u8, 64>,
    tracks: bool,
    is_last: bool,
}

impl Session {
    /// Returns `true` if the node can notify the client of changes to a key, and forget it again.
    pub fn can_report_changes(&self) -> bool {
        self.sends_notifications() && self.can_observe()
    }

    /// Returns `true` if the node can notify a holder of a new waiter.
    pub fn can_report_waiters(&self) -> bool {
        self.sends_notifications() && self.can_queue()
    }

    /// Reads each of `keys` and its queue. Returns `false` if nothing could be sent.
    pub fn watch<'a>(
        &mut self,
        now: Time,
        keys: impl Iterator<Item = &'a [u8]>,
        watcher: Watcher,
    ) -> bool {
        let is_cluster_mode = self.identity().is_cluster_mode;
        let mut keys =
            keys.filter_map(|key| Some((key, queue_key(key, is_cluster_mode)?))).peekable();
        if keys.peek().is_none() || !self.begin_optional_command(now) {
            return false;
        }
        let by = Invocation::Digest;
        let deadline = now.after(watcher.timeout);
        let tracks = watcher.kind == ReadKind::Tracked && self.can_report_waiters();
        while let Some((key, queue)) = keys.next() {
            if tracks {
                self.expect(Purpose::EmptyQueue, by, deadline, |out| {
                    snapshot::encode_create_queue(out, &queue, watcher.ttl);
                });
                self.track_next(deadline);
                self.current.watched_queues.entry(names::hash(key)).or_default();
            }
            self.expect(Purpose::Watch, by, deadline, |out| {
                snapshot::encode_read(out, key, &queue)
            });
            let is_last = keys.peek().is_none();
            self.current.reads.push_back(PendingRead { watcher, key: key.into(), tracks, is_last });
        }
        true
    }

    /// Returns `true` if only another client can have deleted the queue of the watched lock `key`.
    /// Otherwise it may have expired, or a late command of this client may have served it.
    pub fn expects_queue(&self, now: Time, key: &[u8]) -> bool {
        self.current.watched_queues.get(&names::hash(key)).is_some_and(|until| now < *until)
    }

    /// Records that the oldest unanswered read has created its queue.
    pub(super) fn queue_created(&mut self) {
        if let Some(PendingRead { watcher, key, .. }) = self.current.reads.front() {
            let queue = self.current.watched_queues.entry(names::hash(key));
            queue.and_modify(|until| *until = watcher.queue_until);
        }
    }

    /// Records that the queue of the lock with `key_hash` is served, or no longer watched.
    pub fn forget_queue(&mut self, key_hash: u64) {
        self.current.watched_queues.remove(&key_hash);
    }

    /// Makes the node forget that it tracks the lock `key` or its queue, whichever is absent. Also
    /// deletes an empty queue.
    pub fn untrack(&mut self, now: Time, key: &[u8], deadline: Time) {
        self.leave_queues(now, [key], Ticket::OBSERVER, Caller::None, deadline);
    }

    /// Returns the lease for which the next reply is a read, if any.
    pub fn next_reader(&self) -> Option<LeaseId> {
        self.oldest().filter(|oldest| oldest.purpose == Purpose::Watch)?;
        Some(self.current.reads.front()?.watcher.lease)
    }

    /// Handles the reply to the oldest unanswered read.
    pub(super) fn read_answered(&mut self, reply: Option<Snapshot>) -> Option<Output> {
        let PendingRead { watcher, key, tracks, is_last } = self.current.reads.pop_front()?;
        if watcher.kind == ReadKind::Recall {
            let Snapshot { holders, waiters } = reply?;
            // A try deletes the queue, or joins it to break a tie, which makes it no waiter.
            let is_try =
                holders.contains(&watcher.holder) && waiters.is_none_or(|all| all.is_empty());
            return is_try.then(|| Output::RecalledByTry(key.as_slice().into()));
        }
        let mut reading = Reading { is_last, ..Reading::default() };
        let mut absent = None;
        if let Some(Snapshot { holders, waiters }) = reply {
            reading.lacks_lock = !holders.contains(&watcher.holder);
            if !reading.lacks_lock {
                reading.holders = holders.len().try_into().unwrap_or(u32::MAX);
                reading.has_waiter = waiters.iter().flatten().any(|it| Some(*it) != watcher.ticket);
                reading.is_tracked = tracks && waiters.is_some() && self.sends_notifications();
            }
            // No release ends the tracking of an absent key. A full node cannot create the queue.
            if tracks && (reading.lacks_lock || waiters.is_none()) {
                absent = Some(key.as_slice().into());
            }
        }
        Some(Output::Reading { lease: watcher.lease, reading, absent })
    }
}
