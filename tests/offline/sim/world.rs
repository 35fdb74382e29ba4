//! The state of a simulation, and its event loop, which runs events in the order of true time.

use std::{cmp::Reverse, collections::BinaryHeap, rc::Rc, time::Duration};

use quorlock::internal::nodes::NodeId;
use test_support::watchdog::watch;

use crate::sim::{
    client::Client,
    clock::{At, MS},
    link::Link,
    model::command::Command,
    node::{Former, Node, labels},
    oracle::{Check, Oracle, Violation},
    random::Random,
    schedule::{Mode, NODES_MAX, Plan},
    store::Store,
    tally::Tally,
};

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Event {
    /// A connection attempt reaches the node.
    Connected(usize),
    /// The client's bytes reach the node, up to the given offset.
    Up(usize, u64),
    /// Replies reach the client's socket, up to the given offset.
    Down(usize, usize),
    /// The client's socket sees a disconnect.
    Broken(usize),
    /// A socket becomes writable again after a partial write.
    Writable(usize),
    /// A connection breaks shortly after a write.
    Cut(usize),
    Restart(usize),
    /// An endpoint returns to its previous primary.
    FailBack(usize),
    NodeWake(usize),
    ClientWake(usize),
    /// A timer of the client's engine fires.
    Timer(usize),
    /// One of the client's callers performs an operation.
    Op(usize),
    /// The client's callers prolong the defence of the locks whose work still runs.
    Prolong(usize),
    Fault,
    /// A node removes its expired keys.
    Expire(usize),
    /// The client learns that the link leads to a replaced master.
    Leave(usize),
    /// The next operation of a holder reaches the fenced store.
    Store(usize),
}

impl Event {
    /// Returns `true` if the world is not quiet while this event is pending.
    fn is_traffic(self) -> bool {
        !matches!(
            self,
            Self::Timer(_)
                | Self::Op(_)
                | Self::Prolong(_)
                | Self::Fault
                | Self::Expire(_)
                | Self::Leave(_)
        )
    }
}

#[derive(Debug)]
pub struct World {
    seed: u64,
    pub plan: Plan,
    pub rng: Random,
    pub now: At,
    queue: BinaryHeap<Reverse<(At, u32, Event)>>,
    /// A sequence number that orders simultaneous events.
    drawn: u32,
    /// The number of traffic events in `queue`.
    flying: u32,
    pub clients: Vec<Client>,
    pub nodes: Vec<Node>,
    /// Each node's replaced master. `is_at_former` is set while one is swapped into `nodes` to run
    /// a command.
    pub formers: [Option<Former>; NODES_MAX],
    pub is_at_former: bool,
    pub ids: Vec<NodeId>,
    /// All connections. Only the first `links_used` are in use.
    pub links: Vec<Link>,
    pub links_used: usize,
    /// By client and node, the time until which commands (`[0]`) and replies (`[1]`) are blocked.
    pub blocked: [[[At; 2]; NODES_MAX]; crate::sim::schedule::CLIENTS_MAX],
    pub processes: u32,
    /// The commands that clients have written, each with its bytes. Those of a batch share them.
    pub calls: Vec<(Rc<Command>, Rc<[u8]>)>,
    pub steps: u32,
    /// Whether faults, delay spikes and random operations are switched off.
    pub calm: bool,
    /// Whether a wait for progress has failed, which ends all further waits.
    pub hopeless: bool,
    pub store: Store,
    pub oracle: Oracle,
    pub tally: Tally,
    /// Whether to print a trace.
    pub traced: bool,
    pub scratch: Vec<usize>,
}

/// Prints a timestamped line if the schedule is traced.
macro_rules! trace {
    ($world:expr, $($what:tt)*) => {
        if $world.traced {
            println!("{:>12.6} ms  {}", $world.now as f64 / 1e6, format!($($what)*));
        }
    };
}
pub(crate) use trace;

