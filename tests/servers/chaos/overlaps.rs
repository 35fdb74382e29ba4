//! A short run of the scenes in which no work may overlap. `make load` has the long one.

use quorlock::testing::Server;
use test_support::{
    child::again_under,
    features::{SHARD_CHANNELS, lacks},
    overlaps::Run,
};

#[test]
#[ignore = "long: `make test-all`"]
fn long_work_never_overlaps_with_the_defaults() {
    // The scenes need commands of Redis 7, which also introduced shard channels.
    if lacks(&Server::start().unwrap(), SHARD_CHANNELS) {
        return;
    }
    // One act for each event, all at once.
    match (Run { scenes: 126, acts_at_once: 9 }).check(again_under) {
        Ok(summary) => println!("{summary}"),
        Err(summary) => panic!("{summary}"),
    }
}
