//! Tests that inject random faults through proxies and check invariants.

mod caller;
mod counters;
mod local;
mod overlaps;
mod proxy;
mod scenes;
mod shared;
