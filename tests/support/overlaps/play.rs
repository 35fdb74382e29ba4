//! Plays the scenes of an act, and records what happens. All times count from the moment at which
//! the last holder has its lock.

use std::{
    collections::BTreeSet,
    fmt,
    ops::Range,
    sync::{
        RwLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{LockGuard, Locker};

use super::{
    act::Act,
    event,
    scene::{Rival, Scene, Snapshot, TAG},
    stage::{self, keys},
    workers::{Work, compete, connect, work},
};
use crate::{
    block_on, deployment::Deployment, ms, poll_slowly, scenes::sleep_until, secs,
    stalls::longest_stall,
};

/// What happened in one scene.
pub(super) struct Record {
    pub(super) event: Range<Duration>,
    pub(super) holders: Vec<Work>,
    /// The rival's work, or its last error.
    pub(super) rival: Result<Work, String>,
    /// The lock's keys that existed at each look after the last guard was dropped.
    pub(super) residue: Vec<BTreeSet<String>>,
}

/// The lockers and guards of one scene.
struct Cast {
    /// One locker for each holder. They may be clones.
    lockers: Vec<Locker>,
    guards: Vec<LockGuard>,
    /// The keys of the held lock.
    keys: BTreeSet<String>,
    /// The rival's locker, unless it is a newcomer.
    rival: Option<Locker>,
}

/// What the threads of an act share.
struct Shared {
    start: Instant,
    urls: Vec<String>,
    /// Locked for writing from the start until the event is over.
    stage: RwLock<Deployment>,
    /// Locked for writing while no rival may make a new request.
    pause: RwLock<()>,
}

/// The pause of the tries before a deletion, in which the last one reaches every node.
const PAUSE_BEFORE: Duration = ms(20);
/// The pause of the tries after a deletion, which is many round trips.
const PAUSE_AFTER: Duration = ms(100);
/// The longest wait for the waiters to queue. One that has not, such as one that was wrongly
/// granted the lock, does not hold up the event.
const QUEUE_TIME_MAX: Duration = secs(1);
/// The looks for leftover keys take 4 s, which includes a renewal of the default TTL.
const LOOKS: usize = 8;
const LOOK_INTERVAL: Duration = ms(500);

/// Returns a record of each scene, and the longest stall of the machine during the event.
pub(super) fn play(act: &Act, scenes: &[&Scene]) -> (Vec<Record>, Duration) {
    let stage = stage::start(act);
    let casts = take_locks(act, scenes, &stage);
    let held: Vec<_> = casts.iter().flat_map(|cast| cast.keys.clone()).collect();
    let held: Vec<_> = held.iter().map(String::as_str).collect();
    let shared = &Shared {
        start: Instant::now(),
        urls: stage.urls.clone(),
        stage: RwLock::new(stage),
        pause: RwLock::new(()),
    };
    thread::scope(|scope| {
        let mut stage = shared.stage.write().unwrap();
        let mut threads = Vec::new();
        for (scene, cast) in scenes.iter().zip(casts) {
            threads.push(scope.spawn(move || play_scene(act, scene, cast, shared)));
        }
        await_waiters(scenes, &stage, shared.start + QUEUE_TIME_MAX);
        sleep_until(shared.start + act.event_at);
        let (event, stall) = with_probe(|| cause_event(act, &mut stage, &held, shared));
        drop(stage);
        let records = threads.into_iter().map(|thread| thread.join().unwrap());
        (records.map(|record| Record { event: event.clone(), ..record }).collect(), stall)
    })
}

/// Connects the lockers once the new servers grant locks, and lets the holders acquire theirs.
fn take_locks(act: &Act, scenes: &[&Scene], stage: &Deployment) -> Vec<Cast> {
    let first = connect(&stage.urls).expect("the servers are healthy");
    poll_slowly("the servers grant a lock", || {
        first.lock(format!("{TAG}warm-up")).try_acquire().is_ok()
    });
    let mut casts: Vec<_> = scenes.iter().map(|scene| Cast::connect(scene, &stage.urls)).collect();
    for (scene, cast) in scenes.iter().zip(&mut casts) {
        if matches!(scene.snapshot, Some(Snapshot::Predecessors | Snapshot::Holders)) {
            cast.acquire(scene);
        }
    }
    event::prepare(act, stage);
    for (scene, cast) in scenes.iter().zip(&mut casts) {
        if scene.snapshot != Some(Snapshot::Holders) {
            // An unconfirmed release only makes the next acquire wait.
            cast.guards.drain(..).for_each(|guard| drop(guard.release()));
            cast.acquire(scene);
        }
    }
    casts
}

fn await_waiters(scenes: &[&Scene], stage: &Deployment, deadline: Instant) {
    for scene in scenes.iter().filter(|scene| scene.rival == Rival::Waiter) {
        let queue = format!("{}*:wait-queue*", scene.name);
        let is_queued = || stage.masters.iter().all(|master| !keys(master, &queue).is_empty());
        while !is_queued() && Instant::now() < deadline {
            thread::sleep(ms(20));
        }
    }
}

/// Causes the event, with a pause of the tries if it is a deletion, and returns its period.
fn cause_event(
    act: &Act,
    stage: &mut Deployment,
    held: &[&str],
    shared: &Shared,
) -> Range<Duration> {
    let pause = act.event.is_deletion().then(|| shared.pause.write().unwrap());
    if pause.is_some() {
        thread::sleep(PAUSE_BEFORE);
    }
    let began = shared.start.elapsed();
    event::cause(act, stage, held);
    let period = began..shared.start.elapsed();
    if pause.is_some() {
        thread::sleep(PAUSE_AFTER);
    }
    period
}

/// Runs `step`, and also returns the longest stall of the machine meanwhile.
fn with_probe<T>(step: impl FnOnce() -> T) -> (T, Duration) {
    /// Ends the probe even if the step panics.
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
        }
    }
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let probe = scope.spawn(|| longest_stall(&is_done));
        let done = Done(&is_done);
        let output = step();
        drop(done);
        (output, probe.join().unwrap())
    })
}

