//! Measures a connection's round-trip time.

use std::time::Duration;

use crate::types::Time;

/// Times one command at a time, as TCP does, and estimates the distance to the server from the
/// samples.
///
/// The distance is the shortest recent round trip. A minimum ignores pauses and queueing, which
/// must not make a nearby server look distant. It expires after [`MINIMUM_LIFETIME`], so that a
/// change to a longer route is noticed. Even then it takes two long round trips in a row to raise
/// the estimate.
///
/// Times are in nanoseconds, because `Duration` arithmetic is too slow to run on every reply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTripTimer {
    /// The command being timed: its end offset in the outgoing stream, and its send time.
    timed: Option<(u64, Time)>,
    latest: Option<u64>,
    /// The round trip before `latest`.
    previous: Option<u64>,
    /// Whether `latest` is the round trip of a command, and `take_sample` has yet to return it.
    has_sample: bool,
    shortest: u64,
    expires_at: Time,
    /// Whether `shortest` was replaced since the last call of `take_change`.
    has_changed: bool,
}

impl RoundTripTimer {
    /// Starts to time the command that ends at the stream offset `end`, unless one is being timed.
    #[inline]
    pub(crate) fn start(&mut self, now: Time, end: u64) {
        self.timed.get_or_insert((end, now));
    }

    /// Starts to time the handshake, until its first reply.
    pub(crate) fn start_handshake(&mut self, now: Time) {
        self.start(now, HANDSHAKE);
    }

    /// Records the arrival of a reply to the handshake.
    pub(super) fn handshake_answered(&mut self, now: Time) {
        self.answered(now, HANDSHAKE);
        self.has_sample = false;
    }

    /// Records the reply to the command that ends at the stream offset `end`.
    #[inline]
    pub(super) fn answered(&mut self, now: Time, end: u64) {
        if let Some((_, sent)) = self.timed.take_if(|(timed, _)| *timed == end) {
            self.record(now, now.nanos_since(sent));
        }
    }

    /// Records that the commands from the stream offset `start` on were queued again. If one of
    /// them was being timed, the command that now ends at `end` takes its place.
    pub(crate) fn requeued(&mut self, start: u64, end: u64) {
        if let Some((timed, _)) = self.timed.as_mut().filter(|(timed, _)| *timed > start) {
            *timed = end;
        }
    }

    /// Abandons the measurement in progress, because no input was read after `polled_at`.
    ///
    /// The round trip took at least until `polled_at`. That lower bound serves as the estimate
    /// until a whole round trip has been measured.
    pub(crate) fn interrupt(&mut self, polled_at: Time) {
        if let (Some((_, sent)), None) = (self.timed.take(), self.latest) {
            self.shortest = self.shortest.max(polled_at.nanos_since(sent));
            self.has_changed = true;
        }
    }

    /// Returns the estimate, which is zero before the first round trip.
    pub(crate) fn distance(&self) -> Duration {
        Duration::from_nanos(self.shortest)
    }

    /// Returns the estimate in nanoseconds, or `None` before the first whole round trip.
    #[inline]
    pub(super) fn distance_nanos(&self) -> Option<u64> {
        self.latest.is_some().then_some(self.shortest)
    }

    /// Returns how long a command that is sent at `now` will probably take: the shorter of the
    /// latest two round trips, or the age of the command being timed. A single long round trip
    /// shows only a stall that is over.
    pub(crate) fn current(&self, now: Time) -> Duration {
        let sustained = self.latest.into_iter().chain(self.previous).min().unwrap_or(0);
        let unanswered = self.timed.map_or(Duration::ZERO, |(_, sent)| now.since(sent));
        Duration::from_nanos(sustained).max(unanswered)
    }

    /// Returns the latest round-trip time.
    pub(crate) fn latest(&self) -> Option<Duration> {
        self.latest.map(Duration::from_nanos)
    }

    #[inline]
    pub(super) fn latest_nanos(&self) -> Option<u64> {
        self.latest
    }

    /// Returns `true` if the estimate may have changed since the last call.
    pub(crate) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the latest round-trip time of a command, if there is a new one.
    pub(crate) fn take_sample(&mut self) -> Option<Duration> {
        let latest = self.latest?;
        if !self.has_sample {
            return None;
        }
        self.has_sample = false;
        Some(Duration::from_nanos(latest))
    }

    #[inline]
    fn record(&mut self, now: Time, sample: u64) {
        if sample < self.shortest || now >= self.expires_at {
            self.replace_estimate(now, sample);
        }
        self.previous = self.latest.replace(sample);
        self.has_sample = true;
    }

    #[cold]
    fn replace_estimate(&mut self, now: Time, sample: u64) {
        self.shortest = self.latest.map_or(sample, |previous| previous.min(sample));
        self.has_changed = true;
        // If the previous sample was less than half as long, the estimate stays expired, so that a
        // second long sample can raise it.
        if sample <= self.shortest.saturating_mul(2) {
            self.expires_at = now.after(MINIMUM_LIFETIME);
        }
    }
}

/// The stream offset that stands for the handshake. No command ends there.
const HANDSHAKE: u64 = 0;

/// How long the shortest round trip remains the estimate. This is longer than the default connect
/// timeout, after which a silent connection is closed anyway.
const MINIMUM_LIFETIME: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn at(millis: u64) -> Time {
        Time::from_nanos(0).after(ms(millis))
    }

    #[test]
    fn distance_ignores_a_pause_and_follows_a_longer_route() {
        let mut timer = RoundTripTimer::default();
        for (secs, sample, expected) in [
            (1, 9, 9),
            (1, 2, 2),
            (2, 800, 2),
            (2, 2, 2),
            (9, 800, 2),
            (9, 2, 2),
            (12, 150, 2),
            (12, 160, 150),
            (13, 2, 2),
        ] {
            timer.start(at(secs * 1000 - sample), 1);
            timer.answered(at(secs * 1000), 1);
            assert_eq!(timer.distance(), ms(expected), "at {secs} s");
        }
    }

    #[test]
    fn only_the_first_of_several_commands_is_timed() {
        let mut timer = RoundTripTimer::default();
        timer.start(at(0), 20);
        timer.start(at(1), 30);
        for (now, end, sample) in [(2, 10, None), (5, 20, Some(ms(5))), (9, 30, None)] {
            timer.answered(at(now), end);
            assert_eq!(timer.take_sample(), sample);
        }
    }

    #[test]
    fn handshake_sets_the_distance_but_is_not_a_sample() {
        let mut timer = RoundTripTimer::default();
        timer.start_handshake(at(0));
        timer.handshake_answered(at(7));
        timer.handshake_answered(at(90));
        assert_eq!((timer.distance(), timer.take_sample()), (ms(7), None));
    }

    #[test]
    fn interrupted_measurement_counts_only_before_the_first_round_trip() {
        let mut timer = RoundTripTimer::default();
        for (start, expected) in [(0, 40), (1000, 3)] {
            timer.start(at(start), 10);
            timer.interrupt(at(start + 40));
            timer.answered(at(start + 500), 10);
            assert_eq!(timer.distance(), ms(expected));
            timer.start(at(start + 500), 20);
            timer.answered(at(start + 503), 20);
        }
    }
}
