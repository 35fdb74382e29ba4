//! Sends the commands that keep fencing counters equal, and estimates the server's clock for them.

use std::time::Duration;

use bytes::BytesMut;

use super::{Purpose, Session};
use crate::{
    redlock::{kind::script::Script, wire::command::Invocation},
    types::Time,
};

/// An estimate of the server's wall clock at the arrival of a command.
#[derive(Debug, Default)]
pub(super) struct ArrivalClock {
    /// The microseconds to add to the time at which the command is sent.
    offset: Option<i128>,
    /// When the latest `TIME`, or the handshake that contains it, was sent.
    pub(super) asked_at: Time,
    /// The earliest time for another `TIME`.
    next_at: Time,
}

impl Session {
    /// Returns the server's expected time, in Unix microseconds, when it runs a command sent `now`.
    pub fn clock_on_arrival(&self, now: Time) -> Option<u64> {
        (micros(now) + self.current.arrival.offset?).try_into().ok()
    }

    /// Sets the estimate for a cluster, whose router has read the clocks of its masters.
    pub fn set_clock_offset(&mut self, millis: Option<i64>) {
        self.current.arrival.offset = millis.map(|millis| i128::from(millis) * 1000);
    }

    /// Sends `TIME`, unless one is unanswered or was answered recently.
    pub fn read_clock(&mut self, now: Time, deadline: Time) {
        if self.current.arrival.next_at <= now && self.accepts_optional_commands() {
            // An outdated replication ID makes a counter resume from the clock too.
            self.expire_role_check();
            self.begin_command(now);
            (self.current.arrival.asked_at, self.current.arrival.next_at) = (now, Time::NEVER);
            self.send_args(Purpose::Clock, deadline, &[b"TIME"]);
        }
    }

    /// Handles the reply to [`read_clock`](Self::read_clock).
    pub(super) fn clock_answered(&mut self, now: Time, server: Option<u64>) {
        self.current.arrival.next_at = now.after(READ_INTERVAL_MIN);
        self.record_clock(now, server);
    }

    /// Updates the estimate from the `server`'s time, if there is one. A delayed reply leaves a wide
    /// range, so the estimate moves only as far as it must.
    pub(super) fn record_clock(&mut self, now: Time, server: Option<u64>) {
        let latest_sending = now.before(self.distance());
        let ArrivalClock { offset, asked_at, .. } = &mut self.current.arrival;
        if let Some(server) = server.map(i128::from) {
            let (low, high) = (server - micros(latest_sending), server - micros(*asked_at));
            *offset = Some(offset.unwrap_or(high).max(low).min(high));
        }
    }

    /// Sends the call of `lua/align.lua` that `write` encodes.
    pub fn align_counters(&mut self, now: Time, deadline: Time, write: impl FnOnce(&mut BytesMut)) {
        if self.begin_optional_command(now) {
            self.provide_script(Script::Align, deadline);
            self.expect(Purpose::Alignment, Invocation::Digest, deadline, write);
        }
    }
}

fn micros(at: Time) -> i128 {
    (at.as_nanos() / 1000).into()
}

/// Limits the readings if the counters disagree for another reason than the clock.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(100);
