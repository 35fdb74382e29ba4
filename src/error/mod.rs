//! The crate's error types, and the per-node record of an attempt that many of them contain.
//!
//! This is the lowest layer and depends on no other module. No error has a `source`. Each `Display`
//! message already includes its causes, so a reporter that walks the source chain would print them
//! twice.

mod any;
mod attempt;
mod config;
mod node;
mod operation;
mod request;
#[cfg(test)]
mod tests;
mod votes;

pub(crate) use self::votes::Votes;
pub use self::{
    any::Error,
    attempt::{Attempt, Vote},
    config::ConfigError,
    node::{NodeError, ProtocolError},
    operation::{AcquireError, CloseError, ConnectError, ExtendError, LostReason, ReleaseError},
    request::InvalidRequest,
};
pub(crate) use self::{
    attempt::{Ending, OwnGuard, QuarantineCause},
    config::NODES_MAX,
    request::RESOURCE_LEN_MAX,
};
