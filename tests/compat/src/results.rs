//! The results of lock operations, which `probe/results` produces.
//!
//! Each has the form `KIND/GUARDS/STATE/OPERATION = RESULT`, mostly with one word per guard. The
//! suffix `.lost` is for the lost signals after the operation, and `.locked` is for `is_locked`.

use std::process::Command;

use quorlock::testing::{Server, Servers};

use crate::support::{Process, assert_preserved};

#[test]
fn results_are_preserved() {
    assert_preserved("results", |build| {
        // A quorum of two nodes includes both, so no grant arrives after the probe changes a key.
        let servers = Servers::start(2).unwrap();
        let mut command = Command::new(build.path("probe"));
        command.env_clear().arg("--results").args(servers.iter().map(Server::socket_path));
        let output = Process::spawn(command, format!("probe ({build})")).read_to_end();
        output.lines().map(String::from).collect()
    });
}
