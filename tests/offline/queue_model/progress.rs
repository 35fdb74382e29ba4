//! Every waiter gets the lock without waiting for a TTL, and nobody overtakes the oldest waiter.

use quorlock::Fencing::Confirmed;

use crate::queue_model::{
    CLAIMER, LEFT, PLAIN, RIGHT, WAITER,
    config::{Flaw, Model, Others, Role},
    holds,
    properties::Violation::{Deadlock, Overtaken},
    violates,
};

/// Returns a model without faults in which each client may use two tokens.
fn fair(clients: &[Role]) -> Model {
    let clients: Vec<_> = clients.iter().map(|role| Role { tokens: 2, ..*role }).collect();
    Model {
        checks_progress: true,
        checks_order: true,
        splits_writes: false,
        ..Model::new(&clients)
    }
}

#[test]
fn waiters_get_the_lock_in_ticket_order() {
    holds(&fair(&[LEFT, RIGHT]));
    holds(&fair(&[LEFT, CLAIMER.without(2)]));
    holds(&fair(&[CLAIMER.without(2), LEFT]));
    holds(&fair(&[LEFT, PLAIN.without(0)]));
    holds(&Model { lagging: 2, ..fair(&[WAITER; 2]) });
    holds(&Model { lagging: 1, ..fair(&[WAITER; 3]) });
    holds(&Model { fencing: Confirmed, ..fair(&[LEFT; 2]) });
}

/// Either the `yield` notice or the timer of a waiter with a minority resolves a split vote.
#[test]
fn split_vote_needs_a_yield() {
    let model = fair(&[LEFT; 2]);
    holds(&model.with(Flaw::IgnoreYield));
    holds(&model.with(Flaw::NoMinorityTimeout));
    violates(&model.with(Flaw::IgnoreYield).with(Flaw::NoMinorityTimeout), Deadlock);
}

/// A grant removes the waiter's entry, so the node must not serve anybody until it is back.
#[test]
fn yield_keeps_the_order_only_if_the_join_directly_follows_the_release() {
    let model = fair(&[LEFT; 2]);
    holds(&model);
    violates(&model.with(Flaw::ServeOnYield), Overtaken);
    violates(&Model { splits_writes: true, ..model }, Overtaken);
}

#[test]
fn grant_that_does_not_count_must_be_yielded() {
    let model = Model { others: Others::ReleaseOnce, ..fair(&[Role { refreshes: 2, ..LEFT }]) };
    holds(&model);
    violates(&model.with(Flaw::IgnoreOldGrant), Deadlock);
}

#[test]
fn grant_for_a_cancelled_request_must_be_released() {
    let model = Model::new(&[Role { cancels: true, ..LEFT }, LEFT.prompt()]);
    let model = Model { checks_progress: true, others: Others::ReleaseOnce, ..model };
    holds(&model);
    violates(&model.with(Flaw::KeepOrphanGrant), Deadlock);
}

/// A push that is lost with its connection leaves the token on a node without the waiter knowing.
#[test]
fn reconnect_must_release_the_token_and_replace_its_offer() {
    let waiter = Role { cancels: true, ..LEFT };
    let model = Model { disconnects: 2, checks_order: false, ..fair(&[waiter, LEFT.prompt()]) };
    holds(&model);
    let model = Model { disconnects: 2, others: Others::ReleaseOnce, ..fair(&[waiter]) };
    holds(&model);
    violates(&model.with(Flaw::OfferAgainAfterReconnect), Deadlock);
    violates(&model.with(Flaw::ResendReleaseAlone), Deadlock);
}

#[test]
fn waiter_recovers_from_a_stale_offer_or_a_lapsed_call() {
    holds(&Model { lapses: 1, checks_order: false, ..fair(&[LEFT, RIGHT.prompt()]) });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_waiters_get_the_lock_in_ticket_order_in_larger_models() {
    holds(&Model { lagging: 1, others: Others::ReleaseOnce, ..fair(&[WAITER; 3]) });
    holds(&fair(&[LEFT, LEFT, LEFT.prompt()]));
    holds(&Model { lagging: 2, ..fair(&[LEFT, RIGHT, WAITER.without(1)]) });
    holds(&Model { lagging: 3, ..fair(&[WAITER; 2]) });
    holds(&Model { lagging: 2, ..fair(&[Role { refreshes: 1, cancels: true, ..LEFT }; 2]) });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_waiters_get_the_lock_even_if_writes_are_split() {
    let split = |roles: &[Role]| Model { splits_writes: true, checks_order: false, ..fair(roles) };
    holds(&split(&[LEFT, CLAIMER.without(2)]));
    holds(&Model { fencing: Confirmed, ..split(&[LEFT; 2]) });
    holds(&Model { lapses: 1, checks_order: false, ..fair(&[LEFT; 2]) });
}
