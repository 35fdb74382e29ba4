//! Scripted scenes for the rules that random schedules cannot check.
//!
//! The TTLs of those schedules are shorter than the real failover window, and their oracle cannot
//! tell two guards of one token apart. Each scene therefore checks its own outcome.

use std::time::Duration;

use quorlock::{
    Drift, RestartGuard,
    internal::{
        engine::Reporting,
        keep_alive::{KeepAliveParams, Supervision},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        restart::STALE_MASTER_WINDOW,
        script::Script,
        token::Token,
        ttl::Ttl,
    },
};

use super::{Hold, Lock};
use crate::sim::{
    clock::MS,
    node::Refusal,
    oracle::Check,
    random::Random,
    schedule::{Mode, PPM_MAX, Plan},
    world::{Event, World},
};

const SECOND: u64 = 1000 * MS;
const TTL: Duration = Duration::from_secs(10);
const NODE_TIMEOUT: Duration = Duration::from_millis(50);
const BOTH: Lock = Lock { kind: LockKind::MultiResource, keys: 0b11 };

/// Runs all scenes, and describes the first wrong outcome.
pub fn run() -> Result<(), String> {
    // The failover begins at every stage of the longest keep-alive interval.
    (0..34).try_for_each(|tenths| fail_over_after(tenths * SECOND / 10))?;
    drop_ended_guard()?;
    extend_rarely()?;
    stop_keep_alive()?;
    wait_for_lost_guard()?;
    move_group_with_min_hold()?;
    refuse_logins()?;
    stall_keep_alive()?;
    reply_slowly()?;
    stutter()?;
    refuse_late()?;
    change_number_of_permits()?;
    delete_in_turn()?;
    restart_under_waiter()?;
    (0..200).try_for_each(|step| restart_before_newcomer(step * 5 * MS))?;
    overtake_acquire()?;
    overtake_release()
}

/// Deletes a lock on two of three nodes, with time for a write-back in between.
fn delete_in_turn() -> Result<(), String> {
    let mut world = World::for_scene_on(3, Mode::Deleted);
    world.keep_alive();
    for n in 0..2 {
        world.pass(200 * MS);
        world.nodes[n].server.delete_locks();
        world.changed(n, 0, None);
    }
    world.pass(200 * MS);
    require(world.kept_alive().is_empty(), "a vote for a written-back key")?;
    let is_locked = world.nodes.iter().all(|node| node.holder(world.now, 0).is_some());
    require(is_locked, "a key that is not written back")
}

/// Restarts the node under a holder that cannot write back, and a waiter with a shorter TTL.
fn restart_under_waiter() -> Result<(), String> {
    let mut world = World::for_restart(false);
    let hold = world.hold(Lock::on(0), None, Supervision::Holder);
    world.wait_as_rival(Duration::from_secs(1));
    world.pass(SECOND);
    world.crash(0, 10 * MS, true);
    // The waiter learns of the restart even if the host has gone silent.
    let link = world.clients[1].links[0].expect("the waiter is connected");
    world.push(world.now, Event::Broken(link));
    world.pass(hold.end - world.now);
    require(world.clients[1].holds.is_empty(), "a lock taken before its known expiry")?;
    world.pass(SECOND);
    require(world.clients[1].holds.len() == 1, "a wait beyond the known expiry")
}

/// Restarts the node under a holder that cannot write back. A new process asks after `delay`.
fn restart_before_newcomer(delay: u64) -> Result<(), String> {
    [false, true].into_iter().try_for_each(|is_plain| {
        let mut world = World::for_restart(is_plain);
        let hold = world.hold(Lock::on(0), None, Supervision::Holder);
        world.crash(0, 10 * MS, true);
        world.pass(10 * MS + delay);
        world.client_crashes(1);
        world.wait_as_rival(TTL);
        world.pass(hold.end - world.now);
        require(world.clients[1].holds.is_empty(), "a grant by a server that has just started")?;
        world.pass(3 * SECOND);
        require(world.clients[1].holds.len() == 1, "a start-up quarantine without an end")
    })
}

/// Pauses the only node for two seconds and then promotes its replica, as a planned failover does.
fn fail_over_after(delay: u64) -> Result<(), String> {
    let mut world = World::for_scene(Mode::FailedOver);
    world.keep_alive();
    world.pass(delay);
    world.nodes[0].stuck_until = world.now + 2 * SECOND;
    world.pass(2 * SECOND);
    world.switch_over(0);
    world.pass(20 * SECOND);
    require(world.kept_alive().len() == 1, "a lock lost in a planned failover")
}

