//! The wait queue as its users see it, through the library and the command.
//!
//! Locks, timeouts and rechecks are much longer than [`nodes::LIMIT`]. A waiter that misses its
//! turn therefore fails the test instead of being rescued by a timer.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

/// Defines a module that runs `$check` on each of the listed constructors of [`nodes::Nodes`], or
/// on each type of real node.
macro_rules! on_nodes {
    ($check:ident) => {
        on_nodes!($check: plain, sentinel, cluster, old_acl, old_acl_cluster, without_tracking,
            limited_proxy);
    };
    ($check:ident: $($nodes:ident),+) => {
        mod $check {
            use crate::nodes::Nodes;

            $(#[test]
            fn $nodes() {
                crate::stalls::repeat_if_stalled(|| {
                    if let Some(nodes) = &mut Option::<Nodes>::from(Nodes::$nodes()) {
                        super::$check(nodes);
                    }
                });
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
mod in_process;
mod monitor;
mod multi_resource;
mod nodes;
mod order;
mod readers;
mod stalls;
#[path = "../support/mod.rs"]
mod support;
mod traffic;
mod validity;
mod waiters;
