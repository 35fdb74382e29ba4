//! Derives a schedule's parameters from its seed: participants, timing, and the kinds and frequency
//! of faults.

use std::time::Duration;

use quorlock::{
    Drift, Fencing, RestartGuard,
    internal::{keep_alive::KeepAliveParams, ttl::Ttl},
};

use crate::sim::{
    clock::{At, Clock, MS},
    model::server::EPOCH,
    node::KEYS_MAX,
    random::Random,
};

/// The assumptions that a schedule keeps or breaks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// All assumptions of the algorithm hold, so no check may fail.
    Sound,
    /// Outside clients delete keys. Exclusion cannot hold, so each client has its own resource, and
    /// the schedule checks that losses are detected.
    Deleted,
    /// All assumptions hold, and most locks have fencing tokens.
    Fenced,
    /// Locks are fenced, and nodes lose single keys that a quorum of other nodes still holds.
    /// Callers extend their locks often, which triggers repairs.
    Repaired,
    /// Nodes restart without their data and vote again at once. This breaks exclusion on purpose.
    Amnesia,
    /// Nodes restart without their data and vote again at once. Fencing tokens must stay unique.
    FencedAmnesia,
    /// Nodes restart without their data, and clients quarantine them.
    Guarded,
    /// Like `Guarded`, but clients have no `ttl_max`, and only the first resource has a long TTL.
    MixedTtls,
    /// Nodes fail over and lose unreplicated writes, and clients quarantine them. The old master
    /// keeps granting locks, but clients leave it within the assumed time.
    FailedOver,
    /// Nodes fail over as in `FailedOver`, and locks have fencing tokens.
    FencedFailover,
    /// Nodes fail over, and the new master votes at once. This breaks exclusion on purpose.
    Unguarded,
    /// Nodes fail over and are quarantined, but clients use the old master for longer than assumed.
    /// This breaks exclusion on purpose.
    Divided,
    /// Each node is a primary and a replica behind one address, and fails over. Most locks have
    /// fencing tokens, and clients use this guard.
    Endpoint(RestartGuard),
    /// Clocks drift by more than the configured allowance. This breaks exclusion on purpose.
    Drift,
    /// Holders update a fenced store with tokens from one round trip, while they pause and the
    /// nodes' clocks jump. This breaks exclusion on purpose.
    Store { checks_reads: bool },
    /// There are no faults, and all pending requests are cancelled at `step`.
    Cancel { step: u32 },
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// A connection breaks, in one of several ways.
    Cut,
    /// Traffic between one client and one node is delayed in both directions. `PartitionUp` affects
    /// only commands, and `PartitionDown` only replies.
    Partition,
    PartitionUp,
    PartitionDown,
    /// A node is suspended, as by `SIGSTOP`. It accepts connections and bytes but runs nothing.
    Stuck,
    Slow,
    /// A node restarts and keeps its data.
    Crash,
    /// A node restarts without its data, after an outage longer than any TTL.
    CrashLong,
    /// A node restarts without its data almost immediately.
    CrashAmnesia,
    /// Another server replaces a node's master.
    FailOver,
    /// A node starts or stops rejecting commands with one kind of error.
    Refusing,
    /// One command gets an error reply.
    Error,
    /// One command gets an invalid reply.
    WrongReply,
    ScriptFlush,
    /// A client is suspended for a while.
    Pause,
    ClientCrash,
    /// An outside client deletes a key.
    Delete,
    /// A node loses a key that the holder does not need for its quorum.
    Lose,
    /// A node's clock jumps forwards or backwards. Only `Mode::Store` has this fault.
    ClockJump,
}

impl Fault {
    pub const ALL: [Self; 18] = [
        Self::Cut,
        Self::Partition,
        Self::PartitionUp,
        Self::PartitionDown,
        Self::Stuck,
        Self::Slow,
        Self::Crash,
        Self::CrashLong,
        Self::CrashAmnesia,
        Self::FailOver,
        Self::Refusing,
        Self::Error,
        Self::WrongReply,
        Self::ScriptFlush,
        Self::Pause,
        Self::ClientCrash,
        Self::Delete,
        Self::Lose,
    ];
}

