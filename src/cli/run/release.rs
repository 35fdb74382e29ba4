//! The release of the lock before quorlock exits, including the wait for a resent release.
//!
//! Once a release has failed, the locker reveals only whether the nodes acknowledge it later, and
//! not whether they find the key. That can hide the loss of the lock and of its minimum hold, so
//! quorlock distrusts a node that was disconnected, or has restarted or failed over. On any other
//! node, a missing key would show little, because the first release may have run.

use std::{
    mem,
    time::{Duration, Instant},
};

use super::{
    policy::{after, time_until},
    wait::Wait,
};
use crate::{Attempt, LockGuard, Locker, NodeError, ReleaseError, Vote, cli::output::log};

/// The longest time to wait for outstanding replies when closing the locker before exit.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Releases the lock. A failure that the locker repairs counts as a success, unless the lock may
/// have been lost. If the repair fails, this closes `locker`.
///
/// Nodes that do not respond get a moment. For the sake of a minimum hold, they can be given more
/// `patience`, which a signal ends.
pub(crate) fn release(
    locker: &Locker,
    guard: LockGuard,
    wait: &Wait,
    patience: Duration,
) -> Result<(), ReleaseError> {
    let mut patience = Patience { wait, until: after(patience), is_logged: false };
    // Only a timely reply reveals a lost lock, so the nodes should be connected. If they are not,
    // the release reports their errors. The waits themselves must not let the lock expire.
    if locker.ready(RECONNECT_TIMEOUT.min(guard.validity() / 2)).is_err() {
        patience.spend(|time| locker.ready_async(time.saturating_sub(RECONNECT_TIMEOUT)));
    }
    match guard.release() {
        Err(ReleaseError::NoQuorum(attempt)) if is_repaired(locker, &attempt, patience) => Ok(()),
        result => result,
    }
}

/// The time that a release may wait for the nodes beyond the usual moment.
struct Patience<'a> {
    wait: &'a Wait,
    until: Instant,
    is_logged: bool,
}

impl Patience<'_> {
    /// Runs the future that `start` returns for the remaining time. Returns `None` if no time is
    /// left, or a signal arrives.
    fn spend<F: Future>(&mut self, start: impl FnOnce(Duration) -> F) -> Option<F::Output> {
        let remaining = time_until(self.until);
        if remaining.is_zero() {
            return None;
        }
        if !mem::replace(&mut self.is_logged, true) {
            log(format_args!("waiting up to {remaining:.1?} to set the minimum hold"));
        }
        let output = self.wait.block_on(start(remaining));
        if output.is_err() {
            self.until = Instant::now();
        }
        output.ok()
    }
}

/// Waits for the locker to resend the failed release `attempt`. Returns `true` if a quorum has
/// acknowledged it, and has kept the lock until then.
fn is_repaired(locker: &Locker, attempt: &Attempt, mut patience: Patience<'_>) -> bool {
    if attempt.votes().any(|(_, vote)| is_final_failure(vote)) {
        return false;
    }
    let has_timed_out =
        attempt.votes().any(|(_, vote)| matches!(vote, Vote::Unknown(NodeError::Timeout)));
    let is_acknowledged = has_timed_out && locker.flush(RESEND_TIMEOUT) == 0
        || locker.flush(CLOSE_TIMEOUT) == 0
        || patience.spend(|time| locker.flush_async(time)) == Some(0);
    if is_acknowledged {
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
