//! Fencing tokens are unique, and confirmed ones are ordered, even if keys vanish early.

use quorlock::Fencing::{self, Confirmed, OneRoundTrip};

use crate::queue_model::{
    CLAIMER, LEFT, PLAIN, RIGHT, WAITER,
    config::{Flaw, Model, Restart, Role},
    holds,
    properties::Violation::{DuplicateFencingToken, ExtendedAfterSuperseded, FencingOrder},
    violates,
};

const RIVAL: Role = PLAIN.without(0).prompt();

/// Returns a model in which one key can vanish at any time.
fn lossy(fencing: Fencing, clients: &[Role]) -> Model {
    Model { fencing, key_losses: 1, ..Model::new(clients) }
}

#[test]
fn tokens_from_grants_are_unique_and_in_order() {
    for fencing in [Confirmed, OneRoundTrip] {
        let model = Model { counters: [1, 0, 0], ..lossy(fencing, &[LEFT, RIGHT]) };
        holds(&model);
        violates(&model.with(Flaw::SkipConfirmation), DuplicateFencingToken);
        let skewed = Model { counters: [3, 0, 0], ..model.clone() };
        violates(&skewed.with(Flaw::SkipConfirmation), FencingOrder);
        let level = Model { counters: [1; 3], ..model };
        violates(&level.with(Flaw::GrantKeepsCounter), DuplicateFencingToken);
    }
    let clients = [LEFT.prompt(), CLAIMER.without(0).prompt(), PLAIN.without(1)];
    holds(&Model { counters: [1, 0, 0], ..lossy(Confirmed, &clients) });
}

/// A second grant restores a vanished key, and so hides that another client has held the lock.
#[test]
fn refresh_must_not_create_an_offer() {
    let model = lossy(OneRoundTrip, &[Role { refreshes: 1, extensions: 1, ..LEFT }, RIVAL]);
    holds(&model);
    violates(&model.with(Flaw::AlwaysNew), ExtendedAfterSuperseded);
}

/// "Not stored" says nothing about a `join` that was lost with an earlier connection.
#[test]
fn token_must_not_be_offered_again_after_a_reconnect() {
    let model = lossy(OneRoundTrip, &[Role { refreshes: 2, extensions: 1, ..LEFT }, RIVAL]);
    let model = Model { disconnects: 1, lagging: 1, ..model };
    holds(&model);
    violates(&model.with(Flaw::OfferAgainAfterReconnect), ExtendedAfterSuperseded);
}

/// The repair can restore the granted key after it has vanished, while the node is joining.
#[test]
fn late_grant_must_not_count_during_a_repair() {
    let holder = Role { extensions: 2, repairs: 1, ..WAITER };
    let model = Model { key_losses: 2, lagging: 1, ..lossy(OneRoundTrip, &[holder, RIVAL]) };
    holds(&model);
    violates(&model.with(Flaw::CountGrantDuringRepair), ExtendedAfterSuperseded);
}

/// A lost acquire can restore a repaired key that has vanished. This limit does not depend on the
/// queue, and it needs early key losses on a quorum.
#[test]
#[ignore = "long: `make test-all`"]
fn long_lost_acquire_after_a_repair_can_hide_another_holder() {
    for role in [PLAIN, WAITER] {
        let model = lossy(OneRoundTrip, &[Role { extensions: 2, repairs: 1, ..role }, RIVAL]);
        let model = Model { disconnects: 1, lagging: 1, ..model };
        holds(&model);
        violates(&Model { key_losses: 2, ..model }, ExtendedAfterSuperseded);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_tokens_are_unique_and_in_order_in_larger_models() {
    for fencing in [Confirmed, OneRoundTrip] {
        let skewed = |clients: &[Role]| Model { counters: [1, 0, 0], ..lossy(fencing, clients) };
        holds(&Model { lagging: 2, ..skewed(&[WAITER, WAITER]) });
        holds(&skewed(&[LEFT, CLAIMER.without(0)]));
        let restart = Some(Restart::WithOldQueue);
        holds(&Model { key_losses: 0, ticks: true, restart, ..skewed(&[LEFT, RIGHT.prompt()]) });
    }
    let model = lossy(OneRoundTrip, &[Role { refreshes: 2, extensions: 1, ..LEFT }, RIVAL]);
    holds(&Model { disconnects: 1, ..model }.with(Flaw::CountOnNewConnection));
    let holder = Role { extensions: 2, repairs: 1, ..WAITER };
    holds(&Model { key_losses: 2, lagging: 2, ..lossy(OneRoundTrip, &[holder, RIGHT.prompt()]) });
}
