//! A common interface for the Rust lock libraries under comparison.

mod redlock_rs;
mod rslock_rs;
mod shared;

use std::time::Duration;

use crate::Result;

/// The TTL of all locks, long enough that none expires while held.
pub const TTL: Duration = Duration::from_secs(30);

/// A closure that releases the lock.
pub type Release<'a> = Box<dyn FnOnce() -> Result<()> + 'a>;

pub trait Client {
    /// Makes one attempt to acquire the lock.
    fn try_acquire<'a>(&'a self, resource: &str) -> Result<Release<'a>>;

    /// Runs `callers` concurrent callers for `time`, each on its own resource, and returns the
    /// number of acquire/release pairs.
    fn many(&self, callers: usize, time: Duration) -> Result<u64>;
}

/// Returns the resource name for one of many callers. It includes the PID, so that keys left by one
/// process cannot block another.
fn many(caller: usize) -> String {
    format!("many-{}-{caller}", std::process::id())
}

pub fn connect(kind: &str, urls: &[String]) -> Result<Box<dyn Client>> {
    Ok(match kind {
        "quorlock" => Box::new(shared::Shared::connect(urls)?),
        "rslock" => Box::new(rslock_rs::Rslock::connect(urls)?),
        "redlock-rs" => Box::new(redlock_rs::Redlock::connect(urls)),
        _ => return Err(format!("what is {kind}?").into()),
    })
}
