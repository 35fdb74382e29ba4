//! A guard keeps others out until its work has stopped: its watch, write-back and defence.

use std::time::Duration;

use quorlock::{
    AcquireError, ExtendError, Fencing, LostReason, ReleaseError, Token,
    internal::{
        engine::{Event, Grant, Reporting, SendWindow, Settings},
        kind::LockKind,
        lease::Ownership,
        names,
        request::Spec,
    },
};
use test_support::world::{
    KEY, NODE_TIMEOUT, Rival, TTL, WATCH_DELAY, World, kept, ms, secs, ttl, votes, watched,
};

use super::{
    fencing::commands,
    holders::{Holder, reader},
};

/// Returns a world with a locker's default settings for repairs and handoffs.
pub fn world(nodes: usize) -> World {
    let change = |it: &mut Settings| (it.max_handoffs, it.repair) = (7, true);
    World::with_settings(World::greetings(nodes), change).connected()
}

/// Runs `test` with a default request for every kind of lock, on each of the numbers of `nodes`.
pub fn for_each_kind(nodes: &[usize], test: impl Fn(usize, Spec<'_>)) {
    let two = two_names();
    let plain = world(1).kept_by_default("r");
    let several = Spec { kind: LockKind::MultiResource, resource: &two, ..plain };
    let slot = Spec { kind: LockKind::AnySlot, resource: &two, ..plain };
    let shared = Spec { kind: LockKind::Shared, max_holders: 100, ..plain };
    let permit = Spec { kind: LockKind::Permit, max_holders: 2, ..plain };
    let one_trip = Spec { fencing: Fencing::OneRoundTrip, ..plain };
    let fenceable = [plain, several, slot, shared];
    let fenced = fenceable.map(|spec| Spec { fencing: Fencing::Confirmed, ..spec });
    for spec in fenceable.into_iter().chain(fenced).chain([permit, one_trip]) {
        for nodes in nodes {
            println!("{:?} with {:?} on {nodes}", spec.kind, spec.fencing);
            test(*nodes, spec);
        }
    }
}

pub fn two_names() -> Vec<u8> {
    let mut two = Vec::new();
    [b"r", b"s"].iter().for_each(|name| names::push(&mut two, &[*name]));
    two
}

/// Returns a world in which a lock has been held, and watched, for a second.
fn holding(nodes: usize, spec: Spec<'_>) -> (World, Grant) {
    let mut world = world(nodes);
    let grant = world.acquired_by(spec);
    world.live(secs(1));
    world.events.clear();
    world.take_logs();
    (world, grant)
}

/// Returns the number of keys on each node that contain `token`.
fn stored(world: &World, token: Token) -> Vec<usize> {
    let [first, second] = ["r", "s"].map(|resource| world.holders(resource));
    let has_token = |value: &&String| value.contains(token.as_str());
    let count = |(a, b): (&Option<_>, &Option<_>)| a.iter().chain(b).filter(has_token).count();
    first.iter().zip(&second).map(count).collect()
}

fn is_free(world: &World) -> bool {
    ["r", "s"].iter().flat_map(|resource| world.holders(resource)).all(|it| it.is_none())
}

pub fn flush_all(world: &mut World) {
    (0..world.nodes.len()).for_each(|node| world.flush(node));
    world.live(ms(20));
}

pub fn owner<'a>(spec: Spec<'a>, grant: &Grant) -> Ownership<'a> {
    Ownership {
        kind: grant.kind,
        resource: grant.resource(spec.resource),
        token: grant.token,
        node_timeout: NODE_TIMEOUT,
        min_hold: None,
    }
}

/// Discards the pending events, and returns the grant among them.
pub fn take_grant(world: &mut World) -> Option<Grant> {
    world.events.drain(..).find_map(|event| match event {
        Event::Acquired { grant, .. } => Some(grant),
        _ => None,
    })
}

/// Releases a lock as a dropped guard does.
pub fn drop_guard(world: &mut World, grant: &Grant) {
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.carry();
    world.settle();
}

pub fn waiting<'a>(world: &World, spec: Spec<'a>) -> Spec<'a> {
    Spec { deadline: Some(world.now.after(secs(60))), ..spec }
}

