//! Kept-alive locks of every kind reach all nodes, survive a minority, and stay safe while they do.

use quorlock::{
    ExtendError, Fencing, LostReason,
    internal::{
        engine::{Event, Grant, Reporting},
        kind::LockKind,
        names,
        request::Spec,
    },
};
use test_support::world::{TTL, World, kept, ms, secs, spec, ttl, votes};

use super::fencing::commands;

/// Runs `test` on three fresh nodes for every kind of kept-alive lock on "r".
pub fn for_each_kind(test: impl Fn(&mut World, Spec<'_>)) {
    let mut two = Vec::new();
    [b"r", b"s"].iter().for_each(|name| names::push(&mut two, &[*name]));
    let plain = kept("r", None);
    let several = Spec { kind: LockKind::MultiResource, resource: &two, ..plain };
    let shared = Spec { kind: LockKind::Shared, max_holders: 100, ..plain };
    let fenced = [plain, several, shared].map(|spec| Spec { fencing: Fencing::Confirmed, ..spec });
    let permit = Spec { kind: LockKind::Permit, max_holders: 2, ..plain };
    for spec in [plain, several, shared, permit].into_iter().chain(fenced) {
        println!("{spec:?}");
        test(&mut repairing(3), spec);
    }
}

fn repairing(nodes: usize) -> World {
    World::with_settings(World::greetings(nodes), |settings| settings.repair = true).connected()
}

/// Has a contender occupy node 2.
fn occupy_last(world: &mut World) {
    let theirs = (b"theirs".to_vec(), world.now.after(100 * TTL));
    world.nodes[2].keys.insert(b"lock:r".to_vec(), theirs);
}

/// Cuts the connection to a node, and returns the bytes that the node had not yet run.
fn cut_off(world: &mut World, node: usize) -> Vec<u8> {
    world.cut(node);
    std::mem::take(&mut world.nodes[node].inbox)
}

#[track_caller]
fn assert_survives_first_node(world: &mut World, grant: &Grant) {
    world.nodes[0].up = false;
    world.cut(0);
    world.live(3 * TTL);
    assert_eq!(world.lost(grant.lease), None);
}

#[test]
fn late_grant_counts_within_a_few_round_trips() {
    for_each_kind(|world, spec| {
        let grant = world.acquired_by(spec);
        world.live(ms(1));
        assert_survives_first_node(world, &grant);
    });
}

#[test]
fn uncontended_unfenced_lock_sends_nothing_before_its_first_extension() {
    for_each_kind(|world, spec| {
        world.acquired_by(Spec { fencing: Fencing::Off, ..spec });
        world.live(TTL / 5);
        assert_eq!(commands(world), [1, 1, 1]);
    });
}

#[test]
fn bare_quorum_grows_once_the_contender_has_left() {
    for_each_kind(|world, spec| {
        occupy_last(world);
        let grant = world.acquired_by(spec);
        world.delete(2, "r");
        world.live(ms(10));
        assert_survives_first_node(world, &grant);
    });
}

#[test]
fn lock_is_spreading_while_a_repair_is_in_flight() {
    for_each_kind(|world, spec| {
        occupy_last(world);
        world.acquired_by(spec);
        world.delete(2, "r");
        assert!(!world.engine.leases().is_spreading(), "the next repair waits for its backoff");
        world.pass(ms(2));
        assert!(world.engine.leases().is_spreading());
        world.live(ms(1));
        assert!(!world.engine.leases().is_spreading());
    });
}

#[test]
fn refused_repairs_back_off() {
    let mut world = repairing(3);
    occupy_last(&mut world);
    world.acquired_by(kept("r", None));
    world.live(secs(2));
    assert_eq!(commands(&mut world), [1, 1, 11], "at once, after 2 ms, 4 ms more, up to 512 ms");
}

#[test]
fn acquire_lost_with_its_connection_is_repaired_and_harmless_if_it_still_runs() {
    for_each_kind(|world, spec| {
        world.acquire(spec);
        let stray = cut_off(world, 2);
        world.settle();
        let grant = world.granted();
        world.live(TTL / 3);
        assert_runs_without_effect(world, stray);
        assert_survives_first_node(world, &grant);
    });
}

#[test]
fn stray_repair_does_not_change_the_expiry() {
    for_each_kind(|world, spec| {
        occupy_last(world);
        world.acquired_by(spec);
        world.delete(2, "r");
        world.pass(ms(2));
        let stray = cut_off(world, 2);
        world.live(TTL / 3);
        assert_runs_without_effect(world, stray);
    });
}

/// Has node 2, which must hold the lock, run bytes from a closed connection.
#[track_caller]
fn assert_runs_without_effect(world: &mut World, stray: Vec<u8>) {
    assert!(!stray.is_empty() && world.holders("r")[2].is_some());
    let before = world.nodes[2].keys.clone();
    world.nodes[2].inbox = stray;
    world.serve(2);
    world.nodes[2].outbox.clear();
    assert_eq!(world.nodes[2].keys, before);
}

#[test]
fn stray_extension_of_the_current_ttl_costs_no_vote() {
    let mut world = repairing(3);
    let grant = world.acquired_by(Spec { ttl: ttl(TTL / 2), ..spec("r") });
    world.extended_by(grant.lease, &[0, 1]).unwrap();
    cut_off(&mut world, 2);
    world.live(ms(500));
    world.extended_by(grant.lease, &[1, 2]).unwrap();
}

#[test]
fn node_that_missed_a_shorter_extension_counts_for_the_whole_ttl() {
    for_each_kind(|world, spec| {
        let grant = world.acquired_by(spec);
        world.live(ms(1));
        world.extend(grant.lease, TTL / 10).unwrap();
        cut_off(world, 2);
        world.live(ms(100));
        world.extend(grant.lease, TTL).unwrap();
        world.live(ms(100));
        assert_survives_first_node(world, &grant);
        assert!(world.engine.valid_until(grant.lease).since(world.now) > TTL / 2);
    });
}

/// Another client may still count a grant that the node has forgotten.
#[test]
fn node_repaired_in_quarantine_counts_only_after_it() {
    for_each_kind(|world, spec| {
        let grant = world.acquired_by(spec);
        world.nodes[2].delete_locks();
        world.nodes[2].set_run_id("another");
        world.cut(2);
        world.live(secs(6));
        assert!(world.holders("r")[2].is_some());
        world.events.clear();
        let Err(ExtendError::NoQuorum { attempt, .. }) = world.extended_by(grant.lease, &[1, 2])
        else {
            panic!("the quarantined node was counted");
        };
        assert!(votes(&attempt)[2].contains("quarantined"), "{attempt}");
        world.live(secs(5));
        assert_survives_first_node(world, &grant);
    });
}

#[test]
fn forced_release_loses_the_lock_although_it_is_written_back() {
    let mut world = repairing(5);
    let grant = world.acquired_by(kept("r", None));
    for node in [3, 4] {
        world.nodes[node].up = false;
        world.cut(node);
    }
    world.live(secs(1));
    // Only the extension finds the keys gone.
    world.nodes.iter_mut().for_each(|node| node.delete_locks());
    world.pass(TTL / 4 - secs(1));
    [0, 0, 1, 1, 2, 2].into_iter().for_each(|node| world.answer(node));
    assert_eq!(world.lost(grant.lease), Some(LostReason::Refused));
    world.settle();
    assert_eq!(world.held_by(grant.token), [0, 1, 2]);
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None, None, None]);
}

