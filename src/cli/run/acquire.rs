//! Connecting to the nodes and acquiring the lock, until the wait times out or a signal arrives.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    pin::pin,
    task::{Poll, ready},
    time::Duration,
};

use rustix::process::Signal;

use super::{
    lock_args::LockArgs,
    notice::WaitNotice,
    obstacle::{Obstacle, Search},
    quarantine,
    report::RunRecord,
    wait::{CHECK_INTERVAL, Wait},
};
use crate::{
    AcquireError, Attempt, Builder, ConnectError, Fencing, KeepAlive, LockGuard, LockRequest,
    Locker, NodeError, Vote,
    cli::{
        exit::{self, Failure},
        output::log,
        resource::{Mode, Target},
    },
};

/// Connects to a quorum of nodes, retrying until `wait` times out.
///
/// All tries share one locker, so that a slow server can finish its handshake. A configuration error
/// or a system error is not retried. Retries also stop if so many nodes have permanent errors that
/// a quorum is impossible.
pub(super) fn connect(
    builder: &Builder,
    wait: &Wait,
    record: &mut RunRecord,
) -> Result<Locker, Failure> {
    let locker = builder.clone().connect_lazily()?;
    // The first try gets the full connect timeout, however short the wait is.
    let mut limit = Duration::MAX;
    let mut has_logged = false;
    loop {
        let Err(error) = quarantine::connect(&locker, limit, wait).map_err(interrupted)? else {
            return Ok(locker);
        };
        let ConnectError::NoQuorum(attempt) = &error else {
            return Err(error.into());
        };
        record.record_connect_failure(attempt);
        if is_permanent_failure(attempt) {
            return Err(error.into());
        }
        if let Some(signal) = wait.signalled() {
            return Err(interrupted(signal));
        }
        limit = wait.remaining().unwrap_or(Duration::MAX);
        if limit.is_zero() {
            return Err(error.into());
        }
        if !has_logged {
            log(format_args!("{}; trying again", Failure::from(error).message));
            has_logged = true;
        }
    }
}

/// Acquires the lock, waiting until `wait` times out. A signal cancels the pending request.
///
/// Returns `Ok(Err(_))` if another client holds the lock.
pub(super) fn acquire(
    search: &Search<'_>,
    lock_args: &LockArgs,
    keep_alive: Option<KeepAlive>,
    record: &mut RunRecord,
) -> Result<Result<LockGuard, AcquireError>, Failure> {
    let &Search { locker, builder, target, wait, .. } = search;
    let mut request = target.request(locker);
    if lock_args.fencing {
        request = request.fencing(Fencing::Confirmed);
    }
    request = match keep_alive {
        Some(keep_alive) => request.keep_alive(keep_alive),
        None => request.without_keep_alive(),
    };
    let mut has_warned = false;
    let mut check_permits = |attempt: Option<&Attempt>| {
        has_warned = has_warned || warn_about_permits(locker, target, attempt);
    };
    let mut notice = WaitNotice::new(builder, lock_args);
    let on_check = || {
        check_permits(None);
        notice.start_if_blocked(locker, target);
    };
    let result = try_then_wait(search, &request, lock_args, on_check)?;
    drop(notice);
    let attempt = result.as_ref().map_or_else(AcquireError::attempt, |guard| Some(guard.attempt()));
    check_permits(attempt);
    attempt.into_iter().for_each(|attempt| record.record_votes(attempt));
    // The library does not count a timeout on other data as contention.
    let is_refused = matches!(result, Err(AcquireError::DeadlineExceeded(_)))
        && attempt.is_some_and(|it| it.refused() > it.votes().len() - it.quorum());
    if is_refused || result.as_ref().is_err_and(AcquireError::is_contended) {
        wait.block_on(search.other_data(attempt)).map_err(interrupted)?.map_or(Ok(()), Err)?;
    }
    match result {
        // If a signal arrived during the last attempt, drop the guard, which releases the lock.
        Ok(guard) => wait.signalled().map_or(Ok(Ok(guard)), |signal| Err(interrupted(signal))),
        Err(AcquireError::InvalidRequest(error)) => Err(Failure::usage(error)),
        Err(error) if error.is_contended() => {
            record.is_taken = true;
            Ok(Err(error))
        }
        Err(error) => {
            let hint = quarantine::hint(&error).unwrap_or_default();
            let message = format!("cannot lock {}: {error}{hint}", target.quoted());
            Err(Failure::new(exit::NO_QUORUM, message))
        }
    }
}

