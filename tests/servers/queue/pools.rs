//! Semaphores and slots with more local callers than places.

use std::collections::VecDeque;

use quorlock::{Fencing, LockGuard};
use test_support::{block_on, ms, secs};

use crate::queue::{
    client::{Kind, acquire_slowly, connect, request},
    nodes::{LIMIT, Nodes, RESOURCE, SLOTS, wait_until},
};

on_nodes!(local_crowd_has_one_waiter_at_the_nodes: single);
fn local_crowd_has_one_waiter_at_the_nodes(nodes: &Nodes) {
    // The last slot's queue is the line. The status of another slot combines two reads, between
    // which one waiter can replace another.
    for (kind, line) in [(Kind::Permit(4), RESOURCE), (Kind::Slot(4), "{q}job:3")] {
        let locker = connect(nodes.builder());
        let mut held: VecDeque<_> = (0..4).map(|_| acquire_slowly(nodes, &locker, kind)).collect();
        let waiting: Vec<_> = (0..100).map(|_| request(&locker, kind).acquire_async()).collect();
        nodes.wait_for_queue_len(1);
        locker.flush(LIMIT);
        for next in waiting.into_iter().take(20) {
            wait_until("the next waiter has joined", || {
                let len = nodes.queues(line)[0].len();
                assert!(len <= 1, "{kind:?}");
                len == 1
            });
            // A handoff skips a waiter whose attempt is in flight, as it may get another slot.
            wait_until("the next waiter's attempts have ended", || {
                let stats = locker.stats().unwrap();
                stats.attempts == stats.contended + stats.acquired - stats.handed_over
            });
            let slot = held.pop_front().unwrap().slot();
            held.push_back(block_on(next).unwrap());
            assert_eq!(held[3].slot(), slot);
        }
        assert_eq!(locker.stats().unwrap().handed_over, 20, "{kind:?}");
        drop(held);
        nodes.assert_keys(&[]);
    }
}

on_nodes!(other_locker_waits_for_at_most_one_streak: single);
fn other_locker_waits_for_at_most_one_streak(nodes: &Nodes) {
    for kind in [Kind::Permit(1), Kind::Slot(1)] {
        let [busy, other] = [(); 2].map(|()| connect(nodes.builder()));
        let mut guard = acquire_slowly(nodes, &busy, kind);
        let earlier = request(&busy, kind).acquire_async();
        nodes.wait_for_queue_len(1);
        let waiter = request(&other, kind).acquire_async();
        nodes.wait_for_queue_len(2);
        let later: Vec<_> = (0..30).map(|_| request(&busy, kind).acquire_async()).collect();
        let grants = || [&busy, &other].map(|locker| locker.stats().unwrap().acquired);
        for next in [earlier].into_iter().chain(later) {
            let before = grants();
            guard.release().unwrap();
            wait_until("the next grant", || grants() != before);
            if grants()[1] == 1 {
                break;
            }
            guard = block_on(next).unwrap();
        }
        // At worst, the earlier request gets its turn from the nodes and starts a streak.
        assert!(grants()[0] <= 9, "{kind:?}: {:?}", grants());
        drop(block_on(waiter).unwrap());
        nodes.assert_keys(&[]);
    }
}

on_nodes!(waiters_for_slots_are_listed_and_served_in_order: plain, cluster, old_acl);
fn waiters_for_slots_are_listed_and_served_in_order(nodes: &Nodes) {
    let (holder, kind) = (connect(nodes.builder().hand_overs(0)), Kind::Slot(4));
    let mut held: VecDeque<_> = (0..4).map(|_| request(&holder, kind).acquire().unwrap()).collect();
    let labels: Vec<_> = (0..12).map(|index| format!("w{index}")).collect();
    let wait = |label: &String| {
        let locker = connect(nodes.builder().label(label));
        let waiting = request(&locker, kind).acquire_async();
        nodes.wait_until_queued("{q}job:3", label);
        (locker, waiting)
    };
    let waiters: Vec<_> = labels.iter().map(wait).collect();
    assert!(nodes.queues(RESOURCE).contains(&labels), "{:?}", nodes.queues(RESOURCE));
    let mut lockers = Vec::new();
    for (locker, waiting) in waiters {
        let slot = held.pop_front().unwrap().slot();
        held.push_back(block_on(waiting).unwrap());
        assert_eq!(held[3].slot(), slot);
        lockers.push(locker);
    }
    drop(held);
    nodes.assert_keys(&[]);
}

