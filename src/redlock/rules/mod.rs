//! The rules of the algorithm, as pure functions of votes and times.

pub mod fence;
pub mod handoff_streak;
pub mod keep_alive;
pub mod master;
pub mod quarantine;
pub mod restart;