/// Returns the number of commands that each node has run, including those that its log omits.
fn totals(world: &World) -> Vec<usize> {
    world.nodes.iter().map(|node| node.commands).collect()
}

/// Checks that `scene` costs every kind of lock as many commands as a lock without keep-alive,
/// and that none of them is the read of a watch.
fn assert_costs_nothing(nodes: &[usize], scene: impl Fn(&mut World, Spec<'_>)) {
    for_each_kind(nodes, |nodes, spec| {
        let [fixed, default] = [watched("r").supervision, spec.supervision].map(|supervision| {
            let mut world = world(nodes);
            for node in &mut world.nodes {
                node.instead = Some(Box::new(|command| {
                    assert_ne!(command[0], b"GETRANGE");
                    None
                }));
            }
            scene(&mut world, Spec { supervision, ..spec });
            world.live(TTL);
            totals(&world)
        });
        assert_eq!(default, fixed);
    });
}

/// Takes the pending grant, and releases it just before its watch would start.
fn hold_briefly(world: &mut World) {
    let grant = take_grant(world).unwrap();
    world.live(WATCH_DELAY - ms(1));
    drop_guard(world, &grant);
}

#[test]
fn short_hold_costs_no_command() {
    assert_costs_nothing(&[1, 3], |world, spec| {
        for _ in 0..3 {
            world.acquire(spec);
            world.settle();
            hold_briefly(world);
        }
    });
}

#[test]
fn short_hold_of_a_bare_quorum_costs_no_command() {
    assert_costs_nothing(&[3], |world, spec| {
        for key in [KEY, b"lock:s"] {
            let theirs = (b"theirs".to_vec(), world.now.after(ms(10)));
            world.nodes[2].keys.insert(key.to_vec(), theirs);
        }
        world.acquire(spec);
        world.settle();
        hold_briefly(world);
    });
}

/// The time in the queue does not count towards the delay of the watch.
#[test]
fn short_hold_after_a_wait_costs_no_command() {
    assert_costs_nothing(&[1, 3], |world, spec| {
        world.taken_until(world.now.after(TTL));
        for node in &mut world.nodes {
            let theirs = node.keys[KEY].clone();
            node.keys.extend((spec.kind == LockKind::AnySlot).then(|| (b"lock:s".into(), theirs)));
        }
        world.acquire(waiting(world, spec));
        world.live(ms(300));
        (0..world.nodes.len()).for_each(|node| world.release_as_other(node));
        world.live(Duration::ZERO);
        hold_briefly(world);
    });
}

#[test]
fn short_holds_that_are_handed_off_cost_no_command() {
    for hold in [ms(1), ms(30), WATCH_DELAY - ms(1)] {
        assert_costs_nothing(&[1, 3], |world, spec| {
            if !matches!(spec.kind, LockKind::Exclusive | LockKind::MultiResource) {
                return;
            }
            // After the node timeout, a kept-alive lock is handed off only if every node votes.
            let spec = Spec { node_timeout: secs(1), ..spec };
            // A distant lock is handed off for longer than the delay of the watch.
            let mut grant = world.acquired_after(ms(25), spec);
            for _ in 0..6 {
                world.acquire(waiting(world, spec));
                world.live(hold);
                drop_guard(world, &grant);
                world.live(Duration::ZERO);
                grant = take_grant(world).unwrap();
            }
            drop_guard(world, &grant);
        });
    }
}

/// With the default keep-alive, the next holder repairs nothing at first. The planned repair must not
/// keep its timer due meanwhile.
#[test]
fn handoff_postpones_a_planned_repair() {
    let mut world = world(3);
    world.nodes[2].instead = Some(Box::new(|_| Some(b"-OOM command not allowed\r\n".to_vec())));
    let grant = world.acquired_by(kept("r", None));
    world.acquire(waiting(&world, world.kept_by_default("r")));
    world.live(ms(5));
    drop_guard(&mut world, &grant);
    assert_eq!(take_grant(&mut world).unwrap().token, grant.token);
    world.nodes[2].instead = None;
    world.live(WATCH_DELAY - ms(1));
    assert_eq!(world.held_by(grant.token), [0, 1]);
    world.live(ms(2));
    assert_eq!(world.held_by(grant.token), [0, 1, 2]);
}

#[test]
fn short_holds_of_a_cached_lock_cost_no_command() {
    for nodes in [1, 3] {
        let mut world = world(nodes);
        let spec = Spec { lease_cache: Some(ttl(TTL)), ..world.kept_by_default("r") };
        world.acquire(spec);
        world.settle();
        hold_briefly(&mut world);
        let before = totals(&world);
        for _ in 0..10 {
            world.acquire(spec);
            hold_briefly(&mut world);
        }
        assert_eq!(totals(&world), before);
    }
}

#[test]
fn watch_starts_after_its_delay_and_reads_each_key_once() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let mut world = world(nodes);
        let grant = world.acquired_by(Spec { fencing: Fencing::Off, ..spec });
        let before = totals(&world);
        world.live(WATCH_DELAY - ms(1));
        assert_eq!(totals(&world), before);
        world.live(ms(1));
        let tracked: Vec<_> = world.nodes.iter().map(|node| node.watched.len()).collect();
        assert_eq!(tracked, stored(&world, grant.token));
        world.live(secs(3));
        assert_eq!(totals(&world), vec![before[0] + 2 * tracked[0]; nodes]);
    });
}

