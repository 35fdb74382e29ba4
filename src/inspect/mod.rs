//! Diagnostics for operators. They open their own connections, and need no locker.
//!
//! `nodes` asks the servers. `status` presents the state of locks, and `report` judges the nodes'
//! health.

mod nodes;
pub(crate) mod report;
pub(crate) mod status;
