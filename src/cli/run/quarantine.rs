//! Waiting out the quarantine of a new server, or one that the command's own arrival has started.
//!
//! If the time of a failover is unknown, its quarantine starts when the first client connects. A
//! scheduled job would then fail on every host, however long ago the failover was.

use std::{
    collections::BTreeSet,
    future::pending,
    pin::pin,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use super::{
    lock_args::LockArgs,
    policy::time_until,
    wait::{CHECK_INTERVAL, Wait},
};
use crate::{
    AcquireError, ConnectError, LockGuard, LockRequest, Locker, NodeError, cli::output::log,
};

/// Waits for the nodes of `locker` for at most `limit`, and for the end of any start-up quarantine,
/// which it explains.
pub(super) fn connect(
    locker: &Locker,
    limit: Duration,
    wait: &Wait,
) -> Result<Result<(), ConnectError>, Signal> {
    let mut connecting = pin!(locker.connect_within(limit));
    loop {
        if let Some(result) = wait.block_on_timeout(connecting.as_mut(), NOTICE_DELAY)? {
            return Ok(result);
        }
        let nodes = locker.stats().unwrap_or_default().nodes;
        let is_connected = nodes.iter().filter(|node| node.ready).count() > nodes.len() / 2;
        let remaining = nodes.iter().filter_map(|node| node.stays_away).max();
        if let (true, Some(remaining)) = (is_connected, remaining) {
            let is_promotion = nodes.iter().any(|node| node.is_newly_promoted);
            let event = if is_promotion { "was promoted" } else { "has just started" };
            log(format_args!(
                "waiting up to {remaining:.1?}, because a server {event} and may have lost locks; \
                 --restart-guard after-change skips this"
            ));
            return wait.block_on(connecting);
        }
    }
}

/// Tries to acquire the lock. Repeats the try for as long as only such a quarantine prevents a
/// quorum, unless `wait` outlasts that anyway.
pub(super) fn first_attempt(
    locker: &Locker,
    request: &LockRequest<'_, Locker>,
    lock_args: &LockArgs,
    wait: &Wait,
) -> Result<Result<LockGuard, AcquireError>, Signal> {
    let mut result = wait.block_on(request.clone().try_acquire_async())?;
    if !matches!(result, Err(AcquireError::NoQuorum(_))) {
        return Ok(result);
    }
    let mut awaited: BTreeSet<_> = dated_on_arrival(locker).collect();
    let deadline = Instant::now() + WAIT_MAX;
    let mut should_log = lock_args.shows_progress();
    while let Some(left) = time_to_quorum(&result, &awaited) {
        if left > time_until(deadline) || wait.remaining() > Some(left + CHECK_INTERVAL) {
            break;
        }
        if std::mem::take(&mut should_log) {
            log(format_args!("waiting {left:.1?} for the quarantine after a restart or failover"));
        }
        wait.block_on_timeout(pin!(pending::<()>()), left.min(CHECK_INTERVAL))?;
        result = wait.block_on(request.clone().try_acquire_async())?;
        // A slow node may have connected meanwhile.
        awaited.extend(dated_on_arrival(locker));
    }
    Ok(result)
}

/// Iterates over the indices of the nodes whose quarantine a client's arrival has just started.
fn dated_on_arrival(locker: &Locker) -> impl Iterator<Item = usize> {
    let nodes = locker.stats().unwrap_or_default().nodes.into_iter().enumerate();
    nodes.filter(|(_, node)| node.is_dated_on_arrival).map(|(index, _)| index)
}

/// Returns the time until the `awaited` nodes can vote, if the failed try then has a quorum.
fn time_to_quorum(
    result: &Result<LockGuard, AcquireError>,
    awaited: &BTreeSet<usize>,
) -> Option<Duration> {
    // Until then, a refusal may only be due to the try of another host that has no quorum either.
    let Err(AcquireError::NoQuorum(attempt) | AcquireError::Contended(attempt)) = result else {
        return None;
    };
    let mut usable = 0;
    let mut longest = None;
    for (index, (_, vote)) in attempt.votes().enumerate() {
        match vote.error() {
            None => usable += 1,
            Some(NodeError::Restarted { stays_away }) if awaited.contains(&index) => {
                usable += 1;
                longest = longest.max(Some(*stays_away));
            }
            Some(_) => {}
        }
    }
    if usable >= attempt.quorum() && attempt.refused() < attempt.quorum() { longest } else { None }
}

/// Suggests a `--wait` that outlasts the quarantines in `error`, if it has any.
pub(super) fn hint(error: &AcquireError) -> Option<String> {
    let votes = error.attempt()?.votes();
    let remaining = votes.filter_map(|(_, vote)| match vote.error()? {
        NodeError::Restarted { stays_away } => Some(stays_away.as_secs() + 1),
        _ => None,
    });
    Some(format!("; retry with --wait {}s", remaining.max()?))
}

/// The interval at which a command that is connecting looks for a start-up quarantine.
const NOTICE_DELAY: Duration = Duration::from_millis(100);

/// The longest quarantine that a command waits for without being asked to.
const WAIT_MAX: Duration = Duration::from_secs(300);
