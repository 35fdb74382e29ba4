//! Replays the saved fuzzing corpus through each target's check, without a fuzzer.
#![allow(clippy::as_conversions, clippy::too_many_lines, clippy::unwrap_used)] // test code

#[path = "../../fuzz/src/lib.rs"]
#[allow(dead_code, unreachable_pub)]
mod checks;

use std::{
    fs,
    panic::{self, RefUnwindSafe},
    path::PathBuf,
    sync::Mutex,
    time::Duration,
};

use test_support::watchdog;

/// Runs `check` on every input in the corpus of `target`, and lists the inputs that panic.
fn replay(target: &str, check: impl Fn(&[u8]) + RefUnwindSafe) {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target);
    let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    assert!(!paths.is_empty(), "{} is empty", dir.display());
    let fails = |path: &&PathBuf| {
        let input = fs::read(path).unwrap();
        let check = || panic::catch_unwind(|| check(&input)).is_err();
        watchdog::watch(LIMIT, path.display().to_string(), check)
    };
    let failed: Vec<_> = paths.iter().filter(fails).collect();
    assert!(failed.is_empty(), "of {} inputs these panic: {failed:#?}", paths.len());
}

/// The time limit for one input, which normally takes a few milliseconds.
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn decode() {
    replay("decode", checks::decode::check);
}

#[test]
fn round_trip() {
    replay("round_trip", checks::round_trip::check);
}

#[test]
fn session() {
    replay("session", checks::session::check);
}

#[test]
fn sentinel() {
    replay("sentinel", checks::sentinel::check);
}

#[test]
fn cluster() {
    replay("cluster", checks::cluster::check);
}

#[test]
fn engine() {
    let total = Mutex::new(checks::engine::Coverage::default());
    replay("engine", |input| {
        let coverage = checks::engine::run(input);
        *total.lock().unwrap() += coverage;
    });
    let total = total.into_inner().unwrap();
    println!("{total:?}");
    let batches = [total.batches, total.members_done, total.members_refused, total.members_failed];
    assert!(!batches.contains(&0), "the corpus misses a path of batches: {total:?}");
    let offers = [total.offers_won, total.grants_published, total.grants_refreshed];
    assert!(!offers.contains(&0), "the corpus misses a path of offers: {total:?}");
    let stops = [total.notices, total.prolonged, total.forced];
    assert!(!stops.contains(&0), "the corpus misses a way to stop: {total:?}");
}

#[test]
fn url() {
    replay("url", checks::url::check);
}

#[test]
fn queue() {
    replay("queue", checks::queue::check);
}

#[test]
#[cfg(unix)]
fn status() {
    replay("status", checks::status::check);
}

#[test]
fn duration() {
    replay("duration", checks::duration::check);
}

#[test]
fn nodes() {
    replay("nodes", checks::nodes::check);
}

#[test]
fn ballot() {
    replay("ballot", checks::ballot::check);
}

#[cfg(feature = "tls")]
#[test]
fn certificate() {
    replay("certificate", checks::certificate::check);
}
