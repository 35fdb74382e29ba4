//! A failover that loses a lock because it was not yet replicated.

use std::time::Duration;

use quorlock::{AcquireError, Builder, LocalLocker, NodeError, RestartGuard, Vote};
use test_support::{eventually, secs};

use crate::failover::fleet::Pair;

/// Longer than a failover takes.
const TTL: Duration = secs(60);

fn locker(pair: &Pair, guard: RestartGuard) -> LocalLocker {
    let builder = Builder::new().node(pair.url()).ttl(TTL).restart_guard(guard);
    builder.connect_timeout(secs(10)).node_timeout(secs(1)).connect_local().unwrap()
}

/// Loses a held lock in a failover, and returns the result of a new client's acquire.
fn after_a_failover(guard: RestartGuard) -> Result<(), AcquireError> {
    let pair = &mut Pair::start_some(1)[0];
    let ours = locker(pair, guard);
    pair.part();
    let held = ours.lock("r").try_acquire().unwrap();
    pair.servers[0].kill().unwrap();
    eventually("it is another", || pair.is_switched());
    let told = locker(pair, guard).lock("r").try_acquire().map(drop);
    assert!(held.is_valid(), "he relies on it");
    told
}

#[test]
fn failover_allows_a_second_holder_without_the_restart_guard() {
    after_a_failover(RestartGuard::Off).unwrap();
}

#[test]
fn restart_guard_quarantines_the_new_master_for_new_clients() {
    let AcquireError::NoQuorum(attempt) = after_a_failover(RestartGuard::AfterChange).unwrap_err()
    else {
        panic!("no node votes");
    };
    let Some((_, Vote::NotSent(NodeError::Restarted { stays_away }))) = attempt.votes().next()
    else {
        panic!("{attempt}");
    };
    assert!(*stays_away > TTL, "{attempt}");
}
