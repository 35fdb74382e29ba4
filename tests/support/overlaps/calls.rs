//! Causes the events that are calls in one scene: `close`, a resignation and a forced release.

use std::{
    ops::Range,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use quorlock::{Leader, Locker, LostSignal};

use super::{
    command::{Quorlock, await_success},
    pause::Pause,
    scene::Scene,
};
use crate::secs;

/// A call that reports whether the lock is free. Its times count from the start of the act.
pub(super) struct Call {
    pub(super) period: Range<Duration>,
    pub(super) result: Result<(), String>,
}

/// The longest pause of the tries while a forced release starts and reaches the holders.
const FORCE_TIME_MAX: Duration = secs(3);

/// Closes each of `lockers` at the same time.
pub(super) fn close(lockers: &[Locker], timeout: Duration, start: Instant) -> Vec<Call> {
    let close = |locker: &Locker| {
        let began = start.elapsed();
        let result = locker.clone().close(timeout).map_err(|error| error.to_string());
        Call { period: began..start.elapsed(), result }
    };
    thread::scope(|scope| {
        let threads: Vec<_> = lockers.iter().map(|it| scope.spawn(move || close(it))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Makes `leaders` step down while their terms still work.
pub(super) fn step_down(scene: &Scene, leaders: &mut Vec<Arc<Leader>>) {
    if scene.resigns {
        leaders.iter().for_each(|leader| leader.resign());
    } else {
        leaders.clear();
    }
}

/// Releases the lock by force. The rival pauses only until the holders' `signals` have fired, so
/// that it competes while they stop.
pub(super) fn force(
    scene: &Scene,
    quorlock: Quorlock<'_>,
    signals: &[LostSignal],
    pause: &Pause,
    start: Instant,
) -> Call {
    let (began, child) = Pause::around([pause], || {
        let began = start.elapsed();
        let child = quorlock.force(&scene.keys()[0]);
        for signal in signals {
            signal.wait_until(start + began + FORCE_TIME_MAX);
        }
        (began, child)
    });
    let result = await_success(child);
    Call { period: began..start.elapsed(), result }
}