#[derive(Debug)]
pub struct Plan {
    pub mode: Mode,
    /// Whether the schedule also uses shared, multi-resource and semaphore locks. Each semaphore
    /// has `permits` permits.
    pub company: bool,
    pub permits: u32,
    /// Whether the clients with an even index use the lease cache, and some holders watch their locks.
    pub caching: bool,
    /// Whether callers keep the tokens of their guards, and use them later.
    pub keeps_tokens: bool,
    /// If set, the first client keeps retaking one lock in this mode, and the others are mostly idle.
    pub sticky: Option<Fencing>,
    /// Whether every request is for a permit of the same semaphore.
    pub only_permits: bool,
    /// Whether the clients with an even index often start several readers with equal settings.
    pub many_readers: bool,
    /// Whether a client holds several locks and changes them in one write, which forms batches.
    pub bursts: bool,
    pub nodes: usize,
    pub clients: usize,
    pub resources: u8,
    /// The TTLs that clients request. The last is the longest.
    pub ttls_ms: [u64; 3],
    pub drift: Drift,
    /// The mean one-way network delay, in nanoseconds.
    pub latency: u64,
    /// The chance per thousand that a delay is comparable to a TTL.
    pub spikes_permille: u32,
    pub partial_permille: u32,
    pub node_timeout: Duration,
    /// Whether the node timeout is a default, which distance and stalls can raise.
    pub adaptive: bool,
    pub connect_timeout: Duration,
    pub retry: (Duration, Duration),
    /// The interval after which a waiter rechecks a key without a notification.
    pub recheck: Duration,
    /// The longest time, in nanoseconds, for which clients are assumed to use a replaced master.
    pub left_within: u64,
    /// Whether keep-alive uses the shorter interval for a single node that can fail over.
    pub allows_for_failover: bool,
    /// Whether keep-alive is explicit. The default one spreads a lock only once it is watched.
    pub spreads_at_once: bool,
    pub restart_guard: RestartGuard,
    pub fault_gap: u64,
    pub faults: Vec<Fault>,
    /// Whether extra connection cuts are timed to hit commands in flight.
    pub cuts_writes: bool,
    pub op_gap: u64,
    /// Whether callers keep their locks until the validity ends, without extending them.
    pub to_the_end: bool,
    pub steps: u32,
    /// Whether all nodes are connected before the first operation.
    pub connected: bool,
    pub tracking: bool,
    /// The label of each client, which may be empty.
    pub labels: [&'static str; CLIENTS_MAX],
    pub client_clocks: [Clock; CLIENTS_MAX],
    pub node_clocks: [Clock; NODES_MAX],
    /// The nodes that do not support `HELLO`, as a bit set.
    pub plain: u8,
    /// The clients that use the wait queue, as a bit set.
    pub wait_queue: u8,
    /// The nodes whose ACL denies access to channels, as a bit set.
    pub no_channels: u8,
    /// Whether engines repair locks on nodes that lack them.
    pub repair: bool,
    /// Whether the send window is tiny, so that most commands wait in the backlog.
    pub crowded: bool,
    /// The number of consecutive local handoffs before other clients get a chance.
    pub hand_overs: u32,
    /// The offset of each node's wall clock, which is shorter than any outage with data loss.
    pub wall_clocks: [u64; NODES_MAX],
    /// Whether the handshake tests permissions, and so reads the clock before the first acquire.
    pub probes: bool,
    /// The error in each client's readings of `TIME`, in microseconds. Only fairness depends on it.
    pub time_errors: [i64; CLIENTS_MAX],
    /// The TTL of fencing counters, if they can expire within the schedule.
    pub counter_ttl: Option<Duration>,
}

/// The most by which an accepted start is ahead of the node's clock.
const START_LEAD_MAX: u64 = 50 * MS;

/// How long a lock is held before it is watched for deletion.
pub const WATCH_DELAY: u64 = 100 * MS;

/// How long a waiter keeps away from a key that has vanished without serving the queue.
pub const GRACE: u64 = 100 * MS;

/// A duration longer than any schedule.
pub const NEVER: Duration = Duration::from_secs(3600);

impl Mode {
    pub fn is_fenced(self) -> bool {
        use Mode::{Fenced, FencedAmnesia, FencedFailover, Repaired};
        matches!(self, Fenced | Repaired | FencedAmnesia | FencedFailover) || self.is_endpoint()
    }

