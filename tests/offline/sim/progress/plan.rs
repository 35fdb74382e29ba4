//! The description of one schedule: its nodes, processes, callers and faults.

use std::ops::Range;

use quorlock::internal::{kind::LockKind, names};

#[derive(Debug, Default)]
pub struct Plan {
    pub nodes: Vec<Service>,
    pub processes: Vec<Host>,
    pub callers: Vec<Habit>,
    pub faults: Vec<(u64, Fault)>,
    pub ttl: u64,
    /// The number of permits of every semaphore.
    pub permits: u32,
    pub hand_overs: u32,
    pub has_queue: bool,
    /// Whether the handshakes read the nodes' clocks. If not, a waiter does with the queue script.
    pub answers_time: bool,
    pub tries_max: u32,
    /// How long a node takes to run a script. Other commands take no time.
    pub script_time: u64,
    /// Whether no caller waits or stops, so that every refusal needs a winner.
    pub has_only_tries: bool,
    /// The time in which the undisturbed grant rate is measured, if the schedule compares rates.
    pub baseline: Option<Range<u64>>,
}

/// The notifications that a node can send.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Service {
    Complete,
    /// Only invalidations, because the ACL denies every channel to every user.
    NoChannels,
    /// None, because the server speaks only RESP2.
    Resp2,
}

/// The placement and configuration of one process, which has one locker.
#[derive(Clone, Debug)]
pub struct Host {
    /// The one-way delay to each node, without jitter.
    pub delays: Vec<u64>,
    /// Whether the ACL user may subscribe and publish.
    pub has_channels: bool,
    /// Whether the node timeout follows the measured distance instead of being configured.
    pub is_adaptive: bool,
    /// Whether the process exits after each lock and is started again, as in a shell loop.
    pub is_short_lived: bool,
    /// Whether the locker is a `LocalLocker`, which has one caller and extends nothing.
    pub is_local: bool,
    /// The idle time of the lease cache, or zero.
    pub lease_cache: u64,
    /// Whether the holders ask for the wanted signal.
    pub watches: bool,
    /// Whether the callers make their requests without waiting for the locker to connect.
    pub is_eager: bool,
}

/// The behaviour of one caller, which requests, holds and releases one lock in a loop.
#[derive(Clone, Copy, Debug)]
pub struct Habit {
    pub process: usize,
    pub lock: Lock,
    pub patience: Patience,
    pub start: u64,
    pub hold: u64,
    pub pause: u64,
    /// The number of iterations. With `None`, the caller goes on until the rates are compared.
    pub rounds: Option<u32>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Patience {
    /// Waits for longer than any schedule takes.
    Patient,
    /// Waits for `timeout`, and asks again after `gap`.
    Impatient { timeout: u64, gap: u64 },
    /// Waits for `timeout`, and then gives up the iteration.
    Once { timeout: u64 },
    /// Makes single attempts, `gap` apart, and gives up the iteration after [`Plan::tries_max`].
    Trying { gap: u64 },
    /// Waits for `timeout`, and needs more validity than its round trip leaves.
    Unfit { timeout: u64 },
}

/// The kind of a lock and the keys that it names.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lock {
    pub kind: LockKind,
    /// The keys, as a bit set.
    pub keys: u32,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// A process stops, and its connections stay open.
    Freeze(usize),
    Thaw(usize),
    /// A process ends without cleaning up, and its connections close.
    Kill(usize),
    /// A node runs out of memory.
    Fill(usize),
    Drain(usize),
    /// This many clients subscribe to every channel of every node.
    Patterns(usize),
    /// A node runs no commands, but its kernel still accepts connections and bytes.
    Stall(usize),
    /// Each message to or from a node takes longer by `delay`.
    SlowLink {
        node: usize,
        delay: u64,
    },
    /// The stall or the slow link of a node ends.
    Recover(usize),
    /// From now on, each message takes longer by `delay`, and by up to `jitter`.
    Lag {
        delay: u64,
        jitter: u64,
    },
}

