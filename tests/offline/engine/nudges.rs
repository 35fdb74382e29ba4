//! A late reply causes a nudge, within a budget and without any effect on a lock.

use std::time::Duration;

use quorlock::internal::{
    handshake::HandshakeConfig, kind::LockKind, request::Spec, session::Closing,
};
use test_support::world::{NUDGE_REPLY, TTL, WATCH_DELAY, World, kept, ms, secs, spec};

/// Acquires a new lock whose reply takes `delay`, and returns the number of nudges for it.
fn exchange(world: &mut World, delay: Duration) -> usize {
    let before = world.nodes[0].nudges;
    let name = world.engine.counts().attempts.to_string();
    world.acquired_after(delay, spec(&name));
    world.nodes[0].nudges - before
}

/// Returns a world in which an acquire and its nudge are unanswered.
fn nudged() -> World {
    let mut world = World::new(1);
    world.acquire(spec("r"));
    world.pass(ms(3));
    assert_eq!(world.nodes[0].nudges, 1);
    world
}

#[test]
fn reply_is_late_after_two_round_trips_and_a_margin() {
    for distance in [ms(0), ms(1), ms(20), ms(150)] {
        let mut world = World::unconnected(1);
        world.pass(distance);
        world.settle();
        let late = distance * 2 + ms(3);
        assert_eq!(exchange(&mut world, late - Duration::from_nanos(1)), 0);
        assert_eq!(exchange(&mut world, late), 1);
    }
}

#[test]
fn extension_and_unawaited_release_are_nudged_only_on_the_late_node() {
    let mut world = World::new(3);
    let lease = world.acquired("r").lease;
    world.extend(lease, TTL).unwrap();
    world.live_on(&[0, 1], ms(3));
    world.settle();
    world.release(lease);
    world.live_on(&[0, 2], ms(3));
    assert_eq!([0, 1, 2].map(|node| world.nodes[node].nudges), [0, 1, 1]);
}

#[test]
fn only_prompt_replies_earn_nudges() {
    let mut world = World::new(1);
    assert_eq!([(); 3].map(|()| exchange(&mut world, ms(22))), [3, 3, 0]);
    world.cut(0);
    world.live(ms(1));
    for _ in 0..100 {
        assert_eq!(exchange(&mut world, ms(4)), 0);
    }
    // The read of the flush marker was the first prompt exchange.
    for (prompt, earned) in [(6, 0), (1, 1), (16, 2), (1000, 6)] {
        for _ in 0..prompt {
            assert_eq!(exchange(&mut world, ms(0)), 0);
        }
        assert_eq!((0..10).map(|_| exchange(&mut world, ms(4))).sum::<usize>(), earned);
    }
}

#[test]
fn slow_reply_pauses_nudges_until_a_quicker_one() {
    let mut world = World::new(1);
    let delays = [100, 100, 100, 0, 4];
    assert_eq!(delays.map(|delay| exchange(&mut world, ms(delay))), [3, 0, 0, 0, 1]);
}

#[test]
fn further_commands_take_the_place_of_a_nudge() {
    let mut world = World::new(1);
    for name in 0..10 {
        world.acquire(spec(&name.to_string()));
        world.pass(ms(2));
    }
    assert_eq!(world.nodes[0].nudges, 0);
    world.pass(ms(1));
    assert_eq!(world.nodes[0].nudges, 1);
}

#[test]
fn wait_for_a_connection_does_not_make_a_reply_late() {
    let mut world = World::unconnected(1);
    world.acquire(Spec { node_timeout: secs(1), ..spec("r") });
    world.now = world.now.after(ms(100));
    world.pass(Duration::ZERO);
    world.answer(0);
    world.pass(ms(2));
    world.settle();
    world.granted();
    assert_eq!(world.nodes[0].nudges, 0);
}

#[test]
fn idle_client_does_not_nudge_a_late_role_check() {
    let mut world = World::unconnected(1);
    let role = format!("role:master\r\nconnected_slaves:1\r\nmaster_replid:{:040}\r\n", 1);
    world.nodes[0].instead = Some(Box::new(move |command| {
        (command.last().unwrap() == b"replication").then(|| super::model::bulk(&role))
    }));
    let mut world = world.connected();
    world.pass(ms(3500));
    assert!(world.nodes[0].inbox.ends_with(b"replication\r\n"));
    assert_eq!(world.nodes[0].nudges, 0);
}

