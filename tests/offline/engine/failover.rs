//! Failovers: detection by the marker in the handshake, and the quarantine that follows.

use std::{cell::RefCell, rc::Rc, time::Duration};

use quorlock::{
    ExtendError, NodeError, Vote,
    internal::{engine::Event, failover::marker::MARKER_SCRIPT, request::Spec},
};
use test_support::world::{World, ms, secs, spec, ttl, votes};

use super::min_hold::{hold, is_quarantined};
use crate::engine::model::bulk;

/// Returns a world whose first node uses a failover marker, and that node's reply to the marker
/// script.
fn world(nodes: usize) -> (World, Rc<RefCell<String>>) {
    let mut greetings = World::greetings(nodes);
    greetings[0].marker = Some(b"lock:quorlock:run".as_slice().into());
    let mut world = World::with_greetings(greetings);
    let marker = Rc::new(RefCell::new(String::from("a 0 first")));
    let told = marker.clone();
    world.nodes[0].instead = Some(Box::new(move |command| {
        (command.get(1)? == MARKER_SCRIPT.as_bytes()).then(|| bulk(&told.borrow()))
    }));
    (world.connected(), marker)
}

/// Replaces the first node's master with a replica that has all of its data.
fn promote_replica(world: &mut World, marker: &RefCell<String>) {
    *marker.borrow_mut() = "b 0 again".into();
    let id = world.id(0);
    world.engine.set_master(id, "10.0.0.7:6379");
    world.cut(0);
}

/// Promotes the first node's replica, and waits until the engine has connected to it.
fn fail_over(world: &mut World, marker: &RefCell<String>) {
    promote_replica(world, marker);
    world.live(ms(10));
    assert_eq!(world.ready(), world.nodes.len());
}

/// The quarantine after a failover: 5 s for clients to leave the old master, plus the TTL, plus 1%
/// of that sum and 2 ms for clock drift.
const AWAY: Duration = Duration::from_millis(15_152);

#[test]
fn node_does_not_vote_until_the_old_masters_locks_have_expired() {
    let (mut world, marker) = world(3);
    // This lock sets the longest TTL that the engine knows.
    let grant = world.acquired("r");
    world.release(grant.lease);
    world.settle();
    world.events.clear();
    fail_over(&mut world, &marker);
    let first = |world: &mut World| {
        let grant = world.acquired("r");
        let said = grant.attempt.to_string();
        world.release(grant.lease);
        world.settle();
        world.events.clear();
        (votes(&grant.attempt)[0].clone(), said)
    };
    let (vote, said) = first(&mut world);
    assert_eq!(vote, "not sent: quarantined for another 15.1s after a restart or failover");
    assert!(said.contains("; node-0 (master 10.0.0.7:6379): not sent: quarantined"), "{said}");
    world.live(AWAY - ms(20));
    assert!(first(&mut world).0.starts_with("not sent"));
    world.live(ms(20));
    assert_eq!(first(&mut world).0, "granted");
}

/// The lock may have expired on the old master and been granted to a client that still uses it.
#[test]
fn extension_does_not_count_a_node_in_failover_quarantine() {
    let (mut world, marker) = world(3);
    let grant = world.acquired("r");
    fail_over(&mut world, &marker);
    for _ in 0..5 {
        world.live(secs(3));
        world.extended_by_all(grant.lease).unwrap();
        let (_, change) = world.engine.votes(world.now, grant.lease).unwrap();
        let said = change.unwrap();
        let doubted =
            matches!(said.votes().next(), Some((_, Vote::Failed(NodeError::Restarted { .. }))));
        assert!(doubted, "{said}");
    }
    world.live(secs(1));
    world.extended_by_all(grant.lease).unwrap();
    let (_, change) = world.engine.votes(world.now, grant.lease).unwrap();
    // The node received every extension during the quarantine, so it still has the key.
    assert_eq!(votes(&change.unwrap())[0], "granted");
}