impl World {
    pub fn new(mode: Mode, seed: u64, traced: bool) -> Self {
        let mut rng = Random(seed);
        let mut plan = Plan::draw(mode, seed & COMPANY != 0, &mut rng);
        plan.caching = seed & CACHING != 0;
        let mut label_rng = Random(!seed);
        plan.labels.fill_with(|| labels::draw(&mut label_rng));
        plan.keeps_tokens = seed % 7 == 2;
        plan.many_readers = plan.company && !plan.only_permits && seed.is_multiple_of(3);
        plan.steps *= if plan.many_readers { 3 } else { 1 };
        if seed & STICKY == STICKY {
            plan.make_sticky(&mut rng);
        }
        if seed % 5 == 2 {
            plan.make_adaptive();
        }
        if mode.is_endpoint() {
            plan.make_endpoint(&mut rng);
        }
        if mode.is_fenced() || matches!(mode, Mode::Store { .. }) {
            plan.vary_counters(&mut rng);
        }
        plan.allow_for_failover(label_rng.coin());
        plan.vary_defaults(&mut label_rng);
        Self::with_plan(plan, seed, rng, traced)
    }

    pub fn with_plan(plan: Plan, seed: u64, rng: Random, traced: bool) -> Self {
        let mut world = Self {
            seed,
            rng,
            now: 0,
            queue: BinaryHeap::with_capacity(128),
            drawn: 0,
            flying: 0,
            clients: Vec::new(),
            nodes: Vec::new(),
            formers: Default::default(),
            is_at_former: false,
            ids: NodeId::all(plan.nodes as u8).collect(),
            links: Vec::new(),
            links_used: 0,
            blocked: Default::default(),
            processes: 0,
            calls: Vec::new(),
            steps: 0,
            calm: false,
            hopeless: false,
            store: Store::default(),
            oracle: Oracle::default(),
            tally: Tally::default(),
            traced,
            scratch: Vec::new(),
            plan,
        };
        trace!(world, "{:?}", world.plan);
        for n in 0..world.plan.nodes {
            let plain = world.plan.plain & (1 << n) != 0;
            world.processes += 1;
            world.nodes.push(Node::new(
                world.plan.node_clocks[n],
                world.plan.epoch(n),
                plain,
                world.processes,
            ));
            world.nodes[n].server.pubsub.is_denied = world.plan.no_channels & (1 << n) != 0;
            if world.plan.mode.is_endpoint() {
                world.replace_replica(n);
            }
        }
        for c in 0..world.plan.clients {
            let client = Client::new(&world.plan, c, &mut world.rng);
            world.clients.push(client);
        }
        world
    }

    /// Runs the schedule to its end or to its first violation.
    pub fn run(&mut self) -> Result<(), Violation> {
        let what = format!("SEED={} of {:?}", self.seed, self.plan.mode);
        watch(LIMIT, what, || self.run_to_the_end())
    }

    fn run_to_the_end(&mut self) -> Result<(), Violation> {
        if self.plan.connected {
            self.calm = true;
            self.start_engines();
            self.until_quiet();
            self.calm = false;
            self.steps = 0;
        } else {
            self.start_engines();
        }
        for c in 0..self.plan.clients {
            let first = self.now + self.rng.below(self.plan.op_gap);
            self.push(first, Event::Op(c));
        }
        if !self.plan.faults.is_empty() {
            let first = self.now + self.rng.about(self.plan.fault_gap);
            self.push(first, Event::Fault);
        }
        while self.steps < self.plan.steps && self.oracle.violation.is_none() && self.step() {}
        // Skip the final checks if the oracle looks for only one kind of violation.
        if self.oracle.only.is_none() {
            self.finish();
        }
        self.tally.schedules += 1;
        self.tally.steps += u64::from(self.steps);
        for client in &self.clients {
            self.tally.abandoned_replies += client.engine.counts().abandoned_replies;
        }
        self.oracle.violation.take().map_or(Ok(()), Err)
    }

    pub fn start_engines(&mut self) {
        for c in 0..self.plan.clients {
            self.wake_engine(c);
        }
    }

    pub fn push(&mut self, at: At, event: Event) {
        self.drawn += 1;
        self.flying += u32::from(event.is_traffic());
        self.queue.push(Reverse((at.max(self.now), self.drawn, event)));
    }

