//! The user manual, which covers topics that span several items.
//!
//! If you are new to quorlock, start with [`lock_types`] and the [`faq`].

// The pages are also read as plain Markdown, so each ends with link definitions that point to
// files. `links.md` defines the same labels for rustdoc. It comes first, and the first one wins.
#![allow(rustdoc::redundant_explicit_links)]

#[cfg(doc)]
use crate::*;

/// Exclusive and reader-writer locks, semaphores, slots and multi-resource locks.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("lock-types.md")]
pub mod lock_types {}

/// Protecting a store from stale lock holders.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("fencing.md")]
pub mod fencing {}

/// Timeouts, the wait queue and its limits.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("waiting.md")]
pub mod waiting {}

/// Acquiring a lock again without a round trip.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("lease-cache.md")]
pub mod lease_cache {}

/// Electing one leader among many processes.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("leader-election.md")]
pub mod leader_election {}

/// Testing code that uses locks.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("testing.md")]
pub mod testing {}

/// Frequently asked questions.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("faq.md")]
pub mod faq {}

/// Recipes for scheduled jobs, cache fills, several permits, takeover, credentials and shutdown.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("howto.md")]
pub mod howto {}

/// Guarantees, their assumptions and their limits.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("guarantees.md")]
pub mod guarantees {}

/// Settings, their defaults and their trade-offs.
///
#[doc = include_str!("links.md")]
#[doc = ""]
#[doc = include_str!("defaults.md")]
pub mod defaults {}
