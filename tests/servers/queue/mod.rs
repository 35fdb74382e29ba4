//! The wait queue as its users see it, through the library and the command.
//!
//! Locks, timeouts and rechecks are much longer than [`nodes::LIMIT`]. A waiter that misses its
//! turn therefore fails the test instead of being rescued by a timer.

/// Defines a module that runs `$check` on each of the listed constructors of [`nodes::Nodes`], or
/// on each type of real node. Those after `long:` run only in `make test-all`.
macro_rules! on_nodes {
    ($check:ident) => {
        on_nodes!($check: plain, old_acl;
            long: sentinel, cluster, old_acl_cluster, without_tracking, limited_proxy);
    };
    ($check:ident: $($nodes:ident),* $(; long: $($long:ident),+)?) => {
        mod $check {
            $(#[test]
            fn $nodes() {
                crate::queue::run(crate::queue::nodes::Nodes::$nodes, |nodes| super::$check(nodes));
            })*

            $($(mod $long {
                #[test]
                #[ignore = "long: `make test-all`"]
                fn long_run() {
                    crate::queue::run(crate::queue::nodes::Nodes::$long, |nodes| super::super::$check(nodes));
                }
            })+)?
        }
    };
}

mod ages;
mod cache;
mod causes;
mod client;
#[cfg(feature = "cli")]
mod command;
mod crowd;
mod deletion;
mod departure;
mod fairness;
mod fallback;
mod faults;
mod grants;
mod groups;
mod holders;
mod in_process;
mod inquiry;
mod monitor;
mod multi_resource;
mod nodes;
mod order;
mod passive;
mod pools;
mod readers;
mod residue;
mod reuse;
mod rotation;
mod serving;
mod ties;
mod traffic;
mod validity;
mod waiters;
mod watching;

/// Runs `check` on new nodes, unless the server lacks a feature that they need.
fn run<T: Into<Option<nodes::Nodes>>>(start: fn() -> T, check: fn(&mut nodes::Nodes)) {
    test_support::stalls::repeat_if_stalled(|| start().into().iter_mut().for_each(check));
}
