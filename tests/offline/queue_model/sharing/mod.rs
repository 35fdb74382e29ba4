//! An exhaustive model check of the wait queue for readers, writers and permits, on one node.
//!
//! The node is the in-memory server, which runs the Lua scripts. `tests/offline/holders_model`
//! checks how the votes of several nodes combine.
//!
//! Time passes in ticks of about one call's length, and only after every live client has done what
//! is due. Waiters lack the slow timer that makes up for lost notifications, so no property relies
//! on it.

mod config;
mod exclusion;
mod flaws;
mod graph;
mod node;
mod order;
mod progress;
mod properties;
mod state;
mod steps;

use std::{collections::HashMap, hash::BuildHasherDefault};

use config::{Kind, Model, Passing, Role, Style};
use graph::check;
use properties::Violation;

use crate::search::Fingerprint;

type Map<K, V> = HashMap<K, V, BuildHasherDefault<Fingerprint>>;

const WRITER: Role = Role::new(Kind::Writer);
const READER: Role = Role::new(Kind::Reader);
const PERMIT: Role = Role::new(Kind::Permit);
const OFFERING_WRITER: Role = WRITER.that(Style::Offers);
const OFFERING_READER: Role = READER.that(Style::Offers);
const OFFERING_PERMIT: Role = PERMIT.that(Style::Offers);
const READ_LOOP: Role = READER.that(Style::Loops);
const PERMIT_LOOP: Role = PERMIT.that(Style::Loops);

/// Returns a model with split writes and `faults`, which void the order and the idle bound.
fn faulty(faults: u8, limit: u8, clients: &[Role]) -> Model {
    let model = Model::new(limit, clients);
    Model { faults, splits_writes: true, passing: Passing::Any, idle_max: None, ..model }
}

/// Asserts that no reachable state violates a property.
#[track_caller]
fn holds(model: &Model) {
    if let Some(counterexample) = check(model) {
        panic!("{model:?}: {counterexample:?}");
    }
}

/// Asserts that the first counterexample is a violation of the `expected` kind.
#[track_caller]
fn violates(model: &Model, expected: Violation) {
    let (violation, steps) = check(model).unwrap_or_else(|| panic!("{model:?} holds"));
    assert_eq!(violation, expected, "{model:?}: {steps:?}");
}
