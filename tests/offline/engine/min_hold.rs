//! Minimum hold time: a lock that is released early keeps its keys until that time has passed.

use std::{mem, time::Duration};

use quorlock::{
    AcquireError, NodeError, Vote,
    internal::{
        engine::{Event, Grant, Reporting, Settings},
        kind::LockKind,
        lease::Ownership,
        names,
        request::Spec,
        time::Time,
        ttl::Ttl,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, secs, spec, ttl, watched};

use super::{
    defence::drop_guard,
    holders::{Holder, fixed, for_each_holder, reader, unchanged},
};

const AT_LEAST: Duration = Duration::from_secs(30);

/// Releases the lock with a minimum hold time of `AT_LEAST`, counted from its acquisition.
fn let_go(world: &mut World, grant: &Grant) {
    let_go_of(world, grant, b"r", AT_LEAST);
}

fn let_go_of(world: &mut World, grant: &Grant, resource: &[u8], min_hold: Duration) {
    let (token, node_timeout, min_hold) =
        (grant.token, NODE_TIMEOUT, Some(Ttl::round_up(min_hold)));
    let own = Ownership { kind: grant.kind, resource, token, node_timeout, min_hold };
    world.engine.release_owned(world.now, grant.lease, own, Reporting::Awaited);
    world.carry();
}

fn is_held(world: &World) -> [bool; 3] {
    world.holders("r").iter().map(Option::is_some).collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn keys_remain_for_the_rest_of_the_min_hold() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.live(secs(4));
    let_go(&mut world, &grant);
    world.settle();
    assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
    assert_eq!(world.engine.leases().releasing(), 0);
    world.live(secs(26));
    assert_eq!(is_held(&world), [true; 3]);
    world.live(ms(1));
    assert_eq!(is_held(&world), [false; 3]);
}

/// A node that receives the release late gets only the remaining time, or deletes the key if none
/// remains.
#[test]
fn late_release_does_not_prolong_the_min_hold() {
    for (away, held) in [(secs(20), true), (secs(40), false)] {
        let mut world = World::new(3);
        let grant = world.acquired("r");
        // Without the release, the key would live for an hour on this node.
        let hour = world.now.after(secs(3600));
        world.nodes[0].keys.values_mut().for_each(|(_, until)| *until = hour);
        world.nodes[0].up = false;
        world.cut(0);
        let_go(&mut world, &grant);
        world.live(away);
        world.nodes[0].up = true;
        world.live(secs(3));
        assert_eq!(is_held(&world), [held; 3]);
        world.live(secs(10));
        assert_eq!(is_held(&world), [false; 3]);
        assert_eq!(world.engine.leases().releasing(), 0);
    }
}

#[test]
fn local_waiter_acquires_only_after_the_min_hold() {
    let change = |settings: &mut Settings| settings.max_handoffs = 7;
    let mut world = World::with_settings(World::greetings(3), change).connected();
    let grant = world.acquired_by(watched("r"));
    for patience in [secs(10), secs(60)] {
        world.acquire(Spec { deadline: Some(world.now.after(patience)), ..watched("r") });
    }
    let_go(&mut world, &grant);
    world.live(secs(11));
    assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
    let Event::NotAcquired { error: error @ AcquireError::DeadlineExceeded(_), .. } =
        world.events.remove(0)
    else {
        panic!("{:?}", world.events)
    };
    assert!(error.is_contended(), "{error}");
    world.live(secs(18));
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.live(secs(2));
    assert_ne!(world.granted().token, grant.token);
}

/// Another client may have acquired the lock since it was lost.
#[test]
fn lost_lock_is_released_without_min_hold() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    // A node with a slow clock still has the key.
    let late = world.now.after(TTL * 2);
    world.nodes[0].keys.values_mut().for_each(|(_, until)| *until = late);
    world.live(TTL);
    assert!(is_held(&world)[0]);
    let_go(&mut world, &grant);
    world.settle();
    assert_eq!(is_held(&world), [false; 3]);
}

/// Node 2 grants the offer before it runs the release, and its notice arrives after the release.
#[test]
fn late_grant_from_the_queue_keeps_the_min_hold() {
    for is_lease_freed in [false, true] {
        let mut world = World::new(3);
        world.taken_until(world.now.after(secs(600)));
        world.acquire(Spec { deadline: Some(world.now.after(secs(60))), ..watched("r") });
        world.live(Duration::ZERO);
        (0..3).for_each(|node| world.release_as_other(node));
        (0..2).for_each(|node| world.deliver(node));
        let grant = world.granted();
        let_go(&mut world, &grant);
        if is_lease_freed {
            let notice = mem::take(&mut world.nodes[2].outbox);
            world.settle();
            world.feed(2, &notice);
        }
        world.live(AT_LEAST);
        assert_eq!(is_held(&world), [true; 3]);
        world.live(ms(2));
        assert_eq!(is_held(&world), [false; 3]);
    }
}

