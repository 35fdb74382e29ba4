//! Fencing tokens, searched for a counterexample: every order of events that a few nodes and attempts can have.
//!
//! Clients are the crate's own `redlock::rules::fence` and `redlock::lease`; nodes are a transcription of the scripts,
//! which `scripts.rs` holds against real servers. What holds is searched to the end; what does not hold, or would not if
//! a rule were left out, is found broken. A release build searches more: `cargo test --release --test fencing_model --
//! --nocapture` prints how much.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions
#![allow(missing_debug_implementations, unreachable_pub)] // nobody else's

mod claiming;
mod company;
mod counters;
mod holding;
mod model;
mod nodes;
mod relevance;
mod scripts;
mod search;
mod state;
#[path = "../support/mod.rs"]
mod support;

use model::{Broken, Failure, Flaw, Model};
use quorlock::Fencing::{Confirmed, OneRoundTrip};
use search::{Trace, search};

/// Every state is looked at, and nothing is broken. Gives how many there are.
fn holds(model: &Model, properties: Broken) -> usize {
    let outcome = search(model, properties);
    match outcome.trace {
        None => outcome.states,
        Some(trace) => panic!("{model:?}: {trace:#?}"),
    }
}

fn is_broken(model: &Model, properties: Broken) -> Trace {
    let trace = search(model, properties).trace;
    trace.unwrap_or_else(|| panic!("{model:?} holds"))
}

/// All but the order of instants.
const WITHOUT_INSTANTS: Broken = Broken::UNIQUE.and(Broken::REAL_TIME).and(Broken::EXTENSION);

/// All that is said of tokens, and nothing of extensions.
const TOKENS: Broken = Broken::UNIQUE.and(Broken::REAL_TIME).and(Broken::INSTANTS);

#[test]
fn a_confirmed_token_is_unique_and_in_order() {
    let states = holds(&Model::new(Confirmed, 2), Broken::ALL);
    assert!(states > 5_000, "{states}");
    if THOROUGH {
        holds(&Model { leftover: 2, ..Model::new(Confirmed, 2) }, Broken::ALL);
        let states = holds(&Model::new(Confirmed, 3), Broken::ALL);
        assert!(states > 500_000, "{states}");
    }
}

#[test]
#[ignore = "takes minutes"]
fn a_confirmed_token_is_so_too_among_more_states() {
    holds(&Model { leftover: 1, ..Model::new(Confirmed, 3) }, Broken::ALL);
    holds(&Model { failures: 1, ..Model::new(Confirmed, 3) }, Broken::ALL);
}

#[test]
fn a_token_from_one_round_trip_is_unique_and_above_those_taken_before() {
    holds(&Model::new(OneRoundTrip, 2), WITHOUT_INSTANTS);
    if THOROUGH {
        holds(&Model { leftover: 2, ..Model::new(OneRoundTrip, 2) }, WITHOUT_INSTANTS);
        holds(&Model::new(OneRoundTrip, 3), WITHOUT_INSTANTS);
    }
}

