//! A simulated client: a real engine, its driver, and the locks that its callers believe they hold.
//!
//! A caller trusts its guard. It believes that it holds a lock from the grant until its own clock
//! reaches the end of the validity, it is notified of a loss, or it releases the lock. A guard
//! that is told to stop lingers until its caller releases it.

mod adoption;
mod caching;
mod callers;
mod defence;
mod driver;
pub mod endings;
mod lock_kinds;
mod old_tokens;
mod overtaking;
mod readers;
pub mod scenes;
mod survival;
mod teardown;
mod waiting;
mod work;

use std::{collections::BTreeMap, time::Duration};

use quorlock::{
    AcquireError, Fencing,
    internal::{
        Credentials,
        engine::{Engine, SendWindow, Settings},
        failover::marker::{MARKER_KEY, PLAIN_MARKER_KEY},
        handshake::HandshakeConfig,
        ids::{LeaseId, RequestId},
        kind::LockKind,
        names,
        time::Time,
        token::Token,
        ttl::Ttl,
    },
};

pub use self::work::{Notice, Work};
use crate::sim::{
    clock::{At, Clock},
    link::Link,
    node::KEYS_MAX,
    random::Random,
    schedule::{Mode, NEVER, NODES_MAX, Plan},
    wire::{PREFIX, PROBE_KEY},
};

#[derive(Debug)]
pub struct Client {
    pub engine: Engine,
    pub clock: Clock,
    /// The index of the current link to each node.
    pub links: [Option<usize>; NODES_MAX],
    pub asleep_until: At,
    /// Whether the driver postpones its writes, because more calls follow at the same instant.
    pub holds_writes: bool,
    /// The true time of the engine's next timer.
    timer_at: At,
    /// The time of the last timer. `in_vain` counts consecutive timers without a real delay between
    /// them.
    woken_at: At,
    in_vain: u32,
    pub pending: Vec<Pending>,
    pub holds: Vec<Hold>,
    /// The ended holds whose tokens a caller has kept.
    old_holds: Vec<Hold>,
    /// The token of the latest grant in each lease slot. A cached lock keeps its slot but not its ID.
    slot_tokens: BTreeMap<u32, usize>,
    /// When the client last closed a link.
    pub closed_at: At,
    /// The releases whose results callers wait for: the lease, the token and the deadline.
    releasing: Vec<(LeaseId, usize, Time)>,
    /// A token whose release succeeded without any command, so it must be handed off or idle.
    pub passed_on: Option<usize>,
    /// The result of the last request.
    pub last: Option<Result<(), AcquireError>>,
    pub last_release: Option<bool>,
    /// The lease whose extension a check waits for, and whether it succeeded once that is known.
    extension: Option<(LeaseId, Option<bool>)>,
}

#[derive(Clone, Copy, Debug)]
pub struct Pending {
    pub id: RequestId,
    lock: Lock,
    watched: bool,
    kept_alive: bool,
    has_keep_alive: bool,
    ttl: Ttl,
    /// Whether the request retries until a deadline.
    waits: bool,
    adopts: bool,
    may_tie: bool,
    /// Whether a connection has closed during the request, which allows a try a second attempt.
    may_repeat: bool,
    /// The time by which the request must complete if the client is not suspended.
    settled_by: Time,
    fencing: Fencing,
}

impl Pending {
    /// A tie has four retries, and pauses that add less than one more node timeout.
    const TIE_TIMEOUTS: u32 = 5;

    /// Returns the number of node timeouts that a try may take.
    fn timeouts(&self) -> u32 {
        let attempt =
            2 - u32::from(self.has_one_round()) + if self.may_tie { Self::TIE_TIMEOUTS } else { 0 };
        // An adoption that shortens its lock also needs a commit.
        (attempt + u32::from(self.adopts)) * (1 + u32::from(self.may_repeat))
    }

    fn has_one_round(&self) -> bool {
        self.fencing == Fencing::Off && self.lock.kind != LockKind::Permit
    }
}

/// The kind of a lock and the resources that it covers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lock {
    pub kind: LockKind,
    /// The resources, as a bit set.
    pub keys: u8,
}

impl Lock {
    /// Returns an exclusive lock on one resource.
    pub fn on(key: u8) -> Self {
        Self { kind: LockKind::Exclusive, keys: 1 << key }
    }

    pub fn each(self) -> impl Iterator<Item = u8> {
        (0..KEYS_MAX as u8).filter(move |key| self.keys & (1 << key) != 0)
    }

    pub fn first(self) -> u8 {
        self.keys.trailing_zeros() as u8
    }

    /// Returns `true` if both locks may be held on one resource at the same time.
    pub fn is_had_with(self, other: Self) -> bool {
        self.kind == other.kind && !self.kind.is_exclusive()
    }

    /// Returns the resource names in the engine's encoding.
    fn names(self) -> Vec<u8> {
        if self.kind != LockKind::MultiResource {
            return vec![b'a' + self.first()];
        }
        let mut names = Vec::new();
        self.each().for_each(|key| names::push(&mut names, &[&[b'a' + key]]));
        names
    }
}

