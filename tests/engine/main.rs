//! The engine by scenario, among model nodes: each test is one thing that goes wrong, and what must come of it.
#![allow(clippy::unwrap_used)] // helpers are test code too

mod acquire;
mod adopt;
mod company;
mod connections;
mod extend;
mod failover;
mod fencing;
mod greeting;
mod hand_over;
mod keep_alive;
mod load;
mod login;
mod release;
mod repair;
mod replies;
mod staying;
mod survival;
mod waiting;
#[allow(dead_code, unreachable_pub)]
mod world;

use quorlock::testing::{model, random};
