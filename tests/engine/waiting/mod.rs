//! Waiting for a lock: retry timing, the wait queue, notifications and fairness.

mod fairness;
mod herd;
mod notifications;
mod queue;
mod retry;