#[test]
fn written_back_key_does_not_count_towards_a_release() {
    let check = |mut holder: Holder<'_>| {
        let world = &mut holder.world;
        world.live(secs(1));
        ["r", "s"].iter().for_each(|name| world.delete(0, name));
        world.live(ms(20));
        world.nodes[1].delete_locks();
        assert!(!holder.release());
    };
    for_each_kind(&[3], |nodes, spec| check(Holder::new(nodes, spec)));
    let mut member = Holder::member(3, reader());
    assert!(member.world.acquired_by(reader()).is_member);
    check(member);
}

#[test]
fn deletion_before_the_watch_is_found_when_it_starts() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let mut world = world(nodes);
        let grant = world.acquired_by(spec);
        let before = stored(&world, grant.token);
        world.nodes.iter_mut().for_each(|node| node.delete_locks());
        world.live(WATCH_DELAY);
        assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
        assert_eq!(stored(&world, grant.token), before);
    });
}

#[test]
fn lock_is_checked_after_a_reconnect() {
    for (tracking, is_kept) in [(true, true), (true, false), (false, true), (false, false)] {
        for_each_kind(&[1], |_, spec| {
            let mut greetings = World::greetings(1);
            greetings[0].tracking = tracking;
            let mut world = World::with_settings(greetings, |it| it.repair = true).connected();
            let grant = world.acquired_by(spec);
            let before = stored(&world, grant.token);
            world.live(secs(1));
            world.cut(0);
            if !is_kept {
                world.nodes[0].delete_locks();
            }
            world.live(ms(500));
            assert_eq!(world.lost(grant.lease).is_none(), is_kept, "tracking: {tracking}");
            assert_eq!(stored(&world, grant.token), before, "tracking: {tracking}");
            let settled = totals(&world)[0];
            world.live(secs(1));
            let marker_reads = if tracking { 0 } else { 2 };
            assert_eq!(totals(&world), [settled + marker_reads], "tracking: {tracking}");
        });
    }
}

#[test]
fn lock_survives_a_flush_of_a_minority() {
    for_each_kind(&[3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        world.flush(1);
        world.settle();
        assert_eq!(stored(&world, grant.token), before);
        world.live(2 * TTL);
        world.nodes[0].up = false;
        world.cut(0);
        world.live(2 * TTL);
        assert_eq!(world.lost(grant.lease), None);
    });
}

#[test]
fn lost_lock_is_written_back_until_its_release() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        for _ in 0..3 {
            flush_all(&mut world);
            assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
            assert_eq!(stored(&world, grant.token), before);
        }
        assert!(world.extend(grant.lease, TTL).is_err());
        world.events.clear();
        world.engine.release_owned(world.now, grant.lease, owner(spec, &grant), Reporting::Awaited);
        world.carry();
        world.settle();
        let events = &world.events[..];
        assert!(
            matches!(events, [Event::Released { result: Err(ReleaseError::NotHeld(_)), .. }]),
            "{events:?}"
        );
        assert!(is_free(&world) && !world.engine.leases().has_locks());
    });
}

