//! The other requests that the locker under test makes during a scene.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{LockGuard, Locker};

use super::{
    FOREVER,
    scene::{Scene, Traffic},
};
use crate::{block_on, ms};

/// The interval between requests. Twenty a second are far from an overload.
const INTERVAL: Duration = ms(50);
/// The number of stuck locks. Even the most patient requests seldom wait for the same one.
const STUCK_LOCKS: usize = 40;

/// Lets `holder` take the locks for which the traffic waits in vain.
pub(super) fn hold_stuck_locks(scene: &Scene, holder: &Locker) -> Vec<LockGuard> {
    let count = match scene.traffic {
        Traffic::None | Traffic::NewNames => 0,
        Traffic::RetryLoop => 1,
        Traffic::Timeouts | Traffic::Cancellations => STUCK_LOCKS,
    };
    let hold = |index| holder.lock(stuck(index)).ttl(FOREVER).acquire().expect("a free lock");
    (0..count).map(hold).collect()
}

/// Makes requests until `is_over`, and returns how many have ended as the traffic intends.
pub(super) fn run(scene: &Scene, locker: &Locker, is_over: &AtomicBool) -> usize {
    let patience = scene.traffic_patience;
    let mut pending = VecDeque::new();
    let mut ended = 0;
    for serial in (0..).take_while(|_| !is_over.load(SeqCst)) {
        match scene.traffic {
            Traffic::None => break,
            Traffic::RetryLoop => {
                ended += usize::from(locker.lock(stuck(0)).timeout(patience).acquire().is_err());
                continue;
            }
            Traffic::NewNames => {
                let request = locker.lock(format!("new-{serial}")).timeout(patience);
                ended += usize::from(request.acquire().is_ok());
            }
            Traffic::Timeouts | Traffic::Cancellations => {
                let timeout = if scene.traffic == Traffic::Timeouts { patience } else { FOREVER };
                let request = locker.lock(stuck(serial)).timeout(timeout).acquire_async();
                pending.push_back((Instant::now() + patience, request));
            }
        }
        thread::sleep(INTERVAL);
        while pending.front().is_some_and(|(end, _)| *end < Instant::now()) {
            let (_, request) = pending.pop_front().expect("the first request is due");
            ended += usize::from(scene.traffic != Traffic::Timeouts || block_on(request).is_err());
        }
    }
    ended
}

fn stuck(serial: usize) -> String {
    format!("stuck-{}", serial % STUCK_LOCKS)
}