/// The old master holds the key until every client has left it.
#[test]
fn lock_that_outlasts_the_old_master_is_extended_at_once() {
    let (mut world, marker) = world(1);
    let grant = world.acquired("r");
    fail_over(&mut world, &marker);
    world.extended_by_all(grant.lease).unwrap();
    world.acquire(spec("other"));
    assert!(world.not_acquired().to_string().contains("quarantined"), "new locks wait for longer");
}

/// The old master may grant the lock again before every client has left it.
#[test]
fn lock_that_expires_while_the_old_master_is_in_use_is_not_extended() {
    let (mut world, marker) = world(1);
    let grant = world.acquired("r");
    world.live(world.engine.valid_until(grant.lease).since(world.now) - secs(5));
    fail_over(&mut world, &marker);
    let refused = world.extended_by_all(grant.lease).unwrap_err();
    assert!(matches!(refused, ExtendError::NoQuorum { .. }), "{refused}");
}

/// The writes pause for two seconds, at every stage of the longest keep-alive interval.
#[test]
fn default_keep_alive_survives_a_planned_failover_of_the_only_node() {
    for delay in (0..3400).step_by(100).map(ms) {
        let (mut world, marker) = world(1);
        let grant = world.acquired_by(world.kept_by_default("r"));
        world.live(delay);
        world.pass(secs(2));
        // The old master never runs what it has received in the pause.
        world.nodes[0].inbox.clear();
        promote_replica(&mut world, &marker);
        world.live(secs(30));
        assert_eq!(world.lost(grant.lease), None, "after {delay:?}");
    }
}

#[test]
fn only_a_single_node_that_can_fail_over_gets_more_extensions() {
    for (mut world, extensions) in [(world(1).0, 18), (world(3).0, 9), (World::new(1), 9)] {
        world.acquired_by(world.kept_by_default("r"));
        world.live(secs(31));
        let is_extension = |event: &&Event| matches!(event, Event::Extended { result: Ok(_), .. });
        assert_eq!(world.events.iter().filter(is_extension).count(), extensions);
    }
}

#[test]
fn marker_error_is_classified_as_transient_or_permanent() {
    for (reply, expected, is_permanent) in [
        ("READONLY You can't write", "READONLY: the failover marker is temporarily refused", false),
        (
            "ERR Error running script (call to f_1): @user_script:5: @user_script: 5: -NOREPLICAS Not enough",
            "NOREPLICAS: the failover marker is temporarily refused",
            false,
        ),
        (
            "NOPERM No permissions to access a key",
            "cannot write the failover marker (quorlock:run): the user lacks a key pattern that covers it",
            true,
        ),
        ("WRONGTYPE Operation", "cannot write the failover marker (quorlock:run)", true),
    ] {
        let (mut world, _) = world(1);
        world.nodes[0].instead = Some(Box::new(move |command| {
            (command.get(1)? == MARKER_SCRIPT.as_bytes()).then(|| format!("-{reply}\r\n").into())
        }));
        world.cut(0);
        world.live(ms(1));
        let (_, votes) = world.engine.nodes().connections();
        let error = votes[0].error().unwrap();
        assert_eq!((&*error.to_string(), error.is_permanent()), (expected, is_permanent));
    }
}

#[test]
fn min_hold_lengthens_a_failover_quarantine_only_for_its_resource() {
    let (mut world, marker) = world(1);
    hold(&mut world, spec("r"), secs(3600));
    world.nodes[0].delete_locks();
    fail_over(&mut world, &marker);
    world.live(AWAY);
    assert_eq!(["r", "other"].map(|name| is_quarantined(&mut world, spec(name))), [true, false]);
}

#[test]
fn error_advises_no_ttl_that_a_failover_would_end() {
    for (seconds, advice) in [
        (10, "a TTL of 10s: wait for it"),
        (30, "keep-alive; held locks need a TTL of at least 10s to survive a failover"),
    ] {
        let (mut world, marker) = world(1);
        fail_over(&mut world, &marker);
        world.acquire(Spec { ttl: ttl(secs(seconds)), ..spec("r") });
        let text = world.not_acquired().to_string();
        assert!(text.ends_with(advice), "{text}");
    }
}
