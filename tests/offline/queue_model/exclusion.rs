//! At most one holder is valid, and a valid holder has its key on a quorum.

use quorlock::Fencing::Confirmed;

use crate::queue_model::{
    CLAIMER, LEFT, PLAIN, RIGHT, WAITER,
    config::{Flaw, Model, Others, Restart, Role},
    holds,
    properties::Violation::{KeyNotOnQuorum, TwoHolders},
    violates,
};

/// Returns a model in which time passes.
fn timed(ttl: u8, others: Others, clients: &[Role]) -> Model {
    Model { ttl, ticks: true, others, ..Model::new(clients) }
}

#[test]
fn validity_counts_from_the_oldest_round_that_a_counted_grant_names() {
    let model = timed(1, Others::ReleaseOnce, &[Role { refreshes: 1, ..LEFT }]);
    holds(&model);
    for flaw in [
        Flaw::ValidityFromArrival,
        Flaw::ValidityFromLatestRound,
        Flaw::ValidityFromLastGrant,
        Flaw::RefreshMovesStart,
    ] {
        violates(&model.with(flaw), KeyNotOnQuorum);
    }
}

#[test]
fn refreshes_may_cross_grants() {
    holds(&timed(1, Others::ReleaseOnce, &[Role { refreshes: 1, ..WAITER }]));
    holds(&timed(2, Others::ReleaseOnce, &[Role { refreshes: 2, ..LEFT }]));
    holds(&Model { lapses: 1, ..timed(2, Others::Arbitrary, &[Role { refreshes: 1, ..LEFT }]) });
}

/// The nodes of the first quorum keep their keys, whichever nodes confirm the fencing token.
#[test]
fn grant_during_the_confirmation_need_not_lower_the_validity() {
    let model = timed(2, Others::ReleaseOnce, &[Role { refreshes: 1, ..WAITER }]);
    holds(&Model { fencing: Confirmed, lagging: 2, ..model });
}

#[test]
fn grant_for_an_abandoned_token_does_not_count() {
    let model = Model::new(&[LEFT.prompt(), Role { tokens: 2, ..LEFT }]);
    holds(&model);
    violates(&model.with(Flaw::AnyToken), KeyNotOnQuorum);
}

/// A lost release of a kept token deletes a later grant, even if earlier rounds no longer count.
#[test]
fn yield_needs_a_new_token() {
    let waiter = Role { tokens: 2, cancels: true, ..LEFT };
    let model = Model { others: Others::ReleaseOnce, disconnects: 1, ..Model::new(&[waiter]) };
    holds(&model);
    violates(&model.with(Flaw::KeepToken), KeyNotOnQuorum);
}

/// These rules protect extensions after a key loss, and progress. Exclusion does not need them.
#[test]
fn exclusion_survives_repeated_grants_and_grants_on_a_new_connection() {
    let model = timed(1, Others::ReleaseOnce, &[Role { refreshes: 1, ..LEFT }]);
    let model = Model { disconnects: 1, ..model };
    holds(&model);
    holds(&model.with(Flaw::AlwaysNew).with(Flaw::CountOnNewConnection));
}

#[test]
fn waiters_and_plain_clients_exclude_each_other() {
    holds(&timed(1, Others::None, &[LEFT, RIGHT]));
    let waiter = Role { tokens: 2, ..WAITER };
    holds(&Model { lagging: 1, ..timed(1, Others::None, &[waiter, waiter, PLAIN.prompt()]) });
}

#[test]
fn claim_after_a_call_is_an_ordinary_acquire() {
    let clients = [Role { tokens: 2, ..CLAIMER.without(2) }, PLAIN.without(2).prompt()];
    holds(&Model { disconnects: 1, ..timed(1, Others::None, &clients) });
    holds(&Model { lapses: 1, ..Model::new(&[LEFT, CLAIMER.without(0)]) });
}

#[test]
fn late_grants_and_repairs_keep_an_extended_lock_on_a_quorum() {
    let holder = Role { extensions: 2, repairs: 1, ..WAITER };
    holds(&Model { lagging: 1, ..timed(2, Others::Arbitrary, &[holder]) });
    holds(&Model { lagging: 1, disconnects: 1, ..timed(2, Others::ReleaseOnce, &[holder]) });
}

#[test]
fn grant_from_a_quarantined_node_does_not_count() {
    for restart in [Restart::Empty, Restart::WithQueue, Restart::WithOldQueue] {
        let clients = [LEFT, PLAIN.without(0).prompt()];
        let model = Model { restart: Some(restart), ..timed(1, Others::None, &clients) };
        holds(&model);
        violates(&model.with(Flaw::CountQuarantined), TwoHolders);
    }
}

/// The quarantine alone makes a grant from a queue that survived a restart harmless.
#[test]
fn restart_does_not_need_the_rule_about_connections() {
    let model = timed(1, Others::None, &[LEFT, PLAIN.without(0).prompt()]);
    holds(
        &Model { restart: Some(Restart::WithOldQueue), ..model }.with(Flaw::CountOnNewConnection),
    );
}

/// A holder's key expires on one node, which then grants another client's acquire. The node
/// restarts with the holder's old offer and grants it again, so that both clients count the node.
#[test]
#[ignore = "takes minutes: `make search`"]
fn stale_offer_must_not_be_granted_after_a_restart() {
    let model = timed(2, Others::None, &[Role { extensions: 2, ..WAITER }, PLAIN.without(1)]);
    let model = Model { lagging: 2, restart: Some(Restart::WithOldQueue), ..model };
    violates(&model.with(Flaw::NeverStale), TwoHolders);
    holds(&model);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_one_waiter_is_safe_with_several_faults() {
    let waiter = Role { tokens: 2, cancels: true, ..LEFT };
    let released = |role| timed(1, Others::ReleaseOnce, &[role]);
    holds(&Model { disconnects: 1, ..released(Role { refreshes: 1, ..waiter }) });
    holds(&Model { disconnects: 2, ticks: false, ..released(waiter) });
    holds(&released(Role { tokens: 2, ..WAITER }));
    let claimer = Role { tokens: 2, cancels: true, ..CLAIMER.without(2) };
    holds(&timed(1, Others::Arbitrary, &[claimer]));
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_two_clients_exclude_each_other_in_larger_models() {
    holds(&Model::new(&[WAITER, WAITER]));
    holds(&Model { lagging: 2, ..timed(2, Others::None, &[WAITER, CLAIMER]) });
    let clients = [Role { extensions: 2, ..WAITER }, Role { refreshes: 1, ..RIGHT.prompt() }];
    let restart = Some(Restart::WithOldQueue);
    holds(&Model { lagging: 1, restart, ..timed(2, Others::None, &clients) });
    let clients = [Role { refreshes: 1, ..LEFT }, PLAIN.without(0).prompt()];
    holds(&Model { restart, ..timed(1, Others::None, &clients) });
}
