//! How a client notices that a node was flushed, and how long that node then has no vote.
//!
//! Every client watches one marker key on each node. With tracking, the server reports a flush
//! ahead of the reply to any later command. Without it, the client reads the marker ahead of each
//! acquire, and every [`POLL_INTERVAL`] while it holds a lock. In both cases, no grant from after a
//! flush arrives unsuspected.
//!
//! A client that finds the marker gone creates it anew and *pauses* the node for a moment, in which
//! the holders notice the flush too. They prolong the pause until they have written their locks
//! back. The marker's TTL tells all clients how long it lasts.
//!
//! A server that runs out of memory evicts the marker with the locks, and then rejects all of them.
//! Its pause therefore begins when it stores the marker again. Until then, each client tries that
//! ahead of every acquire, so the holders get a notice before any grant counts.

use std::{mem, time::Duration};

use crate::{
    redlock::wire::{
        flush_marker::{LIFETIME, Marker},
        notification::RemainingTtl,
    },
    types::Time,
};

/// What one client knows of the flushes of one node. It persists across reconnects.
#[derive(Debug, Default)]
pub struct FlushWatch {
    /// The value of this client's latest creation, which the repeats use too.
    pub id: u64,
    known: Known,
    /// Whether the server has reported a flush since the latest reading. That may have been one of
    /// another database.
    is_suspected: bool,
    /// Whether the server has restarted since the latest reading. A snapshot can restore the marker.
    has_restarted: bool,
    /// Whether the latest read has failed for a reason that may pass.
    has_failed: bool,
    /// Whether the server would have reported any flush since the latest reading.
    is_tracked: bool,
    paused_until: Time,
    /// When to read the marker again, because it could not be read or created.
    retry_at: Option<Time>,
    failures: u32,
}

/// The result of the latest successful reading.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Known {
    #[default]
    Nothing,
    Absent,
    /// The marker is absent, and the server has rejected its creation.
    Rejected,
    Present(u64),
}

/// The way in which a node may have lost all its locks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DataLoss {
    /// A flush, or a restart without data. It leaves room for the write-backs.
    Flush,
    /// The node has loaded a snapshot or was out of memory, so it may be short of room.
    Partial,
}

/// One reading of the marker, and its circumstances.
#[derive(Clone, Copy, Debug)]
pub struct MarkerReading {
    pub marker: Marker,
    pub ttl: RemainingTtl,
    /// Whether the server will report the next flush.
    pub is_tracked: bool,
    /// The pause that this reading causes if it reveals a flush.
    pub moment: Duration,
    /// Whether a marker that is absent from the start counts as a flush.
    pub is_wary: bool,
}

/// What a client must do after a reading.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Finding {
    pub loss: Option<DataLoss>,
    /// Whether the marker must be created or renewed.
    pub needs_write: bool,
}

impl FlushWatch {
    /// Returns `true` if a grant that arrives now does not count.
    #[inline]
    pub fn distrusts(&self, now: Time) -> bool {
        self.is_suspected || now < self.paused_until
    }

    pub fn is_suspected(&self) -> bool {
        self.is_suspected
    }

    /// Returns `true` if the server lacks the marker and has rejected its latest creation.
    #[inline]
    pub fn is_rejected(&self) -> bool {
        self.known == Known::Rejected
    }

    /// Returns `true` if the server cannot serve the marker for now.
    #[inline]
    pub fn is_unavailable(&self) -> bool {
        self.has_failed || self.is_rejected()
    }

    /// Returns the end of the pause, if the node is paused.
    #[inline]
    pub fn pause_end(&self, now: Time) -> Option<Time> {
        (now < self.paused_until).then_some(self.paused_until)
    }

    /// Returns the marker's value, if the latest reading has found one.
    pub fn marker(&self) -> Option<u64> {
        if let Known::Present(value) = self.known { Some(value) } else { None }
    }

    pub fn retry_at(&self) -> Option<Time> {
        self.retry_at
    }

    pub fn pause(&mut self, until: Time) {
        self.paused_until = self.paused_until.max(until);
    }

    /// Records the server's notice that one of its databases was flushed.
    pub fn suspect(&mut self) {
        self.is_suspected = true;
    }

    /// Records that the connection has closed, so that no notice reports a flush.
    pub fn disconnected(&mut self) {
        let Self { id, known, has_restarted, paused_until, .. } = *self;
        *self = Self { id, known, has_restarted, paused_until, ..Self::default() };
    }

    pub fn record_restart(&mut self) {
        self.has_restarted = true;
    }

    /// Takes the retry if it is due.
    pub fn take_retry(&mut self, now: Time) -> bool {
        self.retry_at.take_if(|at| *at <= now).is_some()
    }

