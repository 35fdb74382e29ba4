//! A short run of the scenes that check waits against the clock. `make load` has the long one.

use quorlock::testing::Server;
use test_support::{
    features::{SHARD_CHANNELS, lacks},
    scenes::Run,
};

/// Runs alone, because a locker cannot tell the wait of its own thread for a core from a late
/// reply. Beside other tests it can find a severe overload (G23) that the probes do not see.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_waits_keep_their_promises() {
    // The scenes need commands of Redis 7, which also introduced shard channels.
    if lacks(&Server::start().unwrap(), SHARD_CHANNELS) {
        return;
    }
    // The fewest scenes that have every value, at a pace that does not fill two cores.
    match (Run { scenes: 40, at_once: 8 }).check() {
        Ok(report) => println!("{report}"),
        Err(summary) => panic!("{summary}"),
    }
}
