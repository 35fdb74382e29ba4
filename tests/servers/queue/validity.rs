//! The validity of a lock that is granted after a wait.

use std::{
    thread,
    time::{Duration, Instant},
};

use test_support::{ms, pttl, secs};

use crate::queue::{
    client::Kind,
    nodes::{KEY, Nodes},
    waiters::{Holder, Waiters},
};

/// Checks that a lock granted after `wait` has most of its TTL, and ends before its keys expire.
fn assert_validity(kind: Kind, ttl: Duration, wait: Duration) {
    let nodes = Nodes::plain();
    let (holder, mut waiters) = (Holder::from_queue(&nodes), Waiters::new());
    waiters.queue(&nodes, nodes.builder().ttl(ttl), kind);
    thread::sleep(wait);
    let released_at = Instant::now();
    holder.release();
    let grant = waiters.next();
    let (earliest, latest) = grant.valid_until.unwrap();
    let expiry = |server| {
        let remaining = ms(pttl(server, KEY).try_into().unwrap_or(0));
        Instant::now() + remaining
    };
    let mut expiries: Vec<_> = nodes.servers().iter().map(expiry).collect();
    expiries.sort_unstable();
    assert!(earliest <= expiries[1], "{kind:?} outlives its keys by {:?}", earliest - expiries[1]);
    // An offer is at most an eighth of the TTL old, and the drift allowance is a hundredth.
    let validity = latest - released_at;
    assert!(validity >= ttl * 3 / 4, "{kind:?} is valid for {validity:?} after the release");
}

fn assert_validity_of_each_kind(ttl: Duration, wait: Duration) {
    thread::scope(|scope| {
        for kind in [Kind::Exclusive, Kind::Confirmed, Kind::OneRoundTrip, Kind::Permit(1)] {
            scope.spawn(move || assert_validity(kind, ttl, wait));
        }
    });
}

/// The nodes grant an offer that is already 300 ms old, which the validity must account for.
#[test]
fn lock_granted_after_a_short_wait_ends_before_its_keys() {
    assert_validity_of_each_kind(secs(6), ms(300));
}

#[test]
fn lock_granted_after_a_wait_longer_than_its_ttl_has_most_of_that_ttl() {
    assert_validity_of_each_kind(secs(3), ms(3200));
}
