//! Shows who holds a lock and who wants it, without taking it.
//!
//! These modules serve `is_locked`, `wait_until_free`, `confirmed_holders`, a guard's `wanted`
//! signal and the ages in `status`.

pub(super) mod diagnostics;
pub(super) mod inquiry;
pub(super) mod watch;
