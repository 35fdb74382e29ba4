//! Packet loss and outages on the kernel's own TCP stack, whose retransmissions no proxy imitates.
//!
//! Each test runs in its own network namespace. Its scenarios have their own servers and rules, so
//! that they can wait in parallel.

mod firewall;
mod late_commands;
mod lost_packets;
mod node;
mod reconnects;

use std::{fmt::Debug, thread};

/// Runs `scenario` for each of `cases` at the same time, on threads that are named after the cases.
fn in_parallel<T: Copy + Debug + Send>(cases: &[T], scenario: impl Fn(T) + Sync) {
    let parent = thread::current();
    thread::scope(|scope| {
        for &case in cases {
            let name = format!("{} {case:?}", parent.name().unwrap());
            let scenario = &scenario;
            thread::Builder::new().name(name).spawn_scoped(scope, move || scenario(case)).unwrap();
        }
    });
}
