//! Who may hold what together, searched for a counterexample: readers and writers, several resources, permits. Every order of
//! events that a few nodes and clients can have.
//!
//! Quorums and permits are counted by the crate's own rules. What holds is searched to the end; what comes to mind first, and is
//! wrong, is found so. `cargo test --release --test holders_model -- --show-output` prints how many states there are.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions
#![allow(missing_debug_implementations, unreachable_pub)] // nobody else's

mod admission;
mod model;
mod moving;
mod search;

use model::{Flaw, Model, Want};
use search::search;

const WRITER: Want = Want::Alone(1);
const READER: Want = Want::Read;
const A_B: Want = Want::Alone(0b011);
const B_C: Want = Want::Alone(0b110);
const A_C: Want = Want::Alone(0b101);

/// Every state is looked at, and in none do two hold what one may.
fn holds(model: &Model) {
    if let Some(way) = search(model).way {
        panic!("{model:?}: {way:#?}");
    }
}

fn is_broken(model: &Model) {
    assert!(search(model).way.is_some(), "{model:?} holds");
}

#[test]
fn a_writer_is_alone_and_readers_are_not() {
    for clients in [&[READER, WRITER][..], &[READER, READER, WRITER], &[READER, WRITER, WRITER]] {
        holds(&Model { extends: true, ..Model::new(clients) });
    }
    holds(&Model::new(&[READER, Want::ThenRead, WRITER]));
    is_broken(&Model { flaw: Some(Flaw::OwnKey), ..Model::new(&[READER, WRITER]) });
    is_broken(&Model { nodes: 4, flaw: Some(Flaw::Half), ..Model::new(&[READER, WRITER]) });
}

#[test]
fn several_resources_have_one_holder_each() {
    holds(&Model { extends: true, ..Model::new(&[A_B, B_C]) });
    holds(&Model::new(&[A_B, B_C, A_C]));
    is_broken(&Model { flaw: Some(Flaw::AnyPart), ..Model::new(&[A_B, B_C]) });
}

#[test]
fn no_more_have_a_permit_than_there_are() {
    holds(&Model::new(&[Want::Permit(1); 2]));
    holds(&Model::new(&[Want::Permit(2), Want::Permit(2), WRITER]));
    is_broken(&Model { flaw: Some(Flaw::CollectReads), ..Model::new(&[Want::Permit(1); 2]) });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn nor_where_there_are_more_than_one() {
    holds(&Model { nodes: 5, ..Model::new(&[Want::Permit(1); 2]) });
    is_broken(&Model { flaw: Some(Flaw::OneRound), ..Model::new(&[Want::Permit(2); 3]) });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: `make test-all`")]
fn nodes_that_forget_do_no_harm_where_they_stay_away() {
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
#[ignore = "takes minutes"]
fn among_more_states() {
    holds(&Model { restarts: 2, ..Model::new(&[READER, READER, WRITER]) });
    holds(&Model { restarts: 1, ..Model::new(&[READER, READER, WRITER, WRITER]) });
    holds(&Model { restarts: 1, ..Model::new(&[A_B, B_C, A_C, WRITER]) });
    holds(&Model::new(&[Want::Permit(2); 3]));
    holds(&Model { restarts: 1, ..Model::new(&[Want::Permit(2); 3]) });
    holds(&Model { nodes: 5, restarts: 1, ..Model::new(&[READER, WRITER, WRITER]) });
}
