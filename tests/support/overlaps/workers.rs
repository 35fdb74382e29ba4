//! The holders and the rival, which use the default settings and record when they work.

use std::{
    ops::Range,
    panic::{self, AssertUnwindSafe},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use quorlock::{Builder, Leader, LockGuard, Locker, LostSignal, Term};

use super::{
    command::{Job, Quorlock},
    pause::Pause,
    scene::Scene,
};
use crate::{ms, scenes::sleep_until, secs};

/// A lock that is held for work.
#[allow(clippy::large_enum_variant)] // A scene has at most three.
pub(super) enum Hold {
    Guard(LockGuard),
    Term(Term),
    /// A candidate that leads, and whose work panics.
    Leader(Arc<Leader>),
    Job(Job),
}

/// One run of work under a lock. Its times count from the start of the act.
pub(super) struct Work {
    pub(super) period: Range<Duration>,
    /// The slot, which only a guard knows.
    pub(super) slot: Option<usize>,
    /// When and why the work was told to stop.
    pub(super) loss: Option<(Duration, String)>,
}

/// How long a rival works. An overlap shows at its start, so this can be short.
const RIVAL_WORK: Duration = ms(200);
/// The time after which a client makes no new request. The longest work ends after 34 s, and a key
/// that it leaves expires 15 s later.
pub(super) const PATIENCE: Duration = secs(60);

/// Works under `hold` until `end`, or until it has stopped after a loss. Then gives up the hold.
pub(super) fn work(scene: &Scene, hold: Hold, start: Instant, end: Duration) -> Work {
    let until_lost = |lost: LostSignal| {
        pass_time(scene, start, end, |end| lost.wait_until(end).map(|reason| reason.to_string()))
    };
    let mut work = None;
    match hold {
        Hold::Guard(guard) => {
            let slot = guard.slot();
            // The result is an error after a loss, but the work has happened all the same.
            let _ = guard.run_blocking(|lost| work = Some(Work { slot, ..until_lost(lost) }));
        }
        Hold::Term(original) => {
            // A clone must keep the lock by itself.
            let term = original.clone();
            drop(original);
            work = Some(until_lost(term.lost_signal()));
        }
        Hold::Leader(leader) => {
            let doomed = |term: Term| {
                work = Some(until_lost(term.lost_signal()));
                // Unlike `panic!`, this prints nothing.
                panic::resume_unwind(Box::new(()))
            };
            let run = AssertUnwindSafe(|| leader.run_blocking::<()>(doomed));
            panic::catch_unwind(run).expect_err("the panic reaches the caller");
        }
        Hold::Job(job) => {
            let await_term = |end| job.await_term(end).then(|| "TERM".to_owned());
            work = Some(pass_time(scene, start, end, await_term));
            job.end();
        }
    }
    work.expect("`run_blocking` calls the work")
}

/// Stands for the work itself. `await_loss` waits until a deadline, and returns why the work must
/// stop earlier.
fn pass_time(
    scene: &Scene,
    start: Instant,
    end: Duration,
    await_loss: impl FnOnce(Instant) -> Option<String>,
) -> Work {
    let began = start.elapsed();
    let loss = await_loss(start + end).map(|reason| (start.elapsed(), reason));
    match scene.stops_in {
        Some(time) if loss.is_some() => thread::sleep(time),
        _ => sleep_until(start + end),
    }
    Work { period: began..start.elapsed(), slot: None, loss }
}

/// Asks for the lock until it is granted, and works once. Returns the last error if it never is.
///
/// No request starts during a `pause`, and no pause begins during a try.
pub(super) fn compete(
    scene: &Scene,
    locker: &Locker,
    start: Instant,
    pause: &Pause,
) -> Result<Work, String> {
    loop {
        let request = scene.rival_request(locker);
        let permission = pause.permission();
        let result = if scene.rival_waits {
            drop(permission);
            request.acquire()
        } else {
            let result = request.try_acquire();
            drop(permission);
            result
        };
        match result {
            Ok(guard) => return Ok(work_briefly(scene, Hold::Guard(guard), start)),
            Err(error) if start.elapsed() > PATIENCE => return Err(error.to_string()),
            Err(_) => thread::sleep(scene.retry),
        }
    }
}

/// Waits for the lock with `quorlock run`, and works once.
pub(super) fn compete_as_command(
    scene: &Scene,
    quorlock: Quorlock<'_>,
    start: Instant,
) -> Result<Work, String> {
    let job = quorlock.run(&scene.rival_arguments(), PATIENCE)?;
    Ok(work_briefly(scene, Hold::Job(job), start))
}

fn work_briefly(scene: &Scene, hold: Hold, start: Instant) -> Work {
    work(scene, hold, start, start.elapsed() + RIVAL_WORK)
}

/// Connects with the default settings. Retries, because a node may be down or the machine busy.
pub(super) fn connect(urls: &[String]) -> Result<Locker, String> {
    connect_with(&Builder::new().nodes(urls))
}

/// Connects like [`connect`], with the nodes and settings of `builder`.
pub(super) fn connect_with(builder: &Builder) -> Result<Locker, String> {
    let start = Instant::now();
    loop {
        match builder.clone().connect() {
            Ok(locker) => return Ok(locker),
            Err(error) if start.elapsed() > PATIENCE => return Err(error.to_string()),
            Err(_) => thread::sleep(ms(50)),
        }
    }
}