    pub fn is_endpoint(self) -> bool {
        matches!(self, Self::Endpoint(_))
    }

    pub fn fails_over(self) -> bool {
        matches!(self, Self::Unguarded)
            || self.is_held_back() && !matches!(self, Self::Guarded | Self::MixedTtls)
    }

    /// Returns the explicit guard with which this mode keeps its guarantees.
    fn restart_guard(self) -> RestartGuard {
        match self {
            Self::Guarded | Self::MixedTtls => RestartGuard::Always,
            Self::Endpoint(guard) => guard,
            _ if self.is_held_back() => RestartGuard::AfterChange,
            _ => RestartGuard::Off,
        }
    }

    /// Returns the number of steps in a schedule, relative to a `Sound` one.
    fn length(self) -> u32 {
        match self {
            Self::Repaired => 2,
            Self::Store { .. } => 3,
            // Run long enough for some quarantines to end.
            _ if self.fails_over() => 4,
            _ => 1,
        }
    }

    /// Returns `true` if clients quarantine nodes after a restart or failover.
    fn is_held_back(self) -> bool {
        use Mode::{Divided, FailedOver, FencedFailover, Guarded, MixedTtls};
        matches!(self, Guarded | MixedTtls | FailedOver | FencedFailover | Divided)
    }
}

pub const NODES_MAX: usize = 5;
pub const CLIENTS_MAX: usize = 4;

impl Plan {
    pub fn draw(mode: Mode, company: bool, rng: &mut Random) -> Self {
        let plan = Self::of_plain_locks(mode, rng);
        let may_burst = !matches!(mode, Mode::Cancel { .. } | Mode::Deleted);
        let plan = Self { bursts: may_burst && rng.permille(120), ..plan };
        if plan.bursts {
            let (resources, permits) = (KEYS_MAX as u8, if company { 2 } else { 0 });
            return Self { company, permits, resources, clients: 2, to_the_end: false, ..plan };
        }
        if !company {
            return plan;
        }
        let permits = rng.between(1, 3) as u32;
        let plan = Self { company, permits, resources: rng.pick(&[1, 2, 3, 3]), ..plan };
        if !rng.permille(250) {
            return plan;
        }
        // A semaphore with one permit behaves like a lock. Exceeding two permits takes three
        // clients, each of which overlooks another.
        Self { permits: 2, only_permits: true, clients: CLIENTS_MAX, resources: 1, ..plan }
    }

