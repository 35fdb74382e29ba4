//! Tests the recipes against real servers and databases.

mod accounts;
mod migration;
mod orders;
mod postgres;
mod settings;
mod web;
mod worker;

use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

/// Returns an empty directory for the test named `test`.
fn folder(test: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(test);
    let _ = fs::remove_dir_all(&path);
    fs::create_dir_all(&path).unwrap();
    path
}

#[track_caller]
fn eventually(mut is: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is() {
        assert!(Instant::now() < deadline, "waited in vain");
        thread::sleep(Duration::from_millis(5));
    }
}
