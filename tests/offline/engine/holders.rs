//! Sets up a holder of every kind of lock, including a reader that shares its group's entry.

use std::time::Duration;

use quorlock::internal::{
    engine::{Event, Grant, Reporting},
    keep_alive::{KeepAliveParams, Supervision},
    kind::LockKind,
    lease::Ownership,
    request::Spec,
};
use test_support::world::{World, ms, ttl};

use super::defence::{drop_guard, for_each_kind, owner, world};

/// A lock that has just been granted, and the world around it.
pub struct Holder<'a> {
    pub world: World,
    pub spec: Spec<'a>,
    pub grant: Grant,
    /// The number of the lock's keys on each node.
    keys: Vec<usize>,
}

/// Runs `test` for every kind of lock on one and on three nodes. Each has the default keep-alive,
/// unless `change` replaces it.
pub fn for_each_holder(change: impl Fn(Spec<'_>) -> Spec<'_>, test: impl Fn(Holder<'_>)) {
    for_each_kind(&[1, 3], |nodes, spec| test(Holder::new(nodes, change(spec))));
    for nodes in [1, 3] {
        println!("a member of a group on {nodes}");
        test(Holder::member(nodes, change(reader())));
    }
}

pub fn reader() -> Spec<'static> {
    Spec { kind: LockKind::Shared, max_holders: 100, ..world(1).kept_by_default("r") }
}

pub fn unchanged(spec: Spec<'_>) -> Spec<'_> {
    spec
}

/// Turns keep-alive off.
pub fn fixed(spec: Spec<'_>) -> Spec<'_> {
    Spec { supervision: Supervision::Engine { keep_alive: None }, ..spec }
}

pub fn with_keep_alive(spec: Spec<'_>, change: impl FnOnce(&mut KeepAliveParams)) -> Spec<'_> {
    let Supervision::Engine { keep_alive: Some(mut params) } = spec.supervision else {
        panic!("the lock has no keep-alive");
    };
    change(&mut params);
    Spec { ttl: params.ttl, supervision: Supervision::Engine { keep_alive: Some(params) }, ..spec }
}

/// Sets the TTL, and the default interval for it.
pub fn with_ttl(spec: Spec<'_>, length: Duration) -> Spec<'_> {
    with_keep_alive(spec, |it| (it.ttl, it.interval) = (ttl(length), length / 3))
}

impl<'a> Holder<'a> {
    pub fn new(nodes: usize, spec: Spec<'a>) -> Self {
        let mut world = world(nodes);
        let grant = world.acquired_by(spec);
        Self { keys: keys(&world), world, spec, grant }
    }

    /// Returns the only member of a group.
    pub fn member(nodes: usize, spec: Spec<'a>) -> Self {
        let mut lone = Self::new(nodes, spec);
        let grant = lone.world.acquired_by(spec);
        assert!(grant.is_member);
        drop_guard(&mut lone.world, &lone.grant);
        Self { grant, ..lone }
    }

    pub fn owner(&self) -> Ownership<'a> {
        owner(self.spec, &self.grant)
    }

    /// Returns the remaining validity.
    pub fn validity(&self) -> Duration {
        self.world.engine.valid_until(self.grant.lease).since(self.world.now)
    }

    pub fn is_locked(&self) -> bool {
        keys(&self.world) == self.keys
    }

    pub fn is_free(&self) -> bool {
        keys(&self.world).iter().all(|count| *count == 0)
    }

    /// Lets `time` pass, and checks that every node has the keys throughout.
    #[track_caller]
    pub fn assert_locked_for(&mut self, time: Duration) {
        let end = self.world.now.after(time);
        while self.world.now < end {
            self.world.live(end.since(self.world.now).min(ms(100)));
            assert!(self.is_locked(), "unlocked {:?} early", end.since(self.world.now));
        }
    }

    /// Checks that the keys stay for `time`, and that they are gone `slack` later.
    #[track_caller]
    pub fn assert_freed_after(&mut self, time: Duration, slack: Duration) {
        self.assert_locked_for(time);
        self.world.live(slack);
        assert!(self.is_free());
    }

    /// Releases the lock, and returns `true` if the result says that it was still held.
    #[track_caller]
    pub fn release(&mut self) -> bool {
        let owner = self.owner();
        let world = &mut self.world;
        let id = world.engine.release_owned(world.now, self.grant.lease, owner, Reporting::Awaited);
        world.carry();
        world.live(ms(1));
        let result = world.events.iter().find_map(|event| match event {
            Event::Released { lease, result } if *lease == id => Some(result.is_ok()),
            _ => None,
        });
        result.expect("the release has a result")
    }

    /// Makes every node reject the lock's scripts, or accept them again.
    pub fn set_outage(&mut self, is_on: bool) {
        for node in &mut self.world.nodes {
            node.instead = Some(Box::new(move |command| {
                let is_rejected = is_on && command[0].starts_with(b"EVAL");
                is_rejected.then(|| b"-ERR something went wrong\r\n".into())
            }));
        }
    }

    /// Returns the number of pending events that tell the holder to stop before its lock expires.
    pub fn notices(&self) -> usize {
        let is_notice = |event: &&Event| match event {
            Event::Expiring { lease } => *lease == self.grant.lease,
            _ => false,
        };
        self.world.events.iter().filter(is_notice).count()
    }
}

fn keys(world: &World) -> Vec<usize> {
    let [first, second] = ["r", "s"].map(|resource| world.holders(resource));
    first.iter().zip(&second).map(|(a, b)| a.iter().chain(b).count()).collect()
}