/// Acquires a lock, and releases it with a minimum hold time of `min_hold`.
pub(super) fn hold(world: &mut World, spec: Spec<'_>, min_hold: Duration) {
    let grant = world.acquired_by(spec);
    let_go_of(world, &grant, spec.resource, min_hold);
    world.settle();
    world.events.clear();
}

/// Restarts node 0 without its data, and waits until the quarantine for `TTL` has ended.
pub(super) fn restart(world: &mut World) {
    world.nodes[0].set_run_id("another");
    world.nodes[0].delete_locks();
    world.cut(0);
    world.live(2 * TTL);
}

/// Returns `true` if the only node is quarantined for `spec`. It must otherwise grant the lock.
pub(super) fn is_quarantined(world: &mut World, spec: Spec<'_>) -> bool {
    world.acquire(spec);
    world.settle();
    if matches!(world.events[..], [Event::Acquired { .. }]) {
        let grant = world.granted();
        world.engine.release(world.now, grant.lease, Reporting::Unawaited);
        world.carry();
        world.settle();
        return false;
    }
    let attempt = world.no_quorum();
    let is_restart = |vote: &Vote| matches!(vote.error(), Some(NodeError::Restarted { .. }));
    assert!(attempt.votes().all(|(_, vote)| is_restart(vote)), "{attempt}");
    true
}

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn min_hold_lengthens_the_quarantine_only_for_its_resources() {
    let list = |resources: [&[u8]; 2]| {
        let mut list = Vec::new();
        resources.iter().for_each(|resource| names::push(&mut list, &[resource]));
        list
    };
    let (held, overlapping) = (list([b"a", b"b"]), list([b"free", b"r"]));
    let all = |resource| Spec { kind: LockKind::MultiResource, resource, ..spec("") };
    let permit = Spec { kind: LockKind::Permit, max_holders: 2, ..spec("p") };
    let mut world = World::new(1);
    [spec("r"), all(&held), permit].into_iter().for_each(|spec| hold(&mut world, spec, HOUR));
    restart(&mut world);
    assert!(!is_quarantined(&mut world, spec("free")));
    assert_eq!(world.engine.nodes().quarantine_remaining(world.now, world.id(0)), None);
    let affected = [spec("r"), spec("b"), all(&overlapping), permit];
    world.live(HOUR - 3 * TTL);
    assert_eq!(affected.map(|spec| is_quarantined(&mut world, spec)), [true; 4]);
    world.live(secs(60));
    assert_eq!(affected.map(|spec| is_quarantined(&mut world, spec)), [false; 4]);
}

/// The key is free on the restarted node, so the node's queue would grant an offer.
#[test]
fn waiter_sleeps_until_the_quarantine_of_its_resource_ends() {
    let mut world = World::new(1);
    hold(&mut world, spec("r"), secs(100));
    restart(&mut world);
    world.take_logs();
    world.acquire(Spec { deadline: Some(world.now.after(HOUR)), ..watched("r") });
    world.live(secs(79));
    assert!(world.events.is_empty(), "{:?}", world.events);
    assert_eq!(world.take_logs()[0].len(), 0);
    world.live(secs(4));
    world.granted();
}

const DAY: Duration = Duration::from_secs(86_400);

/// A monthly job runs for 20 hours and has a hold of 27 days. Its node restarts on day 20.
#[test]
fn restart_during_a_long_hold_neither_repeats_the_job_nor_blocks_its_next_run() {
    for ttl_max in [None, Some(ttl(DAY))] {
        let change = |settings: &mut Settings| settings.longest_ttl = ttl_max;
        let mut world = World::with_settings(World::greetings(1), change).connected();
        let grant = world.acquired_by(Spec { ttl: ttl(DAY), ..spec("r") });
        world.live(20 * HOUR);
        let_go_of(&mut world, &grant, b"r", 27 * DAY);
        world.live(19 * DAY + 4 * HOUR);
        world.events.clear();
        restart(&mut world);
        world.live(7 * DAY - HOUR);
        assert_eq!(["r", "free"].map(|name| is_quarantined(&mut world, spec(name))), [true, false]);
        // The drift allowance is six and a half hours.
        world.live(8 * HOUR);
        assert!(!is_quarantined(&mut world, spec("r")));
        // The node cannot have lost the next run's hold, so a forced release frees the lock.
        hold(&mut world, spec("r"), 27 * DAY);
        world.nodes[0].delete_locks();
        assert!(!is_quarantined(&mut world, spec("r")));
    }
}

#[test]
fn ended_hold_lengthens_a_quarantine_to_at_most_ttl_max_or_a_day() {
    for (ttl_max, quarantine) in [(None, DAY), (Some(ttl(HOUR)), HOUR)] {
        let change = |settings: &mut Settings| settings.longest_ttl = ttl_max;
        let mut world = World::with_settings(World::greetings(1), change).connected();
        hold(&mut world, spec("r"), 2 * DAY);
        world.live(3 * DAY);
        restart(&mut world);
        world.live(quarantine - 3 * TTL);
        assert!(is_quarantined(&mut world, spec("r")));
        world.live(quarantine / 50);
        assert!(!is_quarantined(&mut world, spec("r")));
    }
}

