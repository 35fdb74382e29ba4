//! The holders and the rival, which use the default settings and record when they work.

use std::{
    ops::Range,
    sync::RwLock,
    thread,
    time::{Duration, Instant},
};

use quorlock::{LockGuard, Locker};

use super::scene::Scene;
use crate::{ms, secs};

/// One run of work under a guard. Its times count from the start of the act.
pub(super) struct Work {
    pub(super) period: Range<Duration>,
    pub(super) slot: Option<usize>,
    /// When and why the work was told to stop.
    pub(super) loss: Option<(Duration, String)>,
}

/// How long a rival works. An overlap shows at its start, so this can be short.
const RIVAL_WORK: Duration = ms(200);
/// The time after which a rival makes no new request. The longest work ends after 25 s, and a key
/// that it leaves expires 10 s later.
const RIVAL_PATIENCE: Duration = secs(50);

/// Works under `guard` until `end`, or until it has stopped after a loss. Then drops the guard.
pub(super) fn work(scene: &Scene, guard: LockGuard, start: Instant, end: Duration) -> Work {
    let slot = guard.slot();
    let mut work = None;
    // The result is an error after a loss, but the work has happened all the same.
    let _ = guard.run_blocking(|lost| {
        let began = start.elapsed();
        let mut loss = None;
        if let Some(reason) = lost.wait_until(start + end) {
            loss = Some((start.elapsed(), reason.to_string()));
            thread::sleep(scene.stop_time);
        }
        work = Some(Work { period: began..start.elapsed(), slot, loss });
    });
    work.expect("`run_blocking` calls the work")
}

/// Asks for the lock until it is granted, and works once. Returns the last error if it never is.
///
/// No request starts while `pause` is locked for writing, and a try holds it for reading.
pub(super) fn compete(
    scene: &Scene,
    locker: &Locker,
    start: Instant,
    pause: &RwLock<()>,
) -> Result<Work, String> {
    loop {
        let request = scene.rival_request(locker);
        let permission = pause.read().unwrap();
        let result = if scene.rival_waits {
            drop(permission);
            request.acquire()
        } else {
            let result = request.try_acquire();
            drop(permission);
            result
        };
        match result {
            Ok(guard) => return Ok(work(scene, guard, start, start.elapsed() + RIVAL_WORK)),
            Err(error) if start.elapsed() > RIVAL_PATIENCE => return Err(error.to_string()),
            Err(_) => thread::sleep(scene.retry),
        }
    }
}

/// Connects with the default settings. Retries, because a node may be down or the machine busy.
pub(super) fn connect(urls: &[String]) -> Result<Locker, String> {
    let start = Instant::now();
    loop {
        match Locker::connect(urls) {
            Ok(locker) => return Ok(locker),
            Err(error) if start.elapsed() > RIVAL_PATIENCE => return Err(error.to_string()),
            Err(_) => thread::sleep(ms(50)),
        }
    }
}