#[test]
fn early_extension_does_not_prevent_a_local_handoff() {
    let mut world =
        World::with_settings(World::greetings(3), |settings| settings.max_handoffs = 7).connected();
    let deadline = Some(world.now.after(TTL));
    let fenced = Spec { fencing: Fencing::Confirmed, deadline, ..kept("r", None) };
    world.acquire(fenced);
    let first = world.acquired_by(fenced);
    world.pass(ms(1));
    assert!(world.engine.nodes().is_awaiting(), "the extension is in flight");
    world.engine.release(world.now, first.lease, Reporting::Unawaited);
    world.carry();
    let second = world.granted();
    assert_eq!(second.token, first.token);
    world.settle();
    assert!(matches!(world.events[..], [Event::Extended { result: Ok(_), .. }]));
    assert_survives_first_node(&mut world, &second);
}

#[test]
fn longer_extension_prolongs_only_later_quarantines() {
    let mut world = repairing(3);
    let grant = world.acquired_by(kept("r", None));
    let restart = |world: &mut World, node: usize| {
        world.nodes[node].set_run_id(format!("another-{node}"));
        world.cut(node);
        world.live(2 * TTL);
    };
    restart(&mut world, 0);
    for step in 1..=6 {
        world.extend(grant.lease, secs(600 * step)).unwrap();
        world.live(ms(1));
    }
    restart(&mut world, 1);
    let quarantine = |node| world.engine.nodes().quarantine_remaining(world.now, world.id(node));
    assert_eq!(
        [0, 1].map(|node| quarantine(node).map(|left| left.as_secs() / 60)),
        [None, Some(60)]
    );
}

