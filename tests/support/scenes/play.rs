//! Plays one scene on real servers, and records when each of its events really happened.

use std::{
    ops::Range,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread::{self, Scope, ScopedJoinHandle},
    time::Instant,
};

use quorlock::{AcquireError, Locker};

use super::{
    FOREVER, HOLD,
    holder::{self, Freed, Held},
    probe,
    scene::{DELAY_START, Fault, HEAD_START, Holder, Line, Scene, Traffic, Wait},
    sleep_until,
    stage::Stage,
    traffic,
    verdict::RECOVERY,
};
use crate::{patient_shared, unhurried};

pub(super) struct Record {
    pub(super) start: Instant,
    pub(super) fault_end: Option<Instant>,
    /// The requests of the traffic that have ended as it intends.
    pub(super) traffic: usize,
    /// The round trips of the probes that were sent after the fault.
    pub(super) probes: Vec<Range<Instant>>,
    pub(super) waits: Vec<WaitRecord>,
}

pub(super) struct WaitRecord {
    pub(super) freed: Freed,
    pub(super) own: Request,
    /// The request that was first in line, if the wait was second.
    pub(super) ahead: Option<Request>,
}

pub(super) struct Request {
    pub(super) asked_at: Instant,
    pub(super) deadline: Instant,
    pub(super) ended_at: Instant,
    /// When the request released its lock, or why it got none.
    pub(super) result: Result<Instant, AcquireError>,
}

/// What the waits of a scene share.
#[derive(Clone, Copy)]
struct Cast<'a> {
    start: Instant,
    stage: &'a Stage<'a>,
    /// The lockers of rivals and earlier waiters, which have a long node timeout.
    others: &'a [Locker; 2],
}

/// Sets its flag when it is dropped, so that a panic also ends the threads of a scope.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

pub(super) fn play(scene: &Scene) -> Record {
    let stage = &Stage::start(scene);
    let others = &[(); 2].map(|()| patient_shared(&stage.direct_urls));
    let holder = unhurried().nodes(&stage.direct_urls).connect().expect("healthy nodes");
    let _stuck = traffic::hold_stuck_locks(scene, &holder);
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let ending = SetOnDrop(is_over);
        let held: Vec<_> = scene.waits.iter().map(|it| Held::take(it, &holder, stage)).collect();
        if !scene.is_delay_new {
            begin_delay(scope, stage, is_over);
        }
        if scene.connects_in_fault {
            stage.begin_fault();
        }
        let lockers = connect(scene, stage);
        let start = Instant::now();
        let cast = Cast { start, stage, others };
        let probe = |port| scope.spawn(move || probe::run(port, is_over));
        let probes: Vec<_> = stage.ports().into_iter().map(probe).collect();
        let busy_locker = lockers[0].clone();
        let traffic = scope.spawn(move || traffic::run(scene, &busy_locker, is_over));
        let mut waits = Vec::new();
        for ((wait, held), locker) in scene.waits.iter().zip(held).zip(lockers) {
            waits.push(scope.spawn(move || cast.play_wait(wait, held, &locker)));
        }
        if scene.is_delay_new {
            sleep_until(start + DELAY_START);
            begin_delay(scope, stage, is_over);
        }
        if !scene.connects_in_fault {
            sleep_until(start + scene.period.start);
            stage.begin_fault();
        }
        stage.end_fault_at(start + scene.period.end);
        let fault_end = (scene.fault != Fault::None).then(Instant::now);
        let waits = waits.into_iter().map(join).collect();
        // Even if all waits end early, the traffic gets the time to show that it works.
        sleep_until(start + scene.period.end + RECOVERY + scene.traffic_patience);
        drop(ending);
        let mut probes: Vec<_> = probes.into_iter().flat_map(join).collect();
        if let Some(end) = fault_end {
            probes.retain(|probe| end < probe.start);
        }
        Record { start, fault_end, traffic: join(traffic), probes, waits }
    })
}

fn begin_delay<'s>(scope: &'s Scope<'s, '_>, stage: &'s Stage<'_>, is_over: &'s AtomicBool) {
    stage.begin_delay();
    for server in stage.masters() {
        scope.spawn(|| stage.run_neighbour(server, is_over));
    }
}

/// Returns the locker of each wait, with default settings.
fn connect(scene: &Scene, stage: &Stage<'_>) -> Vec<Locker> {
    let connect = || {
        let locker = crate::eager().nodes(&stage.urls).connect_lazily().expect("valid URLs");
        if !scene.connects_in_fault {
            locker.ready(FOREVER).expect("healthy nodes");
        }
        locker
    };
    match scene.traffic {
        Traffic::None => scene.waits.iter().map(|_| connect()).collect(),
        _ => vec![connect(); scene.waits.len()],
    }
}

impl Cast<'_> {
    fn play_wait(self, wait: &Wait, mut held: Held, locker: &Locker) -> WaitRecord {
        let is_over = &AtomicBool::new(false);
        let asks_at = self.start + wait.asks_at;
        thread::scope(|scope| {
            let _ending = SetOnDrop(is_over);
            if wait.holder == Holder::Rivals {
                for rival in self.others {
                    scope.spawn(move || holder::take_turns(wait, rival, self.start, is_over));
                }
            }
            let ask = |locker, at| scope.spawn(move || self.ask(wait, locker, at));
            let ahead = match wait.line {
                Line::First => None,
                Line::BehindOtherLocker => Some(ask(&self.others[0], asks_at - HEAD_START)),
                Line::BehindOwnLocker => Some(ask(locker, asks_at - HEAD_START)),
            };
            let own = ask(locker, asks_at);
            let freed = held.give_up(wait, self.start, self.stage);
            WaitRecord { freed, own: join(own), ahead: ahead.map(join) }
        })
    }

    fn ask(self, wait: &Wait, locker: &Locker, at: Instant) -> Request {
        sleep_until(at);
        let asked_at = Instant::now();
        let deadline = asked_at.max(self.start + wait.deadline);
        let request = wait.kind.request(locker, &wait.name).ttl(wait.ttl);
        let result = request.timeout(deadline - asked_at).acquire();
        let ended_at = Instant::now();
        let result = result.map(|guard| {
            thread::sleep(HOLD);
            drop(guard);
            Instant::now()
        });
        Request { asked_at, deadline, ended_at, result }
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
