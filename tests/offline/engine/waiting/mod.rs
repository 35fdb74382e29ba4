//! Waiting for a lock: retry timing, the wait queue, notifications and fairness.

mod deadline;
mod delays;
mod fairness;
mod herd;
mod interleaving;
mod lifetime;
mod lists;
mod local;
mod multi_resource;
mod notifications;
mod offers;
mod overload;
mod pacing;
mod placeholder;
mod queue;
mod retry;
mod slots;
mod succession;
mod tickets;
mod withdrawal;

use quorlock::internal::request::Spec;
use test_support::world::{World, is_join, secs, watched};

/// Returns a connected world whose waiters use the nodes' queues only if `wait_queue` is set.
fn world_with(nodes: usize, wait_queue: bool) -> World {
    println!("wait_queue: {wait_queue}");
    World::with_settings(World::greetings(nodes), |it| it.wait_queue = wait_queue).connected()
}

/// Runs `test` with waiters that use the nodes' queues, and again with waiters that race.
fn in_both_modes(nodes: usize, test: impl Fn(World)) {
    for wait_queue in [true, false] {
        test(world_with(nodes, wait_queue));
    }
}

/// Returns a request for "r" that waits for up to an hour.
fn patient(world: &World) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(secs(3600))), ..watched("r") }
}

/// Returns the number of joins that node 0 has run since its log was last taken.
fn take_joins(world: &mut World) -> usize {
    world.nodes[0].take_log().iter().filter(|it| is_join(it)).count()
}