#[test]
fn slowest_node_gets_a_missing_script_although_the_extension_has_settled() {
    for_each_kind(|world, spec| {
        let grant = world.acquired_by(spec);
        world.live(TTL / 3);
        world.nodes[2].scripts.clear();
        world.live(2 * TTL);
        assert_survives_first_node(world, &grant);
    });
}

#[test]
fn node_that_missed_the_acquisition_is_repaired_when_it_reconnects() {
    for_each_kind(|world, spec| {
        world.nodes[2].up = false;
        world.cut(2);
        world.live(ms(1));
        let grant = world.acquired_by(spec);
        world.nodes[2].up = true;
        world.live(secs(1));
        assert_survives_first_node(world, &grant);
    });
}

#[test]
fn extension_abandoned_by_a_cluster_router_does_not_limit_the_next() {
    let mut world = repairing(1);
    let grant = world.acquired("r");
    world.extend(grant.lease, TTL / 10).unwrap();
    world.nodes[0].inbox.clear();
    world.feed(0, b"-DONE timeout -\r\n");
    world.extended().unwrap_err();
    world.extended_by_all(grant.lease).unwrap();
}

#[test]
fn grant_rejected_by_a_cluster_router_is_released_when_the_master_returns() {
    let mut world = repairing(1);
    world.acquire(spec("r"));
    world.serve(0);
    world.nodes[0].outbox.clear();
    world.feed(0, b"-DONE away the master is down\r\n");
    world.nodes[0].instead =
        Some(Box::new(|_| Some(b"-UNSENT away the master is down\r\n".into())));
    let before = world.nodes[0].commands;
    world.answer(0);
    assert_eq!(world.nodes[0].commands - before, 1);
    world.nodes[0].instead = None;
    world.live(secs(2));
    assert_eq!(world.holders("r"), [None]);
}

#[test]
fn joining_nodes_do_not_displace_a_permits_admitted_nodes() {
    let mut world = repairing(5);
    let permit = Spec { kind: LockKind::Permit, max_holders: 2, ..spec("r") };
    let grant = world.acquired_by(permit);
    world.nodes[3..].iter_mut().for_each(|node| node.delete_locks());
    // The first extension finds the loss and the second repairs it.
    (0..2).for_each(|_| world.extended_by_all(grant.lease).unwrap());
    let (list, _) = world.nodes[2].keys.get_mut(&b"lock:r"[..]).unwrap();
    list.extend(format!("\np 99999 0 {:040}", 7).bytes());
    world.extended_by(grant.lease, &[0, 1, 3, 4, 2]).unwrap();
}
