//! The calls of the scripts for shared, semaphore and multi-resource locks.

use quorlock::internal::{command::ExtendStep, script::Script};

/// One invocation of a Lua script, with its keys and arguments. It covers the scripts for shared,
/// semaphore and multi-resource locks.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Call {
    pub script: Script,
    /// The lock keys.
    pub keys: Vec<Vec<u8>>,
    /// The fencing counter of each lock key. Empty if the lock is not fenced.
    pub counters: Vec<Vec<u8>>,
    pub token: String,
    /// The number of permits that the caller's entry records.
    pub limit: Option<u32>,
    /// The numeric arguments that follow the lock token. Their meaning depends on the script.
    pub rest: Vec<u64>,
    /// The token of the reader's entry that the caller shares.
    pub source: Option<String>,
    pub step: ExtendStep,
    /// Whether an extension is an adoption.
    pub adopts: bool,
    /// Whether a repair has the mark of a lost guard.
    pub is_lost: bool,
    /// Whether a release is part of `serve.lua`, which also serves the wait queues.
    pub serves: bool,
    /// Whether the script was sent with `EVAL` instead of `EVALSHA`.
    pub by_source: bool,
}

impl Call {
    /// Returns the number of consecutive fencing tokens that this call reserves.
    pub fn holders(&self) -> u64 {
        match self.rest.get(2) {
            Some(holders) if self.script == Script::Acquire => *holders,
            _ => 1,
        }
    }
}
