//! `quorlock acquire` and `quorlock hold`: acquire a lock and print its handle.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use super::{AcquireOptions, print_handle};
use crate::{
    KeepAlive, LockGuard, Locker, ReleaseError, Settings,
    cli::{
        config::Config,
        exit::{self, Exit, Failure},
        output::log,
        run::{Plan, RunRecord, Wait, policy, release, with_lock},
        system::{identity, terminal},
    },
    redlock::rules::stop_time,
};

/// Runs `quorlock acquire`: takes the lock, prints the handle by which later commands refer to it,
/// and exits without releasing it.
pub(crate) fn acquire(options: &AcquireOptions) -> Result<Exit, Failure> {
    let config = options.config()?;
    if !config.has_explicit_ttl() {
        return Err(Failure::usage(NO_TTL));
    }
    let defaults = Settings { label: Some(identity::parent_label()), ..Settings::default() };
    acquire_and_print(options, &config.or(defaults), None, |_, guard, _| {
        guard.into_token();
        Ok(Exit::Code(0))
    })
}

/// Runs `quorlock hold`: takes the lock, prints the handle by which other commands refer to it, and
/// keeps extending the lock until standard input ends, a signal ends the wait or the lock is lost.
pub(crate) fn hold(options: &AcquireOptions) -> Result<Exit, Failure> {
    let config = options.config()?;
    let keep_alive = policy::keep_alive(stop_time(config.settings().ttl.unwrap_or_default()));
    acquire_and_print(options, &config, Some(keep_alive), hold_until_eof)
}

/// Acquires the lock, prints its handle, and calls `work` with the guard. The handle is a string
/// that identifies the lock to `quorlock extend` and `quorlock release`.
fn acquire_and_print(
    AcquireOptions { lock_args, json }: &AcquireOptions,
    config: &Config,
    keep_alive: Option<KeepAlive>,
    work: fn(&Locker, LockGuard, &Wait) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    let ttl = config.settings().ttl.unwrap_or_default();
    let target = lock_args.target()?;
    let plan = Plan { keep_alive, runs_once: false };
    with_lock(lock_args, config, plan, &mut RunRecord::start(), |locker, guard, wait, _| {
        // If the handle cannot be printed, the guard is dropped and releases the lock.
        print_handle(&guard, target, ttl, *json)?;
        work(locker, guard, wait)
    })
}

/// Waits for the end of standard input, a signal or the loss of the lock. After a loss, the key
/// stays for the stop time, because the script learns of it only from this process's exit.
fn hold_until_eof(locker: &Locker, guard: LockGuard, wait: &Wait) -> Result<Exit, Failure> {
    let has_ended = Arc::new(AtomicBool::new(false));
    let waker = wait.waker.clone();
    let is_over = has_ended.clone();
    let notify = move || {
        has_ended.store(true, Ordering::SeqCst);
        waker.wake();
    };
    terminal::on_stdin_eof(notify)
        .map_err(|error| Failure::system(format_args!("cannot watch standard input: {error}")))?;
    let eof =
        poll_fn(|_| if is_over.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending });
    let end = match wait.block_on(guard.lost_signal().run(eof)) {
        Ok(Err(reason)) => {
            return Err(Failure::new(exit::LOST, format_args!("the lock was lost: {reason}")));
        }
        Ok(Ok(())) => Exit::Code(0),
        Err(signal) => Exit::Signal(signal.as_raw()),
    };
    match release(locker, guard, wait, Duration::ZERO) {
        Err(error @ ReleaseError::NotHeld(_)) => return Err(Failure::new(exit::LOST, error)),
        Err(error) => log(error),
        Ok(()) => {}
    }
    Ok(end)
}

const NO_TTL: &str = "acquire needs a TTL, because nothing extends its lock; use one of:
  quorlock acquire --ttl 5m NAME  # the lock expires after five minutes
  quorlock run NAME COMMAND       # hold the lock while a command runs
  quorlock hold NAME              # hold the lock until standard input closes";
