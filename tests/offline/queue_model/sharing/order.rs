//! No later request takes the room of a waiter, and compatible waiters are called together.

use crate::queue_model::sharing::{
    OFFERING_PERMIT, OFFERING_READER, OFFERING_WRITER, PERMIT, PERMIT_LOOP, READ_LOOP, READER,
    WRITER,
    config::{Flaw, Model, Passing, Style},
    holds,
    properties::Violation::{CalledApart, Overtaken},
    violates,
};

#[test]
fn later_readers_do_not_pass_a_waiting_writer() {
    for writer in [WRITER, OFFERING_WRITER] {
        let model = Model::new(3, &[writer, READER, READ_LOOP]);
        holds(&model);
        violates(&model.with(Flaw::NoReservation), Overtaken);
        violates(&model.with(Flaw::NoRenewal), Overtaken);
    }
}

#[test]
fn readers_pass_a_writer_only_during_the_claim_of_a_reader_ahead_of_it() {
    let model = Model { arrived: 3, ..Model::new(3, &[WRITER, READER, WRITER, READ_LOOP]) };
    holds(&model);
    violates(&Model { passing: Passing::Harmless, ..model }, Overtaken);
}

#[test]
fn nobody_passes_a_waiter_if_all_offer() {
    for clients in [
        [WRITER, OFFERING_READER, OFFERING_WRITER, READ_LOOP],
        [WRITER, OFFERING_PERMIT, OFFERING_WRITER, PERMIT_LOOP],
    ] {
        let model = Model { arrived: 3, passing: Passing::Harmless, ..Model::new(2, &clients) };
        holds(&model);
        violates(&model.with(Flaw::NoReservation), Overtaken);
    }
}

/// Each release notifies the writer, but only the writer's own `join` keeps it in the queue.
#[test]
fn writer_keeps_its_place_while_readers_release_one_by_one() {
    let model = Model { arrived: 4, ..Model::new(3, &[READER, READER, READ_LOOP, WRITER]) };
    holds(&model);
    violates(&model.with(Flaw::PostponeRenewal), Overtaken);
}

/// An entry that was first behind a list of holders can lapse even if it is no longer first.
#[test]
fn waiter_keeps_its_place_if_older_ones_join_after_it() {
    let model = Model { arrived: 1, ..Model::new(2, &[PERMIT_LOOP, READER, WRITER, READER]) };
    holds(&model);
    violates(&model.with(Flaw::PostponeRenewalAfterReply), Overtaken);
}

#[test]
fn room_is_not_spare_while_a_writer_waits() {
    let model = Model::new(4, &[WRITER, READER, READER, WRITER, READ_LOOP]);
    let model = Model { arrived: 3, ..model };
    holds(&model);
    violates(&model.with(Flaw::SpareRoom), Overtaken);
}

#[test]
fn later_requests_do_not_take_the_permit_of_a_waiter() {
    let model = Model::new(2, &[PERMIT, PERMIT, PERMIT_LOOP, PERMIT_LOOP]);
    holds(&model);
    violates(&model.with(Flaw::NoReservation), Overtaken);
}

#[test]
fn release_must_serve_the_queue_before_a_newcomer_arrives() {
    let model = Model::new(2, &[READER, WRITER.that(Style::Loops)]);
    holds(&model);
    violates(&model.with(Flaw::ReleaseDoesNotServe), Overtaken);
}

#[test]
fn consecutive_readers_and_permit_requests_are_called_together() {
    for role in [READER, PERMIT] {
        let model = Model { arrived: 4, ..Model::new(2, &[WRITER, role, role, role]) };
        holds(&model);
        violates(&model.with(Flaw::CallOne), CalledApart);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_waiters_keep_their_order_in_larger_models() {
    let clients = [READER, OFFERING_WRITER, READER, WRITER, READ_LOOP];
    holds(&Model::new(4, &clients));
    holds(&Model::new(2, &[READER, PERMIT, WRITER, READER, WRITER.that(Style::Loops)]));
    holds(&Model::new(3, &[PERMIT, PERMIT, PERMIT, PERMIT_LOOP, PERMIT_LOOP]));
}
