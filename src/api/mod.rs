//! The public types that take and hold locks.
//!
//! Both lockers build their requests with `request`. A `Locker` passes them to the shared event loop
//! of `io/service/`, and a `LocalLocker` runs the driver itself.

// Rustdoc lists methods in the order of their modules, and `Builder::connect` should come first.
pub(crate) mod locker;

pub(crate) mod leader;
pub(crate) mod local;
pub(crate) mod request;
pub(crate) mod sharded;
