//! Servers that know less than others, refuse, forget and come back; and what each version is counted on for.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod access;
mod described;
mod fencing;
mod greetings;
mod refusals;
mod restart;
mod rotation;
#[path = "../support/mod.rs"]
mod support;
mod survival;
mod versions;
mod wire;