/// Each key is back before the next one is deleted.
#[test]
fn deletion_from_one_node_after_another_loses_the_lock() {
    for_each_kind(&[3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        for node in 0..2 {
            assert_eq!(world.lost(grant.lease), None);
            ["r", "s"].iter().for_each(|resource| world.delete(node, resource));
            world.live(ms(300));
            assert_eq!(stored(&world, grant.token), before);
        }
        assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
    });
}

#[test]
fn write_back_to_a_quarantined_node_gives_no_vote() {
    for_each_kind(&[3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        world.restart(2);
        world.live(ms(500));
        assert_eq!(stored(&world, grant.token), before);
        world.events.clear();
        let result = world.extended_by(grant.lease, &[1, 2]);
        let Err(ExtendError::NoQuorum { attempt, .. }) = result else {
            panic!("{result:?}");
        };
        assert!(votes(&attempt)[2].contains("quarantined"), "{attempt}");
    });
}

#[test]
fn lock_is_lost_and_written_back_after_all_nodes_restart() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        (0..nodes).for_each(|node| world.restart(node));
        world.live(ms(500));
        assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
        assert_eq!(stored(&world, grant.token), before);
    });
}

/// Holds a lock that is never extended, and restarts its node. The node then
/// rejects every command for a lock, as a cluster's master does for its first 2 s.
fn holding_on_a_rejecting_node(spec: Spec<'_>) -> (World, Grant) {
    let supervision = watched("r").supervision;
    let (mut world, grant) = holding(1, Spec { ttl: ttl(secs(3600)), supervision, ..spec });
    world.restart(0);
    world.nodes[0].instead = Some(Box::new(|command| {
        let has_key = command.iter().any(|word| word.starts_with(b"lock:"));
        has_key.then(|| b"-CLUSTERDOWN The cluster is down\r\n".into())
    }));
    (world, grant)
}

#[test]
fn lock_is_written_back_once_a_restarted_node_stops_rejecting_reads() {
    for_each_kind(&[1], |_, spec| {
        let (mut world, grant) = holding_on_a_rejecting_node(spec);
        world.live(ms(2100));
        assert_eq!(world.lost(grant.lease), None);
        world.nodes[0].instead = None;
        world.live(ms(300));
        assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
        assert_ne!(stored(&world, grant.token), [0]);
    });
}

#[test]
fn reads_that_are_denied_become_rare() {
    let (mut world, _) = holding_on_a_rejecting_node(world(1).kept_by_default("r"));
    world.nodes[0].instead = Some(Box::new(|command| {
        (command[0] == b"GETRANGE").then(|| b"-NOPERM No permissions to access a key\r\n".into())
    }));
    world.live(secs(6));
    let before = world.nodes[0].commands;
    world.live(secs(60));
    // A read is two commands, because it asks for tracking.
    assert_eq!(world.nodes[0].commands - before, 6 * 2);
}

#[test]
fn write_back_loads_its_script() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        world.nodes[0].scripts.clear();
        world.flush(0);
        world.settle();
        assert_eq!(stored(&world, grant.token), before);
    });
}

/// The holder's read ends the tracking of the absent key with a call that also serves the queue.
#[test]
fn write_back_comes_before_a_queued_rival() {
    let (mut world, grant) = holding(1, watched("r"));
    world.join_as(Rival::older(), 0);
    world.live(ms(20));
    world.delete(0, "r");
    world.live(ms(20));
    assert_eq!(world.held_by(grant.token), [0]);
    drop_guard(&mut world, &grant);
    assert_eq!(world.held_by(Rival::older().token), [0]);
}

#[test]
fn refused_write_back_is_repeated_ever_more_rarely() {
    // A lost lock needs its barrier soon, so its delay stops growing.
    for (nodes, limit) in [(1, 25), (3, 13)] {
        let (mut world, grant) = holding(nodes, watched("r"));
        world.nodes[0].keys.insert(KEY.to_vec(), (b"theirs".to_vec(), world.now.after(secs(2))));
        world.tell(0, "r");
        world.live(secs(2));
        assert_eq!(world.holders("r")[0].as_deref(), Some("theirs"));
        let sent = commands(&mut world)[0];
        assert!(sent <= limit, "{sent} on {nodes}");
        world.live(if nodes == 1 { ms(130) } else { secs(3) });
        assert_eq!(world.held_by(grant.token).len(), nodes);
    }
}

