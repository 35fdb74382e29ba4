//! What is asked of us while the command runs, and the times that follow from it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::ValueEnum;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) ttl: Duration,
    pub(crate) on_lost: OnLost,
    pub(crate) kill_after: Duration,
    /// When the command has had the lock for long enough.
    pub(crate) until: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum OnLost {
    /// End it and all that it has started: TERM, then KILL.
    Kill,
    /// Let it run on.
    Ignore,
}

impl Terms {
    /// From `TERM` to `KILL`. Within the validity, extending is due when a third of the ttl is over, and needs time to
    /// be tried again; once the lock is lost, somebody else may have it.
    pub(crate) fn grace(self) -> Duration {
        self.kill_after.min(self.ttl / 4)
    }

    /// From `KILL` to the end of the validity: a busy machine takes a moment.
    pub(crate) fn margin(self) -> Duration {
        (self.ttl / 10).min(MARGIN_MAX)
    }

    /// How much validity is left when the command has to be told to end.
    pub(crate) fn notice(self) -> Duration {
        self.grace() + self.margin()
    }

    /// Returns the time from a scheduled extension to `TERM`, if every extension fails.
    ///
    /// The drift allowance is not subtracted.
    pub(crate) fn tolerated_outage(self) -> Duration {
        (self.ttl - self.ttl / 3).saturating_sub(self.notice())
    }

    /// When that is, in seconds since 1970 by the clock of now. Rounded down: who looks at it is done in time.
    pub(crate) fn deadline(self) -> Option<u64> {
        let until = SystemTime::now().checked_add(left(self.until?))?;
        until.duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs())
    }

    /// For how long the command may go on, as far as that was said.
    pub(crate) fn left(self) -> Duration {
        self.until.map_or(Duration::MAX, left)
    }
}

/// A time too far away for the clock to tell is as good as a day.
pub(crate) fn after(delay: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(delay).unwrap_or(now + Duration::from_secs(86_400))
}

pub(crate) fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}

/// Enough for any process but one that the system holds on to.
const MARGIN_MAX: Duration = Duration::from_secs(2);