    /// Runs the next event. Returns `false` if there is none.
    pub fn step(&mut self) -> bool {
        let Some(Reverse((at, _, event))) = self.queue.pop() else {
            self.violated(Check::Progress, "nothing will ever happen again".into());
            self.hopeless = true;
            return false;
        };
        self.flying -= u32::from(event.is_traffic());
        self.now = at;
        self.steps += 1;
        if self.plan.mode == (Mode::Cancel { step: self.steps }) && !self.calm {
            for c in 0..self.plan.clients {
                while !self.clients[c].pending.is_empty() {
                    self.cancel(c, 0);
                }
            }
        }
        match event {
            Event::Connected(l) => self.at_server_of(l, |world| world.connected(l)),
            Event::Up(l, to) => self.at_server_of(l, |world| world.up(l, to)),
            Event::Down(l, to) => self.down(l, to),
            Event::Broken(l) => self.broken(l),
            Event::Writable(l) => {
                self.links[l].full = false;
                if self.links[l].client_open {
                    self.write(l);
                }
            }
            Event::Cut(l) => self.cut(l),
            Event::FailBack(n) => self.promote_replica(n),
            Event::Restart(n) => self.restart(n),
            Event::NodeWake(n) => {
                if self.nodes[n].stuck_until <= self.now {
                    self.serve_all(n);
                }
                self.wake_former(n);
            }
            Event::ClientWake(c) => self.client_wakes(c),
            Event::Timer(c) => self.timer(c),
            Event::Op(c) => self.op(c),
            Event::Prolong(c) => self.prolong_defences(c),
            Event::Fault => self.fault(),
            Event::Expire(n) => self.expire(n),
            Event::Store(job) => self.access_store(job),
            Event::Leave(l) => self.leave(l),
        }
        true
    }

    /// Returns `true` if no bytes are in flight and every client is connected to every node.
    fn is_quiet(&self) -> bool {
        self.flying == 0 && self.clients.iter().all(|client| client.is_at_rest(&self.links))
    }

    pub fn until_quiet(&mut self) -> bool {
        self.until("quiet", Self::is_quiet)
    }

    /// Runs events until `is_so` holds, and returns whether it does. Exceeding the time or step
    /// limit is a progress violation.
    pub fn until(&mut self, what: &str, is_so: impl Fn(&Self) -> bool) -> bool {
        let (last, most) = (self.now + BOUND, self.steps + BOUND_STEPS);
        while !is_so(self) {
            if self.now > last || self.steps > most {
                self.violated(Check::Progress, format!("no {what} after {} steps", self.steps));
                self.hopeless = true;
            }
            if self.hopeless || self.oracle.violation.is_some() || !self.step() {
                return false;
            }
        }
        true
    }

    pub fn pass(&mut self, time: u64) {
        let end = self.now + time;
        let most = self.steps + BOUND_STEPS;
        while self.oracle.violation.is_none() && self.steps < most {
            match self.queue.peek() {
                Some(Reverse((at, ..))) if *at <= end => self.step(),
                _ => break,
            };
        }
        self.now = end;
    }

    /// Draws a one-way network delay.
    pub fn delay(&mut self) -> u64 {
        let latency = self.plan.latency;
        if !self.calm && self.rng.permille(self.plan.spikes_permille) {
            return self.rng.below(self.plan.ttls_ms[0] * MS * 3 / 2);
        }
        latency / 2 + self.rng.below(latency + 1)
    }
}

/// The first seed whose schedule uses all lock kinds.
pub const COMPANY: u64 = 1 << 62;

/// The bit of a seed with which some clients use the lease cache and watch their locks.
pub const CACHING: u64 = 1 << 63;

/// The bits of a seed with which most requests come from one caching client, so hits are frequent.
pub const STICKY: u64 = CACHING | 1 << 61;

/// The time limit of `World::until`. It exceeds the longest reconnection backoff, which is 30 s.
const BOUND: u64 = 120_000 * MS;
const BOUND_STEPS: u32 = 20_000;

/// The real-time limit for one schedule, which normally takes a few milliseconds.
const LIMIT: Duration = Duration::from_secs(60);
