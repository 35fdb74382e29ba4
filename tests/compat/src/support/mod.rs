//! The builds under test, and the processes and servers that they run with.

mod build;
mod deployment;
mod facts;
mod process;

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

pub use self::{
    build::{Build, Cli},
    deployment::{Deployment, execute},
    facts::{Facts, assert_preserved},
    process::{Output, Probe, Process},
};

/// Limit for any single wait. Only a failing test reaches it.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Polls until `check` succeeds, and panics with its last error after a timeout.
#[track_caller]
pub fn eventually<T>(mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "timed out: {error}"),
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// Asserts that a node grants the lock to a waiter in `scenario`.
///
/// A failed scenario returns its error and the greatest age that the waiter's offer can have had at
/// the release. It is repeated only if the offer can have expired, as on a busy machine.
#[track_caller]
pub fn assert_granted(mut scenario: impl FnMut() -> Result<(), (String, Duration)>) {
    const OFFER_LIFETIME: Duration = Duration::from_millis(500);
    for remaining in (0..4).rev() {
        let Err((error, age)) = scenario() else { return };
        assert!(age >= OFFER_LIFETIME && remaining > 0, "{error}; the offer's age was {age:?}");
        println!("repeating, because the offer's age was {age:?}");
    }
}

/// Returns a number that no other caller in this process gets.
pub fn unique() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// A directory that is removed on drop.
pub struct TempDir(PathBuf);

impl TempDir {
    pub fn new() -> Self {
        let name = format!("quorlock-compat-{}-{}", std::process::id(), unique());
        let path = env::temp_dir().join(name);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, contents).unwrap();
        path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
