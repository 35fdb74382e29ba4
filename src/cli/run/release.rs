//! The release of the lock before quorlock exits, including the wait for a resent release.
//!
//! Once a release has failed, the locker reveals only whether the nodes acknowledge it later, and
//! not whether they find the key. That can hide the loss of the lock and of its minimum hold, so
//! quorlock distrusts a node that was disconnected, or has restarted or failed over. On any other
//! node, a missing key would show little, because the first release may have run.

use std::{mem, time::Duration};

use super::{
    policy::{after, time_until},
    wait::Wait,
};
use crate::{Attempt, LockGuard, Locker, NodeError, ReleaseError, Vote, cli::output::log};

/// The longest time to wait for outstanding replies when closing the locker before exit.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Releases the lock. A failure that the locker repairs counts as a success, unless the lock may
/// have been lost. If the repair fails, this closes `locker`.
pub(crate) fn release(locker: &Locker, guard: LockGuard) -> Result<(), ReleaseError> {
    // Only a timely reply reveals a lost lock, so the nodes should be connected. If they are not,
    // the release reports their errors. The wait itself must not let the lock expire.
    let _ = locker.ready(RECONNECT_TIMEOUT.min(guard.validity() / 2));
    match guard.release() {
        Err(ReleaseError::NoQuorum(attempt)) if is_repaired(locker, &attempt) => Ok(()),
        result => result,
    }
}

/// Releases a lock with a minimum hold, without which another host would repeat the job. Waits for
/// the nodes until the lock expires or a signal arrives.
pub(super) fn release_with_hold(
    locker: &Locker,
    guard: LockGuard,
    wait: &Wait,
) -> Result<(), ReleaseError> {
    let expiry = after(guard.validity());
    let mut has_logged = false;
    let mut explain = || {
        if !mem::replace(&mut has_logged, true) && !time_until(expiry).is_zero() {
            log(format_args!("waiting up to {:.1?} to set the minimum hold", time_until(expiry)));
        }
    };
    if locker.ready(RECONNECT_TIMEOUT.min(guard.validity() / 2)).is_err() {
        explain();
        // The release must still leave while the lock is valid.
        let ready = locker.ready_async(time_until(expiry).saturating_sub(RECONNECT_TIMEOUT));
        if wait.block_on(ready).is_err() {
            return release(locker, guard);
        }
    }
    match guard.release() {
        Err(ReleaseError::NoQuorum(attempt)) if is_resent(&attempt) => {
            let mut pending = locker.flush(CLOSE_TIMEOUT);
            if pending > 0 {
                explain();
                pending = wait.block_on(locker.flush_async(time_until(expiry))).unwrap_or(pending);
            }
            let is_repaired = pending == 0 && is_intact(locker, &attempt);
            if is_repaired { Ok(()) } else { Err(ReleaseError::NoQuorum(attempt)) }
        }
        result => result,
    }
}

/// Returns `true` if the locker resends the failed release `attempt`.
fn is_resent(attempt: &Attempt) -> bool {
    !attempt.votes().any(|(_, vote)| is_final_failure(vote))
}

/// Waits for the locker to resend the failed release `attempt`. Returns `true` if a quorum has
/// acknowledged it, and has kept the lock until then.
fn is_repaired(locker: &Locker, attempt: &Attempt) -> bool {
    if !is_resent(attempt) || !is_intact(locker, attempt) {
        return false;
    }
    let has_timed_out =
        attempt.votes().any(|(_, vote)| matches!(vote, Vote::Unknown(NodeError::Timeout)));
    if has_timed_out && locker.flush(RESEND_TIMEOUT) == 0 || locker.flush(CLOSE_TIMEOUT) == 0 {
        // The new connections may have revealed a restart.
        return is_intact(locker, attempt);
    }
    // The nodes have had their time, so the exit must not wait for them again.
    let _ = locker.clone().close(Duration::ZERO);
    false
}

/// Returns `true` if a quorum of nodes shows no sign of having lost the lock before its release.
fn is_intact(locker: &Locker, attempt: &Attempt) -> bool {
    let Some(stats) = locker.stats() else { return false };
    let intact = attempt.votes().zip(&stats.nodes).filter(|((_, vote), node)| match vote {
        Vote::Granted => true,
        // The node was disconnected, so it could not report a deletion either.
        Vote::NotSent(_) => false,
        _ => node.restarts == 0,
    });
    intact.count() >= attempt.quorum()
}

/// Returns `true` if the locker may not resend a release after `vote`. It then counts the release
/// as acknowledged, although it has failed.
fn is_final_failure(vote: &Vote) -> bool {
    match vote {
        Vote::Failed(NodeError::Server(text)) => {
            !text.split(' ').next().is_some_and(|code| TEMPORARY_ERRORS.contains(&code))
        }
        Vote::Failed(_) | Vote::Refused => true,
        _ => false,
    }
}

/// The codes of the server errors after which the locker resends a release.
const TEMPORARY_ERRORS: [&str; 12] = [
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "REDIRECT",
    "TRYAGAIN",
];

/// The longest wait for a quorum of connections before a release. It spans several attempts to
/// reconnect, but adds little to the time of a job whose nodes are down.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Extra time to wait after a release has timed out, so that the locker can resend the release on
/// new connections. Up to half of this time is available for reconnecting.
const RESEND_TIMEOUT: Duration = Duration::from_secs(1);
