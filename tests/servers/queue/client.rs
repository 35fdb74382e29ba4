//! One interface to both lockers and all kinds of lock.

use std::time::{Duration, Instant};

use quorlock::{
    AcquireError, Builder, Fencing, FencingToken, Leader, LocalGuard, LocalLocker, LockGuard,
    LockRequest, Locker, Term, Token,
};
use test_support::{await_marker, is_ready};

use crate::queue::nodes::{LIMIT, Nodes, OTHER, RESOURCE, SLOTS, wait_until};

/// A kind of lock on [`RESOURCE`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Exclusive,
    Confirmed,
    OneRoundTrip,
    Shared,
    Permit(u32),
    Slot(u32),
    Multi,
    Leader,
}

impl Kind {
    /// One lock of each kind. Any two conflict, except for two shared locks.
    pub(crate) const ALL: [Self; 8] = [
        Self::Exclusive,
        Self::Confirmed,
        Self::OneRoundTrip,
        Self::Shared,
        Self::Permit(1),
        Self::Slot(1),
        Self::Multi,
        Self::Leader,
    ];
}

macro_rules! request {
    ($locker:expr, $kind:expr) => {
        match $kind {
            Kind::Exclusive | Kind::Leader => $locker.lock(RESOURCE),
            Kind::Confirmed => $locker.lock(RESOURCE).fencing(Fencing::Confirmed),
            Kind::OneRoundTrip => $locker.lock(RESOURCE).fencing(Fencing::OneRoundTrip),
            Kind::Shared => $locker.lock(RESOURCE).shared(),
            Kind::Permit(permits) => $locker.semaphore(RESOURCE, permits),
            Kind::Slot(slots) => $locker.slots(SLOTS, slots),
            Kind::Multi => $locker.lock_all([RESOURCE, OTHER]),
        }
    };
}

pub(crate) fn request(locker: &Locker, kind: Kind) -> LockRequest<'static, Locker> {
    request!(locker, kind)
}

/// Returns a locker that is connected to every node, and has finished with their flush markers.
pub(crate) fn connect(builder: Builder) -> Locker {
    let locker = builder.connect().unwrap();
    wait_until("all nodes are connected", || is_ready(&locker));
    await_marker(|key| locker.is_locked(key));
    locker
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Api {
    Locker,
    LocalLocker,
}

impl Api {
    /// Alternates between the lockers, as far as both support `kind`.
    pub(crate) fn alternating(index: usize, kind: Kind) -> Self {
        if index.is_multiple_of(2) || kind == Kind::Leader {
            Self::Locker
        } else {
            Self::LocalLocker
        }
    }
}

pub(crate) enum Client {
    Locker(Locker),
    LocalLocker(LocalLocker),
}

pub(crate) enum Guard {
    Locker(LockGuard),
    LocalLocker(LocalGuard),
    Leader(Leader, Term),
}

impl Client {
    pub(crate) fn connect(builder: Builder, api: Api) -> Self {
        match api {
            Api::Locker => Self::Locker(builder.connect().unwrap()),
            Api::LocalLocker => Self::LocalLocker(builder.connect_local().unwrap()),
        }
    }

    /// Waits for a lock. Panics after [`LIMIT`], because the last attempt before the timeout could
    /// hide a missed turn.
    #[track_caller]
    pub(crate) fn acquire(&self, kind: Kind) -> Guard {
        let start = Instant::now();
        let guard = self.wait(kind, LIMIT + LIMIT / 8).unwrap();
        assert!(start.elapsed() < LIMIT, "{kind:?} missed its turn");
        guard
    }

    /// Completes the releases on slow nodes, which an idle `LocalLocker` would not do.
    pub(crate) fn flush(&self) {
        if let Self::LocalLocker(locker) = self {
            locker.flush(LIMIT);
        }
    }

    pub(crate) fn try_acquire(&self, kind: Kind) -> Result<Guard, AcquireError> {
        match self {
            Self::Locker(it) => request(it, kind).try_acquire().map(Guard::Locker),
            Self::LocalLocker(it) => request!(it, kind).try_acquire().map(Guard::LocalLocker),
        }
    }

    pub(crate) fn wait(&self, kind: Kind, timeout: Duration) -> Result<Guard, AcquireError> {
        match self {
            Self::Locker(locker) if kind == Kind::Leader => {
                let leader = request(locker, kind).campaign().unwrap();
                leader.elected(timeout).map(|term| Guard::Leader(leader, term))
            }
            Self::Locker(it) => request(it, kind).timeout(timeout).acquire().map(Guard::Locker),
            Self::LocalLocker(it) => {
                request!(it, kind).timeout(timeout).acquire().map(Guard::LocalLocker)
            }
        }
    }
}

impl Guard {
    pub(crate) fn fencing_token(&self) -> Option<FencingToken> {
        match self {
            Self::Locker(guard) => guard.fencing_token(),
            Self::LocalLocker(guard) => guard.fencing_token(),
            Self::Leader(_, term) => Some(term.fencing_token()),
        }
    }

    /// Returns the lock's token, which a leader does not report.
    pub(crate) fn token(&self) -> Option<Token> {
        match self {
            Self::Locker(guard) => Some(*guard.token()),
            Self::LocalLocker(guard) => Some(*guard.token()),
            Self::Leader(..) => None,
        }
    }

    /// Returns the remaining validity, which a leader does not report.
    pub(crate) fn validity(&self) -> Option<Duration> {
        match self {
            Self::Locker(guard) => Some(guard.validity()),
            Self::LocalLocker(guard) => Some(guard.validity()),
            Self::Leader(..) => None,
        }
    }

    #[track_caller]
    pub(crate) fn release(self) {
        match self {
            Self::Locker(guard) => guard.release().unwrap(),
            Self::LocalLocker(guard) => guard.release().unwrap(),
            Self::Leader(leader, _) => drop(leader),
        }
    }
}

/// Acquires a free lock while the servers pause, so that it can be handed off for at least 15 s.
pub(crate) fn acquire_slowly(nodes: &Nodes, locker: &Locker, kind: Kind) -> LockGuard {
    const PAUSE: Duration = Duration::from_millis(300);
    loop {
        nodes.servers().iter().for_each(|server| server.pause().unwrap());
        let acquire = request(locker, kind).try_acquire_async();
        // This waits for the event loop, so the attempt has begun.
        locker.stats().unwrap();
        std::thread::sleep(PAUSE);
        nodes.servers().iter().for_each(|server| server.resume().unwrap());
        let guard = test_support::block_on(acquire).unwrap();
        // The slow attempt may have been for a slot that is taken.
        if guard.attempt().elapsed() >= PAUSE {
            return guard;
        }
        guard.release().unwrap();
    }
}