    /// Draws the conclusions from a `reading`.
    pub fn record(&mut self, now: Time, reading: MarkerReading) -> Finding {
        let is_suspected = mem::take(&mut self.is_suspected);
        self.has_failed = reading.marker == Marker::Unknown;
        let found = match reading.marker {
            Marker::Absent if self.is_rejected() => Known::Rejected,
            Marker::Absent => Known::Absent,
            Marker::Present(id) => Known::Present(id),
            Marker::Denied | Marker::Unknown => {
                if self.has_failed {
                    self.plan_retry(now);
                }
                if is_suspected {
                    self.pause(now.after(reading.moment));
                }
                let loss = is_suspected.then_some(DataLoss::Flush);
                return Finding { loss, needs_write: false };
            }
        };
        // A marker that goes without a flush notice was evicted or has expired.
        let was_tracked = mem::replace(&mut self.is_tracked, reading.is_tracked);
        let may_be_flushed = is_suspected || !(was_tracked && reading.is_tracked);
        let previous = mem::replace(&mut self.known, found);
        let is_flushed = match previous {
            Known::Nothing => found == Known::Absent && reading.is_wary,
            // The server does not keep the marker, or a client has just created it.
            Known::Absent | Known::Rejected => is_suspected,
            Known::Present(_) => previous != found && may_be_flushed,
        };
        let needs_write = if reading.marker == Marker::Absent {
            if is_flushed {
                self.pause(now.after(reading.moment));
            }
            // A full server evicts another key for each creation.
            let may_create = is_flushed || self.retry_at.is_none();
            if may_create {
                self.plan_retry(now);
            }
            may_create
        } else {
            self.record_ttl(now, reading.ttl)
        };
        let has_restarted = mem::take(&mut self.has_restarted);
        // Another client has stored the marker. `record_acceptance` handles this client's own.
        let has_recovered = previous == Known::Rejected && found != previous;
        let loss = if is_flushed {
            Some(DataLoss::Flush)
        } else {
            (has_restarted || has_recovered).then_some(DataLoss::Partial)
        };
        Finding { loss, needs_write }
    }

    /// Records that the server is temporarily unable to store the marker.
    pub fn record_rejection(&mut self, now: Time) {
        if matches!(self.known, Known::Absent | Known::Rejected) {
            self.known = Known::Rejected;
            if self.retry_at.is_none() {
                self.plan_retry(now);
            }
        }
    }

    /// Records any other reply to a creation. Returns `true` if that ends a time of rejections.
    pub fn record_acceptance(&mut self) -> bool {
        let was_rejected = self.is_rejected();
        if was_rejected {
            self.known = Known::Absent;
        }
        was_rejected
    }

    /// Adopts the pause that the marker's `ttl` shows. Returns `true` if the marker needs renewal.
    fn record_ttl(&mut self, now: Time, ttl: RemainingTtl) -> bool {
        self.retry_at = None;
        self.failures = 0;
        let RemainingTtl::ExpiresIn(ttl) = ttl else {
            return ttl == RemainingTtl::NoExpiry;
        };
        let pause = ttl.saturating_sub(LIFETIME);
        // No client asks for that much, so the server's clock has gone back.
        if pause > PAUSE_MAX {
            return true;
        }
        self.pause(now.after(pause));
        ttl < LIFETIME / 2
    }

    fn plan_retry(&mut self, now: Time) {
        self.retry_at = Some(now.after(FIRST_RETRY.saturating_mul(1 << self.failures)));
        self.failures = (self.failures + 1).min(DOUBLINGS_MAX);
    }
}

/// Returns the time in which the holders on a node at this `distance` notice a flush and prolong the
/// pause. `are_told` is `false` if they have to poll for it.
pub fn moment(distance: Duration, are_told: bool) -> Duration {
    let unaware = if are_told { Duration::ZERO } else { POLL_INTERVAL };
    (unaware + REACTION_TIME + 2 * distance).min(PAUSE_MAX)
}

/// Returns the pause that a client with this number of `locks` asks for while it writes them back.
/// It keeps renewing the pause, so the length only has to cover a stall of that work.
pub fn prolonged_pause(distance: Duration, locks: usize) -> Duration {
    let work = STALL_PER_LOCK.saturating_mul(locks.try_into().unwrap_or(u32::MAX));
    (REACTION_TIME + work.min(STALL_MAX) + 4 * distance).min(PAUSE_MAX)
}

/// Returns how long after asking for a `pause` a client renews it.
pub fn renewal_delay(pause: Duration) -> Duration {
    (pause / 8).max(REACTION_TIME / 2)
}

/// The longest time for which a try waits for pauses. It covers the first one without tracking.
pub const TRY_PATIENCE: Duration = Duration::from_secs(2);

/// The interval at which a holder reads the marker of a node that sends no notifications.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which a holder repeats a failed read or a rejected creation. It bounds the time
/// in which a client that ignores the marker can come before the write-backs.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(333);

const REACTION_TIME: Duration = Duration::from_millis(100);
const STALL_PER_LOCK: Duration = Duration::from_micros(500);
const STALL_MAX: Duration = Duration::from_millis(900);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The delay before a failed read or creation is repeated. It doubles up to 16 s.
const FIRST_RETRY: Duration = Duration::from_millis(500);
const DOUBLINGS_MAX: u32 = 5;