#[test]
fn nothing_is_written_back_without_repairs() {
    let mut world = World::new(3);
    let grant = world.acquired_by(world.kept_by_default("r"));
    world.live(secs(1));
    flush_all(&mut world);
    assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
    assert!(is_free(&world));
}

#[test]
fn fixed_lease_is_written_back_for_its_remaining_time() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let fixed = Spec { supervision: watched("r").supervision, ..spec };
        let (mut world, grant) = holding(nodes, fixed);
        let before = stored(&world, grant.token);
        world.live(TTL / 2);
        world.flush(0);
        world.live(grant.valid_until.since(world.now) - ms(1));
        assert_eq!(stored(&world, grant.token), before);
        world.live(TTL / 50);
        assert!(is_free(&world));
    });
}

#[test]
fn defence_ends_with_the_last_validity() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        world.live(TTL);
        let valid_until = world.engine.valid_until(grant.lease);
        flush_all(&mut world);
        world.live(valid_until.since(world.now) - ms(1));
        assert_eq!(stored(&world, grant.token), before);
        assert!(world.engine.leases().has_locks());
        world.live(ms(1));
        assert!(!world.engine.leases().has_locks());
        flush_all(&mut world);
        assert!(is_free(&world));
    });
}

/// The first write-back comes while the lock is still kept alive, and so has the full TTL.
#[test]
fn early_write_back_ends_with_the_defence() {
    for_each_kind(&[3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let valid_until = world.engine.valid_until(grant.lease);
        for node in 0..nodes {
            world.flush(node);
            world.live(Duration::ZERO);
        }
        world.live(valid_until.since(world.now) - ms(1));
        assert!(world.lost(grant.lease).is_some());
        assert!(!stored(&world, grant.token).contains(&0));
        world.live(ms(1));
        assert!(is_free(&world));
    });
}

#[test]
fn local_waiter_waits_for_the_defence() {
    for (is_early, is_dropped) in [(true, true), (true, false), (false, true), (false, false)] {
        for_each_kind(&[1, 3], |nodes, spec| {
            if !matches!(spec.kind, LockKind::Exclusive | LockKind::MultiResource) {
                return;
            }
            let (mut world, grant) = holding(nodes, spec);
            let valid_until = world.engine.valid_until(grant.lease);
            if is_early {
                world.acquire(waiting(&world, spec));
                world.live(ms(20));
            }
            flush_all(&mut world);
            if !is_early {
                world.acquire(waiting(&world, spec));
            }
            world.live(valid_until.since(world.now) - secs(1));
            assert!(take_grant(&mut world).is_none());
            if is_dropped {
                drop_guard(&mut world, &grant);
                world.live(ms(1));
            } else {
                world.live(secs(1) - ms(1));
                assert!(take_grant(&mut world).is_none());
                // The key was written back with a whole TTL, before the loss was known.
                world.live(secs(1) + TTL / 50);
            }
            assert_ne!(take_grant(&mut world).unwrap().token, grant.token);
        });
    }
}

