//! Connection management: timeouts, closing, reconnection and backoff.

use std::{cell::Cell, rc::Rc, time::Duration};

use quorlock::{
    NodeError, Vote,
    internal::{
        engine::{Event, Reporting},
        keep_alive::Supervision,
        lease::Ownership,
        request::Spec,
        session::Closing,
    },
};
use test_support::world::{CONNECT_TIMEOUT, World, ms, queue_call, secs, spec, ttl, votes};

/// The engine reconnects at once after an idle disconnect or a restart, so a request made at that
/// moment must not fail.
#[test]
fn request_waits_for_an_imminent_reconnection() {
    let mut world = World::new(3);
    let lock = world.acquired("warm-up").lease;
    world.release(lock);
    world.settle();
    world.events.clear();
    for node in 0..3 {
        world.cut(node);
    }
    assert_eq!(world.ready(), 0);
    world.acquire(spec("r"));
    assert!(world.events.is_empty(), "not settled: {:?}", world.events);
    world.pass(Duration::ZERO);
    world.settle();
    assert!(matches!(world.events[..], [Event::Acquired { .. }]), "{:?}", world.events);
}

/// The nodes in backoff decide the attempt, while its command waits for the third to reconnect.
#[test]
fn outage_names_the_error_of_a_node_that_is_reconnecting() {
    let mut world = World::unconnected(3);
    world.nodes.iter_mut().for_each(|node| node.up = false);
    world.pass(secs(1));
    world.now = world.engine.poll_timeout().unwrap();
    world.acquire(spec("r"));
    assert_eq!(votes(&world.no_quorum()), ["not sent: connection refused"; 3]);
}

#[test]
fn stuck_handshake_ends_at_the_connect_timeout() {
    let mut world = World::unconnected(1);
    world.pass(Duration::ZERO);
    world.nodes[0].inbox.clear(); // The node never answers the handshake.
    world.pass(CONNECT_TIMEOUT - ms(1));
    assert!(world.nodes[0].connected);
    world.nodes[0].up = false;
    world.pass(ms(1));
    assert!(!world.nodes[0].connected);
    let (_, votes) = world.engine.nodes().connections();
    assert!(matches!(
        votes[0],
        Vote::Pending | Vote::Failed(NodeError::Timeout | NodeError::Io(_))
    ));
}

#[test]
fn client_pause_does_not_count_as_a_node_timeout() {
    // Replies that arrived during the pause are read before timeouts are handled.
    let mut world = World::new(3);
    world.acquire(spec("r"));
    (0..3).for_each(|node| world.serve(node));
    world.now = world.now.after(Duration::from_secs(60));
    (0..3).for_each(|node| world.deliver(node));
    world.engine.handle_timeout(world.now);
    world.carry();
    assert_eq!(world.ready(), 3);

    // A connection that was established during the pause gets the full handshake timeout.
    let mut world = World::unconnected(1);
    world.nodes[0].up = false;
    world.engine.handle_timeout(world.now);
    let node = world.engine.nodes_mut().poll_connect().unwrap();
    world.now = world.now.after(Duration::from_secs(60));
    world.nodes[0].connected = true;
    world.engine.nodes_mut().handle_connected(world.now, node);
    world.engine.handle_timeout(world.now);
    world.carry();
    assert!(world.nodes[0].connected);
    world.pass(CONNECT_TIMEOUT);
    assert!(!world.nodes[0].connected, "but not more than that");
}

