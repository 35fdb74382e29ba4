//! The wait queue as its users see it, through the library and the command.
//!
//! Locks, timeouts and rechecks are much longer than [`nodes::LIMIT`]. A waiter that misses its
//! turn therefore fails the test instead of being rescued by a timer.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

/// Defines a module that runs `$check` on each of the listed constructors of [`nodes::Nodes`], or
/// on all of them.
macro_rules! on_nodes {
    ($check:ident) => {
        on_nodes!($check: plain, sentinel, cluster, in_process, old_acl, old_acl_cluster,
            without_tracking, limited_proxy);
    };
    ($check:ident: $($nodes:ident),+) => {
        mod $check {
            $(#[test]
            fn $nodes() {
                if let Some(nodes) = Option::from(crate::nodes::Nodes::$nodes()) {
                    super::$check(&nodes);
                }
            })+
        }
    };
}

mod client;
#[cfg(feature = "cli")]
mod command;
mod departure;
mod fairness;
mod fallback;
mod faults;
mod monitor;
mod multi_resource;
mod nodes;
mod order;
mod readers;
#[path = "../support/mod.rs"]
mod support;
mod traffic;
mod validity;
mod waiters;
