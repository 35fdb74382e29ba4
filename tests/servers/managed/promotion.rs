//! The quarantine of a replica that is promoted behind an endpoint.

use std::{thread, time::Duration};

use quorlock::{Builder, RestartGuard};
use test_support::{
    endpoint::{Endpoint, Restriction},
    eventually, secs, unhurried,
};

use super::requests::assert_quarantined;

/// Long enough to observe a quarantine on a busy machine, and short enough to wait for its end.
const TTL: Duration = secs(4);
/// The TTL, with a margin for the drift.
const QUARANTINE: Duration = secs(5);

fn builder(endpoint: &Endpoint) -> Builder {
    unhurried().node(endpoint.url()).ttl(TTL).timeout(secs(60))
}

on_each_endpoint!(always_covers_a_promotion_before_connecting);
fn always_covers_a_promotion_before_connecting(mut endpoint: Endpoint) {
    let builder = builder(&endpoint).restart_guard(RestartGuard::Always).ttl_max(TTL);
    let first = builder.clone().connect_local().unwrap();
    // The replica's uptime alone must not cause a quarantine.
    thread::sleep(TTL + secs(3));
    endpoint.stop_replication();
    let lost = first.lock("r").acquire().unwrap();
    endpoint.crash();
    assert_eq!(endpoint.primary.get("r").unwrap(), None);

    let second = builder.clone().connect().unwrap();
    assert_quarantined(|| second.lock("r").try_acquire());
    // Each locker is as short-lived as a command, so none can time the quarantine by itself.
    eventually("the quarantine ends for new lockers", || {
        thread::sleep(TTL / 10);
        builder.clone().connect_local().unwrap().lock("r").try_acquire().is_ok()
    });
    assert!(!lost.is_valid());
}

on_each_endpoint!(default_covers_a_promotion_after_connecting);
fn default_covers_a_promotion_after_connecting(mut endpoint: Endpoint) {
    let builder = builder(&endpoint).ttl(secs(60));
    let (shared, local) = (builder.clone().connect().unwrap(), builder.connect_local().unwrap());
    endpoint.fail_over();
    assert_quarantined(|| shared.lock("r").try_acquire());
    assert_quarantined(|| local.lock("r").try_acquire());
}

on_each_endpoint!(default_ignores_a_promotion_before_connecting);
fn default_ignores_a_promotion_before_connecting(mut endpoint: Endpoint) {
    let earlier = builder(&endpoint).ttl(secs(60)).connect().unwrap();
    endpoint.wait_for_replica();
    endpoint.fail_over();
    assert_quarantined(|| earlier.lock("r").try_acquire());

    let locker = builder(&endpoint).ttl(secs(60)).timeout(secs(20)).connect_local().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    super::node::close_connections(&endpoint.primary);
    locker.lock("r").acquire().unwrap().release().unwrap();
}

on_each_endpoint!(idle_lockers_start_no_late_quarantine);
fn idle_lockers_start_no_late_quarantine(mut endpoint: Endpoint) {
    let shared = builder(&endpoint).connect().unwrap();
    let local = builder(&endpoint).connect_local().unwrap();
    shared.lock("r").try_acquire().unwrap().release().unwrap();
    local.lock("r").try_acquire().unwrap().release().unwrap();
    // The replica's uptime must not reveal the time of the failover.
    thread::sleep(secs(3));
    endpoint.fail_over();
    builder(&endpoint)
        .connect_local()
        .unwrap()
        .lock("other")
        .try_acquire()
        .unwrap()
        .release()
        .unwrap();
    thread::sleep(QUARANTINE);

    // A quarantine that started now would outlast this timeout.
    shared.lock("a").timeout(TTL).acquire().unwrap().release().unwrap();
    local.lock("b").timeout(TTL).acquire().unwrap().release().unwrap();
}

#[test]
fn name_of_the_failover_marker_can_be_locked_on_a_plain_node() {
    const NAME: &str = "quorlock:run";
    let mut endpoint = Endpoint::start();
    let builder = builder(&endpoint).ttl(secs(60));
    let connect = || builder.clone().connect_local().unwrap();
    let token = connect().lock(NAME).try_acquire().unwrap().into_token();
    endpoint.wait_for_replica();
    endpoint.fail_over();

    assert!(connect().lock(NAME).try_acquire().unwrap_err().is_contended());
    connect().lock(NAME).adopt(&token).unwrap().release().unwrap();
    connect().lock(NAME).try_acquire().unwrap().release().unwrap();
}
