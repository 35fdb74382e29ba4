//! Grants locks without a round trip, from one that this locker already has on the nodes.
//!
//! A released lock can pass to the next local request or stay in the lease cache, and overlapping
//! readers can share one entry. The nodes see a single hold.

pub(super) mod cache;
pub(super) mod groups;
pub(super) mod handoff;