#[test]
fn extension_is_nudged_only_if_a_caller_waits_for_it() {
    for kind in [LockKind::Exclusive, LockKind::Shared] {
        let mut world = World::new(1);
        // Later readers share an entry, which the engine extends for them.
        let holders = if kind == LockKind::Shared { 3 } else { 1 };
        let spec = Spec { kind, max_holders: 100, ..kept("r", None) };
        let leases: Vec<_> = (0..holders).map(|_| world.acquired_by(spec).lease).collect();
        world.engine.watch_deletion(world.now, leases[0]);
        world.carry();
        world.live(WATCH_DELAY);
        world.pass(TTL / 4 - WATCH_DELAY + ms(22));
        assert!(world.engine.nodes().is_awaiting(), "an extension is unanswered");
        assert_eq!(world.nodes[0].nudges, 0, "{kind:?}");
        world.settle();
        world.extend(leases[holders - 1], TTL).unwrap();
        world.pass(ms(3));
        assert_eq!(world.nodes[0].nudges, 1, "{kind:?}");
    }
}

#[test]
fn nothing_waits_for_an_unanswered_nudge() {
    let mut world = World::new(1);
    let lease = world.acquired("r").lease;
    world.release(lease);
    world.serve(0);
    world.pass(ms(3));
    world.deliver(0);
    assert_eq!(world.nodes[0].nudges, 1);
    assert!(!world.engine.has_pending_release());
    assert!(!world.engine.nodes().is_awaiting());
    assert_eq!(world.engine.closing(world.id(0)), Closing::Graceful);
    assert_eq!(world.engine.poll_timeout(), None);
    world.events.clear();
    world.pass(secs(60));
    world.acquired("r");
    assert_eq!(world.engine.counts().protocol_errors, 0);
}

#[test]
fn grant_in_place_of_a_nudges_reply_closes_the_connection() {
    for reply in ["+OK\r\n", ":1\r\n", ":2\r\n", "_\r\n", "$2\r\nOK\r\n", "*0\r\n"] {
        let mut world = nudged();
        world.feed(0, b"+OK\r\n");
        world.granted();
        world.acquire(spec("next"));
        world.feed(0, reply.as_bytes());
        world.no_quorum();
        assert_eq!(world.engine.counts().protocol_errors, 1, "{reply}");
    }
}

#[test]
fn nudges_reply_in_place_of_a_grant_closes_the_connection() {
    let mut world = nudged();
    world.feed(0, NUDGE_REPLY);
    world.no_quorum();
    assert_eq!(world.engine.counts().protocol_errors, 1);
}

#[test]
fn only_a_denial_ends_the_nudges() {
    for (error, later) in [(DENIAL, 0), (b"-BUSY Redis is busy running a script\r\n", 1)] {
        let mut world = nudged();
        world.nodes[0].inbox.clear();
        world.feed(0, &[b"+OK\r\n", error].concat());
        world.granted();
        assert_eq!(exchange(&mut world, ms(3)), later);
    }
}

#[test]
fn each_handshake_decides_whether_there_are_nudges() {
    let probe_key = Some(b"nobody".as_slice().into());
    let config = HandshakeConfig { probe_key, ..World::greetings(1).remove(0) };
    let mut world = World::with_greetings(vec![config]);
    let unknown = b"-ERR unknown command 'TIME'\r\n";
    for (reply, nudges) in [(DENIAL, 0), (NUDGE_REPLY, 1), (unknown, 0), (NUDGE_REPLY, 1)] {
        world.nodes[0].instead = Some(Box::new(move |it| (it[0] == b"TIME").then(|| reply.into())));
        world.live(ms(1));
        assert_eq!(exchange(&mut world, ms(3)), nudges);
        world.cut(0);
    }
}

const DENIAL: &[u8] = b"-NOPERM this user has no permissions to run the 'time' command\r\n";
