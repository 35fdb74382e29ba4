//! Estimates the server's wall clock, for tickets and for the start of fencing counters.
//!
//! The estimate is the time at which a command arrives. Its readings come from the handshake, from
//! later `TIME` commands, from every reply of the queue script and from a cluster's router.

use std::{ops::RangeInclusive, time::Duration};

use super::{Purpose, Session};
use crate::types::Time;

/// What one connection knows of the server's wall clock.
#[derive(Debug, Default)]
pub(super) struct ServerClock {
    /// The microseconds to add to the time at which a command is sent.
    offset: Option<i128>,
    /// The lowest offset that the readings allow, unless they are the router's. It never exceeds
    /// `offset`, and the estimate is late by at most the difference.
    offset_min: Option<i128>,
    source: Source,
    /// When the latest `TIME`, or the handshake that contains it, was sent.
    pub(super) asked_at: Time,
    /// The earliest time for another `TIME`.
    next_at: Time,
}

/// The best source of the readings so far. A lower value is better.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
enum Source {
    QueueScript,
    /// A `TIME` command.
    Command,
    /// A cluster's router, which has whole milliseconds, and perhaps from another key's master.
    Router,
    #[default]
    None,
}

impl ServerClock {
    /// Records the `server`'s time in a reply of the queue script, which ran `during` that range.
    ///
    /// The range is not narrowed by the node's distance. That grows with a lasting overload, and
    /// would rank a busy locker's requests behind those of an idle one.
    pub(super) fn queue_answered(&mut self, server: u64, during: RangeInclusive<Time>) {
        self.record(Source::QueueScript, server, during);
    }

    /// Records that the `server`'s time corresponds to a local time within `range`. A delayed
    /// reply leaves a wide range, so the estimate moves only as far as it must.
    fn record(&mut self, source: Source, server: u64, range: RangeInclusive<Time>) {
        let offset = |at: &Time| i128::from(server) - micros(*at);
        let low = offset(range.end());
        let high = offset(range.start());
        let offset = self.offset.unwrap_or(high).max(low).min(high);
        // An earlier bound above the estimate is outdated, because the server's clock has moved.
        self.offset_min = match self.offset_min {
            Some(known) if known <= offset => Some(known.max(low).min(offset)),
            _ => Some(low.min(offset)),
        };
        self.offset = Some(offset);
        self.source = self.source.min(source);
    }

    /// Returns the longest time by which the estimate can be late.
    fn error_max(&self) -> Option<Duration> {
        let micros = self.offset? - self.offset_min?;
        Some(Duration::from_micros(micros.try_into().unwrap_or(u64::MAX)))
    }
}

impl Session {
    /// Returns the server's expected time, in Unix microseconds, when it runs a command that is
    /// sent `at` that time.
    pub fn clock_on_arrival(&self, at: Time) -> Option<u64> {
        let arrival = micros(at) + self.current.clock.offset?;
        Some(arrival.max(0).try_into().unwrap_or(u64::MAX))
    }

    /// Returns `true` if the estimate can rank a request that has `waited` for that long.
    ///
    /// A slow command may have run late or have been read late, and the client cannot tell which.
    /// If all readings were slow, a ticket could lie in the future, behind requests that have yet
    /// to arrive. It cannot if the error is within `waited`, so one call of the queue script after
    /// the request's arrival is always enough.
    pub fn has_precise_clock(&self, waited: Duration) -> bool {
        let clock = &self.current.clock;
        let Some(error) = clock.error_max() else {
            return false;
        };
        // Each end of a reading is rounded to microseconds.
        let has_passed = error <= waited.saturating_add(Duration::from_micros(1));
        error <= self.distance() * 2 + SERVER_WORK
            || clock.source == Source::QueueScript && has_passed
    }

    /// Sets the estimate for a cluster, whose router has read the clocks of its masters.
    pub fn set_clock_offset(&mut self, millis: Option<i64>) {
        if let Some(millis) = millis {
            let clock = &mut self.current.clock;
            clock.offset = Some(i128::from(millis) * 1000);
            clock.offset_min = None;
            clock.source = Source::Router;
        }
    }

    /// Sends `TIME`, unless one is unanswered or was answered recently.
    pub fn read_clock(&mut self, now: Time, deadline: Time) {
        if self.current.clock.next_at <= now && self.accepts_optional_commands() {
            // An outdated replication ID makes a counter resume from the clock too.
            self.expire_role_check();
            self.begin_command(now);
            self.current.clock.asked_at = now;
            self.current.clock.next_at = Time::NEVER;
            self.send_args(Purpose::Clock, deadline, &[b"TIME"]);
        }
    }

    /// Handles the reply to [`read_clock`](Self::read_clock).
    pub(super) fn clock_answered(&mut self, now: Time, server: Option<u64>) {
        self.current.clock.next_at = now.after(READ_INTERVAL_MIN);
        self.record_clock(now, server);
    }

    /// Records the `server`'s time in a reply to `TIME`, if there is one.
    pub(super) fn record_clock(&mut self, now: Time, server: Option<u64>) {
        if let Some(server) = server {
            let latest_sending = now.before(self.distance());
            let clock = &mut self.current.clock;
            clock.record(Source::Command, server, clock.asked_at..=latest_sending);
        }
    }
}

fn micros(at: Time) -> i128 {
    (at.as_nanos() / 1000).into()
}

/// The time that a server may take to accept a connection and run the handshake's few dozen
/// commands, or to run the queue script. A ticket can be late by this much more than a round trip.
const SERVER_WORK: Duration = Duration::from_millis(2);

/// Limits the readings if fencing counters disagree for another reason than the clock.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(100);
