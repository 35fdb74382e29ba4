//! An exhaustive model check of fencing tokens, over all event orders of a few nodes and attempts.
//!
//! Clients use the crate's own `redlock::rules::fence` and `redlock::lease`. Nodes are a small model
//! of the counter's scripts, because the search copies its states. The tests verify the guaranteed
//! properties, and require a counterexample whenever one of the rules is removed.
//!
//! `make search` prints the numbers of states.

mod acquisition;
mod clocks;
mod model;
mod nodes;
mod reduction;
mod repair;
mod scripts;
mod state;

use model::{Broken, Failure, Flaw, Model, Next, Step};
use quorlock::Fencing::{self, Confirmed, OneRoundTrip};
use state::{Packed, State};

use crate::search::Search;

/// Returns the number of states visited, and the shortest counterexample to `properties`.
fn check(model: &Model, properties: Broken) -> (usize, Option<Vec<Step>>) {
    let mut search = Search::new(model.initial().iter().map(State::canonical));
    let mut found = Vec::new();
    let violation = search.run(|search, state| {
        model.successors(&State::unpack(*state), &mut found);
        for next in &found {
            if next.broken.intersects(properties) {
                return Some(next.broken);
            }
            search.add((), next.state.canonical());
        }
        None
    });
    let steps = violation.map(|_| replay(model, &search.path(search.current), properties));
    let result = violation.zip(steps.as_ref()).map_or_else(
        || "holds".into(),
        |(broken, steps)| format!("{broken:?} is broken in {} steps", steps.len()),
    );
    println!("{model:?}: {properties:?}: {result}; {search}");
    (search.states.len(), steps)
}

/// Returns the steps along `path` and on to a violation of `properties`. Unlike the canonical states
/// in `path`, they keep the initial numbering of nodes and attempts.
fn replay(model: &Model, path: &[Packed], properties: Broken) -> Vec<Step> {
    let (mut state, mut found) = (State::unpack(path[0]), Vec::new());
    let step = |index| {
        model.successors(&state, &mut found);
        let is_next = |next: &&Next| match path.get(index) {
            Some(to) => next.state.canonical() == *to,
            None => next.broken.intersects(properties),
        };
        let next = found.iter().find(is_next).unwrap();
        state = next.state;
        next.step
    };
    (1..=path.len()).map(step).collect()
}

/// Asserts that no reachable state violates `properties`, and returns the number of states.
fn holds(model: &Model, properties: Broken) -> usize {
    let (states, steps) = check(model, properties);
    assert!(steps.is_none(), "{model:?}: {steps:#?}");
    states
}

fn is_broken(model: &Model, properties: Broken) -> Vec<Step> {
    check(model, properties).1.unwrap_or_else(|| panic!("{model:?} holds"))
}

/// All properties except [`Broken::INSTANTS`].
const WITHOUT_INSTANTS: Broken = Broken::UNIQUE.and(Broken::REAL_TIME).and(Broken::EXTENSION);

/// The properties of tokens, without that of extensions.
const TOKENS: Broken = Broken::UNIQUE.and(Broken::REAL_TIME).and(Broken::INSTANTS);

