//! One client: its engine, as a driver would turn it, and what its callers believe.
//!
//! A caller believes what a guard says: that it holds the lock from the moment it was told so, until its own
//! clock shows the end it was told, it was told of a loss, or it let go.

mod adoption;
mod callers;
mod company;
mod driver;
mod end;
mod survival;
mod waits;

use std::time::Duration;

use quorlock::{
    AcquireError, Fencing, RestartGuard,
    internal::{
        Credentials,
        engine::{Engine, Room, Settings},
        failover::marker::MARKER,
        handshake::Greeting,
        ids::{LeaseId, RequestId},
        kind::Kind,
        names,
        time::Time,
        token::Token,
        ttl::Ttl,
    },
};

use crate::{
    clock::{At, Clock},
    link::Link,
    node::KEYS_MAX,
    random::Random,
    schedule::{Mode, NODES_MAX, Plan},
    wire::PREFIX,
};

#[derive(Debug)]
pub struct Client {
    pub engine: Engine,
    pub clock: Clock,
    /// The connection to each node.
    pub links: [Option<usize>; NODES_MAX],
    pub asleep_until: At,
    /// When the engine is to be woken next.
    timer_at: At,
    /// When it was last, and how often in a row no time had passed before it wanted to be again.
    woken_at: At,
    in_vain: u32,
    pub pending: Vec<Pending>,
    pub holds: Vec<Hold>,
    /// Releases that callers wait for, of which tokens, and when each is settled at the latest.
    releasing: Vec<(LeaseId, usize, Time)>,
    /// A token that is said to be released, though no node was told.
    pub passed_on: Option<usize>,
    /// What the last request came to.
    pub last: Option<Result<(), AcquireError>>,
    pub last_release: Option<bool>,
    /// The lock whose extension is waited for, and whether it was granted.
    extension: Option<(LeaseId, Option<bool>)>,
}

#[derive(Clone, Copy, Debug)]
pub struct Pending {
    pub id: RequestId,
    lock: Lock,
    watched: bool,
    kept_alive: bool,
    /// Whether it tries until a deadline.
    waits: bool,
    /// When it is settled at the latest, if the client is awake.
    settled_by: Time,
    fencing: Fencing,
}

impl Pending {
    fn has_one_round(&self) -> bool {
        self.fencing == Fencing::Off && self.lock.kind != Kind::Permit
    }
}

/// What a lock is on, and with whom it is had.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lock {
    pub kind: Kind,
    /// A bit for each resource.
    pub keys: u8,
}

impl Lock {
    /// One that one holder has.
    pub fn on(key: u8) -> Self {
        Self { kind: Kind::Exclusive, keys: 1 << key }
    }

    pub fn each(self) -> impl Iterator<Item = u8> {
        (0..KEYS_MAX as u8).filter(move |key| self.keys & (1 << key) != 0)
    }

    pub fn first(self) -> u8 {
        self.keys.trailing_zeros() as u8
    }

    /// Whether two on one resource are had at one time.
    pub fn is_had_with(self, other: Self) -> bool {
        self.kind == other.kind && !self.kind.is_exclusive()
    }

    /// The resources, as engines take them.
    fn names(self) -> Vec<u8> {
        if self.kind != Kind::Several {
            return vec![b'a' + self.first()];
        }
        let mut names = Vec::new();
        self.each().for_each(|key| names::push(&mut names, &[&[b'a' + key]]));
        names
    }
}

/// What one caller believes to hold.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    pub lease: LeaseId,
    pub own_token: Token,
    /// Its number among all tokens.
    pub token: usize,
    pub lock: Lock,
    /// Until when, by the client's clock and truly.
    pub until: Time,
    pub end: At,
    /// Whether the engine says when it is lost.
    pub watched: bool,
    /// `true` if the engine extends it without a time limit.
    pub kept_alive: bool,
    /// Whether it has said so.
    pub lost: bool,
    /// How many extensions its caller has asked for that are not settled.
    pub extending: u32,
}

impl Hold {
    pub fn is_believed(&self, now: At) -> bool {
        !self.lost && now < self.end
    }
}

impl Client {
    pub fn new(plan: &Plan, clock: Clock, rng: &mut Random) -> Self {
        let mut client = Self {
            engine: engine(plan, clock, rng, 0),
            clock,
            links: [None; NODES_MAX],
            asleep_until: 0,
            timer_at: At::MAX,
            woken_at: 0,
            in_vain: 0,
            pending: Vec::new(),
            holds: Vec::new(),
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

    /// An extension was settled. Others than the one that is waited for may be in the same turn.
    fn extended(&mut self, of: LeaseId, granted: bool) {
        if let Some((_, result)) = self.extension.as_mut().filter(|(lease, _)| *lease == of) {
            *result = Some(granted);
        }
    }

    pub fn time(&self, now: At) -> Time {
        Time::from_nanos(self.clock.local(now))
    }

    /// Whether every node can be asked, and none is still to answer.
    pub fn is_at_rest(&self, links: &[Link]) -> bool {
        let count = self.engine.nodes().len();
        let at_rest = |l: &Option<usize>| {
            l.is_some_and(|l| links[l].client_open && links[l].asked.is_empty())
        };
        self.links[..count].iter().all(at_rest)
            && !self.engine.is_connecting()
            && !self.engine.is_sending()
    }
}

fn engine(plan: &Plan, clock: Clock, rng: &mut Random, now: At) -> Engine {
    let settings = Settings {
        names: (0..plan.nodes).map(|n| ["n0", "n1", "n2", "n3", "n4"][n].into()).collect(),
        key_prefix: PREFIX.into(),
        label: Box::default(),
        connect_timeout: plan.connect_timeout,
        drift: plan.drift,
        recheck: plan.recheck,
        counter_ttl: Duration::from_secs(60),
        hand_overs: plan.hand_overs,
        restart_guard: match plan.mode {
            Mode::Guarded => RestartGuard::Always,
            Mode::Unguarded => RestartGuard::Off,
            mode if mode.fails_over() => RestartGuard::AfterChange,
            _ => RestartGuard::Off,
        },
        left_within: Duration::from_nanos(plan.left_within),
        repair: plan.repair,
        ttl_longest: Ttl::parse(Duration::from_millis(plan.ttls_ms[2]), plan.drift).unwrap(),
        room: match plan.crowded {
            true => Room { bytes_per_ms: 0, bytes_min: 1, bytes_max: 200 },
            // Scripts that nodes do not know are long, and many are sent where one is asked for the first time.
            false if plan.company => Room { bytes_min: 1 << 18, ..Room::default() },
            false => Room::default(),
        },
    };
    let greeting = || Greeting {
        credentials: Credentials::default(),
        db: 0,
        client_name: "sim".into(),
        is_secured: false,
        tracking: plan.tracking,
        persistence: false,
        is_part: false,
        nobodys_key: None,
        marker: plan.mode.fails_over().then(|| [PREFIX, MARKER].concat().into()),
    };
    let greetings = (0..plan.nodes).map(|_| greeting());
    Engine::new(settings, greetings, rng.bytes(), Time::from_nanos(clock.local(now)))
}
