//! Reads and writes the node's flush marker. `rules/flush.rs` has the rules.

use std::{mem, time::Duration};

use bytes::BytesMut;
use smallvec::SmallVec;

use super::{Purpose, Session};
use crate::{
    redlock::{
        rules::flush::{self, DataLoss, Finding, MarkerReading},
        wire::{
            acl::Permission,
            command::Invocation,
            flush_marker::{self, Creation, Marker},
            notification::{self, RemainingTtl},
        },
    },
    types::Time,
};

/// The reads of the marker on one connection.
#[derive(Debug, Default)]
pub(super) struct MarkerReads {
    unanswered: u32,
    /// When the latest read was due, and the offset in the outgoing stream at which it starts.
    read_at: Time,
    start: u64,
    /// The TTL that precedes the value in the reply to a read.
    pub(super) ttl: Option<RemainingTtl>,
    is_denied: bool,
}

impl Session {
    /// Makes the session watch the marker under `key_prefix`.
    pub fn enable_flush_marker(&mut self, key_prefix: &[u8]) {
        self.marker_key = Some(flush_marker::key(key_prefix));
    }

    pub fn is_flush_marker(&self, key: &[u8]) -> bool {
        self.marker_key.as_deref() == Some(key)
    }

    /// Returns `true` if the marker can be read.
    fn has_flush_marker(&self) -> bool {
        self.marker_key.is_some() && self.is_ready() && !self.current.marker.is_denied
    }

    /// Reads the marker, unless the reply to an earlier read is still to come and does as well.
    pub fn read_flush_marker(&mut self, now: Time) {
        if self.current.marker.unanswered == 0 {
            self.send_marker_read(now);
        }
    }

    /// Handles the server's notice of a flush. Returns `false` if no marker will confirm it.
    pub fn suspect_flush(&mut self, now: Time) -> bool {
        if self.has_flush_marker() {
            self.flushes.suspect();
            self.read_flush_marker(now);
        }
        self.has_flush_marker()
    }

    /// Reads the marker ahead of a command that can take a lock, unless a notice would reveal a flush
    /// or the same write has a read. A failed read is left to its retry, because a cluster's master with
    /// the marker would otherwise hold up every acquire. A rejected creation is repeated first.
    #[inline]
    pub(super) fn guard_against_flush(&mut self, now: Time) {
        if self.flushes.is_rejected() {
            self.repeat_marker_creation(now);
        }
        if self.flushes.is_suspected() || !self.sends_notifications() {
            let MarkerReads { unanswered, start, .. } = self.current.marker;
            let is_failing = self.is_cluster && self.flushes.retry_at().is_some();
            if !is_failing && (unanswered == 0 || start < self.connection.written()) {
                self.send_marker_read(now);
            }
        }
    }

    /// Returns when the marker must be read without a cause. `is_holding` is `true` if this client
    /// has a lock to defend.
    #[inline]
    pub fn marker_due(&self, is_holding: bool) -> Option<Time> {
        let retries = self.flushes.is_unavailable() && !self.is_cluster;
        let is_unaware = retries || !self.sends_notifications();
        let polls = is_holding && is_unaware && self.has_flush_marker();
        let interval = if retries { flush::RETRY_INTERVAL } else { flush::POLL_INTERVAL };
        let poll_at = polls.then(|| self.current.marker.read_at.after(interval));
        Time::earliest(poll_at, self.flushes.retry_at())
    }

    /// Reads the marker, or repeats its rejected creation, if that is [due](Self::marker_due).
    pub fn poll_flush_marker(&mut self, now: Time, is_holding: bool) {
        if self.marker_due(is_holding).is_some_and(|due| due <= now) {
            self.flushes.take_retry(now);
            self.current.marker.read_at = now;
            if self.flushes.is_rejected() {
                self.repeat_marker_creation(now);
            } else {
                self.read_flush_marker(now);
            }
        }
    }