#[test]
fn a_confirmed_token_is_unique_and_in_order() {
    let states = holds(&Model::new(Confirmed, 2), Broken::ALL);
    assert!(states > 5_000, "{states}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_confirmed_token_is_in_order_with_leftovers_or_three_attempts() {
    holds(&Model { leftover: 2, ..Model::new(Confirmed, 2) }, Broken::ALL);
    let states = holds(&Model::new(Confirmed, 3), Broken::ALL);
    assert!(states > 500_000, "{states}");
}

#[test]
#[ignore = "takes minutes: `make search`"]
fn confirmed_token_is_unique_and_in_order_in_larger_models() {
    holds(&Model { leftover: 1, ..Model::new(Confirmed, 3) }, Broken::ALL);
    holds(&Model { failures: 1, ..Model::new(Confirmed, 3) }, Broken::ALL);
}

#[test]
fn a_token_from_one_round_trip_is_unique_and_above_those_taken_before() {
    holds(&Model::new(OneRoundTrip, 2), WITHOUT_INSTANTS);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_token_from_one_round_trip_is_unique_with_leftovers_or_three_attempts() {
    holds(&Model { leftover: 2, ..Model::new(OneRoundTrip, 2) }, WITHOUT_INSTANTS);
    holds(&Model::new(OneRoundTrip, 3), WITHOUT_INSTANTS);
}

/// This is the cost of `OneRoundTrip`: a token may be lower than that of an earlier holder.
#[test]
fn a_token_from_one_round_trip_is_not_in_the_order_of_holding() {
    for (attempts, leftover, steps) in [(2, 2, 13), (3, 0, 15)] {
        let model = Model { leftover, ..Model::new(OneRoundTrip, attempts) };
        let trace = is_broken(&model, Broken::INSTANTS);
        assert_eq!(trace.iter().map(|step| 1 + step.reads()).sum::<usize>(), steps, "{trace:#?}");
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_counters_reseeded_from_the_clock_are_safe_after_a_restart() {
    holds(&Model { failures: 1, leftover: 1, ..Model::new(Confirmed, 2) }, Broken::ALL);
    holds(&Model { failures: 2, ..Model::new(Confirmed, 2) }, Broken::ALL);
    holds(&Model { failures: 1, ..Model::new(OneRoundTrip, 2) }, WITHOUT_INSTANTS);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_undetected_counter_loss_duplicates_a_token() {
    for failure in [Failure::LostIncrement, Failure::LostCounter] {
        let model = Model { failures: 1, failure, leftover: 2, ..Model::new(Confirmed, 2) };
        is_broken(&model, Broken::UNIQUE);
    }
}

/// Readers may share a token with each other, but never with a writer.
#[test]
#[ignore = "long: `make test-all`"]
fn long_reader_and_writer_never_share_a_token() {
    let with_readers = |readers| Model { readers, ..Model::new(Confirmed, 2) };
    holds(&with_readers(1), TOKENS);
    holds(&Model { leftover: 1, ..with_readers(1) }, TOKENS);
    is_broken(&Model { flaw: Some(Flaw::UncountedReader), leftover: 1, ..with_readers(1) }, TOKENS);
}

#[test]
#[ignore = "takes minutes: `make search`"]
fn reader_and_writer_never_share_a_token_in_larger_models() {
    holds(&Model { readers: 1, ..Model::new(Confirmed, 3) }, TOKENS);
    holds(&Model { readers: 2, ..Model::new(Confirmed, 3) }, TOKENS);
}

/// An attempt reserves one token for each holder of a handoff streak.
#[test]
fn tokens_reserved_for_handoffs_are_unique() {
    holds(&Model { holders: 2, ..Model::new(Confirmed, 2) }, Broken::ALL);
    holds(&Model { holders: 3, ..Model::new(OneRoundTrip, 2) }, WITHOUT_INSTANTS);
}

/// A multi-resource lock takes one token above all its counters, so a counter can advance by more
/// than one.
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_counter_may_skip_numbers() {
    holds(&Model { jumps: true, ..Model::new(Confirmed, 2) }, Broken::ALL);
}

/// This is why a script is given the run ID only over a connection that ends with that run.
#[test]
fn stale_run_id_after_a_restart_duplicates_a_token() {
    for fencing in [OneRoundTrip, Confirmed] {
        let told = Model { flaw: Some(Flaw::ToldEarlierRun), ..Model::new(fencing, 2) };
        is_broken(&Model { failures: 1, ..told }, Broken::UNIQUE);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_removing_any_rule_breaks_a_property() {
    for (flaw, property) in FLAWS {
        for (attempts, leftover) in [(2, 2), (3, 0)] {
            let model = Model { leftover, flaw: Some(flaw), ..Model::new(Confirmed, attempts) };
            is_broken(&model, property);
        }
    }
}

/// Two rules apply to a confirmation: its count must match exactly, and it must come from a member
/// of the round. Either rule alone keeps tokens unique.
#[test]
#[ignore = "long: `make test-all`"]
fn long_either_of_two_rules_is_enough_for_unique_tokens() {
    for flaw in [Flaw::AnyAckOfMembers, Flaw::LateGrants] {
        let model = Model { leftover: 2, flaw: Some(flaw), ..Model::new(Confirmed, 2) };
        holds(&model, Broken::UNIQUE.and(Broken::REAL_TIME));
    }
}

/// While an extension can succeed, no other attempt has a higher token, even if nodes have joined.
#[test]
#[ignore = "long: `make test-all`"]
fn long_repaired_lock_is_never_superseded_while_it_can_be_extended() {
    let repaired = Model { repairs: true, ..Model::new(Confirmed, 2) };
    let states = holds(&repaired, Broken::ALL);
    assert!(states > 50_000, "{states}");
    for flaw in [Flaw::RepairedStands, Flaw::JoinedMeanwhile, Flaw::RepairedAgain] {
        is_broken(&Model { flaw: Some(flaw), ..repaired.clone() }, Broken::EXTENSION);
    }
}

/// A node may restart with the key and counter of an earlier holder. An extension may then count
/// that key, which the restart quarantine handles, so only the token properties are checked.
#[test]
#[ignore = "long: `make test-all`"]
fn long_node_rewound_to_an_earlier_holder_duplicates_no_token() {
    let rewound = Model { failures: 1, failure: Failure::Rewind, ..Model::new(Confirmed, 2) };
    holds(&rewound, TOKENS);
    is_broken(&Model { flaw: Some(Flaw::ConfirmRestarted), ..rewound }, Broken::UNIQUE);
}

/// Returns a model in which counters start and resume from a proposal or from the node's clock.
fn with_proposals(fencing: Fencing) -> Model {
    Model { spread: Some(1), ..Model::new(fencing, 2) }
}

#[test]
fn proposed_starts_keep_tokens_unique_and_in_order() {
    holds(&with_proposals(OneRoundTrip), WITHOUT_INSTANTS);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_proposed_starts_are_safe_after_a_lost_counter() {
    for (fencing, properties) in MODES {
        for failure in [Failure::Restart, Failure::Expiry] {
            holds(&Model { failures: 1, failure, ..with_proposals(fencing) }, properties);
        }
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_counters_may_converge_at_any_time() {
    for (fencing, properties) in MODES {
        let model = Model { converges: true, spread: Some(0), ..Model::new(fencing, 2) };
        holds(&Model { holders: 2, ..model }, properties);
        holds(&Model { readers: 1, ..model }, Broken::UNIQUE.and(Broken::REAL_TIME));
        holds(&Model { failures: 1, ..model }, properties);
    }
}

#[test]
#[ignore = "takes minutes: `make search`"]
fn convergence_that_writes_the_run_duplicates_a_token() {
    let model =
        Model { converges: true, failures: 1, spread: Some(2), ..Model::new(OneRoundTrip, 2) };
    is_broken(&Model { flaw: Some(Flaw::ConvergenceWritesRun), ..model }, Broken::UNIQUE);
}

/// A failover is a restart or a rewind here, and a grant from the queue is an acquire that runs late.
#[test]
fn grant_of_a_single_node_needs_no_confirmation() {
    let single = Model { single: true, attempts: 3, failures: 1, ..with_proposals(Confirmed) };
    holds(&Model { holders: 2, ..single }, Broken::ALL);
    holds(&Model { failure: Failure::Expiry, ..single }, Broken::ALL);
    holds(&Model { failure: Failure::Rewind, unknown_run: true, ..single }, TOKENS);
    holds(&Model { readers: 2, ..single }, TOKENS);
    is_broken(&Model { failure: Failure::LostIncrement, ..single }, Broken::UNIQUE);
}

/// A node that cannot tell its run must not bring back a key after it has granted the next one.
#[test]
#[ignore = "takes minutes: `make search`"]
fn unknown_run_is_safe_unless_an_earlier_key_returns() {
    for (fencing, properties) in MODES {
        let model = Model { unknown_run: true, failures: 1, ..with_proposals(fencing) };
        holds(&model, properties);
        is_broken(&Model { failure: Failure::Rewind, ..model }, Broken::UNIQUE);
    }
}

/// State reduction must change neither the verdict nor the length of the shortest counterexample.
#[test]
#[ignore = "long: `make test-all`"]
fn long_state_reduction_does_not_change_the_results() {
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
            check(&model, property).1.map(|steps| steps.len())
        };
        assert_eq!(steps(true), steps(false), "{model:?}, {property:?}");
    }
}

/// Each mode, and the properties that it guarantees.
const MODES: [(Fencing, Broken); 2] = [(Confirmed, Broken::ALL), (OneRoundTrip, WITHOUT_INSTANTS)];

/// Each flaw, and the property that it violates.
const FLAWS: [(Flaw, Broken); 4] = [
    (Flaw::AnyAck, Broken::UNIQUE),
    (Flaw::LateGrants, Broken::INSTANTS),
    (Flaw::EarlierRound, Broken::INSTANTS),
    (Flaw::ExtendAnywhere, Broken::EXTENSION),
];
