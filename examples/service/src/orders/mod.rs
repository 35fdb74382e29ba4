//! Order stores that enforce fencing tokens. Each store remembers the highest token used on an
//! order and rejects lower ones, which come from holders that have lost the lock.

mod files;
mod sql;

use quorlock::FencingToken;

pub use self::files::Files;
use crate::Result;

pub trait Orders {
    /// Returns the order's state and records `fence`, so that earlier holders can no longer write.
    /// Returns `None` if a later holder has already accessed the order.
    fn read(&mut self, id: &str, fence: FencingToken) -> Result<Option<String>>;

    /// Writes the order's state. Returns `false` if a later holder has already accessed the order.
    fn write(&mut self, id: &str, fence: FencingToken, state: &str) -> Result<bool>;
}
