//! `quorlock hold`: a lock that is kept alive beside what it protects.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use quorlock::{KeepAlive, LockGuard, Locker, ReleaseError};

use super::{Taking, tell};
use crate::{
    config::Config,
    exit::{self, End, Failure},
    run::{Patience, Record, Signals, release, under_lock},
    say::say,
    system::{input, signals},
};

pub(crate) fn main(options: &Taking) -> Result<End, Failure> {
    let Taking { claim, json } = options;
    let config = Config::gather(&claim.nodes, claim.settings())?;
    let ttl = config.settings().ttl.unwrap_or_default();
    let keep_alive = Some(KeepAlive::default());
    let wanted = claim.wanted()?;
    under_lock(claim, &config, keep_alive, &mut Record::begin(), |locker, guard, signals, _| {
        tell(&guard, wanted, ttl, *json)?;
        hold(locker, guard, signals)
    })
}

/// Until standard input ends, a signal comes, or the lock is lost.
fn hold(locker: &Locker, guard: LockGuard, (sender, events): Signals<'_>) -> Result<End, Failure> {
    let (has_ended, waker) = (Arc::new(AtomicBool::new(false)), signals::waker(sender.clone()));
    let is_over = has_ended.clone();
    let then = move || {
        has_ended.store(true, Ordering::SeqCst);
        waker.wake();
    };
    input::at_end(then).map_err(Failure::system)?;
    let mut lost = pin!(guard.lost_signal().lost());
    let over = poll_fn(|context| match lost.as_mut().poll(context) {
        Poll::Ready(reason) => Poll::Ready(Some(reason)),
        Poll::Pending if is_over.load(Ordering::SeqCst) => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    });
    let end = match Patience::new(None, sender, events).wait_for(over) {
        Ok(Some(reason)) => {
            return Err(Failure::new(exit::LOST, format_args!("the lock is lost: {reason}")));
        }
        Ok(None) => End::Code(0),
        Err(signal) => End::Signal(signal.as_raw()),
    };
    match release(locker, guard) {
        Err(error @ ReleaseError::NotHeld(_)) => Err(Failure::new(exit::LOST, error)),
        Err(error) => {
            say(error);
            Ok(end)
        }
        Ok(()) => Ok(end),
    }
}
