//! Shared and managed servers: stalls, failovers behind one address, and restricted scripts.

/// Defines a module that runs `$check` once with each named argument.
macro_rules! cases {
    ($check:ident: $($name:ident = $argument:expr),+) => {
        mod $check {
            use super::*;

            $(#[test]
            fn $name() {
                $check($argument);
            })+
        }
    };
}

/// Runs `$check` on a [`node::Node`] of each type.
macro_rules! on_each_node_type {
    ($check:ident) => {
        cases!($check: plain = &Node::plain(), endpoint = &Node::endpoint(),
            sentinel = &Node::sentinel(), cluster = &Node::cluster());
    };
}

/// Runs `$check` on an endpoint with no restrictions, with a proxy's, and with all of them.
macro_rules! on_each_endpoint {
    ($check:ident) => {
        cases!($check: direct = Endpoint::start(),
            proxied = Endpoint::restricted(&[Restriction::NoGetRedir]),
            restricted = Endpoint::restricted(Restriction::ALL));
    };
}

mod closed;
mod failback;
mod hidden_info;
mod lookups;
mod missing_ids;
mod node;
mod promotion;
mod released_acl;
mod requests;
mod sharded;
mod stalls;
mod thaw;
