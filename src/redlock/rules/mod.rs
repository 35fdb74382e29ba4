//! The rules of the algorithm: pure arithmetic and verdicts.

pub mod fence;
pub mod handoff_streak;
pub mod keep_alive;
pub mod master;
pub mod permits;
pub mod quarantine;
pub mod quorum;
pub mod restart;
