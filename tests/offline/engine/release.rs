//! Releases, which stay pending for each node until it replies, and engine shutdown.

use std::time::Duration;

use quorlock::{
    AcquireError, Fencing, NodeError, ReleaseError, Vote,
    internal::{engine::Event, kind::LockKind, names, request::Spec, script::Script},
};
use test_support::world::{
    CONNECT_TIMEOUT, NODE_TIMEOUT, TTL, World, kept, ms, secs, spec, ttl, votes, watched,
};

#[test]
fn release_of_a_missing_lock_reports_not_held() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.nodes[0].delete_locks();
    world.nodes[1].delete_locks();
    world.release(grant.lease);
    world.settle();
    let Event::Released { result: Err(ReleaseError::NotHeld(attempt)), .. } = &world.events[0]
    else {
        panic!("{:?}", world.events)
    };
    assert_eq!(attempt.refused(), 2);
    assert_eq!(world.engine.leases().releasing(), 0);
}

/// The failure of a disconnected node is known before any other node replies.
#[test]
fn release_reports_not_held_despite_a_disconnected_node() {
    let mut world = World::new(5);
    let grant = world.acquired("r");
    world.nodes.iter_mut().for_each(|node| node.delete_locks());
    world.nodes[0].up = false;
    world.cut(0);
    world.pass(ms(1));
    world.release(grant.lease);
    world.answer(1);
    world.answer(2);
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.answer(3);
    let Event::Released { result: Err(ReleaseError::NotHeld(attempt)), .. } = &world.events[0]
    else {
        panic!("{:?}", world.events)
    };
    assert_eq!((attempt.refused(), attempt.failed()), (3, 1));
}

