//! Runs the documented leader loop while its server refuses logins.

use std::{
    sync::mpsc::{self, Receiver},
    thread::{self, JoinHandle},
    time::Instant,
};

use quorlock::{
    Locker,
    testing::{Server, Servers},
};
use test_support::{features, markdown::Page, secs, unhurried};

use super::copies::election::run_reporting;

/// The tests below run the manual's loop, so they cover the API reference only if it is the same.
#[test]
fn api_reference_shows_the_loop_of_the_manual() {
    let page = Page::read("src/manual/leader-election.md");
    let code = page.code("rust").next().unwrap();
    let function = code.split("\n\n").find(|item| item.starts_with("async fn lead")).unwrap();
    let comment: String = function.lines().map(|line| format!("/// {line}\n")).collect();
    let source = include_str!("../../../src/leader/mod.rs");
    assert!(source.contains(&comment), "copy to the docs of `Leader`:\n{comment}");
}

#[test]
fn leader_loop_reports_refused_logins_and_leads_afterwards() {
    let servers = Servers::start(1).unwrap();
    if features::lacks(&servers[0], features::ACL) {
        return;
    }
    let begun = Instant::now();
    let (_locker, candidate, reports) = refused_candidate(&servers[0]);
    for _ in 0..3 {
        let report = reports.recv_timeout(secs(60)).expect("the loop goes on");
        assert!(report.starts_with("cannot campaign: "), "{report}");
    }
    assert!(begun.elapsed() >= secs(2), "the loop spins");
    set_password(&servers[0], "right");
    assert_eq!(candidate.join().unwrap(), Ok(()));
}

#[test]
fn leader_loop_ends_when_its_locker_closes() {
    let servers = Servers::start(1).unwrap();
    if features::lacks(&servers[0], features::ACL) {
        return;
    }
    let (locker, candidate, reports) = refused_candidate(&servers[0]);
    reports.recv_timeout(secs(60)).expect("the loop goes on");
    locker.close(secs(10)).unwrap();
    assert_eq!(candidate.join().unwrap(), Err(quorlock::AcquireError::Closed.to_string()));
}

type Candidate = JoinHandle<Result<(), String>>;

/// Connects a locker, locks it out of `server`, and starts the loop. Also returns the loop's
/// error messages.
fn refused_candidate(server: &Server) -> (Locker, Candidate, Receiver<String>) {
    set_password(server, "right");
    let url = server.tcp_url().replace("://", "://ann:right@");
    let locker = unhurried().nodes([url]).connect().expect("a locker");
    set_password(server, "changed");
    server.command(&["CLIENT", "KILL", "USER", "ann"]).expect("a reply");
    let (sender, reports) = mpsc::channel();
    let clone = locker.clone();
    (locker, thread::spawn(move || run_reporting(clone, sender)), reports)
}

fn set_password(server: &Server, password: &str) {
    let password = format!(">{password}");
    let user = ["ACL", "SETUSER", "ann", "resetpass", "on", &password, "~*", "+@all"];
    server.command(&user).expect("a reply");
}
