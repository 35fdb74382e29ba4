//! Minimum holds of a lock whose token has several guards, or is released beside its guard.

use quorlock::{
    LostReason,
    internal::{
        engine::{Event, Grant, Reporting},
        kind::LockKind,
        lease::Ownership,
        names,
        request::Spec,
        script::Script,
        ttl::Ttl,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, kept, secs, ttl, watched};

/// A request, and the grant that it has got.
struct Guard<'a> {
    spec: Spec<'a>,
    grant: Grant,
}

impl<'a> Guard<'a> {
    fn acquire(world: &mut World, spec: Spec<'a>) -> Self {
        let grant = world.acquired_by(spec);
        Self { spec, grant }
    }

    fn adopted_by(&self, world: &mut World, spec: Spec<'a>) -> Self {
        Self::acquire(world, Spec { token: Some(self.grant.token), ..spec })
    }

    /// Returns what the guard passes to a release, with a minimum hold of `hold` seconds.
    fn owner(&self, hold: u64) -> Ownership<'a> {
        Ownership {
            kind: self.spec.kind,
            resource: self.spec.resource,
            token: self.grant.token,
            node_timeout: NODE_TIMEOUT,
            min_hold: (hold > 0).then(|| Ttl::round_up(secs(hold))),
        }
    }

    /// Returns the same for one resource of a multi-resource lock.
    fn part(&self, resource: &'a str, hold: u64) -> Ownership<'a> {
        Ownership { kind: LockKind::Exclusive, resource: resource.as_bytes(), ..self.owner(hold) }
    }

    fn release(self, world: &mut World, hold: u64, reporting: Reporting) {
        world.engine.release_owned(world.now, self.grant.lease, self.owner(hold), reporting);
        world.carry();
    }

    fn drop(self, world: &mut World, hold: u64) {
        self.release(world, hold, Reporting::Unawaited);
    }
}

fn list(resources: &[&str]) -> Vec<u8> {
    let mut list = Vec::new();
    resources.iter().for_each(|resource| names::push(&mut list, &[resource.as_bytes()]));
    list
}

fn all_of(resources: &[u8]) -> Spec<'_> {
    Spec { kind: LockKind::MultiResource, resource: resources, ..watched("") }
}

/// Returns for how many whole seconds from now any node keeps each of `resources`.
fn seconds_kept<const N: usize>(world: &mut World, resources: [&str; N]) -> [u64; N] {
    let mut kept = [0; N];
    for second in 1..100 {
        world.live(secs(1));
        for (kept, resource) in kept.iter_mut().zip(resources) {
            if world.holders(resource).iter().any(Option::is_some) {
                *kept = second;
            }
        }
    }
    assert_eq!((world.engine.leases().releasing(), world.engine.ended_guards()), (0, 0));
    kept
}

#[test]
fn longer_hold_of_two_guards_applies() {
    let resources = list(&["r", "s"]);
    let reader = Spec { kind: LockKind::Shared, max_holders: 100, ..watched("r") };
    let permit = Spec { kind: LockKind::Permit, max_holders: 2, ..watched("r") };
    for spec in [watched("r"), reader, permit, all_of(&resources)] {
        for (first_hold, second_hold) in [(60, 60), (60, 0), (60, 5), (5, 60)] {
            for reporting in [Reporting::Awaited, Reporting::Unawaited] {
                for is_adopter_first in [false, true] {
                    let mut world = World::new(3);
                    let mut first = Guard::acquire(&mut world, spec);
                    let mut second = first.adopted_by(&mut world, spec);
                    if is_adopter_first {
                        std::mem::swap(&mut first, &mut second);
                    }
                    first.release(&mut world, first_hold, reporting);
                    assert_eq!(world.lost(second.grant.lease), Some(LostReason::Released));
                    second.release(&mut world, second_hold, reporting);
                    let case = format!("{:?}, {first_hold} s, {second_hold} s", spec.kind);
                    assert_eq!(seconds_kept(&mut world, ["r"]), [60], "{case}");
                    let is_ok = |it: &&Event| matches!(it, Event::Released { result: Ok(()), .. });
                    let awaited = if reporting == Reporting::Awaited { 2 } else { 0 };
                    assert_eq!(world.events.iter().filter(is_ok).count(), awaited, "{case}");
                }
            }
        }
    }
}