    /// Sends `PTTL` and `GET`. They pass any backlog, because the safety of all locks depends on them.
    fn send_marker_read(&mut self, now: Time) {
        let Some(key) = self.usable_marker_key() else {
            return;
        };
        self.begin_command(now);
        let deadline = now.after(self.connect_timeout);
        let reads = &mut self.current.marker;
        reads.unanswered += 1;
        reads.read_at = now;
        reads.start = self.connection.position();
        if !self.connection.capabilities().denied.contains(Permission::Pttl) {
            self.expect(Purpose::MarkerTtl, Invocation::Digest, deadline, |out| {
                notification::encode_pttl(out, &key);
            });
        }
        if self.sends_notifications() {
            self.track_next(deadline);
        }
        self.send_args(Purpose::Marker, deadline, &[b"GET", &key]);
    }

    /// Records the reply to a read. See [`MarkerReading`] for `is_wary`.
    pub fn record_flush_marker(&mut self, now: Time, marker: Marker, is_wary: bool) -> Finding {
        let reads = &mut self.current.marker;
        reads.unanswered -= 1;
        reads.is_denied = marker == Marker::Denied;
        let ttl = mem::take(&mut reads.ttl).unwrap_or(RemainingTtl::Unknown);
        let is_tracked = self.sends_notifications();
        let moment = self.flush_moment();
        // Only one of a cluster's masters has the marker, so it cannot clear the others.
        let is_certain = self.is_cluster && self.flushes.is_suspected();
        if is_certain {
            self.flushes.pause(now.after(moment));
        }
        let reading = MarkerReading { marker, ttl, is_tracked, moment, is_wary };
        let finding = self.flushes.record(now, reading);
        if is_certain { Finding { loss: Some(DataLoss::Flush), ..finding } } else { finding }
    }

    /// Records the reply to a creation. Returns `true` if that ends a time of rejections, and so
    /// starts a pause.
    pub fn record_marker_creation(&mut self, now: Time, creation: Creation) -> bool {
        // The master with a cluster's marker says nothing about the others.
        if creation == Creation::Rejected && !self.is_cluster {
            self.flushes.record_rejection(now);
            return false;
        }
        let was_rejected = self.flushes.record_acceptance();
        if was_rejected {
            self.flushes.pause(now.after(self.flush_moment()));
            self.read_flush_marker(now);
        }
        was_rejected
    }

    /// Returns the time in which the holders on this node notice a flush.
    pub fn flush_moment(&self) -> Duration {
        flush::moment(self.distance(), self.sends_notifications())
    }

    /// Renews the marker, or else creates it with the value `id`, so that it asks all clients for a
    /// `pause`.
    pub fn write_flush_marker(&mut self, now: Time, id: u64, pause: Duration) {
        if self.flushes.marker().is_some() {
            self.change_marker(now, Purpose::Record, |out, key| {
                flush_marker::encode_renewal(out, key, pause);
            });
            return;
        }
        self.flushes.id = id;
        if self.flushes.is_rejected() {
            self.repeat_marker_creation(now);
        } else {
            self.create_marker(now, pause);
            self.send_marker_read(now);
        }
    }

    #[cold]
    fn repeat_marker_creation(&mut self, now: Time) {
        self.create_marker(now, self.flush_moment());
    }

    fn create_marker(&mut self, now: Time, pause: Duration) {
        let id = self.flushes.id;
        let checks_key = self.identity().replaces_other_types;
        self.change_marker(now, Purpose::MarkerCreation, |out, key| {
            flush_marker::encode_creation(out, key, id, pause, checks_key);
        });
    }

    /// Asks all clients for at least this `pause`, unless the marker has the value `intact`. `id` is
    /// the value for an absent marker.
    pub fn prolong_flush_pause(
        &mut self,
        now: Time,
        id: u64,
        pause: Duration,
        intact: Option<u64>,
    ) {
        self.change_marker(now, Purpose::Record, |out, key| {
            flush_marker::encode_prolonging(out, key, id, pause, intact)
        });
    }

    /// Sends the command that `write` encodes for the marker's key.
    fn change_marker(
        &mut self,
        now: Time,
        purpose: Purpose,
        write: impl FnOnce(&mut BytesMut, &[u8]),
    ) {
        if let Some(key) = self.usable_marker_key() {
            self.begin_command(now);
            let deadline = now.after(self.connect_timeout);
            self.expect(purpose, Invocation::Digest, deadline, |out| write(out, &key));
        }
    }

    fn usable_marker_key(&self) -> Option<SmallVec<u8, 128>> {
        self.marker_key.as_deref().filter(|_| self.has_flush_marker()).map(Into::into)
    }
}