/// Its price: it may be lower than that of somebody who held the lock before.
#[test]
fn a_token_from_one_round_trip_is_not_in_the_order_of_holding() {
    for (attempts, leftover, steps) in [(2, 2, 13), (3, 0, 15)] {
        let model = Model { leftover, ..Model::new(OneRoundTrip, attempts) };
        let trace = is_broken(&model, Broken::INSTANTS);
        assert_eq!(trace.steps.len() + trace.reads, steps, "{trace:#?}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn restarted_nodes_that_go_on_from_their_clocks_do_no_harm() {
    holds(&Model { failures: 1, leftover: 1, ..Model::new(Confirmed, 2) }, Broken::ALL);
    holds(&Model { failures: 2, ..Model::new(Confirmed, 2) }, Broken::ALL);
    holds(&Model { failures: 1, ..Model::new(OneRoundTrip, 2) }, WITHOUT_INSTANTS);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn nodes_that_go_on_from_what_they_have_make_one_token_twice() {
    for failure in [Failure::LostIncrement, Failure::LostCounter] {
        let model = Model { failures: 1, failure, leftover: 2, ..Model::new(Confirmed, 2) };
        is_broken(&model, Broken::UNIQUE);
    }
}

/// Those who read may have one number, and no writer has it.
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_reader_and_a_writer_never_have_one_token() {
    let with_readers = |readers| Model { readers, ..Model::new(Confirmed, 2) };
    holds(&with_readers(1), TOKENS);
    holds(&Model { leftover: 1, ..with_readers(1) }, TOKENS);
    is_broken(&Model { flaw: Some(Flaw::UncountedReader), leftover: 1, ..with_readers(1) }, TOKENS);
}

#[test]
#[ignore = "takes minutes"]
fn nor_do_they_among_more_states() {
    holds(&Model { readers: 1, ..Model::new(Confirmed, 3) }, TOKENS);
    holds(&Model { readers: 2, ..Model::new(Confirmed, 3) }, TOKENS);
}

/// Each holder in a row has a number that no other attempt has.
#[test]
fn numbers_that_are_taken_together_are_nobody_elses() {
    holds(&Model { holders: 2, ..Model::new(Confirmed, 2) }, Broken::ALL);
    holds(&Model { holders: 3, ..Model::new(OneRoundTrip, 2) }, WITHOUT_INSTANTS);
}

/// One number for several resources is above what each had, so that each counts by more than one.
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_counter_may_skip_numbers() {
    holds(&Model { jumps: true, ..Model::new(Confirmed, 2) }, Broken::ALL);
}

/// Hence a script is told the run only where the connection ends with it.
#[test]
fn a_restarted_node_that_is_told_the_run_before_makes_one_token_twice() {
    for fencing in [OneRoundTrip, Confirmed] {
        let told = Model { flaw: Some(Flaw::ToldEarlierRun), ..Model::new(fencing, 2) };
        is_broken(&Model { failures: 1, ..told }, Broken::UNIQUE);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn without_any_of_the_rules_a_property_is_broken() {
    for (flaw, property) in FLAWS {
        for (attempts, leftover) in [(2, 2), (3, 0)] {
            let model = Model { leftover, flaw: Some(flaw), ..Model::new(Confirmed, attempts) };
            is_broken(&model, property);
        }
    }
}

/// Of the two rules, exact match and only members, either makes tokens unique, even where the other is left out.
#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn either_of_two_rules_is_enough_for_unique_tokens() {
    for flaw in [Flaw::AnyAckOfMembers, Flaw::LateGrants] {
        let model = Model { leftover: 2, flaw: Some(flaw), ..Model::new(Confirmed, 2) };
        holds(&model, Broken::UNIQUE.and(Broken::REAL_TIME));
    }
}

/// While an extension can succeed nobody else has a higher token, also where nodes joined on the way.
#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn a_lock_that_is_put_back_where_it_is_missing_is_not_superseded() {
    let repaired = Model { repairs: true, ..Model::new(Confirmed, 2) };
    let states = holds(&repaired, Broken::ALL);
    assert!(states > 50_000, "{states}");
    for flaw in [Flaw::RepairedStands, Flaw::JoinedMeanwhile, Flaw::RepairedAgain] {
        is_broken(&Model { flaw: Some(flaw), ..repaired.clone() }, Broken::EXTENSION);
    }
}

/// A node may come back with the key and the count of somebody who held the lock before others did. (Its key may be
/// counted for an extension then: that is for the restart guard, and for time.)
#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn nodes_that_go_back_to_an_earlier_holder_confirm_no_token_twice() {
    let rewound = Model { failures: 1, failure: Failure::Rewind, ..Model::new(Confirmed, 2) };
    holds(&rewound, TOKENS);
    is_broken(&Model { flaw: Some(Flaw::ConfirmRestarted), ..rewound }, Broken::UNIQUE);
}

/// What the search leaves out of the states changes nothing about what it finds, nor how soon.
#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn what_is_forgotten_makes_no_difference() {
    let small = Model::new(Confirmed, 2);
    let leftover = Model { leftover: 1, ..small };
    let lossy = |failure| Model { failures: 1, failure, ..leftover.clone() };
    let mut models = vec![
        (small.clone(), Broken::ALL),
        (Model { fencing: OneRoundTrip, ..small }, WITHOUT_INSTANTS),
        (Model { fencing: OneRoundTrip, ..leftover.clone() }, Broken::INSTANTS),
        (lossy(Failure::LostIncrement), Broken::UNIQUE),
        (lossy(Failure::LostCounter), Broken::UNIQUE),
    ];
    for (flaw, property) in FLAWS {
        models.push((Model { flaw: Some(flaw), ..leftover.clone() }, property));
    }
    models.push((Model { failures: 1, ..small }, Broken::ALL));
    for (model, property) in models {
        let steps = |forgets| {
            let model = Model { forgets, ..model.clone() };
            search(&model, property).trace.map(|trace| trace.steps.len())
        };
        assert_eq!(steps(true), steps(false), "{model:?}, {property:?}");
    }
}

/// What is broken if a rule is left out.
const FLAWS: [(Flaw, Broken); 4] = [
    (Flaw::AnyAck, Broken::UNIQUE),
    (Flaw::LateGrants, Broken::INSTANTS),
    (Flaw::EarlierRound, Broken::INSTANTS),
    (Flaw::ExtendAnywhere, Broken::EXTENSION),
];

/// What takes too long without optimization.
const THOROUGH: bool = !cfg!(debug_assertions);
