//! Value types shared by all layers, such as times, TTLs, tokens and statistics.
//!
//! These types perform no I/O and never read the clock.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod drift;
pub(crate) mod fencing;
pub(crate) mod holders;
pub(crate) mod key_state;
pub(crate) mod lock_state;
pub(crate) mod node_report;
pub(crate) mod node_timeout;
pub(crate) mod resource;
#[cfg(feature = "serde")]
mod serialize;
pub(crate) mod stats;
pub mod time;
pub mod token;
pub mod ttl;
pub(crate) mod waiter;

pub(crate) use self::{
    drift::Drift,
    fencing::{Fencing, FencingToken},
    key_state::{Holder, KeyState},
    lock_state::LockState,
    node_report::{Clock, Encryption, NodeReport, Reached},
    resource::Resource,
    stats::{NodeStats, Stats},
    time::Time,
    token::Token,
    ttl::{DEFAULT_TTL, Ttl, max_lifetime, valid_until},
    waiter::{WaitMode, Waiter},
};