/// Ends a hold with `end` at each step of a write-back, and checks that the lock stays away.
fn assert_nothing_comes_back(end: impl Fn(&mut World, Spec<'_>, &Grant)) {
    for (steps, lacks_script) in (0..5).flat_map(|steps| [(steps, false), (steps, true)]) {
        for_each_kind(&[1, 3], |nodes, spec| {
            let (mut world, grant) = holding(nodes, spec);
            if lacks_script {
                world.nodes.iter_mut().for_each(|node| node.scripts.clear());
            }
            (0..nodes).for_each(|node| world.flush(node));
            (0..steps).for_each(|_| (0..nodes).for_each(|node| world.answer(node)));
            end(&mut world, spec, &grant);
            world.carry();
            for _ in 0..3 {
                world.live(ms(200));
                assert!(is_free(&world), "after {steps} steps, lacks_script: {lacks_script}");
                (0..nodes).for_each(|node| world.flush(node));
            }
            assert!(!world.engine.leases().has_locks());
        });
    }
}

#[test]
fn nothing_comes_back_after_a_release() {
    assert_nothing_comes_back(|world, spec, grant| {
        world.engine.release_owned(world.now, grant.lease, owner(spec, grant), Reporting::Awaited);
    });
    assert_nothing_comes_back(|world, _, grant| drop_guard(world, grant));
}

#[test]
fn nothing_comes_back_after_a_release_by_token() {
    assert_nothing_comes_back(|world, spec, grant| {
        world.engine.release_token(world.now, owner(spec, grant), Reporting::Awaited);
    });
}

#[test]
fn nothing_comes_back_after_a_detach() {
    for is_lost in [false, true] {
        for_each_kind(&[1, 3], |nodes, spec| {
            let (mut world, grant) = holding(nodes, spec);
            if is_lost {
                flush_all(&mut world);
            }
            world.engine.detach(world.now, grant.lease);
            world.carry();
            world.settle();
            assert!(!is_free(&world), "a release could follow the adoption");
            flush_all(&mut world);
            world.live(secs(1));
            assert!(is_free(&world) && !world.engine.leases().has_locks());
        });
    }
}

/// On three nodes, the first key is written back before the holder learns of the loss. With the
/// untouched third one, it would be a quorum.
#[test]
fn token_of_a_lost_guard_cannot_be_adopted() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        for node in 0..=nodes / 2 {
            ["r", "s"].iter().for_each(|resource| world.delete(node, resource));
            world.live(ms(50));
        }
        assert!(matches!(world.events[..], [Event::Lost { .. }]), "{:?}", world.events);
        world.events.clear();
        let written = stored(&world, grant.token);
        assert!(!written.contains(&0));

        world.acquire(adoption(spec, &grant));
        world.live(secs(1));
        assert!(matches!(world.not_acquired(), AcquireError::NotHeld(_)));
        assert_eq!(stored(&world, grant.token), written);
        drop_guard(&mut world, &grant);
        assert!(is_free(&world));
    });
}

#[test]
fn lock_that_was_written_back_to_a_minority_can_be_adopted() {
    for_each_kind(&[3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        ["r", "s"].iter().for_each(|resource| world.delete(0, resource));
        world.live(ms(50));
        world.engine.detach(world.now, grant.lease);
        world.acquire(adoption(spec, &grant));
        world.live_on(&[0, 1], ms(1));
        world.granted();
    });
}

fn adoption<'a>(spec: Spec<'a>, grant: &Grant) -> Spec<'a> {
    let resource = grant.resource(spec.resource);
    Spec { kind: grant.kind, resource, token: Some(grant.token), fencing: Fencing::Off, ..spec }
}

#[test]
fn absent_key_is_written_back_although_another_is_taken() {
    let two = two_names();
    for nodes in [1, 3] {
        let spec = Spec { kind: LockKind::MultiResource, resource: &two, ..watched("r") };
        let (mut world, grant) = holding(nodes, spec);
        (0..nodes).for_each(|node| world.flush(node));
        world.taken_until(world.now.after(TTL));
        world.live(ms(20));
        assert_eq!(world.holders("s"), vec![Some(grant.token.to_string()); nodes]);
        drop_guard(&mut world, &grant);
        assert_eq!(world.holders("s"), vec![None; nodes]);
        assert_eq!(world.holders("r"), vec![Some("theirs".into()); nodes]);
    }
}

#[test]
fn released_resource_is_not_written_back_with_the_others() {
    for (nodes, is_lost) in [(1, false), (1, true), (3, false), (3, true)] {
        let two = two_names();
        let spec = Spec { kind: LockKind::MultiResource, resource: &two, ..watched("r") };
        let (mut world, grant) = holding(nodes, spec);
        if is_lost {
            flush_all(&mut world);
        }
        let part = Ownership { kind: LockKind::Exclusive, resource: b"s", ..owner(spec, &grant) };
        world.engine.release_one(world.now, grant.lease, part);
        world.carry();
        for _ in 0..2 {
            world.live(ms(20));
            assert_eq!(world.held_by(grant.token).len(), nodes);
            assert_eq!(world.holders("s"), vec![None; nodes]);
            flush_all(&mut world);
        }
    }
}

