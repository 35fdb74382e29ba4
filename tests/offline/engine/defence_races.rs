//! Coincidences that must not undo a waiter's caution, a start-up quarantine or the end of a locker.

use std::{cell::Cell, rc::Rc};

use quorlock::{
    LostReason,
    internal::{engine::SendWindow, request::Spec},
};
use test_support::world::{TTL, World, ms, secs, spec, ttl};

use super::model::bulk;

/// Returns one node on which another client holds "r" for a minute, and a labelled waiter that
/// checks only when it is notified.
fn waiting_world() -> World {
    let mut world = World::with_settings(World::greetings(1), |settings| {
        settings.label = "host:1".into();
        settings.recheck = secs(3600);
    })
    .connected();
    world.taken_until(world.now.after(secs(60)));
    world.acquire(Spec { deadline: Some(world.now.after(secs(100))), ..spec("r") });
    world.live(secs(1));
    world
}

/// A waiter replaces its token when its connection closes.
#[test]
fn withdrawn_offer_does_not_erase_the_expiry_seen_before_a_restart() {
    let mut world = waiting_world();
    world.nodes[0].keys.clear();
    world.nodes[0].queues.clear();
    world.nodes[0].run_id = "restarted".into();
    world.cut(0);
    world.live(secs(58));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(secs(2));
    world.granted();
}

/// A waiter replaces a token whose date is ten seconds old at its next check.
#[test]
fn outdated_offer_does_not_take_a_vanished_lock() {
    let mut world = waiting_world();
    let offered = world.entries(0);
    world.live(secs(11));
    assert_eq!(world.entries(0), offered);
    world.delete(0, "r");
    world.live(ms(90));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(ms(100));
    assert_ne!(Some(world.granted().token), offered[0].1);
}

/// Redis 5 reports no clock, and takes its uptime from a time that it updates ten times a second.
#[test]
fn lagging_uptime_does_not_end_the_startup_quarantine() {
    let mut world = World::unconnected(1);
    let uptime = Rc::new(Cell::new(0));
    let reported = Rc::clone(&uptime);
    world.nodes[0].instead = Some(Box::new(move |command| {
        let info = format!("run_id:new\r\nuptime_in_seconds:{}\r\n", reported.get());
        (command[0] == b"INFO").then(|| bulk(&info))
    }));
    world.engine.set_default_ttl(ttl(TTL));
    let mut world = world.connected();
    world.acquire(Spec { deadline: Some(world.now.after(secs(30))), ..spec("r") });
    world.live(ms(1100));
    uptime.set(1);
    world.live(secs(8));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(secs(3));
    world.granted();
}

#[test]
fn second_restart_does_not_make_the_uptime_seem_false() {
    let mut world = World::unconnected(1);
    let run = Rc::new(Cell::new(1));
    let reported = Rc::clone(&run);
    world.nodes[0].instead = Some(Box::new(move |command| {
        let info = format!("run_id:{}\r\nuptime_in_seconds:0\r\n", reported.get());
        (command[0] == b"INFO").then(|| bulk(&info))
    }));
    world.engine.set_default_ttl(ttl(TTL));
    let mut world = world.connected();
    world.live(ms(700));
    run.set(2);
    world.cut(0);
    world.live(ms(900));
    assert_eq!(world.ready(), 1);
    assert!(world.nodes[0].keys.is_empty(), "the uptime is recorded as false");
}

#[test]
fn close_returns_while_an_extension_is_postponed() {
    let mut world = World::with_settings(World::greetings(1), |settings| {
        settings.send_window = SendWindow { bytes_per_ms: 0, bytes_min: 1, bytes_max: 1 };
    })
    .connected();
    let grants = ["a", "b"].map(|resource| world.acquired(resource));
    for grant in &grants {
        world.extend(grant.lease, 2 * TTL).unwrap();
    }
    world.engine.close(world.now);
    world.carry();
    for grant in &grants {
        assert_eq!(world.lost(grant.lease), Some(LostReason::Closed));
    }
    world.events.clear();
    world.settle();
    assert_eq!([world.extended(), world.extended()].map(|result| result.is_ok()), [true; 2]);
}