/// A lock that a caller believes it holds.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    pub lease: LeaseId,
    pub own_token: Token,
    /// The oracle's index of the token.
    pub token: usize,
    pub lock: Lock,
    /// The end of the validity on the client's clock. `end` is the same moment in true time.
    pub until: Time,
    pub end: At,
    /// The end of the last validity in true time, which a loss does not change. The caller's work
    /// may go on until then.
    pub stops_by: At,
    /// Whether the engine reports the loss of this lock.
    pub watched: bool,
    /// `true` if the engine extends it without a time limit.
    pub kept_alive: bool,
    /// Whether the engine has reported the loss.
    pub lost: bool,
    /// The number of the caller's extensions that have not completed.
    pub extending: u32,
    pub work: Work,
}

impl Hold {
    pub fn is_believed(&self, now: At) -> bool {
        !self.lost && now < self.end
    }
}

impl Client {
    pub fn new(plan: &Plan, c: usize, rng: &mut Random) -> Self {
        let clock = plan.client_clocks[c];
        let mut client = Self {
            engine: engine(plan, c, rng, 0),
            clock,
            links: [None; NODES_MAX],
            asleep_until: 0,
            holds_writes: false,
            timer_at: At::MAX,
            woken_at: 0,
            in_vain: 0,
            pending: Vec::new(),
            holds: Vec::new(),
            old_holds: Vec::new(),
            slot_tokens: BTreeMap::new(),
            closed_at: 0,
            releasing: Vec::new(),
            passed_on: None,
            last: None,
            last_release: None,
            extension: None,
        };
        client.holds.reserve(8);
        client
    }

    pub fn sleeps(&self, now: At) -> bool {
        self.asleep_until > now
    }

    /// Returns the index of the hold of `lease`, unless its caller has given it up.
    pub fn position_of(&self, lease: LeaseId) -> Option<usize> {
        self.holds.iter().position(|hold| hold.lease == lease)
    }

    /// Records the result of an extension if a check waits for that lease.
    fn extended(&mut self, of: LeaseId, granted: bool) {
        if let Some((_, result)) = self.extension.as_mut().filter(|(lease, _)| *lease == of) {
            *result = Some(granted);
        }
    }

    pub fn time(&self, now: At) -> Time {
        Time::from_nanos(self.clock.local(now))
    }

    /// Returns `true` if every node is connected and no command is unsent or unanswered. A nudge
    /// does not count, because it has no deadline and a crashed node never answers it.
    pub fn is_at_rest(&self, links: &[Link]) -> bool {
        let count = self.engine.node_ids().len();
        let at_rest = |l: &Option<usize>| {
            l.is_some_and(|l| links[l].client_open && links[l].asked.iter().all(Option::is_none))
        };
        self.links[..count].iter().all(at_rest)
            && !self.engine.nodes().is_connecting()
            && !self.engine.is_sending()
    }
}

/// Creates the engine of client `c`.
fn engine(plan: &Plan, c: usize, rng: &mut Random, now: At) -> Engine {
    let settings = Settings {
        names: (0..plan.nodes).map(|n| ["n0", "n1", "n2", "n3", "n4"][n].into()).collect(),
        key_prefix: PREFIX.into(),
        label: plan.labels[c].into(),
        connect_timeout: plan.connect_timeout,
        drift: plan.drift,
        recheck: plan.recheck,
        counter_ttl: plan.counter_ttl.unwrap_or(NEVER),
        max_handoffs: plan.hand_overs,
        restart_guard: plan.restart_guard,
        failover_window: Duration::from_nanos(plan.left_within),
        repair: plan.repair,
        longest_ttl: match plan.mode {
            Mode::MixedTtls => None,
            _ => Some(Ttl::round_up(Duration::from_millis(plan.ttls_ms[2]))),
        },
        ordinary_ttl_max: Ttl::round_up(Duration::from_millis(plan.ttls_ms[1])),
        wait_queue: plan.queues(c),
        send_window: match plan.crowded {
            true => SendWindow { bytes_per_ms: 0, bytes_min: 1, bytes_max: 200 },
            // These schedules allow no time for a backlog, so the window must never fill.
            // Scripts are long, and many are sent in full when a node does not have them yet.
            false => SendWindow { bytes_min: 1 << 18, ..SendWindow::default() },
        },
    };
    let greeting = || HandshakeConfig {
        credentials: Credentials::default(),
        db: 0,
        client_name: "sim".into(),
        uses_tls: false,
        tracking: plan.tracking,
        persistence: false,
        is_cluster_member: false,
        probe_key: plan.probes.then(|| PROBE_KEY.into()),
        marker: plan.mode.fails_over().then(|| [PREFIX, MARKER_KEY].concat().into()),
        plain_marker: plan.mode.is_endpoint().then(|| [PREFIX, PLAIN_MARKER_KEY].concat().into()),
        ..HandshakeConfig::default()
    };
    let greetings = (0..plan.nodes).map(|_| greeting());
    let mut engine = Engine::new(
        settings,
        greetings,
        rng.bytes(),
        Time::from_nanos(plan.client_clocks[c].local(now)),
    );
    if plan.adaptive {
        engine.node_ids().for_each(|node| engine.nodes_mut().adapt_timeout_to(node));
    }
    engine
}