/// If a master becomes a replica or starts to require a password, the engine reconnects, because
/// the address may now lead to another server.
#[test]
fn connection_to_a_demoted_server_closes_after_its_last_reply() {
    for reply in ["READONLY You can't write", "NOAUTH Authentication required.", "MASTERDOWN x"] {
        let mut world = World::new(3);
        world.nodes[0].instead = Some(Box::new(move |command| {
            (command[0] == b"SET").then(|| format!("-{reply}\r\n").into())
        }));
        let grant = world.acquired("r");
        assert!(!world.nodes[0].connected, "{reply}");
        let (_, votes) = world.engine.nodes().connections();
        let Vote::Failed(NodeError::Server(words)) = &votes[0] else { panic!("{votes:?}") };
        assert_eq!(**words, *reply);
        world.release(grant.lease);
        world.live(ms(100));
        assert_eq!(world.ready(), 3);
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}

/// A new connection may reach the new master, so continuous traffic must not keep the old one open.
#[test]
fn connection_to_a_replica_closes_despite_continuous_traffic() {
    let mut world = World::new(3);
    world.nodes[0].instead = Some(Box::new(|command| {
        (command[0] == b"SET").then(|| b"-READONLY You can't write\r\n".to_vec())
    }));
    for i in 0..10 {
        // Each command is sent before the reply to the previous one arrives.
        world.serve(0);
        world.acquire(spec(&i.to_string()));
        world.deliver(0);
        world.answer(1);
        world.answer(2);
        if !world.nodes[0].connected {
            return;
        }
    }
    panic!("it is asked for ever");
}

/// Each replica completes the handshake and then rejects the first write.
#[test]
fn reconnection_to_replicas_backs_off_and_finds_a_new_master() {
    let mut world = World::new(3);
    let greetings = Rc::new(Cell::new(0));
    let demoted = Rc::new(Cell::new(true));
    for node in &mut world.nodes {
        let (greetings, demoted) = (greetings.clone(), demoted.clone());
        node.instead = Some(Box::new(move |command| {
            greetings.set(greetings.get() + usize::from(command[0] == b"HELLO"));
            match &*command[0] {
                b"SET" if demoted.get() => Some(b"-READONLY You can't\r\n".into()),
                b"EVALSHA" if demoted.get() => Some(b"-MASTERDOWN Link with MASTER\r\n".into()),
                b"EVAL" if demoted.get() && queue_call(command).is_some() => {
                    Some(b"-READONLY You can't\r\n".into())
                }
                _ => None,
            }
        }));
    }
    let deadline = Some(world.now.after(secs(600)));
    for i in 0..20 {
        let supervision = Supervision::Engine { keep_alive: None };
        world.acquire(Spec { deadline, supervision, ..spec(&format!("r{i}")) });
    }
    let mut minute = || {
        greetings.set(0);
        (0..60).for_each(|_| world.live(secs(1)));
        greetings.get() / 3
    };
    let (first, second) = (minute(), minute());
    // After a few quick retries, reconnections are 0.5 to 1 s apart.
    assert!((60..=130).contains(&first) && (60..=120).contains(&second), "{first}, {second}");
    assert!(world.events.is_empty());
    // New attempts start all the time, but each is done after the next reconnect.
    let pending: Vec<_> = world.engine.leases().releases().collect();
    world.live(secs(1));
    let is_done = world.engine.leases().releases().all(|id| !pending.contains(&id));
    assert!(is_done, "what was never set needs no release");
    demoted.set(false);
    world.live(secs(2));
    let acquired = world.events.iter().filter(|event| matches!(event, Event::Acquired { .. }));
    assert_eq!(acquired.count(), 20);
}

/// A connection that was never used must not count as a failure for the backoff.
#[test]
fn idle_disconnects_reconnect_without_backoff() {
    let mut world = World::new(3);
    for time in 0..20 {
        world.live(secs(5));
        (0..3).for_each(|node| world.cut(node));
        world.live(Duration::ZERO);
        assert_eq!(world.ready(), 3, "the time after {time}");
    }
}

#[test]
fn unanswered_commands_decide_how_a_connection_is_closed() {
    let mut world = World::new(1);
    let node = world.id(0);
    let [first, second, third] = ["a", "b", "c"].map(|name| world.acquired(name).lease);
    assert_eq!(world.engine.closing(node), Closing::Graceful);
    world.release(first);
    assert_eq!(world.engine.closing(node), Closing::Graceful);
    world.acquire(spec("d"));
    assert_eq!(world.engine.closing(node), Closing::BestEffort);
    world.settle();
    world.acquire(spec("e"));
    assert_eq!(world.engine.closing(node), Closing::Reset);
    world.settle();
    world.extend(second, secs(60)).unwrap();
    world.engine.detach(world.now, second);
    assert_eq!(world.engine.closing(node), Closing::Graceful);
    world.settle();
    // The caller times out long before the connection does.
    world.extend(third, secs(60)).unwrap();
    world.pass(CONNECT_TIMEOUT);
    assert_eq!(world.engine.nodes().last_closing(node), Closing::Reset);
}

#[test]
fn minimum_hold_beyond_the_ttl_is_delivered_despite_an_unanswered_extension() {
    for (hold, closing) in [(ms(100), Closing::BestEffort), (secs(3600), Closing::Graceful)] {
        let mut world = World::new(1);
        let grant = world.acquired("r");
        world.extend(grant.lease, secs(60)).unwrap();
        let Spec { kind, resource, node_timeout, .. } = spec("r");
        let owner = Ownership {
            kind,
            resource,
            token: grant.token,
            node_timeout,
            min_hold: Some(ttl(hold)),
        };
        world.engine.release_owned(world.now, grant.lease, owner, Reporting::Unawaited);
        assert_eq!(world.engine.closing(world.id(0)), closing);
    }
}

#[test]
fn unanswered_offer_resets_its_connection() {
    let mut world = World::new(1);
    world.taken_until(world.now.after(secs(60)));
    world.acquire(Spec { deadline: Some(world.now.after(secs(60))), ..spec("r") });
    let mut closing = Closing::Graceful;
    for _ in 0..10 {
        if world.entries(0).is_empty() {
            world.pass(Duration::ZERO);
            closing = world.engine.closing(world.id(0));
            world.answer(0);
        }
    }
    assert!(matches!(world.entries(0)[..], [(_, Some(_))]));
    assert_eq!(closing, Closing::Reset);
}

#[test]
fn holder_reconnects_soon_after_a_node_stops_refusing() {
    for outage in (1000..5000).step_by(130) {
        let mut world = World::new(1);
        world.acquired("r");
        world.nodes[0].up = false;
        world.cut(0);
        world.live(ms(outage));
        world.nodes[0].up = true;
        world.live(ms(250));
        assert_eq!(world.ready(), 1, "after {outage} ms");
    }
}

#[test]
fn command_that_untracks_a_deleted_key_has_the_locks_node_timeout() {
    let mut world = World::new(3);
    let grant = world.acquired_by(Spec { node_timeout: 3 * CONNECT_TIMEOUT, ..spec("r") });
    world.delete(0, "r");
    world.engine.watch_deletion(world.now, grant.lease);
    world.carry();
    world.answer(0);
    world.take_logs();
    world.live_on(&[1, 2], 2 * CONNECT_TIMEOUT);
    assert_eq!(world.ready(), 3);
    world.answer(0);
    assert_eq!(world.nodes[0].log.iter().filter_map(queue_call).count(), 1);
}