impl Patience {
    /// Returns the timeout of each request, if the caller can reach it.
    pub fn timeout(self) -> Option<u64> {
        match self {
            Self::Impatient { timeout, .. } | Self::Once { timeout } | Self::Unfit { timeout } => {
                Some(timeout)
            }
            Self::Patient | Self::Trying { .. } => None,
        }
    }
}

impl Host {
    /// Creates a long-lived process with a `Locker` that has default settings.
    pub fn at(delays: Vec<u64>) -> Self {
        Self {
            delays,
            has_channels: true,
            is_adaptive: true,
            is_short_lived: false,
            is_local: false,
            lease_cache: 0,
            watches: false,
            is_eager: false,
        }
    }
}

impl Plan {
    /// Returns the longest round trip between any process and any node, unless that node is
    /// stalled or has a slow link.
    pub fn round_trip(&self) -> u64 {
        let delay = self.processes.iter().flat_map(|host| &host.delays).max().unwrap_or(&0);
        2 * (delay + delay / JITTER_SHARE) + self.lag()
    }

    /// Returns the most that a lasting lag adds to a round trip.
    pub fn lag(&self) -> u64 {
        let lag = |(_, fault): &(u64, Fault)| match fault {
            Fault::Lag { delay, jitter } => 2 * (delay + jitter),
            _ => 0,
        };
        self.faults.iter().map(lag).max().unwrap_or(0)
    }

    /// Returns `true` if a node may be unable to publish a notice to a waiter.
    pub fn lacks_channels(&self) -> bool {
        self.nodes.iter().any(|service| *service != Service::Complete)
            || self.processes.iter().any(|host| !host.has_channels)
    }

    /// Returns `true` if a waiter may have to poll, because a node cannot notify it or fails.
    pub fn may_poll(&self) -> bool {
        self.nodes.contains(&Service::Resp2) || self.fills_memory()
    }

    /// Returns the longest time for which a lease may be idle in a cache.
    pub fn lease_cache(&self) -> u64 {
        self.processes.iter().map(|host| host.lease_cache).max().unwrap_or(0)
    }

    pub fn fills_memory(&self) -> bool {
        self.faults.iter().any(|(_, fault)| matches!(fault, Fault::Fill(_)))
    }
}

impl Lock {
    pub fn on(kind: LockKind, k: usize) -> Self {
        Self { kind, keys: 1 << k }
    }

    pub fn over(kind: LockKind, keys: Range<usize>) -> Self {
        Self { kind, keys: keys.map(|k| 1 << k).sum() }
    }

    pub fn each(self) -> impl Iterator<Item = usize> {
        (self.keys.trailing_zeros() as usize..(32 - self.keys.leading_zeros()) as usize)
            .filter(move |k| self.keys & (1 << k) != 0)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.keys & other.keys != 0
    }

    /// Returns `true` if both locks may be held on one key at the same time.
    pub fn shares_with(self, other: Self) -> bool {
        self.kind == other.kind && matches!(self.kind, LockKind::Shared | LockKind::Permit)
    }

    /// Returns the resource names in the engine's encoding.
    pub fn resource(self) -> Vec<u8> {
        if !self.kind.has_many_keys() {
            return self.each().flat_map(name).collect();
        }
        let mut resource = Vec::new();
        self.each().for_each(|k| names::push(&mut resource, &[&name(k)]));
        resource
    }
}

/// Returns the name of key `k`, which is also that of slot `k`.
fn name(k: usize) -> Vec<u8> {
    format!("k:{k}").into()
}

/// Returns the index of the key with `name`, unless that is the name of a queue or a marker.
pub fn index_of(name: &[u8]) -> Option<usize> {
    std::str::from_utf8(name).ok()?.strip_prefix("k:")?.parse().ok()
}

pub const KEYS_MAX: usize = 16;

/// A message takes up to this fraction of its delay longer.
pub const JITTER_SHARE: u64 = 8;

pub const MS: u64 = 1_000_000;
pub const SECOND: u64 = 1000 * MS;
