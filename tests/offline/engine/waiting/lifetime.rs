//! A waiter joins often enough to keep its queue from expiring.

use std::time::Duration;

use quorlock::{
    RetryPolicy,
    internal::{
        queue::{Call, Entry, Operation},
        request::Spec,
    },
};
use test_support::world::{KEY, Rival, World, ms, secs};

use super::{patient, take_joins};

const STEP: Duration = Duration::from_millis(100);

fn world_with_recheck(recheck: Duration) -> World {
    World::with_settings(World::greetings(1), |it| it.recheck = recheck).connected()
}

/// Waits for three minutes behind a holder that extends its lock after every `steps` steps. Returns
/// the longest time between two joins.
fn longest_gap(world: &mut World, steps: u32) -> Duration {
    let ttl = STEP * steps * 3;
    world.taken_until(world.now.after(ttl));
    world.acquire(patient(world));
    let mut joined_at = world.now;
    let mut longest = Duration::ZERO;
    for step in 1..=1800 {
        world.live(STEP);
        if step % steps == 0 {
            world.extended_until(world.now.after(ttl));
        }
        if take_joins(world) > 0 {
            joined_at = world.now;
        }
        longest = longest.max(world.now.since(joined_at));
    }
    longest
}

#[test]
fn standby_joins_within_half_of_the_lifetime_of_its_queue() {
    for recheck in [ms(10), ms(300), ms(500), ms(700), secs(1), secs(2), secs(5)] {
        let lifetime = (recheck * 15).max(secs(5));
        for steps in [1, 10, 25, 49, 99, 250] {
            let gap = longest_gap(&mut world_with_recheck(recheck), steps);
            assert!(gap <= lifetime / 2, "{gap:?} with {recheck:?} and {steps} steps");
        }
    }
}

/// A node that has failed a poll is asked again after the delay of the retry policy.
#[test]
fn long_retry_delay_does_not_postpone_the_join() {
    let mut world = World::with_settings(World::greetings(3), |it| it.recheck = ms(100));
    world = world.connected();
    world.taken_until(world.now.after(secs(600)));
    world.acquire(Spec { retry: RetryPolicy::jittered(secs(60), secs(60)), ..patient(&world) });
    world.live(ms(1));
    (0..3).for_each(|node| world.answer_joins(node, "left"));
    world.live(secs(1));
    for _ in 0..5 {
        world.take_logs();
        world.live(ms(2501));
        assert!(take_joins(&mut world) > 0);
    }
}

#[test]
fn waiter_with_a_short_recheck_does_not_shorten_the_queue_of_another() {
    let mut world = world_with_recheck(ms(10));
    world.taken_until(world.now.after(secs(600)));
    let queue_ttl = secs(75);
    let sharing = quorlock::internal::kind::Sharing::None;
    let entry = Entry { sharing, max_holders: 1, queue_ttl, label: "" };
    let operation = Operation::Join(entry, None);
    let call = Call { key: KEY, ticket: Rival::older().ticket, operation };
    world.nodes[0].call_as_other(world.now, call);
    let end = world.now.after(queue_ttl);
    world.acquire(patient(&world));
    world.live(secs(1));
    assert_eq!(world.entries(0).len(), 2);
    assert!(world.nodes[0].queues().values().all(|(_, until)| *until >= end));
}