/// Keeps a long lock alive with the default interval, and with one that ends within its stop time.
fn extend_rarely() -> Result<(), String> {
    let ttl = Ttl::round_up(6 * TTL);
    [20, 58].into_iter().try_for_each(|seconds| {
        let mut world = World::for_scene(Mode::Sound);
        let interval = Duration::from_secs(seconds);
        let keep_alive = Some(KeepAliveParams { interval, ..world.plan.keep_alive(ttl) });
        world.ask(0, Lock::on(0), ttl, None, Duration::ZERO, Supervision::Engine { keep_alive });
        world.pass(150 * SECOND);
        require(world.kept_alive().len() == 1 && world.tally.notices == 0, "a needless notice")?;
        let notice = world.clients[0].holds[0].work.notice_time;
        require(seconds > 30 || notice == Duration::from_secs(5), "a notice other than 5 s")
    })
}

fn stop_keep_alive() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Sound);
    world.keep_alive();
    let now = world.clients[0].time(world.now);
    let lease = world.clients[0].holds[0].lease;
    world.clients[0].engine.stop_keep_alive(now, lease);
    world.pass(11 * SECOND);
    require(world.kept_alive().is_empty(), "an extension after keep-alive has stopped")
}

/// Waits for a lock whose guard is lost, but has not been dropped.
fn wait_for_lost_guard() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Deleted);
    world.keep_alive();
    world.pass(SECOND);
    world.delete_under_guard(Lock::on(0), 1);
    let deadline = Some(world.clients[0].time(world.now).after(TTL / 10));
    world.ask(0, Lock::on(0), Ttl::round_up(TTL), deadline, Duration::ZERO, Supervision::Holder);
    world.pass(2 * SECOND);
    let error = world.clients[0].last.take().and_then(Result::err);
    let is_named = error.is_some_and(|error| error.to_string().contains("a lost guard"));
    require(is_named, "a timeout that does not name the lost guard")
}

/// Writes a reader's minimum hold, offers its group a newer entry, and exits.
fn move_group_with_min_hold() -> Result<(), String> {
    let mut world = World::for_plan(Plan { hand_overs: 7, ..World::scene_plan(1, Mode::Sound) });
    let lock = Lock { kind: LockKind::Shared, keys: 1 };
    let resource = lock.names();
    let care = Supervision::Engine { keep_alive: None };
    let spec = world.spec(lock, &resource, Ttl::round_up(TTL), care);
    for count in 1..=3 {
        world.submit(0, lock, Spec { max_holders: 100, ..spec });
        world.pass(20 * MS);
        if count == 2 {
            world.write_min_hold(0, 1, Some(Ttl::round_up(3 * TTL)));
            world.pass(SECOND);
        }
    }
    require(world.tally.members == 2, "readers that share no entry")?;
    world.client_crashes(0);
    world.pass(25 * SECOND);
    require(world.nodes[0].holder(world.now, 0).is_some(), "a minimum hold lost in a move")
}

/// Releases the first resource through a second guard, and then both through the ended one.
fn drop_ended_guard() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Sound);
    let first = world.hold(BOTH, None, Supervision::Holder);
    let second = world.hold(Lock::on(0), Some(first.own_token), Supervision::Holder);
    world.drop_guard(second, 60);
    world.drop_guard(first, 30);
    let mut locked_after = |seconds| {
        world.pass(seconds * SECOND);
        [0, 1].map(|key| world.nodes[0].holder(world.now, key).is_some())
    };
    require(locked_after(20) == [true, true], "an erased minimum hold")?;
    require(locked_after(20) == [true, false], "another resource's minimum hold")
}

/// Extends a lock on a slow node that lacks the acquire script, and so denies the lock before it
/// grants it.
fn overtake_acquire() -> Result<(), String> {
    let plan = Plan { repair: false, ..World::scene_plan(3, Mode::Sound) };
    let mut world = World::for_plan(plan);
    world.oracle.only = Some(Check::Extension);
    let extend = |world: &mut World| {
        world.extend(0, 0, Ttl::round_up(TTL));
        world.pass(40 * MS);
    };
    // The client learns that the nodes have both scripts.
    world.hold(BOTH, None, Supervision::Holder);
    extend(&mut world);
    world.release(0, 0, false);
    world.until_quiet();
    world.nodes[0].scripts &= !Script::Acquire.bit();
    world.stall(20 * MS);
    world.hold(BOTH, None, Supervision::Holder);
    extend(&mut world);
    extend(&mut world);
    require(world.oracle.violation.is_none(), "a vote after a denial")
}

