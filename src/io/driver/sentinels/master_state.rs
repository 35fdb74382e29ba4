//! The current master of a Sentinel node, shared between the monitor thread and the event loop that
//! connects to it.
//!
//! Invariant: a [`Master`] is not trusted once another has replaced it, or while the sentinels have
//! not confirmed it recently. A link checks this before each write, so it stops using an old master
//! in time, however long its event loop was idle.

use std::{
    sync::{
        Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mio::Waker;

use super::census::Census;
use crate::{
    config::Address, error::NodeError, io::driver::clock, redlock::connection::Need, types::Time,
};

/// A handle for reading the master that a node's sentinels report. The monitor thread, which
/// queries those sentinels, exits when the last clone is dropped.
#[derive(Clone, Debug)]
pub(in crate::io::driver) struct MasterState(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    status: Mutex<MasterStatus>,
    /// Notified when the monitor thread replaces `status`, for threads that block until a master is
    /// known.
    status_changed: Condvar,
    /// Wakes the event loop that connects to the master. The monitor thread uses it after replacing
    /// `status`.
    listener: OnceLock<Arc<Waker>>,
    /// Wakes the monitor thread, which queries the sentinels.
    monitor: OnceLock<Arc<Waker>>,
    /// Set if the monitor thread should query the sentinels immediately, for this need.
    refresh_request: Mutex<Option<Need>>,
    census: Mutex<Census>,
    census_updated: Condvar,
}

/// What is currently known about a Sentinel node's master.
#[derive(Clone, Debug)]
pub(in crate::io::driver) enum MasterStatus {
    /// No usable master is known yet, and the sentinels are being queried. Holds the error from the
    /// previous query, if that query failed.
    Pending(Option<NodeError>),
    /// No majority of the sentinels reports the same master, for the given reason.
    Unavailable(NodeError),
    Master(Master),
}

/// A master that a majority of sentinels has reported.
#[derive(Clone, Debug)]
pub(in crate::io::driver) struct Master {
    pub(in crate::io::driver) address: Address,
    /// How long a majority of sentinels has been reporting this server as the master. Zero if
    /// unknown.
    pub(in crate::io::driver) tenure: Duration,
    /// The deadline for sending commands to this master, in nanoseconds on the monotonic clock. It
    /// is renewed when the sentinels confirm the master again, and set to zero when the master is
    /// replaced. All clones share it.
    trusted_until: Arc<AtomicU64>,
}

impl Master {
    /// Returns `true` if commands may still be sent to this master: the sentinels have confirmed it
    /// recently, and it has not been replaced.
    pub(in crate::io::driver) fn is_trusted(&self) -> bool {
        clock::now().as_nanos() < self.trusted_until.load(Ordering::SeqCst)
    }
}

impl MasterState {
    pub(super) fn new() -> Self {
        Self(Arc::new(Shared {
            status: Mutex::new(MasterStatus::Pending(None)),
            status_changed: Condvar::new(),
            listener: OnceLock::new(),
            monitor: OnceLock::new(),
            refresh_request: Mutex::default(),
            census: Mutex::default(),
            census_updated: Condvar::new(),
        }))
    }

    /// Registers the waker of the event loop to notify when the master changes.
    pub(in crate::io::driver) fn subscribe(&self, listener: Arc<Waker>) {
        // Each node belongs to one event loop, so this is set only once.
        let _ = self.0.listener.set(listener);
    }

    pub(in crate::io::driver) fn status(&self) -> MasterStatus {
        self.0.status().clone()
    }

    /// Makes the monitor thread query the sentinels immediately. This method does not wait for the
    /// result. It returns the current master, if the sentinels have confirmed it recently enough.
    pub(in crate::io::driver) fn refresh(&self, need: Need) -> Option<Master> {
        let mut status = self.0.status();
        let (master, why) = match &*status {
            MasterStatus::Master(master) if master.is_trusted() => (Some(master.clone()), None),
            MasterStatus::Master(_) => (None, None),
            MasterStatus::Unavailable(why) => (None, Some(why.clone())),
            MasterStatus::Pending(why) => (None, why.clone()),
        };
        if master.is_none() {
            *status = MasterStatus::Pending(why);
        }
        drop(status);
        *self.0.refresh_request() = Some(need);
        self.0.wake_monitor();
        master
    }

    /// Blocks until the sentinels have reported a master or failed to, or until `until`.
    pub(super) fn wait(&self, until: Time) -> Result<Master, NodeError> {
        let status = self.0.status();
        let remaining = until.since(clock::now());
        let is_pending = |status: &mut MasterStatus| matches!(status, MasterStatus::Pending(_));
        let waited = self.0.status_changed.wait_timeout_while(status, remaining, is_pending);
        match &*waited.unwrap_or_else(PoisonError::into_inner).0 {
            MasterStatus::Master(master) => Ok(master.clone()),
            MasterStatus::Unavailable(error) => Err(error.clone()),
            MasterStatus::Pending(_) => Err(NodeError::Timeout),
        }
    }

    /// Returns a warning if, judging by the replies so far, the sentinel addresses in the URL do
    /// not match the actual sentinels. For example, two addresses may lead to the same sentinel.
    pub(in crate::io::driver) fn warning(&self) -> Option<Box<str>> {
        self.0.census().warning()
    }

    /// Blocks until every sentinel has replied or failed, or until `deadline`. Returns the replies
    /// collected by then.
    pub(super) fn wait_for_census(&self, deadline: Time) -> Census {
        let census = self.0.census();
        let remaining = deadline.since(clock::now());
        let waited =
            self.0.census_updated.wait_timeout_while(census, remaining, |it| !it.is_complete);
        waited.unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    /// Returns the handle through which the monitor thread updates this state.
    pub(super) fn publisher(&self) -> MasterPublisher {
        MasterPublisher(Arc::downgrade(&self.0))
    }
}

/// The monitor thread's handle for updating a [`MasterState`]. It does not keep that state alive.
#[derive(Debug)]
pub(super) struct MasterPublisher(Weak<Shared>);

impl MasterPublisher {
    pub(super) fn set_monitor_waker(&self, waker: Arc<Waker>) {
        if let Some(shared) = self.0.upgrade() {
            let _ = shared.monitor.set(waker);
        }
    }

    /// Returns `false` if every [`MasterState`] has been dropped and the monitor thread should
    /// exit.
    pub(super) fn has_readers(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Takes the request for an immediate query of the sentinels, if there is one.
    pub(super) fn take_refresh_request(&self) -> Option<Need> {
        self.0.upgrade()?.refresh_request().take()
    }

    pub(super) fn set_census(&self, census: Census) {
        if let Some(shared) = self.0.upgrade() {
            *shared.census() = census;
            shared.census_updated.notify_all();
        }
    }

    /// Publishes the result of querying the sentinels. `Ok` holds the master's address, the time
    /// until which that master may be used, and how long a majority has been reporting it. `Err`
    /// holds the reason why there is no master.
    pub(super) fn publish(&self, result: Result<(&Address, Time, Duration), NodeError>) {
        let Some(shared) = self.0.upgrade() else {
            return;
        };
        let mut status = shared.status();
        let next = match (&mut *status, result) {
            (MasterStatus::Master(master), Ok((address, until, tenure)))
                if master.address == *address =>
            {
                master.tenure = tenure;
                return master.trusted_until.store(until.as_nanos(), Ordering::SeqCst);
            }
            (MasterStatus::Unavailable(why), Err(error)) => return *why = error,
            (_, Ok((address, until, tenure))) => {
                let trusted_until = Arc::new(until.as_nanos().into());
                MasterStatus::Master(Master { address: address.clone(), tenure, trusted_until })
            }
            (_, Err(error)) => MasterStatus::Unavailable(error),
        };
        if let MasterStatus::Master(before) = std::mem::replace(&mut *status, next) {
            before.trusted_until.store(0, Ordering::SeqCst);
        }
        drop(status);
        shared.status_changed.notify_all();
        // This fails only if the event loop no longer exists.
        let _ = shared.listener.get().map(|listener| listener.wake());
    }
}

impl Shared {
    fn status(&self) -> MutexGuard<'_, MasterStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn census(&self) -> MutexGuard<'_, Census> {
        self.census.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn refresh_request(&self) -> MutexGuard<'_, Option<Need>> {
        self.refresh_request.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_monitor(&self) {
        let _ = self.monitor.get().map(|monitor| monitor.wake());
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.wake_monitor();
    }
}