/// Warns and returns `true` if any attempt so far found a holder with a different number of
/// permits. The warning includes that number if the `last` attempt found it.
fn warn_about_permits(locker: &Locker, target: &Target, last: Option<&Attempt>) -> bool {
    let Mode::Permits(own) = target.mode else {
        return false;
    };
    let other = match last.and_then(Attempt::permit_mismatch) {
        Some(permits) => format!("--permits {permits}"),
        None if locker.stats().is_some_and(|stats| stats.permit_mismatches > 0) => {
            "another number of permits".into()
        }
        None => return false,
    };
    log(format_args!(
        "warning: a holder of {} uses {other}, but this command uses --permits {own}; \
         the semaphore can have as many holders as the larger number allows",
        target.quoted()
    ));
    true
}

/// Acquires the lock within the wait's time limit, if it has one.
///
/// A request's deadline also cuts its attempts short, so a short wait could miss a free lock on
/// slow nodes. A limited wait therefore starts with the same complete attempt as `--no-wait`.
fn try_then_wait(
    search: &Search<'_>,
    request: &LockRequest<'_, Locker>,
    lock_args: &LockArgs,
    on_check: impl FnMut(),
) -> Result<Result<LockGuard, AcquireError>, Failure> {
    let &Search { locker, wait, .. } = search;
    if wait.limit.is_none() {
        return wait_for_lock(search, request, on_check);
    }
    let first = quarantine::first_attempt(locker, request, lock_args, wait).map_err(interrupted)?;
    let first = match first {
        Err(error) if error.attempt().is_some() && wait.remaining() != Some(Duration::ZERO) => {
            error
        }
        result => return Ok(result),
    };
    let result = wait_for_lock(search, request, on_check)?;
    // A wait that ends in the pause after a flush has not shown whether the lock is held.
    let is_paused = |(_, vote): (_, &Vote)| matches!(vote.error(), Some(NodeError::Flushed));
    if let Err(error) = &result
        && error.attempt().is_some_and(|last| last.votes().any(is_paused))
    {
        return wait.block_on(request.clone().try_acquire_async()).map_err(interrupted);
    }
    Ok(result.map_err(|last| if shows_less(&last, &first) { first } else { last }))
}

/// Returns `true` if the wait ended before the `last` attempt could show as much as the `first`.
fn shows_less(last: &AcquireError, first: &AcquireError) -> bool {
    let Some(last) = last.attempt() else { return last.is_contended() && first.is_contended() };
    let is_refused = |attempt: &Attempt| attempt.refused() >= attempt.quorum();
    let could_refuse =
        last.votes().filter(|(_, vote)| matches!(vote, Vote::Refused | Vote::Pending));
    let mut errors = last.votes().filter_map(|(_, vote)| vote.error());
    // The deadline fails a node that is still connecting, however little time it had.
    let lacks_replies = !is_refused(last)
        && could_refuse.count() >= last.quorum()
        && errors.all(|error| matches!(error, NodeError::Connecting));
    last.is_cut_short() || lacks_replies && first.attempt().is_some_and(is_refused)
}

