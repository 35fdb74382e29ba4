//! What the crate promises to those who call it, on real servers.
#![allow(clippy::unwrap_used)] // helpers are test code too

mod adopting;
mod beside;
mod closing;
mod cluster;
mod costs;
mod driving;
mod futures;
mod inspect;
mod leader;
mod local;
mod locker;
mod mistakes;
mod outages;
#[cfg(feature = "tokio")]
mod runtime;
mod sharded;
mod starting;
mod staying;
#[path = "../support/mod.rs"]
mod support;
mod testing;
mod together;
mod turns;
mod upgrades;
mod waiting;
mod work;
