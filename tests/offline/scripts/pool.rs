//! Waiters for any of several slots, which `lua/queue/pool.lua` serves.

use quorlock::internal::script::Script;
use test_support::random::Random;

use super::{HOLDER, Twins};

const SLOTS: u64 = 4;
const LAST: u64 = SLOTS - 1;

impl Twins {
    /// Returns servers on which all slots are held, and lockers 1 and 2 listen.
    fn with_held_slots() -> Self {
        let mut twins = Self::new();
        (1..=2).for_each(|locker| twins.set_subscribed(locker, true));
        (0..SLOTS).for_each(|slot| twins.hold(&key(slot), HOLDER));
        twins
    }

    /// Joins the queue of `slot` for one of `count` slots.
    fn join(&mut self, slot: u64, ticket: &str, count: u64) -> String {
        self.call(&key(slot), &format!("join {ticket} run x{count} push 5000 label -"))
    }

    fn claim(&mut self, slot: u64, ticket: &str, count: u64) {
        self.call(&key(slot), &format!("claim {ticket} run x{count} push 5000 label {HOLDER}"));
    }

    fn leave(&mut self, slot: u64, ticket: &str) {
        self.call(&key(slot), &format!("leave {ticket} run"));
    }

    fn release(&mut self, slot: u64) {
        self.run(Script::Batch, &format!("1 {} {HOLDER}", key(slot)));
    }

    /// Releases the first slot, and asserts that this calls only `ticket`.
    #[track_caller]
    fn assert_release_calls(&mut self, ticket: &str) {
        self.release(0);
        let queue = self.stored("gpu:0:wait-queue");
        assert!(queue.contains(&format!("{ticket} x4 push called")), "{queue}");
        assert_eq!(self.messages.matches(" turn ").count(), 1, "{}", self.messages);
    }
}

fn key(slot: u64) -> String {
    format!("gpu:{slot}")
}

#[test]
fn random_calls_have_the_effect_of_the_general_rules() {
    let (mut twins, mut random) = (Twins::new(), Random(1));
    let tickets: Vec<_> = (0..10).map(|waiter| twins.ticket(waiter, 1 + waiter % 3)).collect();
    for _ in 0..2_000 {
        let (slot, waiter) = (random.below(SLOTS), random.below(10));
        let ticket = &tickets[waiter as usize];
        let count = if waiter % 5 == 4 { 2 } else { SLOTS };
        match random.below(100) {
            0..8 => twins.pass(random.pick(&[1, 149, 150, 151, 152, 301])),
            8..14 => twins.hold(&key(slot), HOLDER),
            14..18 => twins.delete(&key(slot)),
            18..25 => twins.set_subscribed(1 + waiter % 3, random.permille(700)),
            25..37 => {
                twins.hold(&key(slot), HOLDER);
                twins.release(slot);
            }
            37..65 => _ = twins.join(count - 1, ticket, count),
            65..69 => _ = twins.join(slot, ticket, 1),
            69..73 => twins.claim(slot, ticket, random.pick(&[1, count])),
            73..90 => twins.leave(count - 1, ticket),
            _ => twins.leave(slot, ticket),
        }
    }
    assert!(twins.seen.contains("turn") && twins.seen.contains("reserved"));
}

/// With 100 dead waiters, the live one is in the tail of the line.
#[test]
fn waiter_behind_dead_ones_is_called_before_a_later_waiter_for_one_slot() {
    for dead in [1, 2, 5, 100] {
        let mut twins = Twins::with_held_slots();
        (0..dead).for_each(|index| _ = twins.join(LAST, &twins.ticket(index, 1), SLOTS));
        let live = twins.ticket(dead, 2);
        twins.join(LAST, &live, SLOTS);
        twins.join(0, &twins.ticket(dead + 1, 2), 1);
        twins.set_subscribed(1, false);
        twins.assert_release_calls(&live);
    }
}

/// The other waiters for the last slot fill the front of its queue.
#[test]
fn waiter_behind_many_waiters_for_the_last_slot_is_called_for_another() {
    let mut twins = Twins::with_held_slots();
    (0..9).for_each(|index| _ = twins.join(LAST, &twins.ticket(index, 1), 1));
    let ticket = twins.ticket(9, 1);
    twins.join(LAST, &ticket, SLOTS);
    twins.assert_release_calls(&ticket);
}

/// The waiters behind those for the last slot are in the tail, and must get copies in turn.
#[test]
fn waiters_in_the_tail_of_a_line_are_called_for_another_slot() {
    let mut twins = Twins::with_held_slots();
    let has_choice = |index: &u64| !(1..25).contains(index);
    for index in 0..30 {
        twins.join(LAST, &twins.ticket(index, 1), if has_choice(&index) { SLOTS } else { 1 });
    }
    for index in (0..30).filter(has_choice) {
        let ticket = twins.ticket(index, 1);
        twins.assert_release_calls(&ticket);
        twins.claim(0, &ticket, SLOTS);
        twins.hold(&key(0), HOLDER);
        twins.leave(LAST, &ticket);
    }
}

/// The third waiter takes the short path, unless the first slot has lost its copies.
#[test]
fn waiter_at_the_back_of_a_line_is_relayed() {
    let is_relayed =
        |reply: String| reply.trim_end().rsplit(' ').next().unwrap().parse::<u8>().unwrap() >= 8;
    for lost_before in [None, Some(2), Some(40)] {
        let mut twins = Twins::with_held_slots();
        for index in 0..42 {
            if lost_before == Some(index) {
                twins.delete("gpu:0:wait-queue");
            }
            assert!(is_relayed(twins.join(LAST, &twins.ticket(index, 1), SLOTS)));
        }
        assert!(twins.seen.contains("short held"));
        // A waiter that has joined all queues is not relayed by another slot's.
        assert!(!is_relayed(twins.join(1, &twins.ticket(42, 1), SLOTS)));
    }
}
