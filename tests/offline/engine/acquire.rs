//! Single acquire attempts: when they succeed or fail, and what happens to the keys.

use std::time::Duration;

use quorlock::{
    AcquireError, NodeError, Vote,
    internal::{engine::Event, request::Spec},
};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, spec, votes};

#[test]
fn acquire_writes_once_per_node_and_completes_at_the_fastest_quorum() {
    let mut world = World::new(5);
    let writes: usize = world.nodes.iter().map(|node| node.writes).sum();
    world.acquire(spec("r"));
    assert_eq!(world.nodes.iter().map(|node| node.writes).sum::<usize>(), writes + 5);
    world.answer(4);
    world.answer(0);
    assert!(world.events.is_empty());
    world.answer(2);
    let grant = world.granted();
    assert_eq!(
        votes(&grant.attempt),
        ["granted", "not waited for", "granted", "not waited for", "granted"]
    );
}

#[test]
fn validity_counts_from_before_the_send_minus_drift() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    let started = world.now;
    world.pass(ms(30));
    world.settle();
    let grant = world.granted();
    assert_eq!(grant.valid_until.since(started), TTL - ms(100 + 2));
}

#[test]
fn failed_attempt_is_released_on_every_node_right_after_the_set() {
    let mut world = World::new(3);
    let first = world.acquired("r");
    world.take_logs();
    world.acquire(spec("r"));
    world.answer(0);
    world.answer(1);
    let AcquireError::Contended(attempt) = world.not_acquired() else { panic!() };
    assert_eq!(votes(&attempt), ["refused", "refused", "not waited for"]);
    world.settle();
    for log in world.take_logs() {
        let [set, release] = &log[..] else { panic!("{log:?}") };
        assert_eq!(set[0], b"SET");
        assert_eq!(release[0], b"EVALSHA");
        assert_eq!(set[2], release[4], "it undoes its own token");
    }
    assert_eq!(world.holders("r"), vec![Some(first.token.to_string()); 3]);
}

/// Covers fault L10.
#[test]
fn each_attempt_has_a_fresh_token() {
    let mut world = World::new(1);
    let mut tokens = std::collections::HashSet::new();
    for i in 0..100 {
        let grant = world.acquired(&format!("r{i}"));
        assert!(tokens.insert(grant.token.to_string()));
    }
}

