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
mod sharing;
mod state;
mod steps;

use std::collections::VecDeque;

use config::{Model, Role, Style};
use properties::Violation;
use state::State;
use steps::Step;

use crate::search::Search;

const WAITER: Role = Role::new(Style::Offers);
const CLAIMER: Role = Role::new(Style::Claims);
const PLAIN: Role = Role::new(Style::Plain);

/// A waiter that needs both nodes 0 and 1.
const LEFT: Role = WAITER.without(2);
/// A waiter that needs both nodes 1 and 2.
const RIGHT: Role = WAITER.without(0);

/// Returns the first violation and the steps that lead to it. Panics if there is none, but a client
/// never gets the lock.
#[track_caller]
fn check(model: &Model) -> Option<(Violation, Vec<Step>)> {
    // States are large, so the search stores fingerprints. `open` has the states in the same order.
    let mut open = VecDeque::from([State::initial(model)]);
    let mut search = Search::new([open[0].fingerprint(model)]);
    let mut has_held = vec![false; model.clients.len()];
    let counterexample = search.run(|search, _| {
        let mut found = None;
        model.successors(&open.pop_front().unwrap(), &mut |step, next| {
            if found.is_none() && search.add(step, next.fingerprint(model)).1 {
                found = model.check(next).map(|it| (it, search.steps(search.states.len() - 1)));
                open.push_back(*next);
                for (has_held, client) in has_held.iter_mut().zip(&next.clients) {
                    *has_held |= client.is_holder();
                }
            }
        });
        found
    });
    let result = counterexample.as_ref().map_or_else(
        || "holds".into(),
        |(violation, steps)| format!("{violation:?} in {} steps", steps.len()),
    );
    let styles: Vec<_> = model.clients.iter().map(|role| role.style).collect();
    println!("{styles:?} {:?}: {result}; {search}", model.flaws);
    let is_starved = counterexample.is_none() && has_held.contains(&false);
    assert!(!is_starved, "{model:?}: a client never gets the lock");
    counterexample
}

/// Asserts that no reachable state violates a property, and that every client can get the lock.
#[track_caller]
fn holds(model: &Model) {
    if let Some(counterexample) = check(model) {
        panic!("{model:?}: {counterexample:#?}");
    }
}

/// Asserts that the shortest counterexample is a violation of the `expected` kind.
#[track_caller]
fn violates(model: &Model, expected: Violation) {
    let (violation, steps) = check(model).unwrap_or_else(|| panic!("{model:?} holds"));
    assert_eq!(violation, expected, "{model:?}: {steps:#?}");
}
