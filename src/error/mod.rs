//! The crate's error types, and the per-node record of an attempt that many of them contain.
//!
//! This is the lowest layer and depends on no other module. No error has a `source`. Each `Display`
//! message already includes its causes, so a reporter that walks the source chain would print them
//! twice.

mod acquire;
mod attempt;
mod close;
mod config;
mod connect;
mod extend;
mod lost;
mod node;
mod release;
mod request;
#[cfg(test)]
mod tests;

pub use self::{
    acquire::AcquireError,
    attempt::{Attempt, Vote},
    close::CloseError,
    config::ConfigError,
    connect::ConnectError,
    extend::ExtendError,
    lost::LostReason,
    node::{NodeError, ProtocolError},
    release::ReleaseError,
    request::InvalidRequest,
};
pub(crate) use self::{
    attempt::Taken,
    config::{NODES_MAX, clipped},
    request::RESOURCE_LEN_MAX,
};