#[test]
fn ended_guard_does_not_restore_a_deleted_lock() {
    let mut world = World::new(3);
    let first = Guard::acquire(&mut world, watched("r"));
    let second = first.adopted_by(&mut world, watched("r"));
    second.drop(&mut world, 0);
    first.drop(&mut world, 60);
    assert_eq!(seconds_kept(&mut world, ["r"]), [0]);
}

#[test]
fn release_by_token_leaves_the_hold_of_the_other_resources() {
    let resources = list(&["a", "b", "c"]);
    let mut world = World::new(3);
    let mut guard = Guard::acquire(&mut world, all_of(&resources));
    world.engine.release_token(world.now, guard.part("a", 0), Reporting::Unawaited);
    world.live(secs(4));
    world.engine.release_one(world.now, guard.grant.lease, guard.part("b", 30));
    let rest = list(&["a", "c"]);
    guard.spec.resource = &rest;
    guard.drop(&mut world, 60);
    assert_eq!(seconds_kept(&mut world, ["a", "b", "c"]), [0, 26, 56]);
}

/// Another client may have acquired the resources since.
#[test]
fn ended_guard_has_no_hold_after_its_validity() {
    let resources = list(&["a", "b"]);
    let mut world = World::new(3);
    let guard = Guard::acquire(&mut world, all_of(&resources));
    world.engine.release_token(world.now, guard.part("a", 0), Reporting::Unawaited);
    world.live(guard.grant.valid_until.since(world.now));
    assert!(world.holders("b")[0].is_some());
    guard.drop(&mut world, 60);
    assert_eq!(seconds_kept(&mut world, ["b"]), [0]);
}

#[test]
fn hold_of_one_resource_does_not_spread_to_the_others() {
    let resources = list(&["a", "b"]);
    for own_hold in [0, 5] {
        for is_release_one in [false, true] {
            let mut world = World::new(3);
            let first = Guard::acquire(&mut world, all_of(&resources));
            if is_release_one {
                let second = first.adopted_by(&mut world, all_of(&resources));
                world.engine.release_one(world.now, second.grant.lease, second.part("a", 60));
                world.engine.detach(world.now, second.grant.lease);
            } else {
                first.adopted_by(&mut world, watched("a")).drop(&mut world, 60);
            }
            first.drop(&mut world, own_hold);
            assert_eq!(seconds_kept(&mut world, ["a", "b"]), [60, own_hold]);
        }
    }
}

#[test]
fn expired_guard_leaves_the_hold_of_its_adopter() {
    let mut world = World::new(3);
    let first = Guard::acquire(&mut world, watched("r"));
    let second = first.adopted_by(&mut world, kept("r", None));
    world.live(2 * TTL);
    assert_eq!(world.lost(first.grant.lease), Some(LostReason::Expired));
    second.drop(&mut world, 60);
    first.drop(&mut world, 90);
    assert_eq!(seconds_kept(&mut world, ["r"]), [40]);
}

#[test]
fn detaching_an_ended_guard_frees_its_record() {
    let mut world = World::new(3);
    let first = Guard::acquire(&mut world, watched("r"));
    first.adopted_by(&mut world, watched("r")).drop(&mut world, 60);
    world.engine.detach(world.now, first.grant.lease);
    assert_eq!(seconds_kept(&mut world, ["r"]), [60]);
}

/// Makes the only node answer the commands that it has received with `NOSCRIPT`.
fn miss_scripts(world: &mut World) {
    world.nodes[0].scripts.clear();
    world.serve(0);
    assert!(world.nodes[0].outbox.starts_with(b"-NOSCRIPT"));
    world.nodes[0].scripts.extend(Script::ALL.map(|script| script.digest().to_vec()));
}

#[test]
fn resent_release_does_not_shorten_a_later_hold() {
    let mut world = World::new(1);
    let first = Guard::acquire(&mut world, watched("r"));
    first.adopted_by(&mut world, watched("r")).drop(&mut world, 5);
    miss_scripts(&mut world);
    first.drop(&mut world, 60);
    assert_eq!(seconds_kept(&mut world, ["r"]), [60]);
}

#[test]
fn resent_adoption_does_not_shorten_a_later_hold() {
    let mut world = World::new(1);
    let guard = Guard::acquire(&mut world, watched("r"));
    let token = Some(guard.grant.token);
    world.acquire(Spec { token, ttl: ttl(secs(2)), ..watched("r") });
    miss_scripts(&mut world);
    guard.drop(&mut world, 60);
    assert_eq!(seconds_kept(&mut world, ["r"]), [60]);
    assert!(matches!(world.events[..], [Event::NotAcquired { .. }]), "{:?}", world.events);
}
