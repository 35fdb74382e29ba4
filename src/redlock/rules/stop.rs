//! The *stop time*, which a holder's work gets between its signal and the end of its lock.
//!
//! Kubernetes' leader election has the same rule: a leader gives up at its renew deadline, which is
//! earlier than the end of its lease.

use std::time::Duration;

use crate::types::Time;

/// The longest stop time, unless the command is given another with `--kill-after`.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// A duration of at most [`STOP_TIME_MAX`], rounded down to microseconds. It is compact, because
/// every held lock has several.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShortTime {
    micros: u32,
}

impl ShortTime {
    pub fn new(time: Duration) -> Self {
        Self { micros: time.as_micros().try_into().unwrap_or(u32::MAX) }
    }

    pub fn duration(self) -> Duration {
        Duration::from_micros(self.micros.into())
    }
}

/// Returns the stop time of a lock with this `ttl`.
pub fn stop_time(ttl: Duration) -> Duration {
    stop_time_up_to(ttl, STOP_TIME_MAX)
}

/// Returns a quarter of `ttl`, but at most `limit`. The first extension is due within a third of
/// the TTL, so time remains to retry it before the signal.
pub fn stop_time_up_to(ttl: Duration, limit: Duration) -> Duration {
    (ttl / 4).min(limit)
}

/// Returns when a locker that begins to close at `now` signals a guard, so that its work has
/// stopped by `deadline`. The first half of the time is always left for work to finish by itself.
pub fn closing_signal_at(now: Time, deadline: Time, stop_time: Duration) -> Time {
    deadline.before(stop_time.min(deadline.since(now) / 2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::rules::test_time::{at, secs};

    #[test]
    fn stop_time_is_a_quarter_of_the_ttl_up_to_five_seconds() {
        let times = [4, 15, 20, 3600].map(|ttl| stop_time(secs(ttl)).as_millis());
        assert_eq!(times, [1000, 3750, 5000, 5000]);
    }

    #[test]
    fn closing_signals_a_stop_time_before_the_deadline_but_not_in_the_first_half() {
        let times = [10, 14, 35].map(|deadline| closing_signal_at(at(10), at(deadline), secs(5)));
        assert_eq!(times, [10, 12, 30].map(at));
    }
}
