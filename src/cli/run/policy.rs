//! The limits that apply while the command runs, and the deadlines derived from them.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::ValueEnum;

use crate::{
    KeepAlive, Locker,
    redlock::{
        connection::URGENT_MAX,
        rules::stop::{stop_time, stop_time_up_to},
    },
};

/// The settings that determine when and how the command is terminated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoldPolicy {
    pub(crate) ttl: Duration,
    pub(crate) on_lost: OnLost,
    pub(crate) kill_after: Duration,
    pub(crate) forward_signals: ForwardSignals,
    /// Whether the lock is kept for the processes that outlive the command.
    pub(crate) waits_for_descendants: bool,
    /// The time at which `--max-hold` is reached, if it is set.
    pub(crate) hold_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum OnLost {
    /// Terminate the command and its descendants: TERM, then KILL.
    Kill,
    /// Let the command keep running without the lock.
    Ignore,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum ForwardSignals {
    /// Signal the command and its descendants.
    All,
    /// Signal only the command, and terminate its descendants once it has exited.
    Command,
}

impl HoldPolicy {
    /// Returns how long the child command has to exit after `TERM`, before it is sent `KILL`. This
    /// is the stop time, with `--kill-after` as its limit.
    pub(crate) fn grace(self) -> Duration {
        stop_time_up_to(self.ttl, self.kill_after)
    }

    /// Returns the longest grace after a forced release. The lock then ends with its own stop time,
    /// a tenth of which is left for `KILL` to take effect.
    pub(crate) fn forced_grace(self) -> Duration {
        stop_time(self.ttl) * 9 / 10
    }

    /// Returns the safety margin between `KILL` and the lock's expiry. A killed process can take a
    /// moment to exit on a busy machine.
    pub(crate) fn margin(self) -> Duration {
        (self.ttl / 10).min(MARGIN_MAX)
    }

    /// Returns how long before the lock's expiry the child command must be sent `TERM`. This leaves
    /// enough time for the command to be dead when the lock expires.
    pub(crate) fn term_threshold(self) -> Duration {
        self.grace() + self.margin()
    }

    /// Returns when the watchdog kills a job whose lock is valid `until` then, if it may do that. A
    /// quorlock that can act does so earlier.
    pub(crate) fn watchdog_deadline(self, until: Instant) -> Option<Instant> {
        let deadline = until.checked_sub(self.margin() / 2).unwrap_or(until);
        (self.on_lost == OnLost::Kill).then_some(deadline)
    }

    /// Describes the shortest outage that can cause the child command to be sent `TERM`.
    pub(crate) fn fatal_outage(self, locker: &Locker) -> String {
        let threshold = self.term_threshold();
        match locker.tolerated_outage(self.ttl, keep_alive(threshold), threshold) {
            Duration::ZERO => "a failover or a longer outage".into(),
            time => format!("an outage or failover longer than about {time:.1?}"),
        }
    }

    /// Returns the `--max-hold` deadline as a Unix timestamp in seconds. It is rounded down, so a
    /// command that meets it finishes in time.
    pub(crate) fn deadline(self) -> Option<u64> {
        let until = SystemTime::now().checked_add(time_until(self.hold_until?))?;
        until.duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs())
    }

    /// Returns the time until `--max-hold` is reached, or `Duration::MAX` if it is not set.
    pub(crate) fn hold_remaining(self) -> Duration {
        self.hold_until.map_or(Duration::MAX, time_until)
    }
}

/// Returns the keep-alive for a job that must be told to stop `threshold` before its lock expires.
/// It extends often enough to tolerate an [`OUTAGE`], if the TTL allows that.
pub(crate) fn keep_alive(threshold: Duration) -> KeepAlive {
    KeepAlive { reserve: Some(threshold + OUTAGE + RECONNECT_TIME), ..KeepAlive::default() }
}

/// Returns the instant `delay` from now, or one day from now if that would overflow.
pub(crate) fn after(delay: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(delay).unwrap_or(now + Duration::from_secs(86_400))
}

pub(crate) fn time_until(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}

/// The outage that a job should survive. It covers a server's restart or a planned failover. A job is
/// costly to repeat, and has only one lock to extend.
const OUTAGE: Duration = Duration::from_secs(9);

/// The time to find a server that has returned, and to extend the lock there.
const RECONNECT_TIME: Duration = URGENT_MAX.saturating_add(Duration::from_millis(50));

/// The longest safety margin for `KILL`. The margin is how long before the lock's expiry the child
/// command is killed. A killed process normally exits within this time, unless it is blocked in the
/// kernel.
const MARGIN_MAX: Duration = Duration::from_secs(2);