    fn of_plain_locks(mode: Mode, rng: &mut Random) -> Self {
        let ttl_ms = rng.pick(&[20, 40, 100, 200, 500]) * if mode.is_endpoint() { 5 } else { 1 };
        // A5: the quarantine outlasts the old master by two TTLs, which must cover a start's lead.
        let ttl_ms =
            ttl_ms.max(if mode == Mode::FencedFailover { START_LEAD_MAX / MS / 2 } else { 0 });
        let ttl = ttl_ms * MS;
        let latency = ttl / rng.pick(&[1000, 300, 100, 30, 12]);
        let share = |part: u64| Duration::from_nanos(ttl / part);
        // Timeouts leave room for at least two fault-free round trips.
        let trips = |count: u64| Duration::from_nanos(latency * count);
        let exact = rng.coin();
        let faults = faults(mode, rng);
        let contended = mode != Mode::Deleted;
        let clients = if contended { rng.pick(&[2, 2, 2, 3, 3, 4]) } else { rng.pick(&[1, 2, 3]) };
        Self {
            mode,
            company: false,
            caching: false,
            adaptive: false,
            keeps_tokens: false,
            sticky: None,
            permits: 0,
            only_permits: false,
            many_readers: false,
            bursts: false,
            // Several nodes are rarely divided at the same time.
            nodes: if mode == Mode::Divided { 1 } else { rng.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5]) },
            clients,
            resources: if contended { rng.pick(&[1, 1, 1, 2]) } else { clients as u8 },
            ttls_ms: [ttl_ms, ttl_ms / 2, ttl_ms * 2],
            drift: if exact { Drift::new(10_000, Duration::ZERO) } else { Drift::default() },
            latency,
            spikes_permille: rng.pick(&[0, 5, 20, 60]),
            partial_permille: rng.pick(&[0, 20, 100]),
            node_timeout: share(rng.pick(&[20, 8, 4, 2])).max(trips(8)),
            connect_timeout: share(rng.pick(&[8, 3, 1])).max(trips(12)),
            retry: (share(40), share(rng.pick(&[16, 8, 4]))),
            recheck: if rng.coin() { share(4) } else { NEVER },
            // Quarantines take nodes out for long, so use fewer faults to keep a quorum available.
            fault_gap: ttl / rng.pick(&[12, 6, 3, 1]) * if mode.is_held_back() { 2 } else { 1 },
            left_within: ttl * rng.pick(&[1, 2]),
            allows_for_failover: false,
            spreads_at_once: true,
            restart_guard: mode.restart_guard(),
            cuts_writes: faults.contains(&Fault::Cut),
            faults,
            op_gap: ttl / rng.pick(&[40, 20, 10, 5]),
            to_the_end: rng.permille(400) && mode != Mode::Repaired,
            steps: rng.between(100, 180) as u32 * mode.length(),
            connected: mode == Mode::Sound && rng.permille(850) || mode != Mode::Sound,
            tracking: rng.permille(700),
            labels: [""; CLIENTS_MAX],
            client_clocks: std::array::from_fn(|_| clock(mode, rng)),
            node_clocks: std::array::from_fn(|_| clock(mode, rng)),
            plain: if rng.permille(200) { rng.below(32) as u8 } else { 0 },
            wait_queue: match rng.below(10) {
                0 => 0,
                1 => rng.below(16) as u8,
                _ => u8::MAX,
            },
            no_channels: if rng.permille(150) { rng.pick(&[0b1, 0b110, u8::MAX]) } else { 0 },
            repair: mode == Mode::Repaired || rng.permille(800),
            wall_clocks: std::array::from_fn(|_| match mode {
                Mode::Fenced | Mode::Repaired => rng.below(ttl),
                _ => 0,
            }),
            probes: false,
            time_errors: [0; CLIENTS_MAX],
            counter_ttl: None,
            crowded: rng.permille(100),
            hand_overs: rng.pick(&[0, 1, 7, 7, 1_000_000]),
        }
    }

    /// Turns on everything that the first client's cache needs. Faults can still disable it.
    pub fn make_sticky(&mut self, rng: &mut Random) {
        let fencing = rng.pick(&[Fencing::Confirmed, Fencing::OneRoundTrip]);
        self.sticky = Some(if self.mode.is_fenced() { fencing } else { Fencing::Off });
        self.tracking = true;
        self.hand_overs = self.hand_overs.max(1);
        self.wait_queue |= 1;
        // The first node of several may stay unable to notify.
        self.plain &= u8::from(self.nodes > 2);
    }

    /// Lets the node timeout adapt, and shortens it so that the time for a stall can exceed it.
    pub fn make_adaptive(&mut self) {
        self.adaptive = true;
        self.node_timeout = Duration::from_nanos(self.latency * 8);
    }

    /// Favours a single node, and makes room for quarantines to end and for clients to be idle
    /// from a failover until the failback.
    pub fn make_endpoint(&mut self, rng: &mut Random) {
        self.nodes = rng.pick(&[1, 1, 1, 3]);
        self.plain |= u8::from(rng.permille(150));
        self.steps *= 6;
        // Such a timeout can outlast a failover and the failback.
        if !self.adaptive && rng.coin() {
            self.node_timeout = Duration::from_millis(self.ttls_ms[0]);
        }
        self.op_gap *= rng.pick(&[1, 4, 12]);
        self.fault_gap *= rng.pick(&[2, 6]);
        self.faults.push(Fault::FailOver);
        // This guard does not cover a promotion before the client has connected.
        if self.mode == Mode::Endpoint(RestartGuard::AfterChange) {
            self.faults.retain(|fault| *fault != Fault::ClientCrash);
        } else {
            self.faults.push(Fault::ClientCrash);
        }
    }

    /// Turns on the keep-alive interval for failovers wherever a locker would.
    ///
    /// The modes with failovers check only one property each. A single node of another mode
    /// therefore stands for a Sentinel service if `is_service` is set.
    pub fn allow_for_failover(&mut self, is_service: bool) {
        self.allows_for_failover = self.nodes == 1
            && match self.mode {
                Mode::Unguarded | Mode::Endpoint(_) => false,
                mode => mode.fails_over() || is_service,
            };
    }

    /// Chooses whether clients have the default keep-alive, and whether the default guard replaces
    /// the one with which they quarantine nodes.
    pub fn vary_defaults(&mut self, rng: &mut Random) {
        self.spreads_at_once = rng.coin();
        if self.mode.is_held_back() && rng.coin() {
            self.restart_guard = RestartGuard::AfterStart;
        }
    }

    /// Returns the default keep-alive of a lock with this `ttl`.
    pub fn keep_alive(&self, ttl: Ttl) -> KeepAliveParams {
        KeepAliveParams {
            spreads_at_once: self.spreads_at_once,
            ttl,
            interval: ttl.duration() / 3,
            allows_for_failover: self.allows_for_failover,
            period_max: None,
            max_hold: None,
        }
    }

    /// Chooses what clients know of the nodes' clocks, and whether fencing counters expire.
    pub fn vary_counters(&mut self, rng: &mut Random) {
        self.probes = rng.permille(750);
        if rng.permille(300) {
            let errors = [-10_000_000, -40_000, 0, 19_000, 60_000, 10_000_000];
            self.time_errors = std::array::from_fn(|_| rng.pick(&errors));
        }
        if matches!(self.mode, Mode::Fenced | Mode::Repaired) && rng.permille(400) {
            self.counter_ttl = Some(Duration::from_millis(self.longest_life() / MS));
            // Expiry, unlike data loss, tolerates clocks that are far apart.
            if !self.faults.contains(&Fault::CrashLong) {
                self.wall_clocks = self.wall_clocks.map(|offset| offset * 20);
            }
        }
    }

    /// Returns the date at which the clock of node `n` would show zero. Without fencing or probes,
    /// the nodes' dates differ as widely as their clocks.
    pub fn epoch(&self, n: usize) -> Duration {
        let has_counters = self.mode.is_fenced() || matches!(self.mode, Mode::Store { .. });
        let offset = if has_counters || self.probes { self.node_clocks[n].offset } else { 0 };
        EPOCH + Duration::from_millis(self.wall_clocks[n] / MS) - Duration::from_millis(offset / MS)
    }

    /// Returns how far a counter can start ahead of a node's clock, which drifts until `now`. A5
    /// requires that a node that loses its counters grants nothing for this long.
    pub fn counter_lead(&self, now: At) -> u64 {
        if !self.mode.is_fenced() || self.nodes == 1 {
            return 0;
        }
        let date = |n: usize| self.epoch(n).as_nanos() as u64 + self.node_clocks[n].local(now);
        let dates = (0..self.nodes).map(date);
        let lead = dates.clone().max().unwrap() - dates.min().unwrap() + START_LEAD_MAX;
        // The node's own clock can be slow.
        lead + lead / 100
    }

    /// Returns the longest time for one round of an attempt. Distance can raise an adaptive timeout
    /// to a fifth of the TTL, and a stall to half the TTL or 500 ms, whichever is less.
    pub fn round_timeout(&self) -> Duration {
        if !self.adaptive {
            return self.node_timeout;
        }
        let ttl = Duration::from_millis(self.ttls_ms[2]);
        self.node_timeout.max(ttl / 5).max((ttl / 2).min(Duration::from_millis(500)))
    }

    /// Returns the longest time for a release. No TTL limits that of a lost lock, which gets a
    /// second for a stall, or three of the slowest round trips.
    pub fn release_timeout(&self, is_held: bool) -> Duration {
        match self.adaptive && !is_held {
            true => Duration::from_nanos(3 * self.longest_life()).max(Duration::from_secs(1)),
            false => self.round_timeout(),
        }
    }

    pub fn caches(&self, c: usize) -> bool {
        self.caching && c.is_multiple_of(2)
    }

    /// Returns `true` if client `c` uses the wait queue.
    pub fn queues(&self, c: usize) -> bool {
        self.wait_queue & (1 << c) != 0
    }

    /// Returns an upper bound on the lifetime of any key, in nanoseconds of true time.
    pub fn longest_life(&self) -> u64 {
        self.ttls_ms[2] * MS * 11 / 10 + 2 * MS
    }
}

