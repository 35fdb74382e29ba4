//! Compares the Lua scripts with their model, which the simulation and the model checks rely on.

mod counters;
mod exclusive;
mod lock_kinds;
mod pool;
mod queue;
mod short_paths;