/// Plays one scene. The caller fills in the period of the event.
fn play_scene(act: &Act, scene: &Scene, cast: Cast, shared: &Shared) -> Record {
    let start = shared.start;
    // All lockers stay open until the end, so that they could still bring a key back.
    let rival_locker = || match cast.rival {
        Some(locker) => Ok(locker),
        None => {
            drop(shared.stage.read().unwrap());
            thread::sleep(scene.arrival);
            connect(&shared.urls)
        }
    };
    let (holders, rival, _rival_locker) = thread::scope(|scope| {
        let mut holders = Vec::new();
        for (guard, end) in cast.guards.into_iter().zip(&scene.work_ends) {
            holders.push(scope.spawn(move || work(scene, guard, start, *end)));
        }
        if let Some(timeout) = scene.close_timeout {
            let count = if scene.shares_locker { 1 } else { cast.lockers.len() };
            for locker in &cast.lockers[..count] {
                scope.spawn(move || {
                    sleep_until(start + act.event_at);
                    // This fails if the holders need longer than the timeout.
                    let _ = locker.clone().close(timeout);
                });
            }
        }
        let locker = rival_locker();
        let rival = match &locker {
            Ok(locker) => compete(scene, locker, start, &shared.pause),
            Err(error) => Err(error.clone()),
        };
        (holders.into_iter().map(|holder| holder.join().unwrap()).collect(), rival, locker)
    });
    let stage = shared.stage.read().unwrap();
    let residue = (0..LOOKS).map(|_| look(&stage, scene, &cast.keys)).collect();
    Record { event: Range::default(), holders, rival, residue }
}

/// Waits for the next look, and returns those of the `held` keys that exist, with their nodes.
fn look(stage: &Deployment, scene: &Scene, held: &BTreeSet<String>) -> BTreeSet<String> {
    thread::sleep(LOOK_INTERVAL);
    let mut found = BTreeSet::new();
    for (node, master) in stage.masters.iter().enumerate() {
        for key in keys(master, &format!("{}*", scene.name)) {
            if held.contains(&key) {
                found.insert(format!("{key} on node {node}"));
            }
        }
    }
    found
}

impl Cast {
    fn connect(scene: &Scene, urls: &[String]) -> Self {
        let new_locker = || connect(urls).expect("the servers are healthy");
        let mut lockers = vec![new_locker()];
        for _ in 1..scene.work_ends.len() {
            lockers.push(if scene.shares_locker { lockers[0].clone() } else { new_locker() });
        }
        let rival = (scene.rival != Rival::Newcomer).then(new_locker);
        Self { lockers, guards: Vec::new(), keys: BTreeSet::new(), rival }
    }

    /// Acquires a guard for each holder. The requests start together, because readers of one locker
    /// can then share an entry.
    fn acquire(&mut self, scene: &Scene) {
        let requests: Vec<_> =
            self.lockers.iter().map(|it| scene.holder_request(it).acquire_async()).collect();
        for request in requests {
            let guard = block_on(request).expect("the lock is free");
            self.keys.extend(guard.resources().map(|key| String::from_utf8_lossy(key).into()));
            self.guards.push(guard);
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  event: {:.3?}", self.event)?;
        let holders = self.holders.iter().map(|work| ("holder", work));
        for (role, work) in holders.chain(self.rival.iter().map(|work| ("rival", work))) {
            write!(f, "  {role} works: {:.3?}", work.period)?;
            if let Some(slot) = work.slot {
                write!(f, " in slot {slot}")?;
            }
            if let Some((at, reason)) = &work.loss {
                write!(f, ", told to stop at {at:.3?}: {reason}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
