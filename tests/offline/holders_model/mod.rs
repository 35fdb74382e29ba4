//! An exhaustive model check of mutual exclusion for reader-writer locks, multi-resource locks and
//! semaphores, over all event orders of a few nodes and clients.
//!
//! Quorums and permits are counted by the crate's own rules. The tests verify the real design, and
//! require a counterexample for each plausible but wrong variant.
//!
//! `make search` prints the numbers of states.

mod admission;
mod model;
mod moving_quorums;

use model::{Flaw, Model, State, Want};

use crate::search::Search;

const WRITER: Want = Want::Alone(1);
const READER: Want = Want::Read;
const A_B: Want = Want::Alone(0b011);
const B_C: Want = Want::Alone(0b110);
const A_C: Want = Want::Alone(0b101);

/// Returns the states that lead to the first violation, and its last step.
fn check(model: &Model) -> Option<(Vec<State>, String)> {
    let (mut search, mut found) = (Search::new([model.begin()]), Vec::new());
    let counterexample = search.run(|search, state| {
        model.successors(state, &mut found);
        found.drain(..).find_map(|(step, next)| {
            let (index, is_new) = search.add((), next);
            (is_new && model.is_broken(&next)).then(|| (search.path(index), step))
        })
    });
    let result = counterexample.as_ref().map_or_else(
        || "holds".into(),
        |(path, _)| format!("is broken in {} steps", path.len() - 1),
    );
    println!("{model:?}: {result}; {search}");
    counterexample
}

/// Asserts that no reachable state has conflicting holders.
fn holds(model: &Model) {
    if let Some(counterexample) = check(model) {
        panic!("{model:?}: {counterexample:#?}");
    }
}

fn is_broken(model: &Model) {
    assert!(check(model).is_some(), "{model:?} holds");
}

#[test]
fn writer_excludes_readers_and_other_writers() {
    for clients in [&[READER, WRITER][..], &[READER, READER, WRITER], &[READER, WRITER, WRITER]] {
        holds(&Model { extends: true, ..Model::new(clients) });
    }
    holds(&Model::new(&[READER, Want::ThenRead, WRITER]));
    is_broken(&Model { flaw: Some(Flaw::OwnKey), ..Model::new(&[READER, WRITER]) });
    is_broken(&Model { nodes: 4, flaw: Some(Flaw::Half), ..Model::new(&[READER, WRITER]) });
}

#[test]
fn multi_resource_locks_exclude_each_other_on_each_resource() {
    holds(&Model { extends: true, ..Model::new(&[A_B, B_C]) });
    holds(&Model::new(&[A_B, B_C, A_C]));
    is_broken(&Model { flaw: Some(Flaw::AnyPart), ..Model::new(&[A_B, B_C]) });
}

#[test]
fn semaphore_never_exceeds_its_permits() {
    holds(&Model::new(&[Want::Permit(1); 2]));
    holds(&Model::new(&[Want::Permit(2), Want::Permit(2), WRITER]));
    is_broken(&Model { flaw: Some(Flaw::CollectReads), ..Model::new(&[Want::Permit(1); 2]) });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_semaphore_is_safe_on_five_nodes_and_needs_two_rounds() {
    holds(&Model { nodes: 5, ..Model::new(&[Want::Permit(1); 2]) });
    is_broken(&Model { flaw: Some(Flaw::OneRound), ..Model::new(&[Want::Permit(2); 3]) });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_data_loss_is_safe_only_with_quarantine() {
    for clients in [
        &[READER, READER, WRITER][..],
        &[READER, Want::ThenRead, WRITER],
        &[A_B, B_C, A_C],
        &[Want::Permit(1), Want::Permit(1)],
    ] {
        let restarted = Model { restarts: 1, ..Model::new(clients) };
        holds(&restarted);
        is_broken(&Model { flaw: Some(Flaw::NoGuard), ..restarted });
    }
}

#[test]
#[ignore = "takes minutes: `make search`"]
fn exclusion_holds_in_larger_models() {
    holds(&Model { restarts: 2, ..Model::new(&[READER, READER, WRITER]) });
    holds(&Model { restarts: 1, ..Model::new(&[READER, READER, WRITER, WRITER]) });
    holds(&Model { restarts: 1, ..Model::new(&[A_B, B_C, A_C, WRITER]) });
    holds(&Model::new(&[Want::Permit(2); 3]));
    holds(&Model { restarts: 1, ..Model::new(&[Want::Permit(2); 3]) });
    holds(&Model { nodes: 5, restarts: 1, ..Model::new(&[READER, WRITER, WRITER]) });
}
