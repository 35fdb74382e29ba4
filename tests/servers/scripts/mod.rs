//! The Lua scripts and their commands on real servers.

mod commands;
mod foreign_values;
mod runs;
mod short_paths;
