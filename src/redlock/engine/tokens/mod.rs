//! Provides fencing tokens, and keeps the calls that name a lock by its token safe.
//!
//! In plain Redlock, one guard knows a token, and only lengthens its lock. Here a token can also be
//! adopted, shortened or released by other callers, which must never leave a guard valid without
//! its keys, or cut a minimum hold short.

pub(super) mod counters;
pub(super) mod ended;
pub(super) mod guards;
pub(super) mod resent;
pub(super) mod shorten;
