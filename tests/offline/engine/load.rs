//! Heavy load on healthy nodes: queueing inside the client must not make operations fail.

use std::time::Duration;

use quorlock::{
    AcquireError, ReleaseError, Vote,
    internal::{
        engine::{Event, Grant, Reporting},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, kept, ms, secs, spec, ttl};

/// Lets `nodes` execute and reply until nothing is in flight, at the speed of a real server.
fn work(world: &mut World, nodes: &[usize]) {
    let waiting = |world: &World| nodes.iter().map(|node| world.nodes[*node].inbox.len()).max();
    while let Some(bytes @ 1..) = waiting(world) {
        world.pass(TIME_PER_BYTE * u32::try_from(bytes).unwrap());
        nodes.iter().for_each(|node| world.answer(*node));
    }
}

/// Equivalent to 100,000 commands of 100 bytes per second.
const TIME_PER_BYTE: Duration = Duration::from_nanos(100);

/// Takes all pending events, which must be `Acquired`, and returns their grants.
fn grants(world: &mut World) -> Vec<Grant> {
    let grant = |event| match event {
        Event::Acquired { grant, .. } => grant,
        event => panic!("{event:?}"),
    };
    world.events.drain(..).map(grant).collect()
}

fn acquire(world: &mut World, names: impl IntoIterator<Item = String>) {
    for name in names {
        world.engine.acquire(world.now, spec(&name));
    }
    world.carry();
}

/// Acquires `count` locks one at a time.
fn hold(world: &mut World, count: usize, spec: impl Fn(&str) -> Spec<'_>) -> Vec<Grant> {
    for i in 0..count {
        world.acquire(spec(&i.to_string()));
        work(world, &[0, 1, 2]);
    }
    let grants = grants(world);
    assert_eq!(grants.len(), count);
    grants
}

/// Covers fault L12.
#[test]
#[ignore = "long: `make test-all`"]
fn long_thirty_thousand_concurrent_requests_are_all_granted() {
    let mut world = World::new(3);
    acquire(&mut world, (0..30_000).map(|i| i.to_string()));
    work(&mut world, &[0, 1, 2]);
    assert_eq!(grants(&mut world).len(), 30_000);
}

#[test]
fn requests_with_large_names_are_all_granted() {
    let mut world = World::new(3);
    acquire(&mut world, (0..2_000).map(|i| format!("{i:04000}")));
    work(&mut world, &[0, 1, 2]);
    assert_eq!(grants(&mut world).len(), 2_000);
}

#[test]
fn hung_node_delays_no_request() {
    let mut world = World::new(3);
    acquire(&mut world, (0..10_000).map(|i| i.to_string()));
    work(&mut world, &[0, 2]);
    let grants = grants(&mut world);
    assert_eq!(grants.len(), 10_000);
    let unheard = |grant: &Grant| !matches!(grant.attempt.votes().nth(1), Some((_, Vote::Granted)));
    assert!(grants.iter().all(unheard));
}

/// After the pause, every lock is overdue for extension and has 30% of its TTL left.
///
/// Covers fault L13.
#[test]
fn all_kept_alive_locks_are_extended_after_a_process_pause() {
    let mut world = World::new(3);
    hold(&mut world, 5_000, |name| kept(name, None));
    world.now = world.now.after(TTL * 7 / 10);
    world.pass(Duration::ZERO);
    work(&mut world, &[0, 1, 2]);
    let extended = |event: &Event| matches!(event, Event::Extended { result: Ok(_), .. });
    assert_eq!(world.events.iter().filter(|event| extended(event)).count(), 5_000);
    assert_eq!(world.events.len(), 5_000);
}

#[test]
fn all_releases_are_confirmed() {
    let mut world = World::new(3);
    for grant in hold(&mut world, 5_000, spec) {
        world.engine.release(world.now, grant.lease, Reporting::Awaited);
    }
    world.carry();
    work(&mut world, &[0, 1, 2]);
    let released = |event: &Event| matches!(event, Event::Released { result: Ok(()), .. });
    assert_eq!(world.events.iter().filter(|event| released(event)).count(), 5_000);
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn engine_forgets_lost_locks() {
    let mut world = World::new(3);
    let grants = hold(&mut world, 5_000, spec);
    let known = |world: &World| {
        grants.iter().filter(|grant| world.engine.votes(world.now, grant.lease).is_some()).count()
    };
    assert_eq!(known(&world), 5_000);
    world.now = world.now.after(TTL);
    world.engine.handle_timeout(world.now);
    assert_eq!(known(&world), 0);
}

/// The guard has the data for the release, and keys may remain, for example from a delayed `SET`.
#[test]
fn a_lock_that_was_forgotten_can_be_released() {
    let mut world = World::new(3);
    let grants = ["reported", "dropped"].map(|resource| {
        world.acquire(Spec { ttl: ttl(ms(500)), ..spec(resource) });
        world.answer(0);
        world.answer(1);
        grants(&mut world).remove(0)
    });
    world.pass(ms(501));
    world.settle();
    assert!(world.events.is_empty());
    for (resource, grant) in ["reported", "dropped"].iter().zip(&grants) {
        let token = grant.token;
        assert_eq!(world.holders(resource), [None, None, Some(token.to_string())]);
        let own = Ownership {
            kind: LockKind::Exclusive,
            resource: resource.as_bytes(),
            token,
            node_timeout: NODE_TIMEOUT,
            min_hold: None,
        };
        let reporting =
            if *resource == "reported" { Reporting::Awaited } else { Reporting::Unawaited };
        world.engine.release_owned(world.now, grant.lease, own, reporting);
        world.carry();
        world.settle();
        assert_eq!(world.holders(resource), [None, None, None]);
    }
    assert!(matches!(
        world.events[..],
        [Event::Released { result: Err(ReleaseError::NotHeld(_)), .. }]
    ));
    assert_eq!(world.engine.leases().releasing(), 0);
}

/// Time during which the client was suspended does not count against the node timeout.
#[test]
fn attempt_in_flight_survives_a_process_pause() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    world.now = world.now.after(secs(4));
    world.pass(Duration::ZERO);
    work(&mut world, &[0, 1, 2]);
    assert_eq!(grants(&mut world).len(), 1);
    assert_eq!(world.ready(), 3);
}

/// Queued extensions are ordered by the end of validity, not by the time of the request.
#[test]
fn lock_with_the_least_validity_is_extended_first() {
    let mut world = World::new(1);
    let long = spec("long");
    let short = Spec { ttl: ttl(TTL / 2), ..spec("short") };
    world.acquire(long);
    world.acquire(short);
    world.settle();
    let grants = grants(&mut world);
    acquire(&mut world, (0..10_000).map(|i| i.to_string()));
    for grant in &grants {
        world.extend(grant.lease, TTL).unwrap();
    }
    while world.events.iter().all(|event| matches!(event, Event::Acquired { .. })) {
        world.answer(0);
    }
    let extended = |event: &Event| match event {
        Event::Extended { lease, .. } => Some(*lease),
        _ => None,
    };
    let extended: Vec<_> = world.events.iter().filter_map(extended).collect();
    assert_eq!(extended, [grants[1].lease, grants[0].lease]);
    assert!(world.events.len() < 5_000, "before new attempts");
}

#[test]
fn backlogged_request_fails_at_its_deadline() {
    let mut world = World::new(3);
    acquire(&mut world, (0..5_000).map(|i| i.to_string()));
    let deadline = Some(world.now.after(ms(20)));
    let last = world.acquire(Spec { deadline, node_timeout: ms(20), ..spec("last") });
    world.pass(ms(20));
    let [Event::NotAcquired { request, error: AcquireError::DeadlineExceeded(Some(_)) }] =
        world.events[..]
    else {
        panic!("{:?}", world.events)
    };
    assert_eq!(request, last);
}

/// A backlog on silent nodes must not delay failures much beyond the node timeout.
#[test]
fn backlog_fails_promptly_if_nodes_are_silent() {
    let mut world = World::new(3);
    let grants = hold(&mut world, 2, spec);
    acquire(&mut world, (0..2_000).map(|i| format!("silent-{i}")));
    world.release(grants[0].lease);
    world.extend(grants[1].lease, TTL).unwrap();
    for _ in 0..20 {
        world.pass(NODE_TIMEOUT / 10);
    }
    let settled = |is: fn(&Event) -> bool| world.events.iter().filter(|event| is(event)).count();
    assert_eq!(settled(|event| matches!(event, Event::NotAcquired { .. })), 2_000);
    assert_eq!(settled(|event| matches!(event, Event::Released { result: Err(_), .. })), 1);
    assert_eq!(settled(|event| matches!(event, Event::Extended { result: Err(_), .. })), 1);
}

#[test]
fn continuous_extensions_do_not_starve_new_requests() {
    let mut world = World::new(3);
    let names: Vec<_> = (0..100).map(|i| format!("{i}-{}", "n".repeat(3_900))).collect();
    let leases: Vec<_> = names.iter().map(|name| world.acquired(name).lease).collect();
    for lease in leases {
        world.extend(lease, TTL).unwrap();
    }
    world.acquire(spec("new"));
    for _ in 0..names.len() {
        (0..3).for_each(|node| world.answer(node));
        for event in std::mem::take(&mut world.events) {
            match event {
                Event::Extended { lease, .. } => world.extend(lease, TTL).unwrap(),
                Event::Acquired { .. } => return,
                event => panic!("{event:?}"),
            }
        }
    }
    panic!("{} rounds of extensions, and it was never its turn", names.len());
}
