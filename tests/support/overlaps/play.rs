//! Plays the scenes of an act, and records what happens. All times count from the moment at which
//! the last holder has its lock.

use std::{
    collections::BTreeSet,
    mem,
    ops::Range,
    path::Path,
    sync::{Arc, RwLock},
    thread,
    time::{Duration, Instant},
};

use quorlock::{Leader, Locker, LostSignal, testing::Server};

use super::{
    act::{Act, Event},
    calls::{self, Call},
    cast::Cast,
    command::Quorlock,
    event,
    pause::{PAUSE_BEFORE, Pause},
    probe::with_probe,
    record::Record,
    route::Route,
    scene::{Rival, Scene, Snapshot},
    stage::{self, keys},
    workers::{Hold, Work, compete, compete_as_command, connect, work},
};
use crate::{deployment::Deployment, ms, scenes::sleep_until, secs};

/// What the threads of an act share.
struct Shared<'a> {
    act: &'a Act,
    start: Instant,
    urls: Vec<String>,
    /// The path of the command.
    program: Option<&'a Path>,
    /// Locked for writing from the start until the event is over.
    stage: RwLock<Deployment>,
}

/// The longest wait for the waiters to queue. One that has not, such as one that was wrongly
/// granted the lock, does not hold up the event.
const QUEUE_TIME_MAX: Duration = secs(1);
/// The looks for leftover keys take 6 s, which includes a renewal of the default TTL.
const LOOKS: usize = 12;
const LOOK_INTERVAL: Duration = ms(500);

/// Returns a record of each scene, and the longest stall during the event.
pub(super) fn play(
    act: &Act,
    scenes: &[&Scene],
    program: Option<&Path>,
) -> (Vec<Record>, Duration) {
    let (stage, route) = stage::start(act);
    let casts = take_locks(act, scenes, &stage, route.as_ref(), program);
    let pauses: Vec<_> = scenes.iter().map(|_| Pause::default()).collect();
    // After these events, a slow server lets a rival come before the write-back.
    let is_race = act.event.is_deletion() || act.event == Event::Force;
    let probed = if is_race { &stage.masters[..] } else { &[] };
    let sockets: Vec<_> = probed.iter().map(Server::socket_path).collect();
    let urls = stage.urls.clone();
    let shared = &Shared { act, start: Instant::now(), urls, program, stage: RwLock::new(stage) };
    thread::scope(|scope| {
        let mut stage = shared.stage.write().unwrap();
        let mut threads = Vec::new();
        for ((scene, cast), pause) in scenes.iter().zip(casts).zip(&pauses) {
            threads.push(scope.spawn(move || play_scene(scene, cast, pause, shared)));
        }
        await_waiters(scenes, &stage, shared.start + QUEUE_TIME_MAX);
        sleep_until(shared.start + act.event_at);
        let mut cause = || cause_event(scenes, &mut stage, route.as_ref(), shared);
        let (event, stall) = with_probe(&sockets, || {
            if act.event.is_deletion() { Pause::around(&pauses, cause) } else { cause() }
        });
        drop(stage);
        let records = threads.into_iter().map(|thread| thread.join().unwrap());
        (records.map(|record| Record { event: event.clone(), ..record }).collect(), stall)
    })
}

