//! What is known of the master of a node that fails over: between who asks its sentinels and who connects to it.
//!
//! Invariant: a master that another one has replaced is never trusted again, nor is one of which nothing is heard for long. So
//! whoever looks before each write has left it in time, however long he was asleep.

use std::{
    sync::{
        Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mio::Waker;

use super::census::Census;
use crate::{config::Address, driver::clock, error::NodeError, types::time::Time};

/// For whoever connects. Nobody asks any more when the last one is gone.
#[derive(Clone, Debug)]
pub(in crate::driver) struct Standing(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    known: Mutex<Known>,
    /// For who waits for it, and the loop that is to hear of it.
    heard: Condvar,
    listener: OnceLock<Arc<Waker>>,
    /// Whoever asks, and whether that is to be done at once.
    scout: OnceLock<Arc<Waker>>,
    is_wanted: AtomicBool,
    census: Mutex<Census>,
    census_updated: Condvar,
}

#[derive(Clone, Debug)]
pub(in crate::driver) enum Known {
    /// The sentinels are being asked. This is why they have named none the last time, if so.
    Nothing(Option<NodeError>),
    /// They name no master, for this reason.
    Nobody(NodeError),
    Master(Master),
}

#[derive(Clone, Debug)]
pub(in crate::driver) struct Master {
    pub(in crate::driver) address: Address,
    /// Time for which a majority of sentinels has named it. Zero if unknown.
    pub(in crate::driver) tenure: Duration,
    /// In nanoseconds of our clock.
    trusted_until: Arc<AtomicU64>,
}

impl Master {
    pub(in crate::driver) fn is_trusted(&self) -> bool {
        clock::now().as_nanos() < self.trusted_until.load(Ordering::SeqCst)
    }
}

impl Standing {
    pub(super) fn new() -> Self {
        Self(Arc::new(Shared {
            known: Mutex::new(Known::Nothing(None)),
            heard: Condvar::new(),
            listener: OnceLock::new(),
            scout: OnceLock::new(),
            is_wanted: AtomicBool::new(false),
            census: Mutex::default(),
            census_updated: Condvar::new(),
        }))
    }

    /// Whose loop is woken whenever there is something else to know.
    pub(in crate::driver) fn tell(&self, listener: Arc<Waker>) {
        // There is one loop for each.
        let _ = self.0.listener.set(listener);
    }

    pub(in crate::driver) fn known(&self) -> Known {
        self.0.known().clone()
    }

    /// Has the sentinels asked at once. Gives the master that is known meanwhile.
    pub(in crate::driver) fn ask(&self) -> Option<Master> {
        let mut known = self.0.known();
        let (master, why) = match &*known {
            Known::Master(master) if master.is_trusted() => (Some(master.clone()), None),
            Known::Master(_) => (None, None),
            Known::Nobody(why) => (None, Some(why.clone())),
            Known::Nothing(why) => (None, why.clone()),
        };
        if master.is_none() {
            *known = Known::Nothing(why);
        }
        drop(known);
        self.0.is_wanted.store(true, Ordering::SeqCst);
        self.0.wake_scout();
        master
    }

    /// Waits until they have named one, or cannot.
    pub(super) fn wait(&self, until: Time) -> Result<Master, NodeError> {
        let mut known = self.0.known();
        loop {
            match &*known {
                Known::Master(master) => return Ok(master.clone()),
                Known::Nobody(error) => return Err(error.clone()),
                Known::Nothing(_) => {}
            }
            let left = until.since(clock::now());
            if left.is_zero() {
                return Err(NodeError::Timeout);
            }
            let waited = self.0.heard.wait_timeout(known, left);
            known = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Describes a mismatch between addresses and sentinels, based on the replies so far.
    pub(in crate::driver) fn warning(&self) -> Option<Box<str>> {
        self.0.census().warning()
    }

    /// Waits until every sentinel has replied or failed, or until `deadline`.
    pub(super) fn wait_for_census(&self, deadline: Time) -> Census {
        let (census, left) = (self.0.census(), deadline.since(clock::now()));
        let waited = self.0.census_updated.wait_timeout_while(census, left, |it| !it.is_complete);
        waited.unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    /// For who asks.
    pub(super) fn report(&self) -> Report {
        Report(Arc::downgrade(&self.0))
    }
}

/// The other end.
#[derive(Debug)]
pub(super) struct Report(Weak<Shared>);

impl Report {
    pub(super) fn set_scout(&self, waker: Arc<Waker>) {
        if let Some(shared) = self.0.upgrade() {
            let _ = shared.scout.set(waker);
        }
    }

    /// Whether somebody has asked since this was last called. `None` if nobody will any more.
    pub(super) fn is_wanted(&self) -> Option<bool> {
        Some(self.0.upgrade()?.is_wanted.swap(false, Ordering::SeqCst))
    }

    pub(super) fn set_census(&self, census: Census) {
        if let Some(shared) = self.0.upgrade() {
            *shared.census() = census;
            shared.census_updated.notify_all();
        }
    }

    /// Publishes the master, the end of its trust period and its tenure, or why there is none.
    pub(super) fn found(&self, found: Result<(&Address, Time, Duration), NodeError>) {
        let Some(shared) = self.0.upgrade() else {
            return;
        };
        let mut known = shared.known();
        let next = match (&mut *known, found) {
            (Known::Master(master), Ok((address, until, tenure))) if master.address == *address => {
                master.tenure = tenure;
                return master.trusted_until.store(until.as_nanos(), Ordering::SeqCst);
            }
            (Known::Nobody(why), Err(error)) => return *why = error,
            (_, Ok((address, until, tenure))) => {
                let trusted_until = Arc::new(until.as_nanos().into());
                Known::Master(Master { address: address.clone(), tenure, trusted_until })
            }
            (_, Err(error)) => Known::Nobody(error),
        };
        if let Known::Master(before) = std::mem::replace(&mut *known, next) {
            before.trusted_until.store(0, Ordering::SeqCst);
        }
        drop(known);
        shared.heard.notify_all();
        // It fails only for a loop that is gone.
        let _ = shared.listener.get().map(|listener| listener.wake());
    }
}

impl Shared {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn census(&self) -> MutexGuard<'_, Census> {
        self.census.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_scout(&self) {
        let _ = self.scout.get().map(|scout| scout.wake());
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.wake_scout();
    }
}