/// Releases a lock twice, on a node that has only the script for the second release.
fn overtake_release() -> Result<(), String> {
    // With the queue, both releases would use one script.
    let mut world = World::for_plan(Plan { wait_queue: 0, ..World::scene_plan(1, Mode::Sound) });
    let lock = Lock { keys: 1, ..BOTH };
    // The client learns that the node has both scripts.
    for lock in [Lock::on(0), lock] {
        world.hold(lock, None, Supervision::Holder);
        world.release(0, 0, false);
        world.until_quiet();
    }
    let hold = world.hold(Lock::on(0), None, Supervision::Holder);
    world.nodes[0].scripts = Script::ReleaseAll.bit();
    world.release(0, 0, true);
    let resource = lock.names();
    let owner = owner(lock, &resource, hold.own_token);
    let now = world.clients[0].time(world.now);
    world.clients[0].engine.release_token(now, owner, Reporting::Unawaited);
    world.carry(0);
    world.until_quiet();
    require(world.clients[0].last_release == Some(true), "a false loss after NOSCRIPT")
}

/// Refuses every command and login until shortly before a kept-alive lock expires.
fn refuse_logins() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Sound);
    world.keep_alive();
    world.nodes[0].refusing = Some(Refusal::NoAuth);
    world.pass(9400 * MS);
    world.nodes[0].refusing = None;
    world.pass(20 * SECOND);
    require(world.kept_alive().len() == 1, "a lock lost to the backoff of refused logins")
}

/// Stalls the node just before the first keep-alive extension.
fn stall_keep_alive() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Sound);
    world.keep_alive();
    world.pass(3 * SECOND);
    world.stall(500 * MS);
    world.pass(SECOND);
    require(world.links[0].nudges == 0, "a nudge for a keep-alive extension")
}

/// Delays the replies to two acquires beyond all their nudges.
fn reply_slowly() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Sound);
    for key in 0..2 {
        world.submit_during_stall(Lock::on(key), 200 * MS);
    }
    let nudges = world.links[0].nudges;
    require(nudges == 3, &format!("{nudges} nudges for a slow node"))
}

/// Delays ten replies in a row, each for long enough to draw one nudge.
fn stutter() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Sound);
    let hold = world.hold(Lock::on(0), None, Supervision::Holder);
    world.detach(hold);
    for _ in 0..10 {
        world.submit_during_stall(Lock::on(0), 15 * MS);
    }
    let nudges = world.links[0].nudges;
    require(nudges == 7, &format!("{nudges} nudges for ten late replies"))
}

/// Delays a refusal, and then the next reply beyond its timeout, as a crowd does.
fn refuse_late() -> Result<(), String> {
    let mut world = World::for_scene(Mode::Sound);
    let hold = world.hold(Lock::on(0), None, Supervision::Holder);
    world.detach(hold);
    world.submit_during_stall(Lock::on(0), 200 * MS);
    // With the short node timeout, this reply is overdue after the connect timeout.
    world.stall(1500 * MS);
    let resource = Lock::on(0).names();
    let spec = world.spec(Lock::on(0), &resource, Ttl::round_up(TTL), Supervision::Holder);
    world.submit(0, Lock::on(0), Spec { node_timeout: NODE_TIMEOUT, ..spec });
    world.pass(1510 * MS);
    require(world.links.len() == 1, "a reconnect to a node that is busy with a crowd")
}

/// Fills a semaphore under two numbers of permits, while one of three nodes misses the first
/// holder. Then flushes the nodes in turn.
fn change_number_of_permits() -> Result<(), String> {
    let mut world = World::for_scene_on(3, Mode::Repaired);
    let permit = Lock { kind: LockKind::Permit, keys: 1 };
    let resource = permit.names();
    let ttl = Ttl::round_up(TTL);
    let keep_alive = Some(world.plan.keep_alive(ttl));
    for max_holders in [1, 3, 3, 3] {
        // The permit with the smaller number is extended less often, so it is repaired last.
        let keep_alive = keep_alive.map(|params| KeepAliveParams {
            interval: if max_holders == 1 { TTL / 3 } else { TTL / 30 },
            ..params
        });
        world.nodes[2].refusing = (max_holders == 1).then_some(Refusal::Oom);
        let spec = world.spec(permit, &resource, ttl, Supervision::Engine { keep_alive });
        world.submit(0, permit, Spec { max_holders, ..spec });
        world.pass(20 * MS);
    }
    require(world.kept_alive().len() == 3, "a wrong number of permits")?;
    world.pass(20 * SECOND);
    require(world.nodes[2].holders(world.now).len() == 3, "a permit that is not repaired")?;
    for node in 0..3 {
        world.nodes[node].server.delete_locks();
        world.pass(20 * SECOND);
    }
    require(world.kept_alive().len() == 3, "a permit lost to a larger number")
}

fn owner(lock: Lock, resource: &[u8], token: Token) -> Ownership<'_> {
    Ownership { kind: lock.kind, resource, token, node_timeout: NODE_TIMEOUT, min_hold: None }
}

