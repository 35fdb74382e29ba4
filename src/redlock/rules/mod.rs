//! The rules of the algorithm, as pure functions of votes and times.

mod age;
mod cache_credit;
mod cache_pauses;
pub(crate) mod counter_start;
pub mod fence;
pub mod flush;
pub mod handoff_streak;
pub mod keep_alive;
pub mod key_ttls;
pub mod master;
pub mod offer;
mod pace;
pub mod quarantine;
pub mod restart;
mod sharing;
pub mod stop;
pub mod tie;
pub mod watch;

pub(crate) use self::{
    age::Age,
    cache_credit::CacheCredit,
    cache_pauses::CachePauses,
    fence::{Fence, TokenBlock},
    handoff_streak::HandoffStreak,
    keep_alive::{FAILOVER_TTL_MIN, KeepAliveParams, RepairTimer, Schedule, Supervision},
    key_ttls::{KeyTtl, KeyTtls},
    master::MasterReports,
    offer::Offering,
    pace::Pace,
    quarantine::{CONTACT_INTERVAL, ExtendedTtls, QuarantinePolicy},
    restart::{ROLE_VALIDITY, Restarts, STALE_MASTER_WINDOW},
    sharing::{JOIN_WINDOW, Terms, TokenReads},
    stop::{ShortTime, closing_signal_at, stop_time},
    watch::{READ_INTERVAL, Watch, forced_write_back_time, grace, read_interval, write_back_time},
};

/// Whole-second durations and timestamps for the tests of the rules.
#[cfg(test)]
mod test_time {
    use std::time::Duration;

    use crate::types::Time;

    pub(super) fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    pub(super) fn at(seconds: u64) -> Time {
        Time::from_nanos(0).after(secs(seconds))
    }
}