#[test]
fn group_of_readers_is_defended_until_its_last_guard_is_dropped() {
    for nodes in [1, 3] {
        let mut world = world(nodes);
        let reader =
            Spec { kind: LockKind::Shared, max_holders: 100, ..world.kept_by_default("r") };
        let lone = world.acquired_by(reader);
        let members = [(); 3].map(|()| world.acquired_by(reader));
        assert!(members.iter().all(|member| member.is_member));
        drop_guard(&mut world, &lone);
        world.live(secs(1));
        for member in &members {
            flush_all(&mut world);
            assert_eq!(world.lost(member.lease), Some(LostReason::Refused));
            assert!(world.holders("r").iter().all(Option::is_some));
            drop_guard(&mut world, member);
        }
        assert!(is_free(&world) && !world.engine.leases().has_locks());
    }
}

#[test]
fn lost_group_frees_its_entry_with_its_last_validity() {
    let mut world = world(1);
    let reader = Spec { kind: LockKind::Shared, max_holders: 100, ..world.kept_by_default("r") };
    let lone = world.acquired_by(reader);
    let member = world.acquired_by(reader);
    drop_guard(&mut world, &lone);
    world.live(secs(2));
    flush_all(&mut world);
    assert_eq!(world.lost(member.lease), Some(LostReason::Refused));
    world.live(TTL - secs(2));
    assert!(is_free(&world) && !world.engine.leases().has_locks());
}

#[test]
fn cached_lock_is_written_back_only_for_a_guard() {
    for (nodes, has_guard) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut world = world(nodes);
        let spec = Spec { lease_cache: Some(ttl(TTL)), ..world.kept_by_default("r") };
        let first = world.acquired_by(spec);
        drop_guard(&mut world, &first);
        let second = has_guard.then(|| world.acquired_by(spec));
        world.live(secs(1));
        assert_eq!(world.held_by(first.token).len(), nodes);
        flush_all(&mut world);
        world.live(WATCH_DELAY);
        if let Some(second) = second {
            assert_eq!(world.lost(second.lease), Some(LostReason::Refused));
            assert_eq!(world.held_by(second.token).len(), nodes);
            drop_guard(&mut world, &second);
        }
        assert!(is_free(&world));
    }
}

#[test]
fn refusal_names_a_lost_guard_of_the_same_locker() {
    let (mut world, _grant) = holding(1, watched("r"));
    flush_all(&mut world);
    world.events.clear();
    world.acquire(watched("r"));
    world.live(ms(200));
    let error = world.not_acquired().to_string();
    assert!(error.contains("a lost guard of this locker"), "{error}");
}

#[test]
fn closing_locker_defends_and_extends_its_locks() {
    for_each_kind(&[1, 3], |nodes, spec| {
        let (mut world, grant) = holding(nodes, spec);
        let before = stored(&world, grant.token);
        world.engine.close(world.now);
        world.carry();
        assert!(world.is_closing(grant.lease));
        world.live(2 * TTL);
        assert_eq!(world.lost(grant.lease), None);
        world.flush(0);
        world.live(TTL / 2);
        assert_eq!(stored(&world, grant.token), before);
        assert!(world.engine.leases().has_locks());
        drop_guard(&mut world, &grant);
        assert!(is_free(&world) && !world.engine.leases().has_locks());
    });
}

/// The record lets a waiter that has seen the restart take the lock before its expiry.
#[test]
fn release_of_a_long_lock_is_recorded_only_on_a_restarted_node() {
    for (length, expected) in [(TTL, [false; 3]), (secs(60), [false, true, false])] {
        let (mut world, grant) = holding(3, Spec { ttl: ttl(length), ..watched("r") });
        world.restart(1);
        world.live(secs(1));
        drop_guard(&mut world, &grant);
        let records = world.holders("r:wait-queue:released");
        assert_eq!(records.iter().map(Option::is_some).collect::<Vec<_>>(), expected);
    }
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
        assert!(world.is_closing(grant.lease));
    }
    world.events.clear();
    world.settle();
    assert_eq!([world.extended(), world.extended()].map(|result| result.is_ok()), [true; 2]);
}