fn require(is_right: bool, otherwise: &str) -> Result<(), String> {
    if is_right { Ok(()) } else { Err(otherwise.into()) }
}

impl World {
    /// Returns one connected client with default settings, and one node.
    fn for_scene(mode: Mode) -> Self {
        Self::for_scene_on(1, mode)
    }

    fn for_scene_on(nodes: usize, mode: Mode) -> Self {
        Self::for_plan(Self::scene_plan(nodes, mode))
    }

    /// Returns two clients with the default guard and no `ttl_max`, and one node. The second
    /// client's clock is fast, and the node's is slow.
    fn for_restart(is_plain: bool) -> Self {
        let mut plan = Plan {
            clients: 2,
            restart_guard: RestartGuard::AfterStart,
            plain: u8::from(is_plain),
            ..Self::scene_plan(1, Mode::MixedTtls)
        };
        plan.client_clocks[1].ppm = PPM_MAX;
        plan.node_clocks[0].ppm = -PPM_MAX;
        Self::for_plan(plan)
    }

    fn scene_plan(nodes: usize, mode: Mode) -> Plan {
        let mut plan = Plan {
            nodes,
            clients: 1,
            resources: 2,
            ttls_ms: [TTL.as_millis() as u64; 3],
            drift: Drift::default(),
            latency: MS,
            partial_permille: 0,
            node_timeout: NODE_TIMEOUT,
            connect_timeout: Duration::from_secs(1),
            left_within: STALE_MASTER_WINDOW.as_nanos() as u64,
            cuts_writes: false,
            plain: 0,
            crowded: false,
            probes: true,
            tracking: true,
            repair: true,
            wait_queue: u8::MAX,
            ..Plan::draw(mode, true, &mut Random(0))
        };
        plan.allow_for_failover(false);
        plan
    }

    fn for_plan(plan: Plan) -> Self {
        let mut world = Self::with_plan(plan, 0, Random(0), false);
        world.oracle.only = Some(Check::Survival);
        world.calm = true;
        world.start_engines();
        world.until_quiet();
        world
    }

    /// Acquires `lock`, or adopts it if there is a `token`.
    fn hold(&mut self, lock: Lock, token: Option<Token>, care: Supervision) -> Hold {
        let resource = lock.names();
        let spec = self.spec(lock, &resource, Ttl::round_up(TTL), care);
        self.submit(0, lock, Spec { token, ..spec });
        self.until("verdict", |world| world.clients[0].pending.is_empty());
        *self.clients[0].holds.last().expect("the lock is free")
    }

    /// Acquires the first resource with the default keep-alive.
    fn keep_alive(&mut self) {
        let keep_alive = Some(self.plan.keep_alive(Ttl::round_up(TTL)));
        self.hold(Lock::on(0), None, Supervision::Engine { keep_alive });
    }

    /// Makes the second client wait for the first resource.
    fn wait_as_rival(&mut self, ttl: Duration) {
        let resource = Lock::on(0).names();
        let ttl = Ttl::round_up(ttl);
        let deadline = Some(self.clients[1].time(self.now).after(3 * TTL));
        let spec = self.spec(Lock::on(0), &resource, ttl, Supervision::Holder);
        self.submit(1, Lock::on(0), Spec { ttl, deadline, ..spec });
    }

    fn detach(&mut self, hold: Hold) {
        let now = self.clients[0].time(self.now);
        self.clients[0].engine.detach(now, hold.lease);
    }

    /// Keeps the node from running commands for `time`.
    fn stall(&mut self, time: u64) {
        self.nodes[0].stuck_until = self.now + time;
        self.push(self.now + time, Event::NodeWake(0));
    }

    /// Tries to acquire `lock` while the node stalls for `stall`, and lets the reply arrive.
    fn submit_during_stall(&mut self, lock: Lock, stall: u64) {
        self.stall(stall);
        let resource = lock.names();
        let spec = self.spec(lock, &resource, Ttl::round_up(TTL), Supervision::Holder);
        self.submit(0, lock, Spec { node_timeout: TTL / 2, ..spec });
        self.pass(stall + 10 * MS);
    }

    /// Drops the guard of `hold`, with a minimum hold of that many `seconds` unless they are zero.
    fn drop_guard(&mut self, hold: Hold, seconds: u64) {
        let resource = hold.lock.names();
        let min_hold = (seconds > 0).then(|| Ttl::round_up(Duration::from_secs(seconds)));
        let owner = Ownership { min_hold, ..owner(hold.lock, &resource, hold.own_token) };
        let now = self.clients[0].time(self.now);
        self.clients[0].engine.release_owned(now, hold.lease, owner, Reporting::Unawaited);
        self.carry(0);
    }
}

#[test]
fn scenes_have_the_right_outcomes() {
    assert_eq!(run(), Ok(()));
}
