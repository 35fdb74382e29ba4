//! The tests that need no server: the engine, the simulation, model checks and source conventions.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions
#![allow(missing_debug_implementations, unreachable_pub)] // not a library

/// Lua makes many small allocations, which are slow in the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod architecture;
mod corpus;
mod engine;
mod features;
mod fencing_model;
mod group_model;
mod holders_model;
mod queue_model;
mod scripts;
mod search;
mod sim;
mod tie_model;
mod watch_model;

// Cargo does not run the tests of a build script.
#[path = "../../lua/build/compact.rs"]
mod compact;
#[path = "../../lua/build/constants.rs"]
mod constants;
