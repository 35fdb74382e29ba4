//! Lists the scenes, and describes them in words.

use std::fmt;

use crate::{deployment::Nodes, overlaps::scene::TAG};

/// A number of held locks, their servers and an event.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    pub(super) event: Event,
    pub(super) setup: Setup,
    pub(super) nodes: Nodes,
    /// The exclusive locks, which one locker holds.
    pub(super) locks: usize,
    /// The holders of one shared lock, each with its own locker.
    pub(super) readers: usize,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Event {
    Flush,
    Restart,
    /// One more reader leaves, and then the keys that have waiters are deleted. Nobody tries,
    /// because a try may come before the write-back of a single key.
    Delete,
    /// Memory shrinks steadily, and each holder stops a second after it has lost its lock.
    Eviction,
    /// The servers evict every lock, and still have no room for one.
    Exhaustion,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Setup {
    Plain,
    /// The servers deny `CLIENT TRACKING`.
    Untracked,
    /// The servers need over 3 s to load a snapshot, which predates the locks.
    SlowLoading,
    /// All clients use proxies on loopback. That of the holders falls silent before the event.
    Proxied,
    /// The servers evict keys that have a TTL.
    Evicting,
}

/// The total length of the names in [`Event::Eviction`]. The buffers of a connection count as used
/// memory and vary by tens of kilobytes, which must displace only a few of the locks.
const NAME_BYTES: usize = 1_000_000;
const NAME_LENGTH_MAX: usize = 500;

impl Scene {
    pub const FLUSH: Self = Self::new(Event::Flush, Setup::Plain, 2000, 50);
    pub const UNTRACKED_FLUSH: Self = Self::new(Event::Flush, Setup::Untracked, 1, 1);
    pub const EVICTION: Self = Self::new(Event::Eviction, Setup::Evicting, 2000, 1);
    pub const HUGE_FLUSH: Self = Self::new(Event::Flush, Setup::Plain, 100_000, 1);
    pub const HUGE_RESTART: Self = Self::new(Event::Restart, Setup::Plain, 100_000, 1);

    /// The scenes that mostly sleep. They have each setup with 1 and with 2,000 locks, each with 1
    /// and with 50 readers, and a flush on each type of node.
    pub const SMALL: &[Self] = &[
        Self::new(Event::Restart, Setup::Proxied, 1, 50),
        Self::new(Event::Restart, Setup::Proxied, 2000, 1),
        Self::new(Event::Restart, Setup::SlowLoading, 1, 1),
        Self::new(Event::Restart, Setup::SlowLoading, 2000, 50),
        Self::new(Event::Restart, Setup::Untracked, 2000, 1).on(Nodes::Three),
        Self::new(Event::Flush, Setup::Plain, 1, 1).on(Nodes::Three),
        Self::new(Event::Flush, Setup::Plain, 2000, 1).on(Nodes::Sentinel),
        Self::new(Event::Flush, Setup::Plain, 2000, 1).on(Nodes::Cluster),
        Self::FLUSH,
        Self::UNTRACKED_FLUSH,
        Self::new(Event::Flush, Setup::Untracked, 2000, 50),
        Self::new(Event::Delete, Setup::Plain, 1, 50),
        Self::new(Event::Exhaustion, Setup::Evicting, 1, 50),
        Self::new(Event::Exhaustion, Setup::Evicting, 2000, 1),
        Self::EVICTION,
    ];

    /// The scenes with 30,000 locks, which need the machine for themselves. A proxy is left out,
    /// because the holders behind it send nothing after the event.
    pub const LARGE: &[Self] = &[
        Self::new(Event::Flush, Setup::Plain, 30_000, 50),
        Self::new(Event::Flush, Setup::Untracked, 30_000, 1),
        Self::new(Event::Restart, Setup::SlowLoading, 30_000, 1),
        Self::new(Event::Eviction, Setup::Evicting, 30_000, 1),
    ];

    const fn new(event: Event, setup: Setup, locks: usize, readers: usize) -> Self {
        Self { event, setup, nodes: Nodes::One, locks, readers }
    }

    const fn on(self, nodes: Nodes) -> Self {
        Self { nodes, ..self }
    }

    /// Returns the names of the held locks, which are also their keys. The shared lock is the first.
    pub(super) fn names(self) -> Vec<String> {
        let length = if self.event == Event::Eviction { NAME_BYTES / self.locks } else { 0 };
        let length = length.min(NAME_LENGTH_MAX);
        (0..=self.locks).map(|index| format!("{TAG}lock-{index:-<length$}")).collect()
    }

    pub(super) fn guards(self) -> usize {
        self.locks + self.readers
    }

    /// Returns `true` if the holders can write all their keys back.
    pub(super) fn expects_keys_back(self) -> bool {
        !matches!(self.setup, Setup::Proxied | Setup::Evicting)
    }
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { event, setup, nodes, locks, readers } = self;
        write!(f, "{event:?} of {locks} locks and {readers} readers ({setup:?}, {nodes:?})")
    }
}
