//! No reader holds the lock beside a writer, and no more clients hold permits than there are.

use crate::queue_model::sharing::{
    OFFERING_PERMIT, OFFERING_READER, OFFERING_WRITER, PERMIT, READER, WRITER,
    config::{Flaw, Model},
    faulty, holds,
    properties::Violation::{Conflict, TooManyHolders},
    violates,
};

#[test]
fn queue_admits_no_writer_beside_a_reader() {
    let model = faulty(1, 2, &[READER, OFFERING_WRITER, OFFERING_READER]);
    holds(&model);
    violates(&model.with(Flaw::IgnoreHolders), Conflict);
}

#[test]
fn queue_admits_no_more_holders_than_permits() {
    for waiters in [[PERMIT; 2], [OFFERING_PERMIT; 2], [PERMIT, OFFERING_PERMIT]] {
        let model = Model { arrived: 2, ..faulty(1, 2, &[[PERMIT; 2], waiters].concat()) };
        holds(&model);
        violates(&model.with(Flaw::IgnoreHolders), TooManyHolders);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_all_kinds_exclude_each_other_in_one_queue() {
    holds(&faulty(2, 2, &[READER, OFFERING_WRITER, PERMIT, READER]));
    holds(&faulty(2, 3, &[READER, OFFERING_READER, WRITER, READER]));
    holds(&faulty(2, 2, &[PERMIT, PERMIT, WRITER, PERMIT]));
}