/// Sends a minimum hold to the nodes. Returns `true` if that has needed a command.
fn write(holder: &mut Holder<'_>, min_hold: Option<Duration>) -> bool {
    let world = &mut holder.world;
    world.events.clear();
    let min_hold = min_hold.map(Ttl::round_up);
    let is_sent = world.engine.write_min_hold(world.now, holder.grant.lease, min_hold);
    world.carry();
    world.live(Duration::ZERO);
    world.live(ms(1));
    if is_sent {
        world.extended().unwrap();
    }
    is_sent
}

/// Checks that the keys would last until `end` if the holder's process exited now.
#[track_caller]
fn assert_expires_at(holder: &mut Holder<'_>, end: Time) {
    let now = mem::replace(&mut holder.world.now, end.before(ms(2)));
    assert!(holder.is_locked(), "the keys expire early");
    holder.world.now = end.after(ms(2));
    assert!(holder.is_free(), "the keys expire late");
    holder.world.now = now;
}

#[test]
fn written_hold_needs_no_release_and_keeps_the_validity() {
    for change in [unchanged, fixed] {
        for_each_holder(change, |mut holder| {
            let end = holder.world.now.after(AT_LEAST);
            holder.world.live(secs(1));
            let before = holder.world.engine.valid_until(holder.grant.lease);
            assert!(write(&mut holder, Some(AT_LEAST)));
            assert_eq!(holder.world.engine.valid_until(holder.grant.lease), before);
            assert_expires_at(&mut holder, end);
        });
    }
}

#[test]
fn written_hold_outlasts_extensions_and_write_backs() {
    for_each_holder(unchanged, |mut holder| {
        let end = holder.world.now.after(AT_LEAST);
        write(&mut holder, Some(AT_LEAST));
        holder.world.live(TTL / 2);
        assert_expires_at(&mut holder, end);
        holder.world.extend(holder.grant.lease, TTL / 5).unwrap();
        holder.world.live(ms(20));
        assert_expires_at(&mut holder, end);
        if holder.world.nodes.len() > 1 {
            holder.world.flush(1);
            holder.world.live(ms(20));
            assert_expires_at(&mut holder, end);
        }
    });
}

#[test]
fn written_hold_reaches_a_node_that_is_repaired_later() {
    for_each_holder(unchanged, |mut holder| {
        let end = holder.world.now.after(AT_LEAST);
        if holder.world.nodes.len() > 1 {
            holder.world.nodes[2].up = false;
            holder.world.restart(2);
            write(&mut holder, Some(AT_LEAST));
            holder.world.nodes[2].up = true;
            holder.world.live(secs(2));
            assert_expires_at(&mut holder, end);
        }
    });
}

#[test]
fn written_hold_outlasts_a_batch_of_extensions() {
    let mut holder = Holder::new(3, Spec { kind: LockKind::Exclusive, max_holders: 0, ..reader() });
    let end = holder.world.now.after(AT_LEAST);
    holder.world.acquired_by(Spec { resource: b"t", ..holder.spec });
    write(&mut holder, Some(AT_LEAST));
    holder.world.live(TTL);
    assert_expires_at(&mut holder, end);
}

#[test]
fn group_with_a_written_hold_keeps_its_entry() {
    let mut holder = Holder::member(3, reader());
    let end = holder.world.now.after(AT_LEAST);
    write(&mut holder, Some(AT_LEAST));
    holder.world.live(secs(1));
    let before = holder.world.holders("r");
    let newcomer = holder.world.acquired_by(reader());
    holder.world.live(ms(1));
    drop_guard(&mut holder.world, &newcomer);
    let token = before[0].as_ref().unwrap().split(' ').next_back().unwrap().trim();
    assert!(holder.world.holders("r")[0].as_ref().unwrap().contains(token), "the group has moved");
    assert_expires_at(&mut holder, end);
}

#[test]
fn lowered_or_cancelled_hold_lowers_the_expiry() {
    for_each_holder(unchanged, |mut holder| {
        let start = holder.world.now;
        write(&mut holder, Some(AT_LEAST));
        assert!(write(&mut holder, Some(2 * TTL)));
        assert_expires_at(&mut holder, start.after(2 * TTL));
        let end = holder.world.now.after(TTL);
        assert!(write(&mut holder, None));
        assert_expires_at(&mut holder, end);
    });
}

#[test]
fn hold_within_the_validity_sends_nothing_but_outlasts_a_shortening() {
    for_each_holder(unchanged, |mut holder| {
        let end = holder.world.now.after(TTL / 2);
        holder.world.take_logs();
        assert!(!write(&mut holder, Some(TTL / 2)));
        assert!(holder.world.take_logs().concat().is_empty());
        holder.world.extend(holder.grant.lease, secs(1)).unwrap();
        holder.world.live(ms(1));
        assert_expires_at(&mut holder, end);
    });
}
