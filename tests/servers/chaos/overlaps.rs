//! Short runs of the scenes in which no work may overlap. `make load` has the long and large ones.

use std::path::Path;

use quorlock::testing::Server;
use test_support::{
    child::again_under,
    features::{SHARD_CHANNELS, lacks},
    overlaps::{
        Run,
        sized::{self, Scene},
    },
};

#[test]
#[ignore = "long: `make test-all`"]
fn long_work_never_overlaps_with_the_defaults() {
    if is_server_too_old() {
        return;
    }
    // Cargo names the command even if it does not build it.
    let command = option_env!("CARGO_BIN_EXE_quorlock").filter(|_| cfg!(feature = "cli"));
    // One act for each event, all at once.
    let run = Run { scenes: 224, acts_at_once: 16, command: command.map(Path::new) };
    report(run.check(again_under));
}

/// Runs alone, because its scenes fill two cores at times.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_held_locks_are_defended_on_every_kind_of_server() {
    if !is_server_too_old() {
        // This build is not optimized. More scenes would starve the holders of CPU time.
        report(sized::check_all(Scene::SMALL, sized::SMALL_AT_ONCE / 2));
    }
}

#[test]
fn flush_of_many_locks_admits_no_rival() {
    check(Scene::FLUSH);
}

#[test]
fn flush_without_tracking_admits_no_rival() {
    check(Scene::UNTRACKED_FLUSH);
}

#[test]
fn write_backs_do_not_spread_an_eviction() {
    check(Scene::EVICTION);
}

fn check(scene: Scene) {
    if !is_server_too_old() {
        report(scene.check());
    }
}

/// Returns `true` before Redis 7, whose commands the scenes need. It introduced shard channels.
fn is_server_too_old() -> bool {
    lacks(&Server::start().unwrap(), SHARD_CHANNELS)
}

fn report(result: Result<String, String>) {
    match result {
        Ok(summary) => println!("{summary}"),
        Err(summary) => panic!("{summary}"),
    }
}
