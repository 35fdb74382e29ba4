//! Every live waiter is served, in spite of newcomers, paused waiters and holds that expire.

use crate::queue_model::sharing::{
    OFFERING_PERMIT, OFFERING_READER, OFFERING_WRITER, PERMIT, PERMIT_LOOP, READ_LOOP, READER,
    WRITER,
    config::{Flaw, Model, Passing, Role, Style},
    faulty, holds,
    properties::Violation::{Deadlock, Idle, Starved},
    violates,
};

const PAUSED_WRITER: Role = WRITER.that(Style::Pauses);
const PAUSED_READER: Role = READER.that(Style::Pauses);

/// Two holders release and acquire again before the claim of the waiter that they made room for.
#[test]
fn spare_room_does_not_let_newcomers_starve_a_called_waiter() {
    for (waiter, newcomer) in [(PERMIT, PERMIT_LOOP), (READER, READ_LOOP)] {
        let model = Model { arrived: 4, ..Model::new(3, &[newcomer, newcomer, newcomer, waiter]) };
        holds(&model);
        violates(&Model { passing: Passing::Any, ..model }.with(Flaw::SpareRoom), Starved);
    }
}

#[test]
fn waiter_notices_a_hold_that_ends_without_serving_the_queue() {
    let model = Model { arrived: 2, idle_max: Some(1), ..faulty(1, 2, &[WRITER, READER, WRITER]) };
    holds(&model);
    violates(&Model { idle_max: None, ..model }.with(Flaw::NoTracking), Deadlock);
}

#[test]
fn offers_for_a_holder_list_are_served_in_spite_of_a_fault() {
    holds(&faulty(1, 2, &[WRITER, PAUSED_READER, OFFERING_READER]));
    holds(&faulty(1, 1, &[OFFERING_PERMIT, PERMIT, OFFERING_PERMIT]));
}

#[test]
fn waiter_gets_past_paused_waiters() {
    let model =
        Model { arrived: 3, ..faulty(1, 2, &[WRITER, PAUSED_READER, PAUSED_WRITER, READER]) };
    holds(&model);
    violates(&model.with(Flaw::NoLapse), Deadlock);
    violates(&model.with(Flaw::OnlyFirstChecks), Deadlock);
}

/// The live waiter drops the first paused one within three ticks: one call, and its delay for three
/// waiters ahead. The other three then lapse in two ticks instead of three.
#[test]
fn paused_waiters_lapse_together() {
    let clients = [&[WRITER][..], &[PAUSED_WRITER; 4], &[READER]].concat();
    let model = Model { arrived: 6, idle_max: Some(5), ..Model::new(2, &clients) };
    holds(&model);
    violates(&model.with(Flaw::NoRollCall), Idle);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_waiters_are_served_in_larger_models() {
    holds(&faulty(1, 2, &[PAUSED_READER, OFFERING_WRITER, PAUSED_WRITER, READER, READ_LOOP]));
    holds(&faulty(1, 2, &[PERMIT.that(Style::Pauses), PERMIT, PERMIT, WRITER]));
    let clients = [PERMIT_LOOP, PERMIT_LOOP, PERMIT_LOOP, PERMIT, PERMIT];
    holds(&Model { arrived: 3, ..Model::new(3, &clients) });
}