#[test]
fn a_late_grant_belongs_to_the_lock_and_is_released_with_it() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    world.answer(0);
    world.answer(1);
    let grant = world.granted();
    world.pass(NODE_TIMEOUT * 2);
    world.answer(2);
    assert_eq!(world.holders("r"), vec![Some(grant.token.to_string()); 3]);
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn quorum_below_min_validity_fails_as_expired_and_is_released() {
    let mut world = World::new(3);
    let min_validity = TTL - ms(102) - ms(5);
    world.acquire(Spec { min_validity, ..spec("r") });
    world.pass(ms(6));
    world.settle();
    let AcquireError::Expired(attempt) = world.not_acquired() else { panic!() };
    assert_eq!(attempt.granted(), 2);
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn quorum_after_the_request_deadline_is_released() {
    let mut world = World::new(3);
    let deadline = world.now.after(ms(30));
    world.acquire(Spec { deadline: Some(deadline), ..spec("r") });
    (0..3).for_each(|node| world.serve(node));
    // The client is paused while the replies wait in its socket buffers.
    world.now = world.now.after(Duration::from_secs(5));
    (0..3).for_each(|node| world.deliver(node));
    let AcquireError::DeadlineExceeded(_) = world.not_acquired() else { panic!() };
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn silent_nodes_time_out_and_still_receive_the_release() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    world.answer(0);
    world.pass(NODE_TIMEOUT - ms(1));
    assert!(world.events.is_empty());
    world.pass(ms(1));
    let attempt = world.no_quorum();
    assert_eq!(votes(&attempt), ["granted", "timed out after sending", "timed out after sending"]);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn error_reply_is_a_failed_vote_with_the_server_message() {
    for reply in ["LOADING Redis is loading", "READONLY You can't write", "OOM command", "BUSY x"] {
        let mut world = World::new(3);
        for node in &mut world.nodes[..2] {
            node.instead = Some(Box::new(move |command| {
                (command[0] == b"SET").then(|| format!("-{reply}\r\n").into())
            }));
        }
        world.acquire(spec("r"));
        world.settle();
        let attempt = world.no_quorum();
        assert_eq!(attempt.failed(), 2);
        assert!(
            attempt.to_string().contains("node-0: ") && attempt.to_string().contains("; node-1: ")
        );
        let (_, vote) = attempt.votes().next().unwrap();
        let Vote::Failed(NodeError::Server(words)) = vote else { panic!("{vote:?}") };
        assert_eq!(**words, *reply);
    }
}

#[test]
fn a_node_that_is_down_counts_as_failed_at_once() {
    let mut world = World::new(3);
    for node in 1..3 {
        world.nodes[node].up = false;
        world.cut(node);
    }
    world.pass(ms(1)); // The immediate reconnection fails.
    world.acquire(spec("r"));
    let attempt = world.no_quorum();
    assert_eq!(attempt.elapsed(), Duration::ZERO);
    assert!(matches!(attempt.votes().nth(1).unwrap().1, Vote::NotSent(NodeError::Io(_))));
}

/// The deadline only limits how long a request waits for another holder.
#[test]
fn short_deadline_still_allows_one_full_attempt() {
    for micros in [0, 1, 500] {
        let mut world = World::new(3);
        let deadline = Some(world.now.after(Duration::from_micros(micros)));
        let hasty = Spec { deadline, ..spec("r") };
        world.acquire(hasty);
        world.pass(NODE_TIMEOUT - ms(1));
        world.settle();
        assert!(matches!(world.events.remove(0), Event::Acquired { .. }));
        world.acquire(hasty);
        world.settle();
        let event = world.events.remove(0);
        let Event::NotAcquired { error, .. } = event else { panic!("{event:?}") };
        assert!(error.is_contended(), "{error}");
    }
}

#[test]
fn set_waits_for_a_pending_connection_until_the_node_timeout() {
    let mut world = World::unconnected(3);
    world.pass(Duration::ZERO);
    world.acquire(spec("r"));
    world.settle();
    assert!(matches!(world.events[..], [Event::Acquired { .. }]));

    let mut world = World::unconnected(3);
    world.pass(Duration::ZERO);
    world.acquire(spec("r"));
    world.pass(NODE_TIMEOUT);
    let attempt = world.no_quorum();
    assert_eq!(votes(&attempt), ["not sent: still connecting"; 3]);
    world.settle();
    assert_eq!(world.ready(), 3, "the connections outlive the attempt");
    assert!(world.take_logs().iter().all(Vec::is_empty), "what was not sent stays unsent");
}

#[test]
fn node_that_connects_after_the_grant_still_receives_the_lock() {
    let mut world = World::unconnected(3);
    world.pass(Duration::ZERO);
    world.answer(0);
    world.answer(1);
    assert_eq!(world.ready(), 2);
    world.acquire(spec("r"));
    world.answer(0);
    world.answer(1);
    let grant = world.granted();
    world.settle();
    assert_eq!(world.holders("r"), vec![Some(grant.token.to_string()); 3]);
    // The late node also counts for extensions.
    world.nodes[0].delete_locks();
    world.extended_by_all(grant.lease).unwrap();
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

/// Cancels a request after each possible number of steps.
#[test]
fn acquire_cancelled_at_any_step_leaves_no_keys() {
    for steps in 0..=8 {
        let mut world = World::new(3);
        let request = world.acquire(spec("r"));
        for step in 0..steps {
            match step {
                0..3 => world.serve(step),
                3 => world.deliver(0),
                4 => world.pass(NODE_TIMEOUT / 2),
                5 => world.cut(1),
                6 => world.settle(),
                _ => world.pass(ms(1)),
            }
        }
        world.engine.cancel(world.now, request);
        world.carry();
        let granted = world.events.drain(..).find_map(|event| match event {
            Event::Acquired { grant, .. } => Some(grant.lease),
            _ => None,
        });
        if let Some(lease) = granted {
            world.release(lease);
        }
        world.pass(ms(1));
        world.settle();
        assert_eq!(world.holders("r"), [None, None, None], "after {steps} steps");
        assert_eq!(world.engine.leases().releasing(), 0, "after {steps} steps");
    }
}
