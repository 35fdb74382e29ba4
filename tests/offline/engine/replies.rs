//! Matching replies to commands, protocol errors, and recovery from `NOSCRIPT`.

use std::time::Duration;

use quorlock::{
    ExtendError, NodeError, ProtocolError, Vote,
    internal::{
        command::{Invocation, Verb},
        engine::Event,
        request::Spec,
        script::Script,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, command, ms, queue_call, spec, ttl};

use crate::engine::model::NO_SCRIPT;

#[test]
fn replies_to_a_finished_attempt_are_discarded() {
    let mut world = World::new(3);
    world.acquire(spec("a"));
    world.pass(NODE_TIMEOUT);
    assert!(matches!(world.events.remove(0), Event::NotAcquired { .. }));
    world.acquire(spec("b"));
    // Deliver the replies to the `SET`s and releases of "a", but not yet those for "b".
    for node in 0..3 {
        world.serve(node);
        let outbox = std::mem::take(&mut world.nodes[node].outbox);
        let b = outbox.len() - b"+OK\r\n".len();
        world.feed(node, &outbox[..b]);
        world.nodes[node].outbox = outbox[b..].to_vec();
    }
    assert!(world.events.is_empty(), "a's OK is not b's: {:?}", world.events);
    assert_eq!(world.engine.counts().abandoned_replies, 3);
    world.settle();
    let grant = world.granted();
    assert_eq!(world.holders("b"), vec![Some(grant.token.to_string()); 3]);
    assert_eq!(world.holders("a"), [None, None, None]);
}

#[test]
fn reply_of_the_wrong_type_closes_the_connection() {
    for reply in [&b":1\r\n"[..], b"+QUEUED\r\n", b"$2\r\nOK\r\n", b"*0\r\n", b"?\r\n"] {
        let mut world = World::new(1);
        world.acquire(spec("r"));
        world.feed(0, reply);
        assert!(!world.nodes[0].connected, "{reply:?}");
        assert_eq!(world.engine.counts().protocol_errors, 1);
        // The attempt learns at once that the outcome of its command is unknown.
        let attempt = world.no_quorum();
        let vote = attempt.votes().next().unwrap().1;
        assert!(matches!(vote, Vote::Unknown(NodeError::Protocol(_))), "{reply:?}");
        world.live(ms(100));
        assert_eq!(world.holders("r"), [None]);
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}

/// Otherwise later replies would be matched to the wrong commands, and an `OK` could count as a
/// grant.
#[test]
fn wrong_reply_to_a_tracking_command_closes_the_connection() {
    for reply in [&b"+PONG\r\n"[..], b":1\r\n", b"_\r\n"] {
        let mut world = World::new(1);
        world.taken_until(world.now.after(TTL));
        world.acquire(Spec { deadline: Some(world.now.after(TTL)), ..spec("r") });
        world.answer(0);
        world.serve(0);
        world.nodes[0].outbox.clear();
        // The first reply is for the attempt's release, and the second for `CLIENT TRACKING`.
        world.feed(0, b":-1\r\n");
        assert!(world.nodes[0].connected);
        world.feed(0, reply);
        assert!(!world.nodes[0].connected, "{reply:?}");
    }
}

#[test]
fn unsolicited_reply_closes_the_connection() {
    let mut world = World::new(3);
    world.feed(0, b"+OK\r\n");
    assert!(!world.nodes[0].connected);
    world.feed(1, b"-ERR max number of clients reached\r\n");
    assert!(!world.nodes[1].connected);
    world.feed(2, b">2\r\n+invalidate\r\n*0\r\n");
    assert!(world.nodes[2].connected, "a push is nobody's reply");
}

#[test]
fn replies_may_come_in_pieces() {
    let mut world = World::new(1);
    world.acquire(spec("r"));
    for byte in b"+OK\r" {
        world.feed(0, &[*byte]);
        assert!(world.events.is_empty());
    }
    world.feed(0, b"\n");
    assert!(matches!(world.events[..], [Event::Acquired { .. }]));
}

#[test]
fn protocol_error_is_reported_in_the_vote() {
    let mut world = World::new(1);
    world.acquire(spec("r"));
    world.feed(0, b"HTTP/1.1 400 Bad Request\r\n");
    let attempt = world.no_quorum();
    assert!(matches!(
        attempt.votes().next().unwrap().1,
        Vote::Unknown(NodeError::Protocol(ProtocolError::BadTypeByte(b'H')))
    ));
}

#[test]
fn reply_to_an_unwritten_command_is_a_protocol_error() {
    // An extra reply follows the handshake, before the `SET` has been written.
    let mut world = World::unconnected(1);
    world.pass(Duration::ZERO);
    world.acquire(spec("r"));
    world.serve(0);
    let mut replies = std::mem::take(&mut world.nodes[0].outbox);
    replies.extend_from_slice(b"+OK\r\n");
    world.feed(0, &replies);
    assert!(!world.events.iter().any(|event| matches!(event, Event::Acquired { .. })));
    assert_eq!(world.engine.counts().protocol_errors, 1);

    // A reply arrives while the socket accepts no bytes.
    let mut world = World::new(1);
    world.nodes[0].connected = false;
    world.acquire(spec("r"));
    let id = world.id(0);
    world.engine.handle_input(world.now, id, b"+OK\r\n");
    world.carry();
    assert!(!world.events.iter().any(|event| matches!(event, Event::Acquired { .. })));
    assert_eq!(world.engine.counts().protocol_errors, 1);
}

#[test]
fn reply_to_an_unwritten_handshake_is_a_protocol_error() {
    // Valid replies to the whole handshake arrive when only part of it has been written.
    for written in [0, 1, 100] {
        let mut world = World::unconnected(1);
        world.pass(Duration::ZERO);
        world.serve(0);
        let replies = std::mem::take(&mut world.nodes[0].outbox);
        world.cut(0);
        let id = world.id(0);
        world.engine.handle_timeout(world.now);
        assert_eq!(world.engine.nodes_mut().poll_connect(), Some(id));
        world.engine.nodes_mut().handle_connected(world.now, id);
        world.engine.nodes_mut().wrote(world.now, id, written);
        world.engine.handle_input(world.now, id, &replies);
        assert_eq!(world.engine.nodes_mut().poll_close(), Some(id), "{written}");
        assert_eq!(world.engine.counts().protocol_errors, 1, "{written}");
        assert_eq!(world.ready(), 0);
    }

    // A reply arrives for the RESP2 handshake that follows a rejected `HELLO`, before it is
    // written.
    let mut world = World::unconnected(1);
    world.pass(Duration::ZERO);
    world.nodes[0].instead = Some(Box::new(|command| {
        (command[0] == b"HELLO").then(|| b"-ERR unknown command\r\n".into())
    }));
    world.serve(0);
    let mut replies = std::mem::take(&mut world.nodes[0].outbox);
    replies.extend_from_slice(b"+OK\r\n");
    world.feed(0, &replies);
    assert_eq!(world.engine.counts().protocol_errors, 1);

    // A server at its client limit sends an error before it receives anything.
    let mut world = World::unconnected(1);
    let id = world.id(0);
    world.engine.handle_timeout(world.now);
    assert_eq!(world.engine.nodes_mut().poll_connect(), Some(id));
    world.engine.nodes_mut().handle_connected(world.now, id);
    world.feed(0, b"-ERR max number of clients reached\r\n");
    let (_, votes) = world.engine.nodes().connections();
    assert_eq!(votes[0].to_string(), "ERR max number of clients reached");
}

#[test]
fn a_lost_script_is_sent_in_full_once() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.take_logs();
    for node in &mut world.nodes {
        node.scripts.remove(&Script::Batch.digest()[..]);
        node.scripts.insert(Script::Queue.digest().to_vec());
        node.instead = Some(Box::new(|it| (it[0] == b"SCRIPT").then(|| b"-ERR no\r\n".into())));
    }
    world.release(grant.lease);
    world.settle();
    assert!(matches!(world.events[0], Event::Released { result: Ok(()), .. }));
    let by = |by| command(Verb::Release, by, "r", &grant.token, ttl(TTL));
    let [serving, source, leave] = &world.nodes[0].take_log()[..] else { panic!("not three") };
    assert_eq!([serving, source], [&by(Invocation::Serving), &by(Invocation::Source)]);
    assert!(queue_call(leave).is_some_and(|call| call.waiter().is_none()));
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn repeated_noscript_is_not_retried() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.take_logs();
    for node in &mut world.nodes {
        node.instead =
            Some(Box::new(|command| command[0].starts_with(b"EVAL").then(|| NO_SCRIPT.into())));
    }
    let Err(ExtendError::NoQuorum { attempt, .. }) = world.extended_by_all(grant.lease) else {
        panic!()
    };
    assert_eq!(attempt.failed(), 2);
    assert_eq!(world.nodes[0].take_log().len(), 2);
}

/// After a process pause, buffered replies are read before timeouts are handled.
#[test]
fn extension_is_not_resent_after_the_lock_expires() {
    let mut world = World::new(1);
    let grant = world.acquired("r");
    world.nodes[0].scripts.clear();
    world.extend(grant.lease, TTL).unwrap();
    world.serve(0);
    world.take_logs();
    world.now = world.now.after(TTL);
    world.deliver(0);
    world.pass(Duration::ZERO);
    world.settle();
    assert!(matches!(world.extended(), Err(ExtendError::Expired)));
    assert!(world.take_logs().iter().all(Vec::is_empty));
}

#[test]
fn resent_script_keeps_the_original_deadline() {
    let mut world = World::new(1);
    let grant = world.acquired("r");
    world.take_logs();
    world.nodes[0].scripts.clear();
    world.extend(grant.lease, TTL).unwrap();
    world.serve(0);
    world.pass(NODE_TIMEOUT);
    assert!(matches!(world.extended(), Err(ExtendError::NoQuorum { .. })));
    world.deliver(0);
    world.settle();
    assert_eq!(world.nodes[0].take_log().len(), 1, "nobody waits for it any more");
}
