//! Waiting for a lock: retry timing, the wait queue, notifications and fairness.

mod backups;
mod cluster_mode;
mod deadline;
mod delays;
mod fairness;
mod grace;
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
mod postponed;
mod queue;
mod retry;
mod slots;
mod succession;
mod tickets;
mod vanishing;
mod withdrawal;

use std::time::Duration;

use quorlock::internal::request::Spec;
use test_support::world::{World, is_join, secs, watched};

/// The time that a queued waiter gives a holder to write a vanished key back.
const GRACE: Duration = Duration::from_millis(100);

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

/// Lets the [`GRACE`] pass if the waiter is queued, and checks that it takes no lock before its end.
#[track_caller]
fn pass_grace(world: &mut World) {
    if world.nodes.iter().any(|node| !node.queues().is_empty()) {
        let last_moment = Duration::from_nanos(1);
        world.live(GRACE - last_moment);
        assert!(world.events.is_empty(), "{:?}", world.events);
        world.live(last_moment);
    }
}
