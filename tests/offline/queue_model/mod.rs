//! An exhaustive model check of the wait queue for exclusive locks, on three nodes.
//!
//! Nodes run an abstract model of `lua/queue.lua`. Clients use the crate's own offer, quorum and
//! fencing rules. Each test searches all states of a few small configurations, and requires a
//! counterexample for each rule that it removes.
//!
//! A search of every feature at once is too large. A configuration therefore turns on only a few,
//! and can shrink further in three ways: a client cannot reach one node, a client's messages are
//! never delayed, or only a few channels lag at the same time.
//!
//! A waiter may recheck at any time, but the progress check does not rely on that timer.
//!
//! [`sharing`] checks readers, permits and paused waiters on one node. Both models omit
//! multi-resource locks, local successors, waiters without a subscription and the turns for older
//! clients.
//!
//! `make search` prints the numbers of states.

mod client;
mod config;
mod exclusion;
mod faults;
mod fencing;
mod fifo;
mod node;
mod notices;
mod offering;
mod progress;
mod properties;
mod search;
mod sharing;
mod state;
mod steps;

use config::{Model, Role, Style};
use properties::Violation;
use search::search;

const WAITER: Role = Role::new(Style::Offers);
const CLAIMER: Role = Role::new(Style::Claims);
const PLAIN: Role = Role::new(Style::Plain);

/// A waiter that needs both nodes 0 and 1.
const LEFT: Role = WAITER.without(2);
/// A waiter that needs both nodes 1 and 2.
const RIGHT: Role = WAITER.without(0);

/// Asserts that no reachable state violates a property, and that every client can get the lock.
#[track_caller]
fn holds(model: &Model) {
    let outcome = search(model);
    if let Some(counterexample) = outcome.counterexample {
        panic!("{model:?}: {counterexample:#?}");
    }
    assert!(!outcome.held.contains(&0), "{model:?}: a client never gets the lock");
}

/// Asserts that the shortest counterexample is a violation of the `expected` kind.
#[track_caller]
fn violates(model: &Model, expected: Violation) {
    let (violation, steps) =
        search(model).counterexample.unwrap_or_else(|| panic!("{model:?} holds"));
    assert_eq!(violation, expected, "{model:?}: {steps:#?}");
}
