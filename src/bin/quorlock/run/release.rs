//! The release of the lock before quorlock exits, including the wait for a resent release.

use std::time::Duration;

use quorlock::{LockGuard, Locker, NodeError, ReleaseError, Vote};

/// The longest time to wait for outstanding replies when closing the locker before exit.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Releases the lock. A failure that the locker repairs before it is closed counts as a success, so
/// this may close `locker`.
pub(crate) fn release(locker: &Locker, guard: LockGuard) -> Result<(), ReleaseError> {
    let result = guard.release();
    let Err(ReleaseError::NoQuorum(attempt)) = &result else { return result };
    if attempt.votes().any(|(_, vote)| is_final_failure(vote)) {
        return result;
    }
    let reachable = attempt.votes().filter(|(_, vote)| {
        matches!(vote, Vote::Granted | Vote::Pending | Vote::Unknown(NodeError::Timeout))
    });
    if reachable.count() >= attempt.quorum() && locker.flush(RESEND_TIMEOUT) == 0 {
        return Ok(());
    }
    let usable =
        attempt.votes().filter(|(_, vote)| !vote.error().is_some_and(NodeError::is_permanent));
    if usable.count() >= attempt.quorum() && locker.clone().close(CLOSE_TIMEOUT).is_ok() {
        return Ok(());
    }
    result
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

/// Extra time to wait after a release has timed out, so that the locker can resend the release on
/// new connections. Up to half of this time is available for reconnecting.
const RESEND_TIMEOUT: Duration = Duration::from_secs(1);
