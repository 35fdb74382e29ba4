//! A primary that is demoted and promoted again keeps its process and its connections, but can lack
//! what the other server wrote in between.

use std::thread;

use quorlock::{Locker, RestartGuard};
use test_support::{
    endpoint::{Endpoint, Restriction},
    eventually, info, secs, unhurried,
};

use super::requests::{assert_quarantined, next_token};

/// Fails over, runs `work` with a new locker, and fails back without its writes.
fn lose<T>(endpoint: &mut Endpoint, work: impl FnOnce(&Locker) -> T) -> T {
    endpoint.wait_for_replica();
    endpoint.fail_over();
    endpoint.stop_replication();
    let result = work(&unhurried().node(endpoint.url()).ttl(secs(60)).connect().unwrap());
    endpoint.crash();
    result
}

/// Waits for longer than a locker trusts a server's role without asking.
fn idle() {
    thread::sleep(secs(6));
}

on_each_endpoint!(idle_connection_does_not_hide_a_failback);
fn idle_connection_does_not_hide_a_failback(mut endpoint: Endpoint) {
    let builder = unhurried().node(endpoint.url()).ttl(secs(60));
    let (shared, local) = (builder.clone().connect().unwrap(), builder.connect_local().unwrap());
    shared.lock("r").try_acquire().unwrap().release().unwrap();
    local.lock("r").try_acquire().unwrap().release().unwrap();
    lose(&mut endpoint, |locker| locker.lock("r").try_acquire().unwrap().into_token());
    assert_eq!(endpoint.primary.get("r").unwrap(), None);
    idle();
    assert_quarantined(|| local.lock("r").try_acquire());
    assert_quarantined(|| shared.lock("r").try_acquire());
}

on_each_endpoint!(token_increases_for_a_new_locker);
fn token_increases_for_a_new_locker(mut endpoint: Endpoint) {
    let builder = unhurried().node(endpoint.url());
    let first = next_token(&builder.clone().connect().unwrap());
    let second = lose(&mut endpoint, next_token);
    let third = next_token(&builder.connect().unwrap());
    assert!(first < second && second < third, "{first} {second} {third}");
}

on_each_endpoint!(token_increases_on_an_idle_connection);
fn token_increases_on_an_idle_connection(mut endpoint: Endpoint) {
    let builder = unhurried().node(endpoint.url()).restart_guard(RestartGuard::Off);
    let locker = builder.connect().unwrap();
    let first = next_token(&locker);
    let second = lose(&mut endpoint, next_token);
    idle();
    let third = next_token(&locker);
    assert!(first < second && second < third, "{first} {second} {third}");
}

cases!(token_increases_after_the_server_has_forgotten_its_promotion:
    direct = Endpoint::start(), proxied = Endpoint::restricted(&[Restriction::NoGetRedir]));
fn token_increases_after_the_server_has_forgotten_its_promotion(mut endpoint: Endpoint) {
    let builder = unhurried().node(endpoint.url());
    next_token(&builder.clone().connect().unwrap());
    let lost = lose(&mut endpoint, next_token);
    endpoint.primary.command(&["CONFIG", "SET", "repl-backlog-ttl", "1"]).unwrap();
    eventually("the backlog is freed", || {
        info(&endpoint.primary, "replication").contains("repl_backlog_active:0")
    });
    let next = next_token(&builder.connect().unwrap());
    assert!(lost < next, "{lost} {next}");
}
