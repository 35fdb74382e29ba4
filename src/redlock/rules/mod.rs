//! The rules of the algorithm, as pure functions of votes and times.

pub mod fence;
pub mod handoff_streak;
pub mod keep_alive;
pub mod master;
pub mod quarantine;
pub mod restart;

pub(crate) use self::{
    fence::{Fence, TokenBlock},
    handoff_streak::HandoffStreak,
    keep_alive::{KeepAliveParams, RepairTimer, Schedule, Supervision},
    master::MasterReports,
    quarantine::{ExtendedTtls, QuarantinePolicy},
    restart::{Restarts, STALE_MASTER_WINDOW},
};