/// Connects the lockers once the new servers grant locks, and lets the holders acquire theirs.
fn take_locks(
    act: &Act,
    scenes: &[&Scene],
    stage: &Deployment,
    route: Option<&Route>,
    program: Option<&Path>,
) -> Vec<Cast> {
    stage::await_grant(&stage.urls);
    let urls = route.map_or(&stage.urls, |route| &route.urls);
    let quorlock = program.map(|program| Quorlock { program, urls });
    let mut casts: Vec<_> = scenes.iter().map(|it| Cast::connect(it, urls, &stage.urls)).collect();
    for (scene, cast) in scenes.iter().zip(&mut casts) {
        if matches!(scene.snapshot, Some(Snapshot::Predecessors | Snapshot::Holders)) {
            cast.acquire(scene, quorlock);
        }
    }
    event::prepare(act, stage);
    for (scene, cast) in scenes.iter().zip(&mut casts) {
        if scene.snapshot != Some(Snapshot::Holders) {
            cast.release();
            cast.acquire(scene, quorlock);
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

/// Causes the part of the event that all scenes share, and returns its period.
fn cause_event(
    scenes: &[&Scene],
    stage: &mut Deployment,
    route: Option<&Route>,
    shared: &Shared<'_>,
) -> Range<Duration> {
    let held: Vec<_> = scenes.iter().flat_map(|scene| scene.keys()).collect();
    let held: Vec<_> = held.iter().map(String::as_str).collect();
    let began = shared.start.elapsed();
    event::cause(shared.act, stage, route, &held);
    began..shared.start.elapsed()
}

/// Plays one scene. The caller fills in the period of the event.
fn play_scene(scene: &Scene, mut cast: Cast, pause: &Pause, shared: &Shared<'_>) -> Record {
    let holds = mem::take(&mut cast.holds);
    let signals: Vec<_> = holds.iter().filter_map(signal_of_first_key).collect();
    // All lockers stay open until the end, so that they could still bring a key back.
    let Cast { lockers, leaders, rival: rival_locker, .. } = &mut cast;
    let mut record = thread::scope(|scope| {
        let mut holders = Vec::new();
        for (hold, end) in holds.into_iter().zip(&scene.work_ends) {
            holders.push(scope.spawn(move || work(scene, hold, shared.start, *end)));
        }
        let calls = scope.spawn(|| make_calls(scene, lockers, leaders, &signals, pause, shared));
        Record {
            event: Range::default(),
            rival: play_rival(scene, rival_locker, pause, shared),
            calls: calls.join().unwrap(),
            holders: holders.into_iter().map(|holder| holder.join().unwrap()).collect(),
            residue: Vec::new(),
        }
    });
    let stage = shared.stage.read().unwrap();
    record.residue.extend((0..LOOKS).map(|_| look(&stage, scene)));
    record
}

/// Returns the lost signal of a guard that holds the scene's first key.
fn signal_of_first_key(hold: &Hold) -> Option<LostSignal> {
    match hold {
        Hold::Guard(guard) if guard.slot().unwrap_or(0) == 0 => Some(guard.lost_signal()),
        _ => None,
    }
}

/// Causes the part of the event that belongs to one scene.
fn make_calls(
    scene: &Scene,
    lockers: &[Locker],
    leaders: &mut Vec<Arc<Leader>>,
    signals: &[LostSignal],
    pause: &Pause,
    shared: &Shared<'_>,
) -> Vec<Call> {
    sleep_until(shared.start + scene.event_at);
    if let Some(timeout) = scene.close_timeout {
        let lockers = if scene.shares_locker { &lockers[..1] } else { lockers };
        return calls::close(lockers, timeout, shared.start);
    }
    match shared.act.event {
        Event::Force => vec![calls::force(scene, shared.quorlock(), signals, pause, shared.start)],
        Event::DroppedLeader => {
            calls::step_down(scene, leaders);
            Vec::new()
        }
        _ => Vec::new(),
    }
}

/// Lets the rival arrive, and compete until it has worked. A newcomer sets `locker`.
fn play_rival(
    scene: &Scene,
    locker: &mut Option<Locker>,
    pause: &Pause,
    shared: &Shared<'_>,
) -> Result<Work, String> {
    if scene.rival == Rival::Newcomer {
        if shared.act.event == Event::Force {
            sleep_until(shared.start + scene.event_at + PAUSE_BEFORE);
            drop(pause.permission());
        } else {
            drop(shared.stage.read().unwrap());
        }
        thread::sleep(scene.arrival);
    }
    if scene.rival_is_command {
        return compete_as_command(scene, shared.quorlock(), shared.start);
    }
    let locker = match locker {
        Some(locker) => locker,
        None => locker.insert(connect(&shared.urls)?),
    };
    compete(scene, locker, shared.start, pause)
}

/// Waits for the next look, and returns those of the held keys that exist, with their nodes.
fn look(stage: &Deployment, scene: &Scene) -> BTreeSet<String> {
    let held = scene.keys();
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

impl Shared<'_> {
    fn quorlock(&self) -> Quorlock<'_> {
        Quorlock { program: self.program.expect("the run has a command"), urls: &self.urls }
    }
}
