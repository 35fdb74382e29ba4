//! A common interface for the locks under comparison.

mod baton;
mod etcd;
mod postgres;
mod quorlock;
mod rslock;

use std::time::Duration;

pub use self::{baton::Baton, etcd::Etcd, postgres::Postgres, quorlock::Quorlock, rslock::Rslock};
use crate::Result;

/// The name of the contended lock.
pub const RESOURCE: &str = "contended";

/// The wait after which an acquire fails, and with it the run.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A closure that releases the lock and waits for the reply.
pub type Release<'a> = Box<dyn FnOnce() -> Result<()> + 'a>;

/// One client of the lock, with its own connections.
pub trait Lock: Send {
    /// Blocks until the client holds the lock.
    fn acquire(&mut self) -> Result<Release<'_>>;
}
