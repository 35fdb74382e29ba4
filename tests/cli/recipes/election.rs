//! Runs the documented leader program while its server refuses logins.

use std::{
    thread::{self, JoinHandle},
    time::Instant,
};

use quorlock::{
    Locker,
    testing::{Server, Servers},
};
use test_support::{eventually, features, secs, unhurried};

use super::copies::election::run_on;

#[test]
fn leader_outlasts_refused_logins_and_leads_afterwards() {
    let servers = Servers::start(1).unwrap();
    if features::lacks(&servers[0], features::ACL) {
        return;
    }
    let begun = Instant::now();
    let (locker, candidate) = refused_candidate(&servers[0]);
    await_failures(&locker, 3);
    assert!(begun.elapsed() >= secs(2), "the loop spins");
    set_password(&servers[0], "right");
    assert_eq!(candidate.join().unwrap(), Ok(()));
}

#[test]
fn leader_ends_when_its_locker_closes() {
    let servers = Servers::start(1).unwrap();
    if features::lacks(&servers[0], features::ACL) {
        return;
    }
    let (locker, candidate) = refused_candidate(&servers[0]);
    await_failures(&locker, 1);
    // An attempt on the killed connection is not released, so `close` waits for its TTL.
    locker.close(secs(30)).unwrap();
    assert_eq!(candidate.join().unwrap(), Err(quorlock::AcquireError::Closed.to_string()));
}

type Candidate = JoinHandle<Result<(), String>>;

/// Connects a locker, locks it out of `server`, and starts the program.
fn refused_candidate(server: &Server) -> (Locker, Candidate) {
    set_password(server, "right");
    let url = server.tcp_url().replace("://", "://ann:right@");
    let locker = unhurried().nodes([url]).connect().expect("a locker");
    set_password(server, "changed");
    server.command(&["CLIENT", "KILL", "USER", "ann"]).expect("a reply");
    let clone = locker.clone();
    (locker, thread::spawn(move || run_on(clone)))
}

/// Waits until `count` requests of the candidate have failed.
fn await_failures(locker: &Locker, count: u64) {
    eventually("it campaigns again", || locker.stats().unwrap().no_quorum >= count);
}

fn set_password(server: &Server, password: &str) {
    let password = format!(">{password}");
    let user = ["ACL", "SETUSER", "ann", "resetpass", "on", &password, "~*", "+@all"];
    server.command(&user).expect("a reply");
}
