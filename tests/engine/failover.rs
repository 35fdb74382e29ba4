//! A node that fails over from one server to another: what it says when it is greeted, and for how long its word counts less.

use std::{cell::RefCell, rc::Rc, time::Duration};

use quorlock::{ExtendError, NodeError, Vote, internal::failover::marker::MARK};

use crate::{
    model::bulk,
    world::{World, ms, secs, spec, votes},
};

/// So many nodes, of which the first one fails over, and what its marker says.
fn world(nodes: usize) -> (World, Rc<RefCell<String>>) {
    let mut greetings = World::greetings(nodes);
    greetings[0].marker = Some(b"lock:quorlock:run".as_slice().into());
    let mut world = World::with_greetings(greetings);
    let marker = Rc::new(RefCell::new(String::from("a 0 first")));
    let told = marker.clone();
    world.nodes[0].instead = Some(Box::new(move |command| {
        (command.get(1)? == MARK.as_bytes()).then(|| bulk(&told.borrow()))
    }));
    (world.connected(), marker)
}

/// A replica with everything that was copied takes the place of the first node's master.
fn fail_over(world: &mut World, marker: &RefCell<String>) {
    *marker.borrow_mut() = "b 0 again".into();
    let id = world.id(0);
    world.engine.led_by(id, "10.0.0.7:6379");
    world.cut(0);
    world.live(ms(10));
    assert_eq!(world.ready(), world.nodes.len());
}

/// Those who use the master before have left it by then, and what it has granted them is over: five seconds, the ttl, and one
/// percent of that and two milliseconds.
const AWAY: Duration = Duration::from_millis(15_152);

#[test]
fn it_has_no_vote_until_what_the_master_before_has_granted_is_over() {
    let (mut world, marker) = world(3);
    // By which it is known how long locks live.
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
    assert_eq!(vote, "not sent: restarted, asked for no new lock for another 15.1s");
    assert!(said.contains("; node-0 (master 10.0.0.7:6379): not sent: restarted"), "{said}");
    world.live(AWAY - ms(20));
    assert!(first(&mut world).0.starts_with("not sent"));
    world.live(ms(20));
    assert_eq!(first(&mut world).0, "granted");
}

/// The master before may have let it end there, and given it to a client that had not left.
#[test]
fn that_it_still_holds_a_lock_does_not_count_until_then() {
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
    // It was asked all the same, and has kept it.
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
    assert!(world.not_acquired().to_string().contains("restarted"), "new locks wait for longer");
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

#[test]
fn why_there_is_no_marker_decides_whether_it_is_tried_again_soon() {
    for (reply, expected, is_permanent) in [
        ("READONLY You can't write", "READONLY: refused the marker for now", false),
        (
            "ERR Error running script (call to f_1): @user_script:5: @user_script: 5: -NOREPLICAS Not enough",
            "NOREPLICAS: refused the marker for now",
            false,
        ),
        (
            "NOPERM No permissions to access a key",
            "may not keep the marker of failovers (quorlock:run): the user lacks a key pattern that covers it",
            true,
        ),
        ("WRONGTYPE Operation", "cannot keep the marker of failovers (quorlock:run)", true),
    ] {
        let (mut world, _) = world(1);
        world.nodes[0].instead = Some(Box::new(move |command| {
            (command.get(1)? == MARK.as_bytes()).then(|| format!("-{reply}\r\n").into())
        }));
        world.cut(0);
        world.live(ms(1));
        let (_, votes) = world.engine.connections();
        let error = votes[0].error().unwrap();
        assert_eq!((&*error.to_string(), error.is_permanent()), (expected, is_permanent));
    }
}