#[test]
fn release_lost_with_its_connection_is_resent() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.release(grant.lease);
    world.nodes[0].inbox.clear(); // Lost on the way.
    world.cut(0);
    world.answer(1);
    world.answer(2);
    assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
    assert_eq!(world.engine.leases().releasing(), 1);
    assert!(world.holders("r")[0].is_some());
    world.pass(ms(1));
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn set_lost_with_its_connection_is_released_after_reconnecting() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    world.serve(0); // Executed; the reply is lost with the connection.
    world.cut(0);
    world.answer(1);
    assert!(world.events.is_empty());
    world.pass(NODE_TIMEOUT);
    let attempt = world.no_quorum();
    assert!(matches!(attempt.votes().next().unwrap().1, Vote::Unknown(NodeError::Closed)));
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn unsent_set_is_reported_as_not_sent_and_needs_no_release() {
    let mut world = World::new(3);
    world.acquired("warm-up");
    world.take_logs();
    // The socket accepts no bytes, so the `SET` is never written.
    world.nodes[0].connected = false;
    world.acquire(spec("r"));
    world.cut(0);
    world.answer(1);
    world.answer(2);
    let grant = world.granted();
    assert!(matches!(grant.attempt.votes().next().unwrap().1, Vote::NotSent(NodeError::Closed)));
    world.pass(ms(1));
    world.settle();
    world.release(grant.lease);
    world.settle();
    assert!(world.nodes[0].take_log().is_empty());
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn silent_connection_times_out_and_keeps_its_pending_releases() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    world.answer(1);
    world.answer(2);
    let grant = world.granted();
    world.release(grant.lease);
    world.answer(1);
    world.answer(2);
    world.nodes[0].up = false;
    world.pass(CONNECT_TIMEOUT);
    assert_eq!(world.ready(), 2);
    assert_eq!(world.engine.leases().releasing(), 1);
    // The node resumes and runs the `SET` and the release that it had received.
    world.nodes[0].up = true;
    world.serve(0);
    world.live(CONNECT_TIMEOUT * 3);
    assert_eq!(world.ready(), 3);
    assert_eq!(world.holders("r"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn release_without_a_quorum_is_not_reported_as_not_held() {
    let mut world = World::new(3);
    let until = world.now.after(Duration::from_secs(100));
    world.nodes[2].keys.insert(b"lock:r".to_vec(), (b"theirs".to_vec(), until));
    let grant = world.acquired("r");
    world.nodes[1].up = false;
    world.cut(1);
    world.pass(ms(1));
    world.release(grant.lease);
    world.settle();
    let Event::Released { result: Err(ReleaseError::NoQuorum(attempt)), .. } = &world.events[0]
    else {
        panic!("{:?}", world.events)
    };
    assert_eq!((attempt.granted(), attempt.refused(), attempt.failed()), (1, 1, 1));
}

#[test]
fn release_fails_fast_on_down_nodes_and_stays_pending() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    for node in 0..2 {
        world.nodes[node].up = false;
        world.cut(node);
    }
    world.pass(ms(1));
    world.release(grant.lease);
    assert!(matches!(
        world.events.remove(0),
        Event::Released { result: Err(ReleaseError::NoQuorum(_)), .. }
    ));
    world.nodes.iter_mut().for_each(|node| node.up = true);
    world.live(Duration::from_secs(3));
    assert_eq!(world.holders("r"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
}

/// The failed confirmation replaces the node's grant in the attempt's record, and the denial is
/// about only one of the keys.
#[test]
fn deferred_release_is_retried_after_a_failed_confirmation_and_a_denial() {
    let mut two = Vec::new();
    [b"r", b"s"].iter().for_each(|name| names::push(&mut two, &[*name]));
    let set_busy = |world: &mut World| {
        world.nodes[1].instead = Some(Box::new(|_| Some("-BUSY Redis is busy\r\n".into())));
    };
    let mut world = World::new(3);
    let several = Spec { kind: LockKind::MultiResource, resource: &two, ..spec("r") };
    world.acquire(Spec { fencing: Fencing::Confirmed, ..several });
    while world.holders("r")[..2].contains(&None) {
        (0..2).for_each(|node| world.answer(node));
    }
    set_busy(&mut world);
    world.settle();
    let grant = world.granted();
    assert!(votes(&grant.attempt)[1].contains("BUSY"), "{}", grant.attempt);

    world.nodes[1].instead = None;
    world.delete(1, "r");
    world.extended_by_all(grant.lease).unwrap();
    set_busy(&mut world);
    world.release(grant.lease);
    world.settle();
    world.nodes[1].instead = None;
    world.live(secs(2));
    assert_eq!(world.holders("s"), [None, None, None]);
}

#[test]
fn deferred_release_runs_when_the_node_recovers() {
    // Redis 5 and 6.2 wrap the error of a command that a script runs.
    let wrapped = "ERR Error running script (call to f_71c88938aaf8cc22722b7ef5bd77de28e0984f85): @user_script:5: \
                   @user_script: 5: -MISCONF cannot persist";
    for reply in
        ["BUSY Redis is busy", "LOADING Redis is loading", "MISCONF cannot persist", wrapped]
    {
        let mut world = World::new(3);
        let grant = world.acquired("r");
        world.nodes[0].instead = Some(Box::new(move |_| Some(format!("-{reply}\r\n").into())));
        world.release(grant.lease);
        world.settle();
        assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
        assert_eq!(world.engine.leases().releasing(), 1);
        assert_eq!(world.take_logs()[0].len(), 2, "not asked again and again");
        world.nodes[0].instead = None;
        let other = world.acquired("other");
        world.settle();
        assert_eq!(world.holders("r"), [None, None, None], "{reply}");
        world.release(other.lease);
        world.settle();
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}

/// The key is replicated to the next master, or the demoted server is promoted again with it.
#[test]
fn release_rejected_by_a_replica_is_sent_to_the_next_master() {
    let mut world = World::new(3);
    let grant = world.acquired_by(Spec { ttl: ttl(secs(60)), ..spec("r") });
    world.settle();
    world.nodes[0].instead = Some(Box::new(|command| {
        command[0].starts_with(b"EVAL").then(|| b"-READONLY You can't write\r\n".into())
    }));
    world.release(grant.lease);
    world.settle();
    assert!(!world.nodes[0].connected);
    world.live(Duration::from_secs(10));
    assert_eq!(world.engine.leases().releasing(), 1);
    let tries = world.take_logs()[0].len();
    assert!((6..=20).contains(&tries), "{tries} in ten seconds");
    world.nodes[0].instead = None;
    world.live(Duration::from_secs(3));
    assert_eq!(world.holders("r"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn deferred_release_is_retried_without_other_traffic() {
    let mut world = World::new(3);
    let grants = ["a", "b", "c"].map(|resource| world.acquired(resource));
    world.nodes[0].scripts.insert(Script::Batch.digest().to_vec());
    world.nodes[0].instead = Some(Box::new(|_| Some(b"-BUSY Redis is busy\r\n".into())));
    world.take_logs();
    for grant in grants {
        world.release(grant.lease);
    }
    world.settle();
    assert_eq!(world.take_logs()[0].len(), 3);
    world.live(ms(1010));
    assert_eq!(world.take_logs()[0].len(), 4, "one at a time, four times a second");
    world.nodes[0].instead = None;
    world.live(ms(250));
    assert_eq!(world.take_logs()[0].len(), 3, "the others behind the first");
    for resource in ["a", "b", "c"] {
        assert_eq!(world.holders(resource), [None, None, None]);
    }
    assert_eq!(world.engine.leases().releasing(), 0);
    assert_eq!(world.engine.poll_timeout(), None);
}

/// The first retried release gets a non-transient error, which shows that the node works again.
#[test]
fn any_non_transient_reply_resumes_the_deferred_releases() {
    for answer in ["WRONGTYPE Operation against a key", "ERR unknown", "FENCING no number"] {
        let mut world = World::new(3);
        let grants = ["a", "b", "c"].map(|resource| world.acquired(resource));
        world.nodes[0].instead = Some(Box::new(|_| Some(b"-BUSY Redis is busy\r\n".into())));
        for grant in grants {
            world.release(grant.lease);
        }
        world.settle();
        let mut first = Some(format!("-{answer}\r\n").into());
        world.nodes[0].instead = Some(Box::new(move |_| first.take()));
        world.live(ms(250));
        let left = ["a", "b", "c"].map(|resource| world.holders(resource)[0].is_some());
        assert_eq!(left, [true, false, false], "{answer}");
        assert_eq!(world.engine.leases().releasing(), 0);
        assert_eq!(world.engine.poll_timeout(), None);
    }
}

#[test]
fn release_is_sent_despite_a_full_backlog() {
    // The backlog is in the send buffer of a node that is briefly not writable.
    let mut world = World::new(3);
    let long = "x".repeat(4000);
    let grant = world.acquired(&long);
    world.nodes[0].connected = false;
    for i in 0..300 {
        world.acquire(spec(&format!("{i:04}{long}")));
        world.answer(1);
        world.answer(2);
    }
    world.release(grant.lease);
    world.nodes[0].connected = true;
    world.carry();
    world.live(ms(500));
    assert_eq!(world.ready(), 3);
    assert_eq!(world.holders(&long)[0], None);

    // The backlog waits for a connection that is being established.
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.cut(0);
    world.pass(ms(1));
    for i in 0..4100 {
        world.acquire(spec(&format!("x{i}")));
        world.answer(1);
        world.answer(2);
    }
    world.release(grant.lease);
    world.live(ms(500));
    assert_eq!(world.ready(), 3);
    assert_eq!(world.holders("r")[0], None);
}

#[test]
fn release_after_close_reports_its_outcome() {
    let mut world = World::new(3);
    let held = world.acquired_by(watched("held"));
    let gone = world.acquired_by(watched("gone"));
    (0..3).for_each(|node| world.delete(node, "gone"));
    for _ in 0..2 {
        world.extend(held.lease, TTL).unwrap();
    }
    world.engine.close(world.now);
    world.carry();
    world.settle();
    for lease in [held.lease, gone.lease] {
        assert!(world.is_closing(lease));
        world.release(lease);
    }
    world.settle();
    let released = |lease| {
        world.events.iter().find_map(|event| match event {
            Event::Released { lease: of, result } if *of == lease => Some(result.is_ok()),
            _ => None,
        })
    };
    assert_eq!((released(held.lease), released(gone.lease)), (Some(true), Some(false)));
}

#[test]
fn close_fails_waiters_and_keeps_a_lock_until_its_release() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("held", None));
    world.taken_until(world.now.after(secs(60)));
    for _ in 0..3 {
        let deadline = Some(world.now.after(secs(30)));
        world.acquire(Spec { deadline, ..watched("r") });
    }
    world.engine.close(world.now);
    world.carry();
    assert!(world.is_closing(grant.lease));
    let closed =
        |event: &&Event| matches!(event, Event::NotAcquired { error: AcquireError::Closed, .. });
    assert_eq!(world.events.iter().filter(closed).count(), 3);
    world.live(secs(1));
    assert!(world.holders("held").iter().all(Option::is_some) && world.engine.leases().has_locks());
    world.release(grant.lease);
    world.settle();
    assert!(!world.engine.leases().has_locks());
    assert_eq!(world.holders("held"), [None, None, None]);
    assert_eq!(world.engine.leases().releasing(), 0);
    world.pass(NODE_TIMEOUT);
}

/// The server may have been replaced by one without `DELEX` or `DELIFEQ`, or the user may have lost
/// the permission.
#[test]
fn release_falls_back_to_the_script_if_compare_delete_disappears() {
    let mut greetings = World::greetings(3);
    greetings.iter_mut().for_each(|greeting| greeting.probe_key = Some((*b"nobody").into()));
    let mut world = World::with_settings(greetings, |settings| settings.wait_queue = false);
    world.nodes.iter_mut().for_each(|node| node.has_compare_commands = true);
    let mut world = world.connected();
    for is_there in [true, false] {
        world.nodes.iter_mut().for_each(|node| node.has_compare_commands = is_there);
        world.events.clear();
        let grant = world.acquired("r");
        world.take_logs();
        world.release(grant.lease);
        world.settle();
        assert_eq!(world.holders("r"), [None, None, None]);
        let runs_script =
            |log: &Vec<Vec<Vec<u8>>>| log.iter().any(|words| words[0].starts_with(b"EVAL"));
        assert_eq!(world.take_logs().iter().any(runs_script), !is_there);
    }
}
