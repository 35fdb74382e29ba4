//! Gives competing requests their turns, and one of them the lock if their votes are split.
//!
//! Plain Redlock retries after a random delay. Here a waiter gets its lock from the nodes' wait
//! queues, a request for any slot finds a free one, and a timeout reports whether the lock was busy
//! or the nodes were unavailable. `wait/` decides when a waiter acts.

pub(super) mod queue;
pub(super) mod slots;
pub(super) mod tie;
pub(super) mod timeout;