fn faults(mode: Mode, rng: &mut Random) -> Vec<Fault> {
    if matches!(mode, Mode::Cancel { .. }) {
        return Vec::new();
    }
    let possible = Fault::ALL.into_iter().filter(|fault| match fault {
        Fault::CrashAmnesia => {
            matches!(mode, Mode::Amnesia | Mode::FencedAmnesia | Mode::Guarded | Mode::MixedTtls)
        }
        Fault::FailOver => mode.fails_over(),
        Fault::Delete => mode == Mode::Deleted,
        Fault::Lose => mode == Mode::Repaired,
        // A lost counter would resume from a clock that has jumped, which breaks A5.
        Fault::CrashLong => !matches!(mode, Mode::Store { .. }),
        _ => true,
    });
    // Use only a few kinds per schedule. With all of them, no client would ever get a lock.
    let kinds = rng.between(1, 5) as usize;
    let mut faults: Vec<_> = possible.collect();
    while faults.len() > kinds {
        faults.swap_remove(rng.below(faults.len() as u64) as usize);
    }
    match mode {
        Mode::Amnesia | Mode::FencedAmnesia | Mode::Guarded | Mode::MixedTtls => {
            faults.push(Fault::CrashAmnesia)
        }
        Mode::Store { .. } => faults.extend([Fault::ClockJump, Fault::ClockJump, Fault::Pause]),
        Mode::Deleted => faults.push(Fault::Delete),
        _ if mode.fails_over() => faults.push(Fault::FailOver),
        // Lost keys and late grants give the engine something to repair.
        Mode::Repaired => {
            faults.extend([Fault::Lose, Fault::Lose, Fault::Lose, Fault::Slow, Fault::ScriptFlush]);
        }
        _ => {}
    }
    faults
}

/// Draws a clock. Except in `Drift` mode, two clocks diverge by slightly less than the 1% drift
/// allowance.
fn clock(mode: Mode, rng: &mut Random) -> Clock {
    let ppm = match mode {
        Mode::Drift => rng.pick(&[-150_000, 150_000]),
        _ => rng.pick(&[-PPM_MAX, -PPM_MAX, -PPM_MAX / 2, 0, PPM_MAX, PPM_MAX]),
    };
    Clock { offset: 1_000 * MS + rng.below(1_000 * MS), ppm }
}

pub const PPM_MAX: i64 = 4_900;
