//! What a lease is told: by an attempt, and by a holder.

use std::time::Duration;

use crate::{
    redlock::{rules::keep_alive::Care, wire::kind::Kind},
    types::{fencing::Fencing, time::Time, token::Token, ttl::Ttl},
};

/// What an attempt asks of the nodes.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    pub kind: Kind,
    pub key: &'a [u8],
    /// That of the lock to take over, if it is one.
    pub token: Option<Token>,
    pub ttl: Ttl,
    pub node_timeout: Duration,
    pub care: Care,
    pub fencing: Fencing,
    /// How many may have it at a time, if it is not one.
    pub most: u32,
    /// How many in a row may have it here, each with a fencing token of his own.
    pub holders: u32,
    pub asked_at: Time,
    /// For how long readers are asked to stay out.
    pub wish: Duration,
    /// When it is settled at the latest.
    pub deadline: Time,
}

/// Something that is to be sent when there is room.
#[derive(Clone, Copy, Debug)]
pub struct Turn {
    /// How long nodes will have to answer it.
    pub node_timeout: Duration,
    /// Until when it waits for nodes that have fallen silent, if a caller waits for it.
    pub looks_again_at: Option<Time>,
}

/// What a holder knows of its own lock, and nobody else does once that was lost.
#[derive(Clone, Copy, Debug)]
pub struct Ownership<'a> {
    pub kind: Kind,
    pub resource: &'a [u8],
    pub token: Token,
    pub node_timeout: Duration,
    /// How long others are to be kept from it, counted from when it was acquired.
    pub at_least: Ttl,
}