on_nodes!(requests_stop_queueing_when_a_slot_is_free_again: single);
fn requests_stop_queueing_when_a_slot_is_free_again(nodes: &Nodes) {
    let ([holder, locker], kind) = ([(); 2].map(|()| connect(nodes.builder())), Kind::Slot(2));
    let mut held: Vec<_> = (0..2).map(|_| request(&holder, kind).acquire().unwrap()).collect();
    let waiting = request(&locker, kind).acquire_async();
    nodes.wait_for_queue_len(1);
    std::thread::sleep(ms(100));
    held.retain(|guard| guard.slot() == Some(1));
    block_on(waiting).unwrap().release().unwrap();
    wait_until("a request joins no queue", || {
        let before = locker.stats().unwrap().queued;
        request(&locker, kind).acquire().unwrap().release().unwrap();
        locker.stats().unwrap().queued == before
    });
}

on_nodes!(permit_passes_only_to_a_request_with_the_same_limit: single);
fn permit_passes_only_to_a_request_with_the_same_limit(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let [one, _other] = [(); 2].map(|()| locker.semaphore(RESOURCE, 2).acquire().unwrap());
    let _alone = locker.semaphore(RESOURCE, 1).acquire_async();
    nodes.wait_for_queue_len(1);
    one.release().unwrap();
    assert_eq!(locker.stats().unwrap().acquired, 2);
}

on_nodes!(fencing_tokens_of_a_slot_rise_across_handoffs: plain);
fn fencing_tokens_of_a_slot_rise_across_handoffs(nodes: &Nodes) {
    let locker = connect(nodes.builder().fencing(Fencing::Confirmed));
    let first = acquire_slowly(nodes, &locker, Kind::Slot(1));
    let waiting: Vec<_> = (0..30).map(|_| locker.slots(SLOTS, 1).acquire_async()).collect();
    nodes.wait_for_queue_len(1);
    drop(first);
    let token = |guard: LockGuard| guard.fencing_token().unwrap();
    let tokens: Vec<_> = waiting.into_iter().map(|it| token(block_on(it).unwrap())).collect();
    assert!(tokens.is_sorted_by(|one, other| one < other), "{tokens:?}");
    assert!(locker.stats().unwrap().handed_over > 0);
}

on_nodes!(try_attempts_at_most_three_slots: single);
fn try_attempts_at_most_three_slots(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let mut held = Vec::new();
    for taken in 0..=16 {
        nodes.take_commands(0);
        held.extend(locker.slots(SLOTS, 16).try_acquire());
        assert_eq!(held.len(), (taken + 1).min(16));
        let commands = nodes.take_commands(0);
        let attempts = commands.iter().filter(|command| command.contains(r#""SET""#)).count();
        assert!((1..=3).contains(&attempts), "{commands:?}");
    }
}

on_nodes!(errors_name_the_limit: plain);
fn errors_name_the_limit(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    for (kind, places) in [(Kind::Permit(3), "permits"), (Kind::Slot(3), "slots")] {
        let held = [(); 3].map(|()| request(&locker, kind).acquire().unwrap());
        let first = request(&locker, kind).acquire_async();
        nodes.wait_for_queue_len(1);
        let timed_out = request(&locker, kind).timeout(secs(1)).acquire().unwrap_err();
        for error in [timed_out, request(&locker, kind).try_acquire().unwrap_err()] {
            let text = error.to_string();
            assert!(error.is_contended(), "{text}");
            assert!(text.contains(places) && text.contains("the limit is 3"), "{text}");
        }
        drop((first, held));
        nodes.assert_keys(&[]);
    }
}
