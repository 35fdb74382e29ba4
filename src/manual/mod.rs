//! The user manual, which covers topics that span several items.
//!
//! If you are new to quorlock, start with the [`faq`].

#[cfg(doc)]
use crate::*;

/// Frequently asked questions.
///
#[doc = include_str!("faq.md")]
pub mod faq {}

/// Runnable recipes for common tasks.
///
#[doc = include_str!("howto.md")]
pub mod howto {}

/// Guarantees, their assumptions and their limits.
///
#[doc = include_str!("guarantees.md")]
pub mod guarantees {}

/// Default settings and their trade-offs.
///
#[doc = include_str!("defaults.md")]
pub mod defaults {}
