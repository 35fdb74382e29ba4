//! Scenario tests of the protocol engine against model nodes, without sockets or real time.
//!
//! Each test sets up one situation with the `World` harness and checks how the engine responds.
//! `redlock.rs` introduces both, with the steps of the algorithm.

mod acquire;
mod adopt;
mod batching;
mod connections;
mod counters;
mod credentials;
mod defence;
mod distance;
mod extend;
mod failover;
mod fallbacks;
mod fencing;
mod flushes;
mod groups;
mod handoff;
mod handshake;
mod holders;
mod keep_alive;
mod late;
mod load;
mod min_hold;
mod mixed_ttls;
mod notice;
mod nudges;
mod permits;
mod reconnecting;
mod redlock;
mod release;
mod repair;
mod replies;
mod reuse;
mod router;
mod script_cache;
mod second_guard;
mod slots;
mod slow_nodes;
mod stalls;
mod startup;
mod stopping;
mod survival;
mod ties;
mod timeouts;
mod upkeep;
mod waiting;
use test_support::{model, random};
