//! Changing credentials on a live connection, during the handshake and after a rejected login.

use std::{cell::Cell, rc::Rc, time::Duration};

use quorlock::internal::{Credentials, Secret, engine::Event};
use test_support::world::{TTL, World, kept, ms, secs, spec, watched};

fn credentials(password: &str) -> Credentials {
    Credentials { user: None, password: Some(Secret::new(password.into())) }
}

/// Returns a world with one node that accepts only `password`. The client starts with "old".
fn world(password: &'static str) -> World {
    let mut greetings = World::greetings(1);
    greetings[0].credentials = credentials("old");
    let mut world = World::with_greetings(greetings);
    world.nodes[0].instead = Some(Box::new(move |command| {
        let is_right = command.iter().any(|word| word == password.as_bytes());
        match &*command[0] {
            b"HELLO" if !is_right => Some(b"-WRONGPASS no\r\n".into()),
            b"AUTH" if is_right => Some(b"+OK\r\n".into()),
            b"AUTH" => Some(b"-WRONGPASS no\r\n".into()),
            _ => None,
        }
    }));
    world.pass(Duration::ZERO);
    world
}

fn set(world: &mut World, password: &str) {
    let node = world.id(0);
    world.engine.nodes_mut().set_credentials(world.now, node, credentials(password));
    world.carry();
}

/// The `+OK` reply to `AUTH` looks like a successful `SET`, and must not be counted as one.
#[test]
fn live_connection_sends_auth_after_its_pending_commands() {
    let mut world = world("old");
    world.settle();
    world.taken_until(world.now.after(Duration::from_secs(9)));
    world.acquire(spec("r"));
    set(&mut world, "old");
    world.acquire(spec("free"));
    let sent = String::from_utf8_lossy(&world.nodes[0].inbox).into_owned();
    assert!(sent.find("SET") < sent.find("AUTH"), "{sent}");
    world.settle();
    let [Event::NotAcquired { error, .. }, Event::Acquired { .. }] = &world.events[..] else {
        panic!("{:?}", world.events);
    };
    assert!(error.is_contended(), "{error}");
    assert_eq!(world.engine.stats().protocol_errors, 0);

    set(&mut world, "wrong");
    world.settle();
    let stats = world.engine.stats();
    let error = stats.nodes[0].login_error.as_ref().map(ToString::to_string);
    assert_eq!(error.as_deref(), Some("wrong user or password (WRONGPASS)"));
    assert_eq!(world.ready(), 1);
}

/// The reply to `AUTH` may be the last one that a closing connection waits for.
#[test]
fn pending_auth_does_not_keep_a_closing_connection_open() {
    let mut world = World::new(1);
    world.nodes[0].instead = Some(Box::new(|command| match &*command[0] {
        b"SET" => Some(b"-READONLY You can't write\r\n".into()),
        b"AUTH" => Some(b"+OK\r\n".into()),
        _ => None,
    }));
    world.acquire(spec("r"));
    set(&mut world, "new");
    world.answer(0);
    assert!(!world.nodes[0].connected);
}

#[test]
fn new_credentials_retry_a_rejected_login_at_once() {
    for is_refused_before in [false, true] {
        let mut world = world("new");
        if is_refused_before {
            world.settle();
            assert_eq!(world.ready(), 0);
        }
        set(&mut world, "new");
        // No time passes.
        for _ in 0..3 {
            world.settle();
            world.pass(Duration::ZERO);
        }
        assert_eq!(world.ready(), 1, "{is_refused_before}");
    }
}

/// The handshake succeeds with the old credentials, and the new ones are sent after it.
#[test]
fn credentials_changed_during_the_handshake_are_sent_after_it() {
    let mut world = world("old");
    set(&mut world, "new");
    world.settle();
    assert_eq!(world.ready(), 1);
    assert!(world.engine.stats().nodes[0].login_error.is_some());
}

/// Closes the connection to `node` and makes it refuse logins. Returns the number of refusals.
fn refuse_logins(world: &mut World, node: usize) -> Rc<Cell<usize>> {
    let refusals = Rc::new(Cell::new(0));
    let count = refusals.clone();
    world.nodes[node].instead = Some(Box::new(move |command| {
        count.set(count.get() + usize::from(command[0] == b"HELLO"));
        Some(b"-WRONGPASS no\r\n".into())
    }));
    world.cut(node);
    refusals
}

#[test]
fn kept_lock_survives_refused_logins_until_just_before_it_expires() {
    for outage in (1..=19).map(|halves| ms(500) * halves) {
        let mut world = World::new(1);
        let grant = world.acquired_by(kept("r", None));
        let refusals = refuse_logins(&mut world, 0);
        world.live(outage);
        world.nodes[0].instead = None;
        world.live(((TTL - outage) / 7).max(ms(250)));
        assert_eq!(world.ready(), 1, "after {outage:?}");
        world.live(TTL * 2);
        assert_eq!(world.lost(grant.lease), None, "after {outage:?}");
        assert!((1..=24).contains(&refusals.get()), "{} refusals", refusals.get());
    }
}

#[test]
fn lock_with_a_quorum_does_not_hasten_a_refused_node() {
    let mut world = World::new(3);
    let grant = world.acquired_by(kept("r", None));
    let refusals = refuse_logins(&mut world, 0);
    world.live(secs(120));
    assert_eq!(world.lost(grant.lease), None);
    assert!((7..=12).contains(&refusals.get()), "{} refusals", refusals.get());
}

#[test]
fn refused_logins_slow_down_after_the_lock_has_expired() {
    let mut world = World::new(1);
    world.acquired_by(watched("r"));
    let refusals = refuse_logins(&mut world, 0);
    world.live(TTL + secs(1));
    refusals.set(0);
    world.live(secs(60));
    assert!((2..=4).contains(&refusals.get()), "{} refusals", refusals.get());
}
