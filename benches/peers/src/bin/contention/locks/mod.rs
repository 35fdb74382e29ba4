//! A common interface for the locks under comparison.

mod baton;
mod etcd;
mod postgres;
mod quorlock;
mod rslock;

use std::time::Duration;

pub use self::{
    baton::Baton,
    etcd::Etcd,
    postgres::Postgres,
    quorlock::{Kind, Quorlock},
    rslock::Rslock,
};
use crate::Result;

/// The wait after which an acquire fails, and with it the run.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// A closure that releases the lock and waits for the reply.
pub type Release<'a> = Box<dyn FnOnce() -> Result<()> + 'a>;

/// One worker's access to the locks.
pub trait Lock: Send {
    /// Blocks until the worker holds the lock with the index `key`.
    fn acquire(&mut self, key: usize) -> Result<Release<'_>>;
}

/// Returns the name in Redis of the lock with the index `key`.
pub fn resource(key: usize) -> String {
    format!("contended-{key}")
}