/// Waits for the lock, and logs each new cause that it finds for a missing quorum. Calls `on_check`
/// every [`CHECK_INTERVAL`].
///
/// Returns `Err` if a signal interrupts the wait or a key holds other data. Times out early if a
/// minimum hold outlasts the wait.
fn wait_for_lock(
    search: &Search<'_>,
    request: &LockRequest<'_, Locker>,
    mut on_check: impl FnMut(),
) -> Result<Result<LockGuard, AcquireError>, Failure> {
    let &Search { locker, wait, .. } = search;
    let timeout = wait.remaining().unwrap_or(Duration::MAX);
    let mut acquire = pin!(request.clone().timeout(timeout).acquire_async());
    let mut obstacle = pin!(search.watch());
    let mut minimum_hold = pin!(search.await_minimum_hold());
    let mut end = pin!(poll_fn(|context| {
        // A grant after a minimum hold means that the nodes have lost the hold.
        let obstacle = if minimum_hold.as_mut().poll(context).is_ready() {
            Obstacle::MinimumHold
        } else if let Poll::Ready(result) = acquire.as_mut().poll(context) {
            return Poll::Ready(Ok(result));
        } else {
            ready!(obstacle.as_mut().poll(context))
        };
        Poll::Ready(match obstacle {
            Obstacle::OtherData(failure) => Err(failure),
            Obstacle::MinimumHold => Ok(Err(AcquireError::DeadlineExceeded(None))),
        })
    }));
    let mut failures = FailureTracker::default();
    loop {
        let result = wait.block_on_timeout(end.as_mut(), CHECK_INTERVAL).map_err(interrupted)?;
        if let Some(result) = result {
            return result;
        }
        on_check();
        if !failures.has_new_failures(locker) {
            continue;
        }
        // The pending request reports nothing until it completes, and restarting it would lose its
        // place in the queue. Make a separate attempt to get an error to print.
        match wait.block_on(request.clone().try_acquire_async()).map_err(interrupted)? {
            Ok(guard) => return Ok(Ok(guard)),
            Err(error @ AcquireError::NoQuorum(_)) if failures.has_new_cause(&error) => {
                log(format_args!("{error}; trying again"));
            }
            Err(_) => {}
        }
        // Do not count the diagnostic attempt as a new failure.
        failures.has_new_failures(locker);
    }
}

/// Tracks quorum failures during a wait, so that each cause is logged once.
#[derive(Default)]
struct FailureTracker {
    /// The number of attempts without a quorum at the last check.
    count: u64,
    /// The number of connected nodes at the last check. A waiter makes no attempts while too few
    /// nodes are connected, so `count` alone would miss an outage.
    ready: usize,
    /// The kinds of node error that have been logged so far.
    ///
    /// Remembering only the last attempt's errors would not be enough. An attempt ends as soon as a
    /// quorum is impossible, so successive attempts can report the errors of different nodes.
    logged_causes: BTreeSet<String>,
}

impl FailureTracker {
    /// Returns `true` if either of these has happened since the last call:
    ///
    /// - An attempt failed for lack of a quorum.
    /// - The number of connected nodes dropped, and is now below a quorum.
    fn has_new_failures(&mut self, locker: &Locker) -> bool {
        let Some(stats) = locker.stats() else {
            return false;
        };
        let ready = stats.nodes.iter().filter(|node| node.ready).count();
        let has_failed = stats.no_quorum > self.count;
        let has_lost_quorum = ready < self.ready && ready <= stats.nodes.len() / 2;
        self.count = stats.no_quorum;
        self.ready = ready;
        has_failed || has_lost_quorum
    }

    /// Records the causes of `error` and returns `true` if any of them is new.
    fn has_new_cause(&mut self, error: &AcquireError) -> bool {
        let votes = error.attempt().into_iter().flat_map(Attempt::votes);
        let before = self.logged_causes.len();
        self.logged_causes.extend(votes.filter_map(|(_, vote)| vote.error()).map(reason));
        self.logged_causes.len() > before
    }
}

/// Classifies a node error, omitting details that change from one attempt to the next.
fn reason(error: &NodeError) -> String {
    match error {
        NodeError::Server(text) => text.split(' ').next().unwrap_or_default().into(),
        NodeError::Restarted { .. } => "restarted".into(),
        // An unreachable node produces a series of different errors. Treat them as one.
        _ => "away".into(),
    }
}

/// Returns `true` if so many nodes have permanent errors that retrying cannot reach a quorum.
fn is_permanent_failure(attempt: &Attempt) -> bool {
    let errors = attempt.votes().filter_map(|(_, vote)| vote.error());
    let permanent = errors.filter(|error| error.is_permanent()).count();
    permanent > attempt.votes().len() - attempt.quorum()
}

fn interrupted(signal: Signal) -> Failure {
    let signal = signal.as_raw();
    Failure::signalled(
        signal,
        format_args!("interrupted by signal {signal} while waiting for the lock"),
    )
}
