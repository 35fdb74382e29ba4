//! Quarantines of a locker without `ttl_max` whose locks have different TTLs.

use std::time::Duration;

use quorlock::internal::{engine::Settings, kind::LockKind, names, request::Spec};
use test_support::world::{TTL, World, secs, spec, ttl};

use super::min_hold::{hold, is_quarantined, restart};

const DAY: Duration = Duration::from_secs(86_400);

fn daily(resource: &str) -> Spec<'_> {
    Spec { ttl: ttl(DAY), ..spec(resource) }
}

fn list(resources: impl IntoIterator<Item = String>) -> Vec<u8> {
    let mut list = Vec::new();
    resources.into_iter().for_each(|resource| names::push(&mut list, &[resource.as_bytes()]));
    list
}

#[test]
fn ttl_above_a_minute_counts_only_for_its_own_resources() {
    let (mut world, pair) = (World::new(1), list(["a", "b"].map(String::from)));
    for spec in [
        daily("r"),
        Spec { kind: LockKind::MultiResource, resource: &pair, ..daily("") },
        Spec { kind: LockKind::Permit, max_holders: 2, ..daily("p") },
        Spec { kind: LockKind::Shared, max_holders: 2, ..daily("s") },
    ] {
        assert!(!is_quarantined(&mut world, spec));
    }
    restart(&mut world);
    assert!(is_quarantined(&mut world, daily("new")));
    assert!(!is_quarantined(&mut world, spec("other")));
    let names = ["r", "b", "p", "s", "new"];
    assert_eq!(names.map(|name| is_quarantined(&mut world, spec(name))), [true; 5]);
    world.live(DAY + DAY / 50);
    assert_eq!(names.map(|name| is_quarantined(&mut world, spec(name))), [false; 5]);
}

#[test]
fn ttl_of_a_minute_counts_for_all_resources() {
    let mut world = World::new(1);
    world.acquired_by(Spec { ttl: ttl(secs(60)), ..spec("r") });
    restart(&mut world);
    assert!(is_quarantined(&mut world, spec("other")));
}

#[test]
fn extension_counts_for_all_resources_only_if_it_exceeds_its_request() {
    for (requested, counts) in [(DAY, false), (TTL, true)] {
        let mut world = World::new(1);
        let grant = world.acquired_by(Spec { ttl: ttl(requested), ..spec("r") });
        world.extend(grant.lease, DAY).unwrap();
        world.settle();
        restart(&mut world);
        world.events.clear();
        assert_eq!(is_quarantined(&mut world, spec("other")), counts, "{requested:?}");
    }
}

#[test]
fn adoption_with_a_long_ttl_counts_only_for_its_own_resource() {
    let mut world = World::new(1);
    let grant = world.acquired("r");
    world.engine.detach(world.now, grant.lease);
    world.acquired_by(Spec { token: Some(grant.token), ..daily("r") });
    restart(&mut world);
    assert_eq!(["r", "other"].map(|name| is_quarantined(&mut world, spec(name))), [true, false]);
}

#[test]
fn many_new_names_neither_block_other_locks_nor_free_those_in_use() {
    let mut world = World::new(1);
    world.acquired_by(daily("held"));
    restart(&mut world);
    world.acquire(Spec { deadline: Some(world.now.after(DAY)), ..daily("awaited") });
    assert!(is_quarantined(&mut world, daily("forgotten")));
    world.live(secs(1));
    for batch in 0..120 {
        let resource = &list((0..256).map(|row| format!("{batch}/{row:03}")));
        let spec = Spec { kind: LockKind::MultiResource, resource, ..daily("") };
        assert!(is_quarantined(&mut world, spec));
    }
    let names = ["held", "awaited", "forgotten", "other"];
    let found = names.map(|name| is_quarantined(&mut world, spec(name)));
    assert_eq!(found, [true, true, false, false]);
    assert!(is_quarantined(&mut world, daily("forgotten")));
}

#[test]
fn error_names_the_cause_of_the_quarantine() {
    let message = |world: &mut World, spec| {
        world.acquire(spec);
        world.live(secs(1));
        world.not_acquired().to_string()
    };
    let mut world = World::new(1);
    hold(&mut world, spec("job"), 27 * DAY);
    restart(&mut world);
    let text = message(&mut world, daily("r"));
    assert!(text.contains("(need 1); "), "{text}");
    let remedy = "a TTL of 24h: wait for it, or use a shorter TTL with keep-alive";
    assert!(text.ends_with(remedy), "{text}");
    let deadline = Some(world.now.after(secs(1)));
    let text = message(&mut world, Spec { deadline, ..spec("r") });
    assert!(text.starts_with("timed out") && text.ends_with(remedy), "{text}");
    let text = message(&mut world, spec("job"));
    assert!(text.contains("a minimum hold of 648h"), "{text}");

    let change = |settings: &mut Settings| settings.longest_ttl = Some(ttl(secs(90)));
    let mut world = World::with_settings(World::greetings(1), change).connected();
    restart(&mut world);
    let text = message(&mut world, spec("r"));
    assert!(text.contains("ttl_max, 90s"), "{text}");
}
